//! Reads the data directory of the `host-local` CNI plugin. It has one file per address, named
//! after the address and containing the container ID and the interface name.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime};

use berth_conventions::input::text_file;
use berth_proto::v1::PodIdentity;
use serde::Deserialize;

use super::{live_addresses, machine};

/// The interface to assume if a file has no interface line, which older versions of host-local did
/// not write.
const INTERFACE_DEFAULT: &str = "eth0";
/// An address file younger than this counts as in use, even if no process has the address. A pod
/// that is still starting gets its address before its first process runs.
const STARTUP_GRACE: Duration = Duration::from_secs(60);

/// One interface of a container, with the addresses that host-local has assigned to it.
pub(super) struct Attachment {
    pub(super) network: String,
    pub(super) container_id: String,
    pub(super) interface: String,
    /// The interface's addresses, with IPv4 first.
    pub(super) addresses: Vec<String>,
    /// The pod that the container belongs to, from the container runtime's CNI result cache. Empty
    /// if the cache has no entry.
    pub(super) pod: PodIdentity,
    /// The evidence that the container no longer exists. `None` if it is still running, or if that
    /// cannot be determined.
    pub(super) gone: Option<&'static str>,
    /// True if a running process belongs to the container, or has one of the addresses in its
    /// network namespace.
    pub(super) is_in_use: bool,
}

struct Entry {
    address: IpAddr,
    written: SystemTime,
}

/// Reads all attachments from the host-local directory of one network. Files that are not named
/// after an address, such as `lock` and `last_reserved_ip.0`, are ignored.
pub(super) fn read(directory: &Path, network: Option<&str>) -> io::Result<Vec<Attachment>> {
    let directory = directory.canonicalize()?;
    let named = directory.file_name().unwrap_or_default().to_string_lossy();
    let mut found: BTreeMap<(String, String), Vec<Entry>> = BTreeMap::new();
    let mut networks = Vec::new();
    let mut other_files = Vec::new();
    for file in fs::read_dir(&directory)? {
        let file = file?;
        let name = file.file_name().to_string_lossy().into_owned();
        if file.file_type()?.is_dir() {
            networks.push(name);
            continue;
        }
        let Ok(address) = name.parse::<IpAddr>() else {
            other_files.push(name);
            continue;
        };
        let text = text_file(&file.path())?;
        let mut lines = text.lines().map(str::trim);
        let container = lines.next().unwrap_or_default().to_owned();
        let interface = { lines.next() }.filter(|name| !name.is_empty());
        let key = (container, interface.unwrap_or(INTERFACE_DEFAULT).to_owned());
        let written = file.metadata()?.modified()?;
        let entry = Entry { address, written };
        found.entry(key).or_default().push(entry);
    }
    if found.is_empty() && !networks.is_empty() {
        networks.sort();
        return Err(io::Error::other(format!(
            "it contains no address files, only a directory for each network; give one of those ({})",
            networks.join(", ")
        )));
    }
    let is_own = |name: &String| name == "lock" || name.starts_with("last_reserved_ip");
    if found.is_empty() && !other_files.is_empty() && !other_files.iter().any(is_own) {
        return Err(io::Error::other(
            "it contains none of host-local's files; give a directory such as /var/lib/cni/networks/NETWORK",
        ));
    }
    let live = live_addresses::addresses();
    let running = live_addresses::container_ids();
    let is_in_use = |container_id: &String, entries: &[Entry]| {
        running.contains(container_id) || entries.iter().any(|entry| live.contains(&entry.address))
    };
    let entries = || found.values().flatten();
    let some_are_live = entries().any(|entry| live.contains(&entry.address));
    let uptime_ms =
        machine::boot_time_ms().map_err(|error| io::Error::other(error.to_full_message()))?;
    let started = SystemTime::now() - Duration::from_millis(uptime_ms);
    let gone = |entries: &[Entry]| {
        let is_young = |entry: &Entry| entry.written.elapsed().is_ok_and(|age| age < STARTUP_GRACE);
        if entries.iter().all(|entry| entry.written < started) {
            return Some(
                "the container that had this address ended before the machine's last boot",
            );
        }
        // Conclude that an address is unused only if we can see another address of this network in
        // use. If we see none, we may simply lack permission to inspect the pods' processes.
        let is_known = some_are_live && !entries.iter().any(is_young);
        is_known.then_some("no process on this machine uses this address any more")
    };
    let attachments = found.iter().map(|((container_id, interface), entries)| {
        let mut addresses: Vec<IpAddr> = entries.iter().map(|entry| entry.address).collect();
        addresses.sort();
        let is_in_use = is_in_use(container_id, entries);
        Attachment {
            network: network.unwrap_or(&named).to_owned(),
            container_id: container_id.clone(),
            interface: interface.clone(),
            addresses: addresses.iter().map(IpAddr::to_string).collect(),
            pod: pod(&directory, &format!("{named}-{container_id}-{interface}")),
            gone: gone(entries).filter(|_| !is_in_use),
            is_in_use,
        }
    });
    Ok(attachments.collect())
}

/// The cache entry that libcni stores for each ADD, in the `results` directory next to host-local's
/// data.
#[derive(Deserialize)]
struct Cached {
    #[serde(rename = "cniArgs", default)]
    arguments: Vec<(String, String)>,
}

fn pod(directory: &Path, name: &str) -> PodIdentity {
    let results = directory.parent().and_then(Path::parent);
    let text = results.and_then(|base| fs::read_to_string(base.join("results").join(name)).ok());
    let cached = text.and_then(|text| serde_json::from_str::<Cached>(&text).ok());
    let arguments = cached.map(|cached| cached.arguments).unwrap_or_default();
    let argument = |name: &str| {
        let found = arguments.iter().find(|(key, _)| key == name);
        found.map_or(String::new(), |(_, value)| value.clone())
    };
    PodIdentity {
        namespace: argument("K8S_POD_NAMESPACE"),
        name: argument("K8S_POD_NAME"),
        uid: argument("K8S_POD_UID"),
    }
}

// === impl Attachment ===

impl Attachment {
    /// Returns the pod's name, such as "shop/web-0", if the container runtime's cache contains it.
    pub(super) fn pod_name(&self) -> Option<String> {
        let PodIdentity {
            namespace, name, ..
        } = &self.pod;
        (!name.is_empty()).then(|| format!("{namespace}/{name}"))
    }
}

#[cfg(test)]
mod tests;
