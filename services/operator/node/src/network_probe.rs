//! Implements `berth-operator survey`, which reports a node's existing network. If Berth is
//! installed without subnets, the operator uses these reports to choose address ranges that are
//! free.
//!
//! The report is written as the container's termination message. The operator reads it from the
//! pod's status, so the container needs no Kubernetes token.

mod ranges;

use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;

use berth_conventions::conf_dir::configurations;
use berth_datapath::visit_ranges_in_use;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::folders::{Folders, Source};
use super::foreign::uses_berth;
use super::{Node, conflist, runtime};
use crate::files::{read, read_json};
use ranges::Ranges;

/// The UDP ports from which Berth's VXLAN port is chosen.
pub const PORTS: Range<u16> = 4789..4800;
const TERMINATION_LOG: &str = "/dev/termination-log";
const FLANNEL_FILE: &str = "/run/flannel/subnet.env";
const FLANNEL_KEYS: [&str; 2] = ["FLANNEL_NETWORK", "FLANNEL_IPV6_NETWORK"];
/// The size limit of the report, which is written as the container's termination message. The
/// kubelet divides 12 kB among the termination messages of a pod's containers, so this limit works
/// for pods with up to eight containers.
const REPORT_BYTES: usize = 1_500;
/// The minimum number of bytes that the report reserves for the list of used address ranges. The
/// list gets this much space even if the rest of the report is unusually long.
const RANGES_BYTES_MIN: usize = 600;

/// One node's report about its existing pod network, routes and tunnel ports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Survey {
    /// The type of the existing pod network's main CNI plugin. Empty if the node has no other
    /// network.
    pub plugin: String,
    /// True if the node has any CNI configuration, including Berth's own or a runtime's default
    /// one.
    pub has_configuration: bool,
    /// True if the existing network's plugin is able to serve pods.
    pub is_running: bool,
    /// The existing network's cluster-wide pod ranges, as Flannel's daemon wrote them to its subnet
    /// file.
    pub cidrs: Vec<String>,
    /// The pod CIDRs that the existing network has assigned to this node, according to its CNI
    /// configuration.
    pub blocks: Vec<String>,
    /// The address ranges that the node sees in use: its routes, addresses and name servers, and
    /// the peers of its connections. If the list is too long, nearby ranges are merged, and some
    /// public ranges may be left out.
    pub routes: Vec<String>,
    /// The pod CIDRs that were passed to kube-controller-manager and kube-proxy on this node.
    pub declared_ranges: Vec<String>,
    /// The UDP ports in [`PORTS`] that are already bound on this node.
    pub ports: Vec<u16>,
    /// True if the node still has the VXLAN device of an earlier Berth install.
    pub has_tunnel: bool,
}

/// Inspects the node's network without changing it, and writes the report to the termination log.
pub async fn run(node: &Node) -> io::Result<()> {
    let mut log = File::create(TERMINATION_LOG)?;
    let runtime = match runtime::enter_node()? {
        // Fail if the runtime does not answer, so that the kubelet restarts the container. Falling
        // back to the default folders could miss a running network.
        Some(socket) => runtime::query(&socket)
            .await
            .map_err(|error| io::Error::other(berth_client::chain(&*error)))?,
        None => None,
    };
    let folders = Folders::choose(node, runtime.as_ref());
    let mut survey = other_network(&folders, &read(FLANNEL_FILE.as_ref()));
    survey.is_running &= runtime.is_none_or(|runtime| !runtime.network.is_null());
    survey.has_configuration = !configurations(&folders.conf_dir).is_empty();
    let table = |name: &str| read(&Path::new("/proc/net").join(name));
    let sockets = table("udp") + &table("udp6");
    let is_bound = |port: &u16| {
        let mut local = sockets
            .lines()
            .filter_map(|line| line.split_whitespace().nth(1));
        local.any(|address| address.ends_with(&format!(":{port:04X}")))
    };
    survey.ports = PORTS.filter(is_bound).collect();
    survey.has_tunnel = table("dev").contains("vxlan.berth:");
    survey.declared_ranges = crate::declared_ranges::of_processes("/proc".as_ref());
    let mut used = Ranges::default();
    visit_ranges_in_use(|range| used.add(range))?;
    let room = REPORT_BYTES.saturating_sub(json!(survey).to_string().len());
    let fitted = used.fit(room.max(RANGES_BYTES_MIN));
    survey.routes = fitted.iter().map(IpNet::to_string).collect();
    write!(log, "{}", json!(survey))
}

