//! Finds the running pods that Terway has set up. The runtime's cache of CNI results lists them,
//! and the kernel shows which still exist.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::{fs, io};

use berth_datapath::{Mac, Namespace, terway_veths};
use berth_proto::v1::{PodIdentity, TerwaySandbox};
use serde_json::Value;

use crate::pods::namespaces;
use crate::pods::record::Key;
use crate::pods::sandbox::Sandbox;

/// The folder in which libcni caches CNI results. Files are named NETWORK-CONTAINER-INTERFACE, and
/// Terway's network is called "terway" or "terway-chainer".
const RESULTS: &str = "var/lib/cni/results";
const CAPABILITIES: &str = "run/eni/node_capabilities";
/// The lines in Terway's capabilities file that mean that Cilium's eBPF programs forward the pods'
/// packets.
const WITH_EBPF: [&str; 3] = [
    "datapath=datapathv2",
    "datapath=ipvlan",
    "has_cilium_chainer=true",
];

#[derive(Clone, Debug)]
pub struct Pod {
    /// The attachment's key. Its cluster name is empty, because the cache does not have it.
    pub key: Key,
    pub identity: PodIdentity,
    /// The pod's addresses, IPv4 first. Never empty.
    pub addresses: Vec<IpAddr>,
    pub sandbox: Sandbox,
    /// The name and MAC of the pod's veth on the host. `None` if Berth cannot adopt the pod's
    /// interface.
    pub veth: Option<(String, Mac)>,
}

#[derive(Debug, Default)]
pub struct Found {
    pub pods: Vec<Pod>,
    /// The addresses in the node's containers that belong to none of Terway's cached results.
    pub others: BTreeSet<IpAddr>,
}

/// Finds Terway's running pods. Reads files synchronously, so call it on a blocking thread.
pub fn find(root: &Path) -> io::Result<Found> {
    let mut places = sandboxes_by_address()?;
    let veths = if has_ebpf(&root.join(CAPABILITIES))? {
        BTreeMap::new()
    } else {
        terway_veths().map_err(io::Error::other)?
    };
    let files = fs::read_dir(root.join(RESULTS))
        .into_iter()
        .flatten()
        .flatten();
    let mut files = Vec::from_iter(
        files.filter(|file| file.file_name().to_string_lossy().starts_with("terway")),
    );
    // Process the newest files first. A sandbox that ended without a DEL leaves its file behind, so
    // several files may list the same address. The newest one belongs to the pod that has it now.
    files.sort_by_cached_key(|file| file.metadata().and_then(|found| found.modified()).ok());
    let mut pods = Vec::new();
    for file in files.iter().rev() {
        let cached =
            serde_json::from_slice(&fs::read(file.path()).unwrap_or_default()).unwrap_or_default();
        if let Some(mut pod) = Pod::read(&cached, &places) {
            places.retain(|address, _| !pod.addresses.contains(address));
            pod.veth = veths.get(&pod.addresses[0]).cloned();
            pods.push(pod);
        }
    }
    let others = places.into_keys().collect();
    Ok(Found { pods, others })
}

/// Returns true if Terway uses eBPF on this node, according to its capabilities file. A missing
/// file means that it does not.
///
/// Any other read error is returned, because a wrong guess would be harmful. Taking over a veth
/// that has Cilium's eBPF programs would disconnect its pod.
fn has_ebpf(capabilities: &Path) -> io::Result<bool> {
    match fs::read_to_string(capabilities) {
        Ok(text) => Ok(text
            .replace(' ', "")
            .lines()
            .any(|line| WITH_EBPF.contains(&line))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(io::Error::other(format!(
            "cannot read {}, which says whether Terway uses eBPF: {error}; make it a text file that berth-agent can read",
            capabilities.display()
        ))),
    }
}

/// Maps each address in this node's containers to its network namespace.
fn sandboxes_by_address() -> io::Result<BTreeMap<IpAddr, Sandbox>> {
    let node = Namespace::current()?;
    let mut places = BTreeMap::new();
    for sandbox in namespaces::all()?
        .into_iter()
        .filter(|sandbox| sandbox.inode != node.inode)
    {
        let contents = namespaces::read(&sandbox, &node, &[])?.unwrap_or_default();
        if contents.wiring.leads_to_node || !contents.wiring.leads_elsewhere {
            places.extend(
                contents
                    .standing
                    .into_iter()
                    .map(|(_, address)| (address, sandbox.clone())),
            );
        }
    }
    Ok(places)
}

impl Pod {
    /// Parses a cached CNI result into a pod. Returns `None` if the file is damaged, or the pod's
    /// sandbox is gone.
    fn read(cached: &Value, places: &BTreeMap<IpAddr, Sandbox>) -> Option<Self> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let argument = |name: &str| {
            text(
                &cached["cniArgs"]
                    .as_array()?
                    .iter()
                    .find(|pair| pair[0] == name)?[1],
            )
        };
        let ips = cached["result"]["ips"].as_array()?.iter();
        let mut addresses: Vec<IpAddr> = ips
            .filter_map(|ip| ip["address"].as_str()?.split('/').next()?.parse().ok())
            .collect();
        addresses.sort();
        let found = places.get(addresses.first()?)?;
        // Older runtimes do not record the namespace's path, so fall back to the namespace in which
        // the address was found.
        let sandbox = match cached["netns"].as_str() {
            Some(path) => Sandbox::at(path)
                .ok()
                .filter(|named| named.inode == found.inode)?,
            None => found.clone(),
        };
        Some(Self {
            key: Key {
                cluster: String::new(),
                network: text(&cached["networkName"])?,
                container_id: text(&cached["containerId"])?,
                interface: text(&cached["ifName"])?,
            },
            identity: PodIdentity {
                namespace: argument("K8S_POD_NAMESPACE")?,
                name: argument("K8S_POD_NAME")?,
                uid: argument("K8S_POD_UID").unwrap_or_default(),
            },
            addresses,
            sandbox,
            veth: None,
        })
    }

    /// Returns the pod's namespace and name, such as "shop/web-0".
    pub fn name(&self) -> String {
        format!("{}/{}", self.identity.namespace, self.identity.name)
    }

    pub fn reported(&self) -> TerwaySandbox {
        TerwaySandbox {
            attachment: Some((&self.key).into()),
            pod: Some(self.identity.clone()),
            addresses: self.addresses.iter().map(ToString::to_string).collect(),
            has_veth: self.veth.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a capabilities file that cannot be read is an error, unlike a missing one.
    #[test]
    fn unreadable_capabilities_are_an_error() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("node_capabilities");
        assert_eq!(has_ebpf(&file).ok(), Some(false));
        fs::write(&file, "datapath = ipvlan\n").expect("written");
        assert_eq!(has_ebpf(&file).ok(), Some(true));
        assert!(has_ebpf(folder.path()).is_err());
    }
}
