//! Replaces outdated server pods that the StatefulSet controller would not replace by itself.
//!
//! That controller's rollout stalls in three cases:
//! * A server is not ready, so the chart's admission policy blocks the rollout.
//! * The new pod template changes which nodes the servers can use. The policy blocks this too.
//! * A spare server's pod cannot be scheduled, and the controller waits for it forever.

use std::time::Duration;

use crate::decision::Step;
use crate::facts::{Facts, Server};
use crate::obstacles::has_failed;
use crate::volumes::restart;

/// Before it replaces a running server's pod, the operator waits until no server has changed for
/// this long. The delay gives the StatefulSet controller a chance to replace the pod first. It also
/// lets a raft election finish.
const REPLACE_AFTER: Duration = Duration::from_secs(15);

pub fn is_outdated(server: &Server) -> bool {
    server.live_pod().is_some_and(|pod| pod.is_outdated)
}

pub fn next_step(facts: &Facts) -> Option<Step> {
    let outdated = facts.active_servers().filter(|own| is_outdated(own));
    if let Some(waiting) = outdated.clone().find(|own| own.pod_node().is_none()) {
        return restart(waiting);
    }
    let needed = facts.active_servers().filter(|own| {
        own.pod_node().is_some() || facts.leader.is_some() && facts.record.has_member(&own.name)
    });
    let has_leader = facts.leader.is_some();
    let is_down = |own: &&Server| {
        if has_leader {
            !own.is_ready()
        } else {
            !own.is_running()
        }
    };
    // If a server already has the new pod template and is down, the template might be broken.
    let is_template_suspect = needed.clone().filter(is_down).any(|own| !is_outdated(own));
    let are_all_ready = needed.clone().all(Server::is_ready);
    let is_calm = needed.clone().all(|own| own.age > REPLACE_AFTER);
    let may_restart = |server: &&Server| {
        let is_harmless = is_calm && !is_template_suspect && (are_all_ready || !server.is_ready());
        // Restart a pod only if the new pod will get the same data. This has two conditions. First,
        // the node must be usable. Second, with a StorageClass other than Berth's, the PVC must not
        // be terminating. Deleting the pod would let the PVC's deletion finish, and such a class
        // might then delete the data.
        let can_return = facts.node_of(server).is_some_and(|node| node.is_usable())
            && server
                .claim
                .as_ref()
                .is_some_and(|claim| !claim.is_deleting || facts.settings.makes_volumes);
        can_return && (is_harmless || has_failed(server) && !has_leader)
    };
    // Restart learners first, to test the new template before a voter gets it. Restart voters from
    // the highest ordinal down, as the StatefulSet controller does.
    let candidates = outdated.filter(may_restart);
    restart(candidates.max_by_key(|own| !facts.record.voters.contains(&own.name))?)
}
