//! Moves each server to the node and data folder where it is needed. A PVC and its volume only
//! serve to mount a folder, so they are replaced whenever they point to the wrong one.

use std::time::Duration;

use crate::decision::Step;
use crate::facts::{Facts, Server};

/// How long a pod may wait for a missing PVC before the operator deletes the pod. The StatefulSet
/// controller is only guaranteed to create a missing PVC when it creates a new pod.
const CLAIMED_WITHIN: Duration = Duration::from_secs(3);
/// How long to wait for a backup tool to restore a PVC's missing volume before the PVC is deleted.
/// This applies only to StorageClasses other than Berth's.
const RESTORED_WITHIN: Duration = Duration::from_secs(120);
/// How long a non-voting server may occupy a node that a voter with a network disk needs. After
/// that, its pod is deleted. The time is longer than the scheduler's backoff, so the voter's pod is
/// first in the scheduling queue when the node becomes free.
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

/// Returns the current node and folder of each raft member that still has the PVC that the record
/// lists for it.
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

/// Returns a step that deletes a PVC and pod that conflict with `placements`. Either the server's
/// volume is not the one that its placement requires, or the server occupies a node or folder that
/// another server needs.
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

/// Returns a step that creates the volume for a server in `placements` whose PVC has none yet. The
/// volume points to the node and folder in that server's placement.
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
/// The volume goes on the node that the scheduler has chosen, unless that node is unusable, is
/// known to be broken, or is needed by another server.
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
            // Avoid a node from which joining has failed only while there is a leader. Without a
            // leader no server joins, and berthctl's helper pod needs the volume on the node that
            // the scheduler has chosen.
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

/// Returns a step for a server whose pod Kubernetes would leave unscheduled forever.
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

/// Returns a step that binds the server's pod directly to `node`, which has its volume. This is
/// needed if the scheduler has chosen another node for this server's PVC, or has chosen `node` for
/// another server's PVC.
///
/// The scheduler reserves a node for a pod while it waits for that pod's volume. So two spare
/// servers could reserve `node` in turn, and keep this server off it forever.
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

/// Returns a step that deletes a non-voting server's pod, so that the voter `waiting` can be
/// scheduled on the node that this frees.
fn make_room(facts: &Facts, waiting: &Server) -> Option<Step> {
    let voters = &facts.record.voters;
    let is_crowded = facts.leader.is_none() && facts.free_nodes().next().is_none();
    let other = facts.active_servers().find(|other| {
        let is_usable = facts.node_of(other).is_some_and(|node| node.is_usable());
        is_usable && !voters.contains(&other.name) && other.age > IN_THE_WAY_FOR
    })?;
    restart(other).filter(|_| is_crowded && voters.contains(&waiting.name))
}
