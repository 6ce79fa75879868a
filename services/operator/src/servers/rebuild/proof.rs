//! Decides whether the data of a majority of the voters is permanently lost, and which server has
//! the best remaining data. This module does no I/O.

use std::time::Duration;

use berth_disks::State;
use berth_proto::v1::LedgerCopy;
use kube::ResourceExt;

use crate::servers::record::{Host, Members};
use crate::servers::snapshot::{Snapshot, Timers};
use crate::servers::{nodes, placement};

/// How long the voters' Nodes must stay deleted, or their disks empty, before a rebuild starts. It
/// is longer than a lease lasts, and longer than Kubernetes takes to delete the pods of a missing
/// Node.
pub const DELETED_FOR: Duration = Duration::from_secs(120);

/// Describes a loss of server data after which the remaining voters are too few to form a majority.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// The nodes that held voters' volumes, and that have been deleted or whose disks are now
    /// empty.
    lost_nodes: Vec<String>,
    /// The names of the raft members whose data may still exist.
    remaining: Vec<String>,
}

/// The data from which a rebuild starts.
#[derive(Debug, PartialEq, Eq)]
pub struct Source {
    /// The server that has the best surviving data. If `None`, any server can rebuild from a backup
    /// or from the copy in Kubernetes.
    pub survivor: Option<String>,
    /// One message for each folder with newer data that the rebuild cannot use.
    pub unused: Vec<String>,
}

impl Loss {
    /// Determines which voters have lost their data. Returns `None` if none has, or if the
    /// remaining voters could still form a majority.
    pub fn detect(snapshot: &Snapshot, members: &Members) -> Option<Self> {
        let mut loss = Self::default();
        for name in members.voters.union(&members.learners) {
            let server = snapshot.server(name);
            let claim_uid = server.map(|server| server.claim.uid());
            let is_empty = server.is_some_and(|server| server.has_disk_state(State::Empty));
            match members.hosts.get(name) {
                Some(host)
                    if is_deleted(snapshot, host) || is_empty && !may_remain(snapshot, host) =>
                {
                    loss.lost_nodes
                        .extend(members.voters.contains(name).then(|| host.node.clone()));
                }
                // The server was being moved to a new PVC, and its old volume is gone, so it has no
                // data.
                Some(host)
                    if claim_uid.is_some_and(|uid| uid != host.claim_uid)
                        && !may_remain(snapshot, host) => {}
                // A learner without a recorded host has never been ready, so its data does not
                // count.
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

    /// Returns how long this operator has continuously observed this same loss, with no leader
    /// answering.
    pub fn lasted(&self, timers: &mut Timers) -> Duration {
        timers.lasted(&format!("{:?} are lost", self.lost_nodes))
    }

    /// Returns advice for the user on how to recover manually. It names the command that loses the
    /// least data.
    pub fn advice(&self) -> String {
        match self.remaining.first() {
            Some(name) => {
                format!("The server {name} may still have its data, so run `kubectl berth recover`")
            }
            None => "No server has its data, so run `kubectl berth restore`".to_owned(),
        }
    }

    /// Chooses the data to rebuild from. The error explains what the rebuild has to wait for.
    pub fn source(&self, snapshot: &Snapshot) -> Result<Source, String> {
        let has_data = |name: &String| {
            let server = snapshot.server(name);
            server.is_some_and(|server| {
                server.has_disk_state(State::Running) || server.has_disk_state(State::Retired)
            })
        };
        if let Some(name) = self.remaining.iter().find(|name| !has_data(name)) {
            return Err(format!(
                "the data of {name} may be the newest, but no server reads them. Bring their node back, uncordon it or delete its Node, \
                 or run `kubectl berth recover`"
            ));
        }
        // Do not rebuild if the disks show a surviving majority. The members recorded in Kubernetes
        // may be older than the membership on disk.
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

/// Explains why the servers have no leader, for the case that the operator cannot prove that data
/// was lost. The message includes the state of each server's disk. Returns `None` if all servers
/// that answered are running on their data.
pub fn describe_standstill(snapshot: &Snapshot) -> Option<String> {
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

/// Returns true if the data folder that is recorded in `host` may still exist, because its node
/// either reports the folder or is unreachable. It does not matter whether the server has since
/// moved to another PVC.
fn may_remain(snapshot: &Snapshot, host: &Host) -> bool {
    let mut all = snapshot.inventory.data.iter();
    host.is_local
        && (snapshot
            .node(|node| host.matches(node))
            .is_some_and(nodes::is_unreachable)
            || all.any(|data| data.node == host.node && data.folder.name == host.folder))
}

fn is_deleted(snapshot: &Snapshot, host: &Host) -> bool {
    host.is_local && snapshot.node(|node| host.matches(node)).is_none()
}

/// Returns true if the server that was ordered to rebuild can still do so, or has been missing only
/// briefly.
pub fn may_build(snapshot: &Snapshot, builder: &Host, timers: &mut Timers) -> bool {
    let has_claim = snapshot
        .servers
        .iter()
        .any(|server| server.claim.uid() == builder.claim_uid);
    // If the rebuilding server is missing, wait only briefly for it. Choosing another one requires
    // confirming the loss of data again, which takes two more minutes.
    has_claim && !is_deleted(snapshot, builder)
        || timers.lasted("the builder is missing") < DELETED_FOR / 4
}

/// Returns the reason why only an administrator may start the rebuild, or `None` if the operator
/// may start it. `problem` explains why the ledger's copy in Kubernetes is out of date, and is
/// empty if the copy is current.
pub fn manual_rebuild_reason(is_enabled: bool, copy: &LedgerCopy, problem: &str) -> Option<String> {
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
