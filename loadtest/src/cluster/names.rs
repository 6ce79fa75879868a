//! Defines the names of the objects that a run creates. An object's name alone shows which run owns
//! it, so `clean` needs no state file.

use berth_proto::v1::{Node, VSwitch};

/// The name prefix that is reserved for load tests. The servers isolate zones, nodes and clusters
/// with this prefix from the real ones.
const RESERVED_PREFIX: &str = "berth-loadtest-";
/// The name prefixes of objects that are not removed after a run. A run leaves its objects in place
/// only if nothing but load tests uses the cluster.
const KEPT_PREFIXES: [&str; 3] = ["load", "storm", "plugins"];
/// The name of the simulated Kubernetes cluster in runs that leave their objects in place.
pub(crate) const KEPT_CLUSTER: &str = "load";

/// Generates a unique name prefix for one run. It is also the name of the run's simulated
/// Kubernetes cluster.
pub(crate) fn temporary() -> String {
    format!("{RESERVED_PREFIX}{}", &berth_client::request_id()[..8])
}

pub(crate) fn is_temporary(name: &str) -> bool {
    name.starts_with(RESERVED_PREFIX)
}

pub fn vswitch(prefix: &str, at: usize) -> String {
    format!("{prefix}-{at}")
}

pub(crate) fn zone(prefix: &str, at: usize) -> String {
    format!("{prefix}-zone-{at}")
}

pub(crate) fn node(prefix: &str, number: usize) -> String {
    format!("{prefix}-node-{number:03}")
}

pub(crate) fn identity(node: &str) -> String {
    format!("machine-of-{node}")
}

/// Returns the cluster name with which a run shows that it is still active. The run keeps a stream
/// to the servers open under this name, which contains the run's `prefix`.
pub(crate) fn presence(prefix: &str) -> String {
    format!("{}-uses-{prefix}", temporary())
}

/// Extracts the run's prefix from a cluster name that [`presence`] generated.
pub(crate) fn prefix_of_presence(cluster: &str) -> Option<&str> {
    Some(
        cluster
            .strip_prefix(RESERVED_PREFIX)?
            .split_once("-uses-")?
            .1,
    )
}

/// Returns the prefix of the load test that created this vSwitch, or `None` if no load test did.
pub(crate) fn prefix_of_vswitch(row: &VSwitch) -> Option<&str> {
    let (prefix, at) = parse_zone(&row.zone)?;
    (row.name == vswitch(prefix, at) && row.cloud_id.is_empty()).then_some(prefix)
}

/// Returns the prefix of the load test that created this node, or `None` if no load test did.
pub(crate) fn prefix_of_node(row: &Node) -> Option<&str> {
    let (prefix, _) = parse_zone(&row.zone)?;
    let is_named = row.name.strip_prefix(prefix)?.starts_with("-node-");
    (is_named && row.identity == identity(&row.name)).then_some(prefix)
}

fn parse_zone(zone: &str) -> Option<(&str, usize)> {
    let (prefix, at) = zone.rsplit_once("-zone-")?;
    (is_temporary(prefix) || KEPT_PREFIXES.contains(&prefix)).then_some((prefix, at.parse().ok()?))
}
