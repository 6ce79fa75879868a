//! Decides whether a majority's data are gone for good, and which server has the best of what is left. Does no I/O.

use std::time::Duration;

use berth_proto::v1::LedgerCopy;
use kube::ResourceExt;

use crate::servers::record::{Host, Members};
use crate::servers::snapshot::{Snapshot, Timers};

/// Longer than a lease, and than Kubernetes takes to delete a missing Node's pods.
pub const DELETED_FOR: Duration = Duration::from_secs(120);

/// The loss of a majority.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// The deleted Nodes that had voters' volumes.
    deleted_nodes: Vec<String>,
    /// The members whose data may still exist.
    remaining: Vec<String>,
}

/// A running server's own view of its state.
#[derive(Clone, Debug, Default)]
pub struct Survivor {
    pub name: String,
    pub id: u64,
    pub voters: Vec<u64>,
    pub is_leader: bool,
    pub has_whole_history: bool,
    pub revision: u64,
}

impl Loss {
    /// None while the other voters could still form a majority.
    pub fn of(snapshot: &Snapshot, members: &Members) -> Option<Self> {
        let mut loss = Self::default();
        for name in members.voters.union(&members.learners) {
            let claim_uid = snapshot.server(name).map(|server| server.claim.uid());
            match members.hosts.get(name) {
                Some(host) if is_deleted(snapshot, host) => {
                    loss.deleted_nodes
                        .extend(members.voters.contains(name).then(|| host.node.clone()));
                }
                // The server was moving, and had given its volume up.
                Some(host) if claim_uid.is_some_and(|uid| uid != host.claim_uid) => {}
                // The learner was never ready.
                None if !members.voters.contains(name) => {}
                _ => loss.remaining.push(name.clone()),
            }
        }
        let voters = loss
            .remaining
            .iter()
            .filter(|name| members.voters.contains(*name))
            .count();
        (voters * 2 <= members.voters.len() && !loss.deleted_nodes.is_empty()).then_some(loss)
    }

    /// How long this operator has seen all those Nodes missing, and no leader.
    pub fn lasted(&self, timers: &mut Timers) -> Duration {
        timers.lasted(&format!("{:?} are deleted", self.deleted_nodes))
    }

    /// Names the command that loses least.
    pub fn advice(&self) -> String {
        match self.remaining.first() {
            Some(name) => {
                format!("The server {name} may still have its data, so run `kubectl berth recover`")
            }
            None => "No server has its data, so run `kubectl berth restore`".to_owned(),
        }
    }

    /// The name of the complete survivor that reaches furthest, if any has survived. The error says what to wait for.
    pub fn best_survivor(&self, survivors: &[Survivor]) -> Result<Option<String>, String> {
        if let Some(name) = self
            .remaining
            .iter()
            .find(|name| survivors.iter().all(|one| one.name != **name))
        {
            return Err(format!(
                "the server {name} may have the newest data, but does not answer. Bring its node back, uncordon it, or delete its Node"
            ));
        }
        // The record of the members may be older than what the servers know.
        let can_elect = |one: &Survivor| {
            survivors
                .iter()
                .filter(|other| one.voters.contains(&other.id))
                .count()
                * 2
                > one.voters.len()
        };
        if survivors.iter().any(|one| one.is_leader || can_elect(one)) {
            return Err(
                "the running servers are a majority. See their logs for why they do not serve"
                    .to_owned(),
            );
        }
        let best = survivors
            .iter()
            .max_by_key(|one| (one.has_whole_history, one.revision));
        Ok(best.map(|one| one.name.clone()))
    }
}

fn is_deleted(snapshot: &Snapshot, host: &Host) -> bool {
    host.is_local && snapshot.node(|node| host.is(node)).is_none()
}

/// Whether the server that has the order can still follow it.
pub fn may_build(snapshot: &Snapshot, builder: &Host, timers: &mut Timers) -> bool {
    let has_claim = snapshot
        .servers
        .iter()
        .any(|server| server.claim.uid() == builder.claim_uid);
    // The proof takes its own two minutes after that.
    has_claim && !is_deleted(snapshot, builder)
        || timers.lasted("the builder is missing") < DELETED_FOR / 4
}

/// Why the operator must not decide. `problem` says why the copy is out of date.
pub fn needs_a_person(is_enabled: bool, copy: &LedgerCopy, problem: &str) -> Option<String> {
    if !is_enabled {
        Some("the Helm value server.autoRebuild is false".to_owned())
    } else if copy.position.is_none() || !problem.is_empty() {
        Some("Kubernetes has no current copy of the claims and settings".to_owned())
    } else {
        (!copy.shared_with.is_empty())
            .then(|| format!("only a person can answer for {}", copy.shared_with))
    }
}

#[cfg(test)]
mod tests;
