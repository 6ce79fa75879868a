//! Explains why a server may not respond to the leader, and what to do about it.

use berth_domain::version::{ClusterVersion, VersionRange};

/// The most cordoned nodes that a message names.
const NODES_MAX: usize = 3;

/// Returns the advice for a silent server. `supported` is the range of cluster versions that the
/// server last reported, and `cordoned` lists the cordoned Kubernetes nodes.
///
/// A server that was rolled back to an older release can exit before it reports its range. So even
/// if `supported` shows no problem, the advice mentions a rollback as a possible cause.
pub(super) fn describe_silence(
    current: ClusterVersion,
    supported: Option<VersionRange>,
    cordoned: &[String],
) -> String {
    let release = env!("CARGO_PKG_VERSION");
    if let Some(range) = supported.filter(|range| !range.contains(current)) {
        return format!(
            "this server cannot read the data, because its release supports cluster version {range} and the cluster is at {current}; \
             keep its data, and run release {release} on it. After a rollback, apply the newer release again"
        );
    }
    // An evicted server's pod is on no node, so we cannot tell which of the nodes has its volume.
    // The list is also empty while the operator, which the same drain may have evicted, restarts.
    let first_step = match cordoned {
        [] => "; start it, or uncordon its node after a drain, and read its log if it stops again"
            .to_owned(),
        [node] => format!(
            ", and node {node} is cordoned. If a drain evicted the server there, it returns after `kubectl uncordon {node}`. \
             Otherwise start it, and read its log"
        ),
        nodes => format!(
            ", and {} nodes are cordoned, among them {}. If a drain evicted the server, it returns when you run `kubectl uncordon` \
             for its node. Otherwise start it, and read its log",
            nodes.len(),
            nodes[..nodes.len().min(NODES_MAX)].join(", ")
        ),
    };
    format!(
        "this server is not responding to the leader{first_step}. If it was rolled back to a release that cannot read cluster version \
         {current}, keep its data and run release {release} on it. Only if its machine or disk is lost for good, see \
         `berthctl member replace --help`"
    )
}

#[cfg(test)]
mod tests {
    use berth_domain::version::{V10, V11};
    use berthd_replica::versions::range;

    use super::describe_silence;

    /// Promise: a server that cannot read the data gets the advice to upgrade, not to be replaced.
    /// Control: replacing is still named for a server that can read them.
    #[test]
    fn a_server_of_an_older_release_is_not_replaced() {
        let too_old = describe_silence(V11, Some(range(1, 10)), &[]);
        assert!(too_old.contains("cannot read the data"), "{too_old}");
        assert!(!too_old.contains("replace"), "{too_old}");
        for supported in [Some(range(1, 10)), None] {
            let silent = describe_silence(V10, supported, &[]);
            assert!(silent.contains("rolled back"), "{silent}");
            assert!(silent.contains("member replace"), "{silent}");
        }
    }

    /// Promise: after a drain, the advice names the cordoned node before any fault. Control: no
    /// cordon is claimed if there is none.
    #[test]
    fn a_cordoned_node_is_named_first() {
        let drained = describe_silence(V10, None, &["n1".to_owned()]);
        let (first, _) = drained.split_once("rolled back").expect("the faults");
        assert!(first.contains("`kubectl uncordon n1`"), "{drained}");
        let several = describe_silence(V10, None, &["n1", "n2"].map(str::to_owned));
        assert!(several.contains("n1, n2"), "{several}");
        assert!(!describe_silence(V10, None, &[]).contains("cordoned"));
    }
}
