//! Models Kubernetes' controllers, its scheduler and the kubelets, as far as the servers see them.

use berth_operator_planner::Eviction;
use berthctl_planner::SURVIVOR_CLAIM;

use crate::world::{CLAIMS, Claim, Node, Pod, Process, Storage, Template, Volume, World};

/// How long Kubernetes takes to notice that a kubelet has stopped reporting.
const SILENT_AFTER_S: u64 = 50;
/// How long Kubernetes takes to delete the pods of a deleted Node.
const COLLECTED_AFTER_S: u64 = 60;
/// How long a kubelet takes to start or to stop a pod.
const KUBELET_S: u64 = 3;
/// How long the scheduler waits for a volume before it tries again.
const RESERVED_FOR_S: u64 = 600;
/// How long a second operator waits for the Lease.
pub const LEASE_S: u64 = 15;

/// Advances Kubernetes by one second.
pub fn tick(world: &mut World) {
    update_nodes(world);
    drain(world);
    place_operator(world);
    update_volumes(world);
    if world.etcd.berth.is_installed {
        scale_and_roll(world);
    }
    // The order of the scheduler's queue is hard to predict.
    let first = world.random.below(3) as usize;
    for at in [0, 1, 2].map(|offset| (first + offset) % 3) {
        schedule(world, at);
        run_kubelet(world, at);
    }
}

fn update_nodes(world: &mut World) {
    let now_s = world.now_s;
    for (name, machine) in &mut world.machines {
        if machine.boots_at_s.take_if(|at_s| *at_s <= now_s).is_some() {
            machine.is_on = true;
            machine.must_register = true;
            machine.switched_s = now_s;
        }
        if machine.must_register && machine.is_up(now_s) {
            machine.must_register = false;
            world.deleted_s.remove(name);
            world
                .etcd
                .nodes
                .entry(name.clone())
                .or_insert_with(|| Node {
                    uid: format!("{name}-{now_s}"),
                    ..Node::default()
                });
        }
        if let Some(node) = world.etcd.nodes.get_mut(name) {
            let is_overdue = !machine.is_on && now_s >= machine.switched_s + SILENT_AFTER_S;
            node.is_silent = !machine.is_up(now_s) && (node.is_silent || is_overdue);
        }
    }
}

/// Evicts the pods of drained nodes, as far as the disruption budgets allow.
fn drain(world: &mut World) {
    let hung = world
        .drains
        .extract_if(.., |_, until_s| *until_s <= world.now_s);
    for (node, _) in Vec::from_iter(hung) {
        if world
            .etcd
            .berth
            .pods
            .iter()
            .flatten()
            .any(|pod| pod.node.as_ref() == Some(&node))
        {
            world.note(|| format!("the drain of {node} has timed out"));
        }
    }
    for at in 0..3 {
        let berth = &world.etcd.berth;
        let Some(pod) = &berth.pods[at] else {
            continue;
        };
        let is_drained = pod
            .node
            .as_ref()
            .is_some_and(|node| world.drains.contains_key(node));
        let is_available = |other: usize| {
            berth.pods[other]
                .as_ref()
                .is_some_and(|own| own.is_ready && !own.is_deleting)
        };
        let may_go = match pod.marks.eviction {
            Eviction::Free => true,
            Eviction::Held => !pod.is_ready,
            Eviction::OneAtATime => (0..berth.size).all(|other| other == at || is_available(other)),
        };
        if is_drained && may_go && world.now_s.is_multiple_of(5) {
            world.delete_pod(at);
        }
    }
}

/// Returns the nodes on which an operator's pod can start.
pub fn operator_nodes(world: &World) -> impl Iterator<Item = &String> {
    let names = world.etcd.nodes.keys();
    names.filter(|name| world.is_up(name) && world.is_schedulable(name, &Template::default()))
}

