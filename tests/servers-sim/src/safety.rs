//! Checks the safety promises against the model's true state, which the planners never see.

use berth_disks::Summary;
use berth_operator_planner::{Step, ordinal};
use berthctl_planner::{Change, Progress, SURVIVOR_CLAIM, Source, Step as CommandStep};

use crate::berthd::is_same_cluster;
use crate::world::{CLAIMS, Data, Storage, World};

/// How long replaced data may go on serving after a node that knows of their successor has become
/// reachable. The node must answer the operator, which must then tell the servers.
const NODE_HEARD_WITHIN_S: u64 = 45;

/// The state of the checks that span several seconds.
#[derive(Default)]
pub struct Safety {
    /// For how many seconds replaced data have served, while an operator ran and a reachable node
    /// knew of their successor.
    known_for_s: u64,
}

impl Safety {
    /// Checks one second of a run. A leader counts as serving even if all agents refuse it, because
    /// the agent of a new node would not.
    pub fn check(&mut self, world: &World) -> Result<(), String> {
        let open = world
            .leaders()
            .filter(|(_, data)| !data.ledger.is_recovering());
        let clusters = Vec::from_iter(open.map(|(_, data)| &data.summary));
        let [cluster] = clusters[..] else {
            self.known_for_s = 0;
            return match clusters[..] {
                [first, second, ..] => {
                    Err(format!("two clusters serve at once: {first}, and {second}"))
                }
                _ => Ok(()),
            };
        };
        let berth = &world.etcd.berth;
        let mut objects = berth
            .record
            .cluster
            .iter()
            .chain(berth.copy.iter().map(|own| &own.summary));
        if let Some(successor) = objects.find(|own| own.supersedes(cluster)) {
            return Err(format!(
                "replaced data serve: {cluster}, although Kubernetes knows of {successor}"
            ));
        }
        // A node that may not run servers cannot stop them, which the manual explains.
        let mut machines = world.machines.iter().filter(|(name, _)| {
            world.is_up(name)
                && world.etcd.nodes.contains_key(*name)
                && (!berth.template.needs_label || world.has_label(name))
        });
        let witness = machines.find(|(_, machine)| {
            let folders = machine
                .disk
                .values()
                .filter(|_| world.storage == Storage::Folders);
            let mut known = folders.map(|own| &own.summary).chain(&machine.agent);
            known.any(|own| own.supersedes(cluster))
        });
        self.known_for_s = if witness.is_some() && world.operator_node.is_some() {
            self.known_for_s + 1
        } else {
            0
        };
        match witness.filter(|_| self.known_for_s > NODE_HEARD_WITHIN_S) {
            Some((node, _)) => Err(format!(
                "replaced data serve: {cluster}, although node {node} knows of their successor"
            )),
            None => Ok(()),
        }
    }
}

/// The state of the checks on one command of berthctl. It spans the command's interruptions.
#[derive(Default)]
pub struct CommandSafety {
    /// The source of the plan that the user has confirmed last.
    confirmed: Option<Source>,
    /// The source for which a run has begun to replace the data.
    begun: Option<Source>,
    /// True once a run has recorded that the servers may start on the new data.
    has_started: bool,
}

