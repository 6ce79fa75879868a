//! Moves each server to the node and data folder where it is needed. A PVC and its volume are only
//! a means of mounting a folder. If they point to the wrong folder, the operator replaces them.

use std::time::Duration;

use crate::decision::Step;
use crate::facts::{Facts, Server};

/// How long the operator lets a pod wait for a missing PVC before deleting the pod. Deleting the
/// pod helps because the StatefulSet controller is only guaranteed to create a PVC along with a new
/// pod.
const CLAIMED_WITHIN: Duration = Duration::from_secs(3);
/// If a PVC's volume is missing, a backup tool might still restore it. The operator waits this long
/// before it deletes the PVC. This applies only to StorageClasses other than Berth's.
const RESTORED_WITHIN: Duration = Duration::from_secs(120);
/// A voter with a network disk can be left without a node because a non-voting server occupies the
/// last one. The operator deletes the non-voting server's pod after this time.
///
/// The time is longer than the scheduler's backoff. So the voter's pod is first in the scheduling
/// queue when the node becomes free.
const IN_THE_WAY_FOR: Duration = Duration::from_secs(20);

/// The node and folder on which a server must run.
#[derive(Clone, Copy)]
pub struct Placement<'a> {
    pub server: &'a Server,
    pub node: &'a str,
    pub folder: &'a str,
}

impl Placement<'_> {
    pub fn is_met(&self) -> bool {
        let server = self.server;
        server.volume().is_some()
            && server.node() == Some(self.node)
            && server.folder() == self.folder
    }
}

/// Returns the current node and folder of each raft member. A member is left out if its PVC is no
/// longer the one listed in the operator's record.
pub fn recorded_placements(facts: &Facts) -> Vec<Placement<'_>> {
    let mut placements: Vec<Placement> = Vec::new();
    for server in facts.active_servers() {
        let host = facts.record.hosts.get(&server.name);
        if host.is_some_and(|host| host.claim_uid.as_ref() == server.claim_uid())
            && let Some(node) = server.volume().and(server.node())
            && placements.iter().all(|other| other.node != node)
        {
            let folder = server.folder();
            placements.push(Placement {
                server,
                node,
                folder,
            });
        }
    }
    placements
}

/// Returns the step that deletes the server's PVC and pod, unless both are already going away.
pub fn discard(server: &Server, reason: &'static str) -> Option<Step> {
    let claim = server.claim.as_ref()?;
    let is_held = server.live_pod().is_some_and(|pod| pod.node.is_some());
    (!claim.is_deleting || is_held).then(|| Step::Discard {
        server: server.name.clone(),
        reason,
    })
}

pub fn restart(server: &Server) -> Option<Step> {
    let name = server.name.clone();
    server.live_pod().map(|_| Step::Restart { server: name })
}

/// Returns a step that deletes a server's PVC and pod if they conflict with `placements`. There are
/// two kinds of conflict:
/// * The server's volume points to a different node or folder than its placement requires.
/// * The server occupies a node or folder that another server needs.
pub fn clear(facts: &Facts, placements: &[Placement]) -> Option<Step> {
    facts.servers.iter().find_map(|server| {
        let own = placements.iter().find(|own| own.server.name == server.name);
        let takes_place = |other: &Placement| {
            let has_folder = !other.folder.is_empty() && server.folder() == other.folder;
            server.node() == Some(other.node) && (has_folder || server.pod.is_some())
        };
        let is_wrong = match own {
            Some(own) => server.volume().is_some() && !own.is_met(),
            None => placements.iter().any(takes_place),
        };
        let is_local = server.volume().is_some_and(|volume| volume.node.is_some());
        let reason = "the voters' data are elsewhere, or another server needs this node";
        discard(server, reason).filter(|_| is_wrong && is_local)
    })
}

/// Finds a server in `placements` whose PVC has no volume yet, and returns a step that creates the
/// volume. The volume points to the node and folder in that server's placement.
pub fn provision_placed(facts: &Facts, placements: &[Placement]) -> Option<Step> {
    let waiting = placements
        .iter()
        .find(|own| needs_volume(facts, own.server))?;
    Some(Step::Provision {
        server: waiting.server.name.clone(),
        node: waiting.node.to_owned(),
        folder: waiting.folder.to_owned(),
    })
}