fn place_operator(world: &mut World) {
    let other = operator_nodes(world).next().cloned();
    let berth = &world.etcd.berth;
    let Some(node) = &world.operator_node else {
        if other.is_none() || !berth.is_installed {
            world.operator_since_s = world.operator_since_s.max(world.now_s + KUBELET_S);
        } else if world.now_s >= world.operator_since_s {
            world.operator_node = other;
        }
        return;
    };
    let is_evicted = world.drains.contains_key(node) && (other.is_some() || !berth.has_budget);
    let is_off = !world.machines[node].is_on;
    let is_collected = world
        .deleted_s
        .get(node)
        .is_some_and(|at_s| world.now_s > at_s + COLLECTED_AFTER_S);
    if is_evicted || is_off || is_collected || !berth.is_installed {
        let must_be_noticed =
            is_off && berth.operators < 2 && world.machines[node].boots_at_s.is_none();
        world.operator_since_s = world.now_s
            + if must_be_noticed {
                SILENT_AFTER_S + 8
            } else {
                LEASE_S
            };
        world.operator_node = None;
    }
}

fn update_volumes(world: &mut World) {
    let berth = &mut world.etcd.berth;
    if !berth.is_held_by_helper(SURVIVOR_CLAIM) {
        berth.survivor_claim.take_if(|claim| claim.is_deleting);
    }
    for (at, claim_name) in CLAIMS.into_iter().enumerate() {
        let is_used = world.etcd.berth.is_held_by_helper(claim_name)
            || world.etcd.berth.pods[at]
                .as_ref()
                .is_some_and(|pod| pod.node.is_some());
        world.etcd.berth.claims[at].take_if(|claim| claim.is_deleting && !is_used);
        let Some(claim) = &world.etcd.berth.claims[at] else {
            continue;
        };
        let uid = &claim.uid;
        let is_wanted = world.storage != Storage::Folders && claim.volume.is_none();
        if let Some(node) = claim
            .selected_node
            .as_ref()
            .filter(|node| is_wanted && world.is_up(node))
        {
            let volume = Volume {
                node: (world.storage == Storage::Local).then(|| node.clone()),
                claim_uid: Some(uid.clone()),
                is_retained: world.storage == Storage::Network,
                ..Volume::default()
            };
            world.etcd.volumes.insert(format!("pvc-{uid}"), volume);
        }
        let mut volumes = world.etcd.volumes.iter_mut();
        let found = volumes.find(|(name, volume)| match &claim.volume {
            None => volume.claim_uid.as_ref() == Some(uid) && !volume.is_released,
            Some(wanted) => wanted == *name && volume.claim_uid.is_none() && !volume.is_reserved,
        });
        if let Some((name, volume)) = found {
            volume.claim_uid = Some(uid.clone());
            volume.is_released = false;
            world.etcd.berth.claims[at]
                .iter_mut()
                .for_each(|own| own.volume = Some(name.clone()));
        }
    }
    let berth = &world.etcd.berth;
    world.etcd.volumes.retain(|name, volume| {
        let mut claims = berth.claims.iter().flatten().chain(&berth.survivor_claim);
        let is_in_use = claims.any(|claim| {
            volume.claim_uid.as_ref() == Some(&claim.uid)
                && claim.volume.iter().all(|own| own == name)
        });
        volume.is_released |= !is_in_use && volume.claim_uid.is_some();
        let is_deleted = volume.is_released && !volume.is_retained;
        let machine = volume
            .node
            .as_ref()
            .and_then(|node| world.machines.get_mut(node));
        if let Some(machine) = machine.filter(|own| is_deleted && own.is_on) {
            machine.disk.remove(name);
        }
        !is_deleted
    });
}

/// Models the StatefulSet controller, and the chart's admission policy for rollouts.
fn scale_and_roll(world: &mut World) {
    let size = world.etcd.berth.size;
    for at in size..3 {
        world.delete_pod(at);
    }
    for at in 0..size {
        let is_blocked = world.etcd.berth.claims[at]
            .as_ref()
            .is_some_and(|own| own.is_deleting);
        if world.etcd.berth.pods[at].is_some() || is_blocked {
            continue;
        }
        let [claim_uid, uid] = [world.new_uid(), world.new_uid()];
        let berth = &mut world.etcd.berth;
        berth.claims[at].get_or_insert(Claim {
            uid: claim_uid,
            ..Claim::default()
        });
        berth.pods[at] = Some(Pod {
            uid,
            template: berth.template,
            changed_s: world.now_s,
            ..Pod::default()
        });
    }
    let berth = &world.etcd.berth;
    let ready = berth
        .pods
        .iter()
        .flatten()
        .filter(|pod| pod.is_ready)
        .count();
    for at in (0..size).rev() {
        let Some(pod) = berth.pods[at].as_ref().filter(|pod| !pod.is_deleting) else {
            return;
        };
        if pod.template.revision != berth.template.revision {
            let costs_majority =
                pod.is_ready && ready < size && pod.marks.eviction != Eviction::Free;
            let changes_nodes =
                pod.node.is_some() && pod.template.needs_label != berth.template.needs_label;
            if !(costs_majority || changes_nodes) {
                world.delete_pod(at);
            }
            return;
        }
        if !pod.is_ready {
            return;
        }
    }
}

