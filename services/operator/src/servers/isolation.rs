//! Distinguishes an operator that cannot reach the servers from servers that have no leader. This
//! module does no I/O.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;

use super::snapshot::{Snapshot, Timers};
use super::{is_ready, node_of, nodes};

/// How long the operator must fail to reach the leader, while server pods are ready, before it
/// considers itself cut off. The pods of a dead node look ready until Kubernetes detects the
/// failure, so this is longer than that detection takes.
const CUT_OFF_AFTER: Duration = Duration::from_secs(60);

/// Whether this operator is cut off from the servers' leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// The operator is not cut off: either the leader answers, or the servers have no leader.
    #[default]
    None,
    /// The servers have a leader that this operator cannot reach, and no other operator is running.
    Alone,
    /// The servers have a leader that this operator cannot reach, and another running operator may
    /// be able to.
    Replaceable,
}

impl Isolation {
    /// Determines whether the operator is cut off from the servers' leader. `has_answer` is true if
    /// the leader answered in this round.
    ///
    /// A server pod is ready only while it can reach a leader. So if any server pod is ready, a
    /// leader exists.
    pub fn detect(snapshot: &Snapshot, has_answer: bool, timers: &mut Timers) -> Self {
        let works = |pod: &&Pod| {
            let node = snapshot.node(|node| node.metadata.name.as_deref() == node_of(pod));
            is_ready(pod)
                && pod.metadata.deletion_timestamp.is_none()
                && node.is_some_and(|node| !nodes::is_unreachable(node))
        };
        let has_leader = snapshot.servers.iter().any(|server| works(&&server.pod));
        if has_answer || !has_leader || timers.lasted("the leader does not answer") < CUT_OFF_AFTER
        {
            return Self::None;
        }
        if snapshot.operators.iter().filter(works).count() > 1 {
            Self::Replaceable
        } else {
            Self::Alone
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;
    use crate::servers::plan::Server;

    fn ready<K: DeserializeOwned>(mut object: Value, status: &str) -> K {
        object["status"] = json!({"conditions": [{"type": "Ready", "status": status}]});
        serde_json::from_value(object).expect("an object")
    }

    /// The server runs on n1, and the operators on n1 and n2. Each argument is the status of a condition Ready.
    fn snapshot(server: &str, first_node: &str, second_operator: &str) -> Snapshot {
        let pod = |node: &str, status: &str| {
            ready(
                json!({"spec": {"nodeName": node, "containers": []}}),
                status,
            )
        };
        let node =
            |name: &str, status: &str| Arc::new(ready(json!({"metadata": {"name": name}}), status));
        Snapshot {
            servers: vec![Server {
                pod: pod("n1", server),
                ..Server::default()
            }],
            nodes: vec![node("n1", first_node), node("n2", "True")],
            operators: vec![pod("n1", second_operator), pod("n2", "True")],
            ..Snapshot::default()
        }
    }

    /// Promise: an operator gives way after a minute beside working servers, but never in their outage, and never as the last one.
    #[tokio::test(start_paused = true)]
    async fn only_a_cut_off_operator_gives_way() {
        for (snapshot, has_answer, expected) in [
            (
                snapshot("True", "True", "True"),
                false,
                Isolation::Replaceable,
            ),
            (snapshot("True", "True", "False"), false, Isolation::Alone),
            (snapshot("True", "True", "True"), true, Isolation::None),
            (snapshot("False", "True", "True"), false, Isolation::None),
            (snapshot("True", "Unknown", "True"), false, Isolation::None),
        ] {
            let mut timers = Timers::default();
            assert_eq!(
                Isolation::detect(&snapshot, has_answer, &mut timers),
                Isolation::None
            );
            tokio::time::advance(CUT_OFF_AFTER).await;
            timers.next_round();
            assert_eq!(
                Isolation::detect(&snapshot, has_answer, &mut timers),
                expected
            );
        }
    }
}