/// Describes the node's existing pod network from its CNI configurations. Multus only wraps another
/// network, so it is reported only if there is no other configuration.
fn other_network(folders: &Folders, flannel_file: &str) -> Survey {
    let files = configurations(&folders.conf_dir);
    let others = files
        .iter()
        .filter(|file| !uses_berth(file))
        .map(|file| read_json(file));
    let networks = others.filter(conflist::is_cluster_network);
    let mains = networks.map(|network| conflist::main_plugin(&network).clone());
    let name = |main: &Value| main["type"].as_str().unwrap_or_default().to_owned();
    let is_multus = |main: &Value| name(main).starts_with("multus");
    let has_berth = files.iter().any(|file| uses_berth(file));
    let Some(main) = mains
        .min_by_key(is_multus)
        .filter(|main| !(is_multus(main) && has_berth))
    else {
        return Survey::default();
    };
    let settings = flannel_file.lines().filter_map(|line| line.split_once('='));
    let ranges = settings.filter(|(key, _)| FLANNEL_KEYS.contains(key));
    let cidrs = Vec::from_iter(
        ranges
            .flat_map(|(_, list)| list.split(','))
            .map(|cidr| cidr.trim().to_owned()),
    );
    let sets = main["ipam"]["ranges"].as_array().into_iter().flatten();
    let ranges = sets
        .filter_map(Value::as_array)
        .flatten()
        .chain([&main["ipam"]]);
    let blocks = ranges.filter_map(|range| range["subnet"].as_str());
    let plugin = name(&main);
    let has_program = folders.has_program(&plugin) || folders.source != Source::Runtime;
    Survey {
        // Flannel's plugin works only once its daemon has written the subnet file.
        is_running: has_program && (plugin != "flannel" || !cidrs.is_empty()),
        plugin,
        cidrs,
        blocks: blocks.map(str::to_owned).collect(),
        ..Survey::default()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::{Folders, Source, other_network};

    /// Promise: Berth's own file and a runtime's default are no other network, and Flannel runs only with its daemon's file.
    #[test]
    fn the_other_network_is_found() {
        let folder = TempDir::new().expect("a folder");
        let folders = Folders {
            conf_dir: folder.path().into(),
            bin_dirs: Vec::new(),
            source: Source::User,
            has_template: false,
        };
        for (name, content, plugin) in [
            (
                "10-berth.conflist",
                r#"{"plugins": [{"type": "berth-cni"}]}"#,
                "",
            ),
            (
                "87-podman.conf",
                r#"{"name": "podman", "type": "bridge"}"#,
                "",
            ),
            ("00-multus.conf", r#"{"type": "multus-shim"}"#, ""),
            (
                "10-flannel.conflist",
                r#"{"plugins": [{"type": "flannel"}]}"#,
                "flannel",
            ),
        ] {
            fs::write(folder.path().join(name), content).expect("written");
            assert_eq!(other_network(&folders, "").plugin, plugin);
        }
        assert!(!other_network(&folders, "").is_running);
        let survey = other_network(
            &folders,
            "FLANNEL_NETWORK=10.42.0.0/16\nFLANNEL_SUBNET=10.42.1.1/24\n",
        );
        assert!(survey.is_running && survey.cidrs == ["10.42.0.0/16"]);
    }
}