/// Returns a step that creates a volume with an empty folder for one of the first `size` servers.
///
/// The volume normally goes on the node that the scheduler has chosen. Another node is preferred if
/// a server has failed to join from the chosen one. A node that is unusable, or that another server
/// needs, never gets the volume.
pub fn provision_empty(facts: &Facts, placements: &[Placement], size: usize) -> Option<Step> {
    let is_needed = |node: &str| {
        let mut holders = facts.servers.iter().take(size);
        placements.iter().any(|own| own.node == node)
            || holders.any(|other| other.node() == Some(node))
    };
    let servers = facts.servers.iter().take(size);
    let mut waiting = servers.filter(|server| needs_volume(facts, server));
    waiting.find_map(|server| {
        let claim = server.claim.as_ref()?;
        let selected = claim.selected_node.as_ref()?;
        let free = facts.free_nodes().filter(|(name, _)| !is_needed(name));
        let (node, _) = free.min_by_key(|(name, node)| {
            // If a server has failed to join from a node, avoid that node, but only while there is
            // a leader. Without a leader, no server can join anyway. Also, berthctl's helper pod
            // then needs its volume on the node that the scheduler has chosen.
            let is_avoided =
                facts.leader.is_some() && facts.record.avoided_node.as_ref() == Some(*name);
            (is_avoided, *name != selected, !node.is_ready)
        })?;
        Some(Step::Provision {
            server: server.name.clone(),
            node: node.clone(),
            folder: format!("pvc-{}", claim.uid),
        })
    })
}

fn needs_volume(facts: &Facts, server: &Server) -> bool {
    let mut claims = server.claim.iter();
    facts.settings.makes_volumes && claims.any(|own| own.volume.is_none() && !own.is_deleting)
}

/// Finds a server's pod that Kubernetes would leave unscheduled forever, and returns a step that
/// unblocks it.
pub fn unblock(facts: &Facts) -> Option<Step> {
    let is_unscheduled = |own: &&Server| own.live_pod().is_some_and(|pod| pod.node.is_none());
    facts
        .active_servers()
        .filter(is_unscheduled)
        .find_map(|server| {
            let Some(claim) = &server.claim else {
                return restart(server).filter(|_| server.age > CLAIMED_WITHIN);
            };
            let mut selected = claim.selected_node.iter();
            let is_misdirected =
                selected.any(|name| facts.nodes.get(name).is_none_or(|node| !node.is_usable()));
            match &claim.volume {
                None if is_misdirected
                    && !facts.settings.makes_volumes
                    && server.age > IN_THE_WAY_FOR =>
                {
                    discard(
                        server,
                        "the node that was chosen for its volume is unusable",
                    )
                }
                None => None,
                Some(volume) if volume.is_unbindable => {
                    let reason = "its volume is missing, or belongs to an earlier claim";
                    let is_lost = volume.is_missing && server.age > RESTORED_WITHIN;
                    let is_replaceable = facts.settings.makes_volumes || facts.leader.is_some();
                    discard(server, reason).filter(|_| is_replaceable || is_lost)
                }
                Some(volume) => match &volume.node {
                    Some(node) => bind(facts, server, node),
                    None => make_room(facts, server),
                },
            }
        })
}

/// Returns a step that bypasses the scheduler and binds the server's pod to `node`, where the
/// server's volume is. This is needed in two cases:
/// * The scheduler has chosen another node for this server's PVC.
/// * The scheduler has chosen `node` for another server's PVC.
///
/// While a pod's volume is being provisioned, the scheduler reserves a node for that pod. So two
/// spare servers could take turns reserving `node`, and this server would never get it.
fn bind(facts: &Facts, server: &Server, node: &str) -> Option<Step> {
    let is_contested = facts.servers.iter().any(|other| {
        let selected = other
            .claim
            .iter()
            .flat_map(|claim| &claim.selected_node)
            .next();
        if other.name == server.name {
            selected.is_some_and(|selected| selected != node)
        } else {
            other.volume().is_none() && selected.is_some_and(|selected| selected == node)
        }
    });
    let is_free = facts.servers.iter().all(|own| own.pod_node() != Some(node));
    let can_bind = facts.settings.makes_volumes
        && facts.nodes.get(node)?.is_usable()
        && !server.claim.as_ref()?.is_deleting;
    (is_contested && is_free && can_bind).then(|| Step::Bind {
        server: server.name.clone(),
        node: node.to_owned(),
    })
}

/// Returns a step that frees a node for the voter `waiting`, by deleting the pod of a non-voting
/// server.
fn make_room(facts: &Facts, waiting: &Server) -> Option<Step> {
    let voters = &facts.record.voters;
    let is_crowded = facts.leader.is_none() && facts.free_nodes().next().is_none();
    let other = facts.active_servers().find(|other| {
        let is_usable = facts.node_of(other).is_some_and(|node| node.is_usable());
        is_usable && !voters.contains(&other.name) && other.age > IN_THE_WAY_FOR
    })?;
    restart(other).filter(|_| is_crowded && voters.contains(&waiting.name))
}
