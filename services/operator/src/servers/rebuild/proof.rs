//! Decides whether a majority's data are gone for good, and which server has the best of what is left. Does no I/O.

use std::time::Duration;

use berth_inventory::State;
use berth_proto::v1::LedgerCopy;
use kube::ResourceExt;

use crate::servers::record::{Host, Members};
use crate::servers::snapshot::{Snapshot, Timers};
use crate::servers::{nodes, placement};

/// Longer than a lease, and than Kubernetes takes to delete a missing Node's pods.
pub const DELETED_FOR: Duration = Duration::from_secs(120);

/// The loss of a majority.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// The nodes that had voters' volumes, and were deleted or emptied.
    lost_nodes: Vec<String>,
    /// The members whose data may still exist.
    remaining: Vec<String>,
}

/// The data that a rebuild begins with.
#[derive(Debug, PartialEq, Eq)]
pub struct Source {
    /// The server that has them. None = any server rebuilds from a backup or the copy.
    pub survivor: Option<String>,
    /// Describes newer data that it cannot use.
    pub unused: Vec<String>,
}

impl Loss {
    /// None while the other voters could still form a majority.
    pub fn of(snapshot: &Snapshot, members: &Members) -> Option<Self> {
        let mut loss = Self::default();
        for name in members.voters.union(&members.learners) {
            let server = snapshot.server(name);
            let claim_uid = server.map(|server| server.claim.uid());
            let is_empty = server.is_some_and(|server| server.says(State::Empty));
            match members.hosts.get(name) {
                Some(host)
                    if is_deleted(snapshot, host) || is_empty && !may_remain(snapshot, host) =>
                {
                    loss.lost_nodes
                        .extend(members.voters.contains(name).then(|| host.node.clone()));
                }
                // The server was moving, and its old volume is gone.
                Some(host)
                    if claim_uid.is_some_and(|uid| uid != host.claim_uid)
                        && !may_remain(snapshot, host) => {}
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
        (voters * 2 <= members.voters.len() && !loss.lost_nodes.is_empty()).then_some(loss)
    }

    /// How long this operator has seen all those nodes missing or empty, and no leader.
    pub fn lasted(&self, timers: &mut Timers) -> Duration {
        timers.lasted(&format!("{:?} are lost", self.lost_nodes))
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

    /// The error says what to wait for.
    pub fn source(&self, snapshot: &Snapshot) -> Result<Source, String> {
        let has_data = |name: &String| {
            let server = snapshot.server(name);
            server.is_some_and(|server| server.says(State::Running) || server.says(State::Retired))
        };
        if let Some(name) = self.remaining.iter().find(|name| !has_data(name)) {
            return Err(format!(
                "the data of {name} may be the newest, but no server reads them. Bring their node back, uncordon it or delete its Node, \
                 or run `kubectl berth recover`"
            ));
        }
        // The record of the members may be older than what the disks know.
        if !snapshot.inventory.choose(|_, _| None).0.majority.is_empty() {
            return Err("a majority of the voters still have their data. Uncordon their nodes, and see their logs".to_owned());
        }
        let (plan, described) = snapshot.inventory.choose(|data, _| {
            (!data.server.iter().any(has_data)).then_some("no server runs on it")
        });
        Ok(Source {
            survivor: plan.source.and_then(|at| described[at].server.clone()),
            unused: plan.unused,
        })
    }
}

/// Says what the disks have, if a server has no cluster and nothing proves a loss.
pub fn standstill(snapshot: &Snapshot) -> Option<String> {
    let disks = snapshot.servers.iter().flat_map(|server| &server.disk);
    disks.clone().find(|disk| disk.state != State::Running)?;
    let (plan, _) = snapshot
        .inventory
        .choose(|data, summary| placement::obstacle(snapshot, data, summary));
    let found = Vec::from_iter(disks.map(ToString::to_string).chain(plan.unused));
    let command = if plan.source.is_some() {
        "recover"
    } else {
        "restore"
    };
    Some(format!(
        "no majority of the voters has usable data. Bring back the nodes that last ran servers, or run `kubectl berth {command}`. {}",
        found.join("; ")
    ))
}

/// Whether the host's folder may still exist, whichever claim its server has now.
fn may_remain(snapshot: &Snapshot, host: &Host) -> bool {
    let mut all = snapshot.inventory.data.iter();
    host.is_local
        && (snapshot
            .node(|node| host.is(node))
            .is_some_and(nodes::is_silent)
            || all.any(|data| data.node == host.node && data.folder.name == host.folder))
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
