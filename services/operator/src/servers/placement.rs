//! Decides when a server must run on a specific node and data folder, and which PVCs must be
//! deleted to get it there. Such an assignment is called a placement. This module does no I/O.
//!
//! A placement does not move data, and does not change which servers are voters. Raft alone decides
//! whether the placed servers form a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_disks::{State, Summary};
use berth_proto::v1::ListMembersResponse;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};

use super::disks::DataFolder;
use super::plan::Server;
use super::record::Members;
use super::snapshot::{Snapshot, Timers};
use super::volumes::is_bound;
use super::votes::Layout;
use super::{folder_search, is_ready, node_of, nodes};

/// How long the operator tries to put servers on their assigned nodes before it gives up. Pending
/// placements block other server moves and rebuilds, so they must not last forever.
const PLACED_WITHIN: Duration = Duration::from_secs(180);
/// How long a new server may take to start copying the cluster's data. After that, its node is
/// considered broken and the server is moved.
const JOINED_WITHIN: Duration = Duration::from_secs(120);

/// The node and folder on which a server's next volume must be created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Placement {
    pub node: String,
    /// The name of an existing data folder to reuse. Empty if a new folder is to be created.
    pub folder: String,
}

/// Maps each server's name to the node and folder on which it must run.
pub type Placements = BTreeMap<String, Placement>;

impl Placement {
    fn is_met_by(&self, server: &Server) -> bool {
        is_bound(&server.claim)
            && server.node() == Some(&self.node)
            && (self.folder.is_empty() || self.folder == server.folder)
    }
}

fn are_met(placements: &Placements, snapshot: &Snapshot) -> bool {
    let is_met = |name, placement: &Placement| {
        snapshot
            .server(name)
            .is_some_and(|server| placement.is_met_by(server))
    };
    placements
        .iter()
        .all(|(name, placement)| is_met(name, placement))
}

/// Updates `members.placements`, which assigns servers to specific nodes and data folders. Existing
/// placements are cleared once they are done or have expired. If there are none, new ones are
/// started where needed, and the reason for them is returned.
pub fn update(
    snapshot: &Snapshot,
    members: &mut Members,
    layout: &Layout,
    has_leader: bool,
    timers: &mut Timers,
) -> Option<&'static str> {
    let pending = &members.placements;
    if !pending.is_empty() {
        let is_done = has_leader
            && are_met(pending, snapshot)
            && pending.keys().all(|name| members.contains(name));
        let is_void = pending
            .values()
            .any(|wanted| snapshot.node_named(&wanted.node).is_none());
        if is_done || is_void || timers.lasted(&format!("{pending:?}")) > PLACED_WITHIN {
            members.placements.clear();
        }
        return None;
    }
    if !has_leader {
        if timers.lasted("no leader answers") < folder_search::OPEN_FOR {
            return None;
        }
        place_on_majority(snapshot, members)?;
        return Some(
            "Kubernetes' volume claims do not lead to the voters' data, so the servers go back to them",
        );
    }
    if let Some(placements) = close_gap(snapshot, layout) {
        members.placements = placements;
        return Some(
            "a server with a lower number takes over another's data, so that no pod waits for a node",
        );
    }
    members.placements = move_stuck_server(snapshot, members, timers)?;
    Some("a new server could not join from its node, and moves. Repair that node, or cordon it")
}

/// Assigns the servers to existing data folders, so that the cluster can restart. It uses folders
/// that together hold a majority of the newest raft membership. If another server has data that is
/// not part of that membership, its PVC is marked for deletion.
///
/// Returns `None` if there is nothing to do.
fn place_on_majority(snapshot: &Snapshot, members: &mut Members) -> Option<()> {
    let inventory = &snapshot.inventory;
    let copy = &inventory.lineage.as_ref()?.summary;
    let mounted = inventory.data.iter().filter(|data| data.server.is_some());
    // Do nothing if a server has data from a different installation. Only an administrator may
    // choose between two installations.
    if mounted
        .clone()
        .flat_map(|data| &data.folder.summary)
        .any(|own| !own.is_related_to(copy))
    {
        return None;
    }
    let (plan, described) = inventory.choose(|data, summary| obstacle(snapshot, data, summary));
    let mut placements = Placements::new();
    for data in plan.majority.iter().map(|at| described[*at]) {
        let placement = Placement {
            node: data.node.clone(),
            folder: data.folder.name.clone(),
        };
        if placements
            .values()
            .all(|other| other.node != placement.node)
        {
            placements.insert(data.folder.summary.as_ref()?.server.clone(), placement);
        }
    }
    if are_met(&placements, snapshot) {
        return None;
    }
    let newest = described[plan.source?].folder.summary.as_ref()?;
    for data in mounted.filter(|data| {
        data.folder
            .summary
            .iter()
            .any(|own| !newest.has_member(own))
    }) {
        let name = data
            .server
            .as_ref()
            .filter(|name| !placements.contains_key(*name));
        members
            .retiring
            .extend(name.and_then(|name| snapshot.server(name)?.claim.uid()));
    }
    members.placements = placements;
    Some(())
}