fn schedule(world: &mut World, at: usize) {
    let berth = &world.etcd.berth;
    let Some((pod, claim)) = berth.pods[at].as_ref().zip(berth.claims[at].as_ref()) else {
        return;
    };
    let is_waiting = pod.reserved.is_some()
        && claim.volume.is_none()
        && world.now_s < pod.changed_s + RESERVED_FOR_S;
    if pod.node.is_some() || pod.is_deleting || claim.is_deleting || is_waiting {
        return;
    }
    let volume = world.bound_volume(at).map(|(_, volume)| volume);
    let required = volume.map_or(&claim.selected_node, |volume| &volume.node);
    let fits = |name: &&String| {
        let mut others = berth
            .pods
            .iter()
            .flatten()
            .filter(|other| other.uid != pod.uid);
        world.is_schedulable(name, &pod.template)
            && required.iter().all(|node| node == *name)
            && others.all(|other| other.node.as_ref().or(other.reserved.as_ref()) != Some(name))
            && (volume.is_some() || claim.volume.is_none())
    };
    let nodes = Vec::from_iter(world.etcd.nodes.keys().filter(fits));
    let has_volume = volume.is_some();
    let reserved = nodes
        .iter()
        .find(|name| pod.reserved.as_ref() == Some(name));
    let drawn = nodes.get(world.random.below(nodes.len() as u64) as usize);
    let chosen = reserved.or(drawn).map(|name| name.to_string());
    let berth = &mut world.etcd.berth;
    let Some((pod, claim)) = berth.pods[at].as_mut().zip(berth.claims[at].as_mut()) else {
        return;
    };
    pod.changed_s = world.now_s;
    if has_volume {
        pod.node = chosen;
        pod.reserved = None;
    } else {
        claim.selected_node = chosen.clone().or(claim.selected_node.take());
        pod.reserved = chosen;
    }
}

fn run_kubelet(world: &mut World, at: usize) {
    let now_s = world.now_s;
    let is_stopped = |process: &mut Process| {
        let pod = world.etcd.berth.pods[at].as_ref();
        let is_wanted = pod.is_some_and(|pod| {
            pod.uid == process.pod_uid
                && pod.node.as_ref() == Some(&process.node)
                && !pod.is_deleting
        });
        !is_wanted || !world.machines[&process.node].is_on
    };
    world.processes[at].take_if(is_stopped);
    let Some(pod) = &world.etcd.berth.pods[at] else {
        return;
    };
    let Some(node) = &pod.node else {
        world.etcd.berth.pods[at].take_if(|pod| pod.is_deleting);
        return;
    };
    let is_due = world.is_up(node) && now_s >= pod.changed_s + KUBELET_S;
    let is_collected = world
        .deleted_s
        .get(node)
        .is_some_and(|at_s| now_s > at_s + COLLECTED_AFTER_S);
    if is_collected || pod.is_deleting && is_due {
        world.etcd.berth.pods[at] = None;
        return;
    }
    if let Some((volume, _)) = world.bound_volume(at)
        && is_due
        && world.processes[at].is_none()
        && !pod.template.has_broken_image
    {
        world.processes[at] = Some(Process {
            pod_uid: pod.uid.clone(),
            node: node.clone(),
            volume: volume.clone(),
            since_s: now_s,
            ..Process::default()
        });
    }
    // The pod's status stays as it was until the kubelet reports, or Kubernetes notices its
    // silence.
    let is_reporting = world.is_up(node);
    let is_silent = world.etcd.nodes.get(node).is_some_and(|own| own.is_silent);
    let is_running = world.processes[at].is_some();
    let is_ready = crate::berthd::is_ready(world, at);
    if let Some(pod) = &mut world.etcd.berth.pods[at] {
        if is_reporting {
            pod.is_running = is_running;
            pod.has_failed = is_due && pod.template.has_broken_image;
            pod.is_ready = is_ready;
        }
        pod.is_ready &= !is_silent;
    }
}
