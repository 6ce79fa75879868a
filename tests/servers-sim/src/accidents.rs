//! Defines what people, tools and hardware do to a cluster.

use berth_operator_planner::Record;

use crate::operator;
use crate::world::{Machine, Namespace, Storage, Template, World};

/// How long a machine is off during a reboot.
const REBOOT_S: u64 = 15;
/// How long `kubectl drain` tries to evict the pods.
const DRAIN_S: u64 = 240;
const NODES_MAX: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accident {
    Drain,
    Cordon,
    Uncordon,
    Taint,
    Untaint,
    /// Deletes the Node, and leaves the machine as it is.
    DeleteNode,
    RestartKubelet,
    /// Deletes the machine with its disk, and then its Node.
    Destroy,
    AddNode,
    Reimage,
    PowerOff,
    PowerOn,
    BootWithoutDisk,
    /// Mounts the data disk again, which hides what was written meanwhile.
    BootWithDisk,
    DamageDisk,
    /// Damages only the folder that was written last.
    DamageFolder,
    MakeReadOnly,
    MakeWritable,
    SnapshotDisk,
    RevertDisk,
    /// Reverts the whole machine, so its agent also forgets what it has seen since.
    RevertMachine,
    SetReplicas(usize),
    /// Labels the node, and sets `server.nodeSelector` to that label.
    SelectNode,
    /// Sets `server.nodeSelector`, but labels no node.
    SelectNoNode,
    Upgrade,
    UpgradeToBrokenImage,
    RollBack,
    BackUpEtcd,
    RestoreEtcd,
    BackUpNamespace,
    /// Deletes the namespace, and creates its objects again with new uids.
    RestoreNamespace,
    /// Deletes the namespace, and installs the chart again.
    Reinstall,
    DeleteClaim,
    DeleteServerPod,
    DeleteClaimAndPod,
    RestartOperator,
}

impl Accident {
    pub fn happen(self, world: &mut World, node: &str) {
        world.note(|| format!("ACCIDENT: {self:?}, node {node}"));
        self.change_machine(world, node);
        self.change_node(world, node);
        self.change_berth(world, node);
    }

    fn change_machine(self, world: &mut World, node: &str) {
        let now_s = world.now_s;
        // Only a folder can silently be empty or read-only. Other volumes fail to mount.
        let has_folders = world.storage == Storage::Folders;
        let Some(machine) = world.machines.get_mut(node) else {
            return;
        };
        let is_on = machine.is_on || machine.boots_at_s.is_some();
        match self {
            Self::RestartKubelet => return machine.must_register = true,
            Self::PowerOn if !is_on && !machine.is_destroyed => {
                return machine.boots_at_s = Some(now_s);
            }
            Self::SelectNode => return machine.has_label = true,
            Self::SnapshotDisk => return machine.snapshot = Some(Box::new(machine.clone())),
            Self::MakeWritable => return machine.is_read_only = false,
            Self::PowerOff => {}
            Self::Destroy | Self::Reimage => {
                *machine = Machine {
                    is_on: machine.is_on,
                    is_destroyed: machine.is_destroyed || self == Self::Destroy,
                    switched_s: machine.switched_s,
                    has_label: machine.has_label,
                    ..Machine::default()
                };
            }
            Self::BootWithoutDisk if has_folders && machine.unmounted.is_none() => {
                machine.unmounted = Some(std::mem::take(&mut machine.disk));
            }
            Self::BootWithDisk if machine.unmounted.is_some() => {
                machine.disk = machine.unmounted.take().unwrap_or_default()
            }
            Self::RevertDisk | Self::RevertMachine => {
                let Some(snapshot) = machine.snapshot.take() else {
                    return;
                };
                machine.disk = snapshot.disk;
                if self == Self::RevertMachine {
                    machine.agent = snapshot.agent;
                    machine.memory = snapshot.memory;
                }
            }
            Self::DamageFolder => {
                let newest = machine
                    .disk
                    .values_mut()
                    .max_by_key(|own| own.summary.changed_wall_ms);
                newest.into_iter().for_each(|data| data.is_corrupt = true);
            }
            Self::DamageDisk => machine
                .disk
                .values_mut()
                .for_each(|data| data.is_corrupt = true),
            Self::MakeReadOnly if has_folders => machine.is_read_only = true,
            _ => return,
        }
        // All remaining accidents end the machine's processes.
        if machine.is_on {
            machine.switched_s = now_s;
        }
        machine.is_on = false;
        let comes_back = is_on && !matches!(self, Self::PowerOff | Self::Destroy);
        machine.boots_at_s = comes_back.then_some(now_s + REBOOT_S);
    }

