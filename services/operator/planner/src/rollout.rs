//! Replaces outdated server pods that the StatefulSet controller would not replace by itself.
//!
//! The chart's admission policy blocks that controller's rollout while a server is not ready, and
//! whenever a new template changes the nodes that the servers may use. The controller also waits
//! forever for a spare server that has no node.

use std::time::Duration;

use crate::decision::Step;
use crate::facts::{Facts, Server};
use crate::obstacles::has_failed;
use crate::volumes::restart;

/// How long all servers must have been unchanged before the operator replaces a running server's
/// pod. The delay lets the StatefulSet controller replace the pod first, and lets a raft election
/// finish.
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
    // An updated server that is down may show that the new template is broken.
    let is_template_suspect = needed.clone().filter(is_down).any(|own| !is_outdated(own));
    let are_all_ready = needed.clone().all(Server::is_ready);
    let is_calm = needed.clone().all(|own| own.age > REPLACE_AFTER);
    let may_restart = |server: &&Server| {
        let is_harmless = is_calm && !is_template_suspect && (are_all_ready || !server.is_ready());
        // Restart a pod only if its replacement can return to the same data. That needs a usable
        // node. Also, deleting the pod completes a pending deletion of its PVC, and a StorageClass
        // other than Berth's may then delete the data.
        let can_return = facts.node_of(server).is_some_and(|node| node.is_usable())
            && server
                .claim
                .as_ref()
                .is_some_and(|claim| !claim.is_deleting || facts.settings.makes_volumes);
        can_return && (is_harmless || has_failed(server) && !has_leader)
    };
    // Learners go first, so that the new template is tried before a voter gets it. Among voters,
    // the order is that of the StatefulSet controller.
    let candidates = outdated.filter(may_restart);
    restart(candidates.max_by_key(|own| !facts.record.voters.contains(&own.name))?)
}