impl CommandSafety {
    /// Fails if the step would destroy data, or depart from what an interrupted run has begun.
    pub fn check(&mut self, world: &World, step: &CommandStep) -> Result<(), String> {
        match step {
            CommandStep::Confirm(_, source) => self.confirmed = Some(source.clone()),
            CommandStep::Change(Change::Scale {
                record: Some(record),
                ..
            }) if record.progress == Progress::Starting => {
                self.has_started = true;
            }
            // Stopping a server completes the deletion of its PVC, if somebody has begun that.
            CommandStep::Change(Change::Scale { size: 0, .. }) => {
                let claims = world.etcd.berth.claims.iter().enumerate();
                let mut deleted =
                    claims.filter(|(_, claim)| claim.iter().any(|claim| claim.is_deleting));
                deleted.try_for_each(|(at, _)| check_retained(world, at))?;
            }
            CommandStep::Change(Change::DeleteClaim(name)) if name != SURVIVOR_CLAIM => {
                let at = CLAIMS.iter().position(|claim| claim == name);
                at.map_or(Ok(()), |at| check_retained(world, at))?;
                self.check_replacing(world)?;
            }
            CommandStep::Change(Change::CreateFirstClaim | Change::SetCopyAside) => {
                self.check_replacing(world)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn check_replacing(&mut self, world: &World) -> Result<(), String> {
        let Some(confirmed) = &self.confirmed else {
            return Err("berthctl replaces data too early: no plan was confirmed".to_owned());
        };
        if world.etcd.berth.pods.iter().any(Option::is_some) {
            return Err("berthctl replaces data too early: a server's pod exists".to_owned());
        }
        if self.has_started {
            return Err("a started cluster is replaced: its changes are lost".to_owned());
        }
        let begun = self.begun.get_or_insert_with(|| confirmed.clone());
        if begun != confirmed {
            return Err(format!(
                "an interruption changes the source: {begun:?} becomes {confirmed:?}"
            ));
        }
        Ok(())
    }
}

/// Fails if the server's volume would be deleted with its PVC.
fn check_retained(world: &World, at: usize) -> Result<(), String> {
    match world.bound_volume(at) {
        Some((name, volume)) if !volume.is_retained => {
            Err(format!("berthctl destroys a volume: {name}"))
        }
        _ => Ok(()),
    }
}

/// Returns all intact data on the machines that have a Node, each with its machine's name.
fn intact_data(world: &World) -> impl Iterator<Item = (&String, &String, &Data)> {
    let machines = world
        .machines
        .iter()
        .filter(|(name, _)| world.etcd.nodes.contains_key(*name));
    let all = machines.flat_map(|(node, machine)| {
        machine
            .disk
            .iter()
            .map(move |(name, data)| (node, name, data))
    });
    all.filter(|(_, _, data)| !data.is_corrupt)
}

/// Fails if the step would destroy the only copy of some data, or give up a cluster that could go
/// on.
pub fn check_step(world: &World, step: &Step) -> Result<(), String> {
    match step {
        Step::Discard { server, .. } => check_discard(world, ordinal(server).unwrap_or_default()),
        Step::Rebuild { order, .. } => check_rebuild(world, &order.replaces),
        _ => Ok(()),
    }
}

pub fn check_discard(world: &World, at: usize) -> Result<(), String> {
    let Some((volume, _)) = world.bound_volume(at).filter(|(_, own)| !own.is_retained) else {
        return Ok(());
    };
    let Some((node, _, data)) = intact_data(world).find(|(_, name, _)| *name == volume) else {
        return Ok(());
    };
    let own = &data.summary;
    let mut others = intact_data(world).filter(|(_, name, _)| *name != volume);
    let has_copy = others.any(|(_, _, other)| {
        let other = &other.summary;
        other.supersedes(own) || is_same_cluster(other, own) && other.revision >= own.revision
    });
    if has_copy || !own.has_whole_history {
        return Ok(());
    }
    Err(format!("the only copy is destroyed: {own} on node {node}"))
}

pub fn check_rebuild(world: &World, replaces: &str) -> Result<(), String> {
    let berth = &world.etcd.berth;
    // The operator cannot know of a disk that has only just come back, or that it has never seen.
    let is_knowable = |node: &String, name: &String| {
        let machine = &world.machines[node];
        let has_reported = machine.is_on && world.now_s > machine.switched_s + NODE_HEARD_WITHIN_S;
        let is_recorded = berth.record.hosts.values().any(|host| host.folder == *name);
        let is_silent = world.etcd.nodes[node].is_silent;
        world.storage == Storage::Folders && (has_reported || is_silent && is_recorded)
    };
    let Some(recorded) = berth
        .record
        .cluster
        .as_ref()
        .filter(|own| own.cluster_id == replaces)
    else {
        return Ok(());
    };
    let mut voters: Vec<(&String, &Summary)> = Vec::new();
    for (node, name, data) in intact_data(world) {
        let own = &data.summary;
        let is_apart = voters
            .iter()
            .all(|(other_node, other)| *other_node != node && other.server != own.server);
        let is_current = is_same_cluster(recorded, own) && own.voters == recorded.voters;
        if is_knowable(node, name) && is_current && is_apart && recorded.has_voter(own) {
            voters.push((node, own));
        }
    }
    let has_moved_on = intact_data(world).any(|(_, _, data)| {
        is_same_cluster(recorded, &data.summary)
            && data.summary.index > recorded.index
            && data.summary.voters != recorded.voters
    });
    if !has_moved_on
        && recorded.has_majority(|id| voters.iter().any(|(_, own)| own.member_id == id))
    {
        return Err(format!(
            "a cluster is given up although a majority's data are intact: {recorded}"
        ));
    }
    Ok(())
}