    fn change_node(self, world: &mut World, name: &str) {
        if self == Self::AddNode && world.etcd.nodes.len() < NODES_MAX {
            add_machine(world);
        }
        let Some(node) = world.etcd.nodes.get_mut(name) else {
            return;
        };
        match self {
            Self::Cordon => node.is_cordoned = true,
            Self::Drain => {
                node.is_cordoned = true;
                world.drains.insert(name.to_owned(), world.now_s + DRAIN_S);
            }
            Self::Uncordon => {
                node.is_cordoned = false;
                world.drains.remove(name);
            }
            Self::Taint => node.is_tainted = true,
            Self::Untaint => node.is_tainted = false,
            Self::DeleteNode | Self::Destroy => {
                world.etcd.nodes.remove(name);
                world.drains.remove(name);
                world.deleted_s.insert(name.to_owned(), world.now_s);
            }
            _ => {}
        }
    }

    fn change_berth(self, world: &mut World, node: &str) {
        let template = world.etcd.berth.template;
        let next = Template {
            revision: world.new_id(),
            ..template
        };
        let is_here = |at: &usize| {
            world
                .bound_volume(*at)
                .is_some_and(|(_, own)| own.node.iter().all(|own| own == node))
        };
        let server = (0..3).find(is_here);
        match self {
            Self::SetReplicas(replicas) if replicas != template.replicas => {
                upgrade(world, Template { replicas, ..next })
            }
            Self::SelectNode | Self::SelectNoNode if !template.needs_label => upgrade(
                world,
                Template {
                    needs_label: true,
                    ..next
                },
            ),
            Self::Upgrade => upgrade(
                world,
                Template {
                    has_broken_image: false,
                    ..next
                },
            ),
            Self::UpgradeToBrokenImage => upgrade(
                world,
                Template {
                    has_broken_image: true,
                    ..next
                },
            ),
            Self::RollBack => {
                if let Some(previous) = world.etcd.berth.history.last() {
                    upgrade(world, *previous);
                }
            }
            Self::BackUpEtcd => world.etcd_backup = Some(world.etcd.clone()),
            Self::RestoreEtcd => restore_etcd(world),
            Self::BackUpNamespace => world.namespace_backup = Some(world.etcd.berth.clone()),
            Self::RestoreNamespace => restore_namespace(world),
            Self::Reinstall => install(
                world,
                Template {
                    has_broken_image: false,
                    ..next
                },
            ),
            Self::DeleteClaim => server.into_iter().for_each(|at| world.delete_claim(at)),
            Self::DeleteServerPod => server.into_iter().for_each(|at| world.delete_pod(at)),
            Self::DeleteClaimAndPod => {
                if let Some(at) = server {
                    world.delete_claim(at);
                    world.delete_pod(at);
                }
            }
            Self::RestartOperator => operator::restart(world),
            _ => {}
        }
    }
}

pub fn add_machine(world: &mut World) {
    let machine = Machine {
        boots_at_s: Some(world.now_s),
        ..Machine::default()
    };
    world
        .machines
        .insert(format!("n{}", world.machines.len() + 1), machine);
}

/// Replaces Berth's namespace with a new install.
pub fn install(world: &mut World, template: Template) {
    let follows_nodes =
        world.can_count_nodes && template.replicas > 1 && world.etcd.nodes.len() < 3;
    world.etcd.berth = Namespace {
        is_installed: true,
        size: if follows_nodes { 1 } else { template.replicas },
        follows_nodes,
        template,
        operators: 1,
        ..Namespace::default()
    };
    operator::restart(world);
}

/// Runs `helm upgrade`, which refuses to lower the replicas if that would stop a member.
pub fn upgrade(world: &mut World, template: Template) {
    let berth = &mut world.etcd.berth;
    if template.replicas < berth.template.replicas.min(berth.record.min_replicas()) {
        return;
    }
    let may_follow = world.can_count_nodes && berth.size == 1 && world.etcd.nodes.len() < 3;
    berth.follows_nodes |= may_follow && template.replicas > 1;
    if !berth.follows_nodes {
        berth.size = template.replicas;
    }
    berth
        .history
        .push(std::mem::replace(&mut berth.template, template));
}

fn restore_etcd(world: &mut World) {
    let Some(backup) = world.etcd_backup.clone() else {
        return;
    };
    world.etcd = backup;
    // As the manual says, the kubelets are restarted, so that newer nodes register again.
    for (name, machine) in &mut world.machines {
        machine.must_register = true;
        if world.etcd.nodes.contains_key(name) {
            world.deleted_s.remove(name);
        }
    }
    for pod in world.etcd.berth.pods.iter().flatten() {
        if let Some(node) = pod
            .node
            .as_ref()
            .filter(|own| !world.etcd.nodes.contains_key(*own))
        {
            world.deleted_s.entry(node.clone()).or_insert(world.now_s);
        }
    }
    // The operator's process survives if its pod is older than the backup.
    if world.random.chance(500) {
        operator::restart(world);
    }
}

fn restore_namespace(world: &mut World) {
    let Some(mut berth) = world.namespace_backup.clone() else {
        return;
    };
    berth.pods = Default::default();
    berth.has_budget = false;
    for claim in berth.claims.iter_mut().flatten() {
        claim.uid = world.new_uid();
        claim.is_deleting = false;
    }
    // The operator's shell notices that the ConfigMap has another uid.
    berth.record = Record {
        is_unconfirmed: true,
        ..berth.record
    };
    world.etcd.berth = berth;
    operator::restart(world);
}