/// Checks whether a data folder can be used again by the server that last ran on it. Returns the
/// reason if it cannot.
pub fn obstacle(snapshot: &Snapshot, data: &DataFolder, summary: &Summary) -> Option<&'static str> {
    let server = snapshot.server(&summary.server);
    if server
        .and_then(|server| snapshot.node_named(node_of(&server.pod)?))
        .is_some_and(nodes::is_unreachable)
    {
        return Some(
            "its server's pod is on a silent node; bring that back, or switch it off and delete its Node",
        );
    }
    let runs_there =
        data.server.as_ref() == Some(&summary.server) && server.is_some_and(Server::is_running);
    let is_usable = snapshot
        .node_named(&data.node)
        .is_some_and(|node| nodes::is_usable(node, &snapshot.template));
    let is_known = super::record::ordinal(&summary.server)
        .is_some_and(|number| Some(number) < super::scale::wanted(&snapshot.set));
    if runs_there {
        None
    } else if is_known {
        (!is_usable).then_some("its node takes no server; uncordon it, or bring it back")
    } else {
        Some("the Helm value replicas leaves its server out; raise that")
    }
}

fn close_gap(snapshot: &Snapshot, layout: &Layout) -> Option<Placements> {
    let [waiting, highest] = layout.renaming()?;
    let server = snapshot
        .server(&highest.name)
        .filter(|server| !server.folder.is_empty())?;
    let placement = Placement {
        node: server.node()?.to_owned(),
        folder: server.folder.clone(),
    };
    Some([(waiting.name.clone(), placement)].into())
}

/// Finds a new server that is stuck and has never worked with its current PVC. Returns a placement
/// that moves it to another ready node.
///
/// The operator chooses the node itself, because the scheduler would pick the broken node again.
fn move_stuck_server(
    snapshot: &Snapshot,
    members: &Members,
    timers: &mut Timers,
) -> Option<Placements> {
    let is_captured = |server: &&Server| {
        let name = server.pod.name_any();
        let has_worked = members
            .hosts
            .get(&name)
            .is_some_and(|host| host.claim_uid == server.claim.uid());
        let mut own = snapshot
            .inventory
            .data
            .iter()
            .filter(|data| data.server.as_ref() == Some(&name));
        let has_data = own.any(|data| data.folder.summary.is_some());
        let is_stuck = node_of(&server.pod).is_some() && !is_ready(&server.pod);
        let is_reachable = snapshot
            .node_for(server)
            .is_some_and(|node| !nodes::is_unreachable(node));
        is_stuck
            && is_reachable
            && !has_worked
            && !has_data
            && timers.lasted(&format!("{:?} joins", server.claim.uid())) > JOINED_WITHIN
    };
    let server = snapshot.servers.iter().find(is_captured)?;
    // Prefer a node that has server data, because a server is known to have worked there.
    let spare = snapshot
        .free_nodes()
        .filter(|node| nodes::is_ready(node))
        .map(ResourceExt::name_any);
    let node = spare.max_by_key(|name| {
        snapshot
            .inventory
            .data
            .iter()
            .any(|data| data.node == *name)
    })?;
    let folder = String::new();
    Some([(server.pod.name_any(), Placement { node, folder })].into())
}

/// Returns true if the server's PVC and pod must be deleted, because they keep a server from
/// running on its assigned node and folder. The data folder stays on disk.
pub fn is_displaced(server: &Server, members: &Members) -> bool {
    let placements = &members.placements;
    if let Some(own) = placements.get(&server.pod.name_any()) {
        return is_bound(&server.claim) && !own.is_met_by(server);
    }
    let is_retiring = server
        .claim
        .uid()
        .is_some_and(|uid| members.retiring.contains(&uid));
    placements
        .values()
        .any(|other| server.node() == Some(&other.node) || is_retiring && !is_ready(&server.pod))
}

/// Returns the node to which the operator should now bind the server's pod, if any. The operator
/// bypasses the scheduler here. The scheduler could keep giving that node to one spare server after
/// another, so that this server would never get it.
pub fn node_to_bind<'a>(
    server: &Server,
    snapshot: &Snapshot,
    members: &'a Members,
) -> Option<&'a str> {
    let own = members.placements.get(&server.pod.name_any())?;
    let claimed = snapshot.servers.iter().map(|other| &other.pod);
    let mut pods = claimed.chain(snapshot.unclaimed.iter().map(|(pod, _)| pod));
    let is_free = pods.all(|pod| node_of(pod) != Some(&own.node));
    let is_usable = nodes::is_usable(snapshot.node_named(&own.node)?, &snapshot.template);
    (own.is_met_by(server) && is_free && is_usable).then_some(&own.node)
}

/// Returns true if the server's data is no longer in use and can be discarded. That is the case if
/// the cluster now has a newer member with the same name, or if a newer cluster has replaced the
/// data's cluster.
pub fn is_outdated(server: &Server, list: &ListMembersResponse, copy: Option<&Summary>) -> bool {
    let retired = server
        .disk
        .as_ref()
        .filter(|disk| disk.state == State::Retired);
    let Some(own) = retired.and_then(|disk| disk.own.summary.as_ref()) else {
        return false;
    };
    let is_replaced = super::snapshot::members_named(list, &server.pod.name_any())
        .next()
        .is_some();
    copy.is_some_and(|copy| copy.is_related_to(own))
        && own.revision <= list.revision
        && list.members.iter().all(|member| member.id != own.member_id)
        && (is_replaced || own.cluster_id != list.cluster_id)
}

#[cfg(test)]
mod tests;
