//! Models an administrator who runs the commands that a finding names, and what berthctl then does.

use berth_disks::{Candidate, Lineage, choose};
use berth_operator_planner::{Fix, Lock, Obstacle, Record};

use crate::accidents::{self, Accident};
use crate::berthd;
use crate::clock::Run;
use crate::world::{Claim, Data, Storage, Template, World};

/// berthctl's default for `--step-timeout`.
const STEP_TIMEOUT_S: u64 = 300;
/// How long a person takes to see that a machine is back, or that Kubernetes has removed its pods.
const NOTICED_WITHIN_S: u64 = 75;

/// Runs the command of one fix. Fails if the command refuses or times out.
pub fn apply(run: &mut Run, fix: &Fix) -> Result<(), String> {
    let world = &mut run.world;
    world.note(|| format!("COMMAND: {fix:?}"));
    match fix {
        Fix::Node(node, Obstacle::Silent) => {
            let is_gone = world.machines[node].is_destroyed || world.random.chance(500);
            if is_gone {
                Accident::DeleteNode
            } else {
                Accident::PowerOn
            }
            .happen(world, node);
        }
        Fix::Node(node, Obstacle::Cordoned) => Accident::Uncordon.happen(world, node),
        Fix::Node(node, Obstacle::Tainted(_)) => Accident::Untaint.happen(world, node),
        Fix::Node(node, Obstacle::Unselected { .. }) => Accident::SelectNode.happen(world, node),
        Fix::Node(node, Obstacle::ReadOnly(_)) => Accident::MakeWritable.happen(world, node),
        Fix::Node(_, Obstacle::Condition(_)) => {
            return Err("a command fails: the model has no conditions".to_owned());
        }
        Fix::RestartKubelet(node) => Accident::RestartKubelet.happen(world, node),
        Fix::AddNode => accidents::add_machine(world),
        Fix::Scale(size) => world.etcd.berth.size = *size,
        Fix::RaiseReplicas => Accident::SetReplicas(3).happen(world, ""),
        Fix::FreeVolume(name) => match world.etcd.volumes.get_mut(name) {
            Some(volume) => volume.claim_uid = None,
            None => {
                return Err(format!(
                    "a command fails: the PersistentVolume {name} does not exist"
                ));
            }
        },
        Fix::RollBack if world.etcd.berth.template.has_broken_image => {
            let template = Template {
                has_broken_image: false,
                revision: world.new_id(),
                ..world.etcd.berth.template
            };
            accidents::upgrade(world, template);
        }
        Fix::RollBack | Fix::InspectServer(_) | Fix::InspectAgent(_) => {}
        Fix::Rejoin(server) => {
            let at = berth_operator_planner::ordinal(server).unwrap_or_default();
            world.delete_claim(at);
            world.delete_pod(at);
        }
        Fix::Recover | Fix::Restore => rebuild(run, fix)?,
        // The finding also offers to dismiss the other ledger, which is left if it is damaged.
        Fix::ContinueOtherLedger
            if world.random.chance(700) && choose_source(world, fix).is_ok() =>
        {
            rebuild(run, fix)?
        }
        Fix::ContinueOtherLedger => decide(world),
        Fix::BeginAnew => {
            let berth = &mut world.etcd.berth;
            berth.has_begun = false;
            berth.record = Record::default();
            berth.copy = None;
            berth.lock = Lock::Free;
            (0..3).for_each(|at| world.delete_pod(at));
        }
    }
    Ok(())
}

/// Waits until a change to a machine has reached Kubernetes.
pub fn wait_for_nodes(run: &mut Run) -> Result<(), String> {
    run.wait(NOTICED_WITHIN_S, |_| false).map(drop)
}

fn has_unknown_damage(world: &World) -> bool {
    let mut all = world
        .machines
        .values()
        .flat_map(|machine| machine.disk.values());
    all.any(|data| data.is_corrupt && data.summary.damage.is_empty())
}

fn decide(world: &mut World) {
    let berth = &mut world.etcd.berth;
    berth.decided.append(&mut berth.undecided);
}

/// Models `kubectl berth recover`, `restore` and `recover --other-ledger continue`.
fn rebuild(run: &mut Run, command: &Fix) -> Result<(), String> {
    let fail = |reason: &str| Err(format!("a command fails: {command:?} {reason}"));
    let world = &mut run.world;
    let berth = &world.etcd.berth;
    let mut nodes = berth
        .pods
        .iter()
        .flatten()
        .filter_map(|pod| world.etcd.nodes.get(pod.node.as_ref()?));
    if nodes.any(|node| node.is_silent || node.is_cordoned) {
        return fail("cannot stop a server on a silent or cordoned node");
    }
    if matches!(berth.lock, Lock::Operator(_)) {
        return fail("finds that the operator is rebuilding");
    }
    if berth.template.has_broken_image {
        // berthctl says that its helper pod cannot pull the image, if no server has shown that yet.
        if berth
            .pods
            .iter()
            .flatten()
            .any(|pod| pod.has_failed && pod.template == berth.template)
        {
            return fail("cannot start its helper pod");
        }
        apply(run, &Fix::RollBack)?;
        return rebuild(run, command);
    }
    let source = match choose_source(world, command) {
        Ok(source) => source,
        // Replaced data are never opened, so only berthctl finds their damage. It then names
        // `restore`.
        Err(_) if *command == Fix::Recover && has_unknown_damage(world) => {
            return rebuild(run, &Fix::Restore);
        }
        Err(reason) => return fail(reason),
    };
    let berth = &mut world.etcd.berth;
    let size = std::mem::take(&mut berth.size);
    berth.lock = Lock::Person("stopped".to_owned());
    berth.has_begun = true;
    if *command == Fix::ContinueOtherLedger {
        berth.copy = None;
    }
    if !run.wait(STEP_TIMEOUT_S, |world| {
        world.etcd.berth.pods.iter().all(Option::is_none)
    })? {
        return fail("cannot stop the servers");
    }
    let world = &mut run.world;
    world
        .etcd
        .volumes
        .values_mut()
        .for_each(|volume| volume.is_retained = true);
    let template = world.etcd.berth.template;
    let mut usable = world
        .etcd
        .nodes
        .keys()
        .filter(|name| world.is_up(name) && world.is_schedulable(name, &template));
    let wanted = source
        .as_ref()
        .map(|(node, _)| node)
        .filter(|_| world.storage != Storage::Network);
    let Some(node) = usable
        .find(|name| wanted.is_none_or(|wanted| wanted == *name))
        .cloned()
    else {
        return fail("cannot schedule its helper pod");
    };
    let is_pinned = wanted.is_some();
    let claim = Claim {
        uid: world.new_uid(),
        selected_node: Some(node.clone()),
        ..Claim::default()
    };
    world.etcd.berth.claims = [Some(claim), None, None];
    let has_volume = |world: &World| {
        world
            .bound_volume(0)
            .is_some_and(|(_, own)| !is_pinned || own.node.as_ref() == Some(&node))
    };
    if !run.wait(STEP_TIMEOUT_S, has_volume)? {
        return fail("gets no volume on the node of its helper pod");
    }
    let world = &mut run.world;
    let copy = world.etcd.berth.copy.clone().map(|own| own.summary);
    let source = source.map(|(_, data)| data);
    let copy = copy.filter(|copy| source.iter().all(|own| own.summary.is_related_to(copy)));
    let data = berthd::recover(
        world,
        source.as_ref(),
        copy.as_ref(),
        format!("by-hand-{}", world.now_s),
    );
    let place = world
        .bound_volume(0)
        .map(|(name, own)| (name.clone(), own.node.clone().unwrap_or_default()));
    let (volume, node) = place.unwrap_or_default();
    world
        .disk_mut(&node)
        .into_iter()
        .for_each(|disk| drop(disk.insert(volume.clone(), data.clone())));
    decide(world);
    world.etcd.berth.size = 1;
    world.etcd.berth.lock = Lock::Person("starting".to_owned());
    if !run.wait(STEP_TIMEOUT_S, |world| {
        world.etcd.berth.pods[0]
            .as_ref()
            .is_some_and(|pod| pod.is_ready)
    })? {
        return fail("cannot start the first server");
    }
    run.world.etcd.berth.size = size;
    run.world.etcd.berth.lock = Lock::Free;
    let have_reported =
        |world: &World| {
            let mut leaders = world.leaders();
            leaders.any(|(_, data)| {
                world.etcd.nodes.keys().all(|node| {
                    data.ledger.nodes.contains(node) && !data.ledger.waiting.contains(node)
                })
            })
        };
    if !run.wait(STEP_TIMEOUT_S, have_reported)? {
        return fail("gets no report from some node");
    }
    let leader = run.world.leaders().next().map_or(0, |(at, _)| at);
    berthd::change(&mut run.world, leader, |_, ledger| {
        ledger.is_unconfirmed = false
    });
    Ok(())
}

/// Chooses the data that the command continues with, using berthctl's own function for that.
fn choose_source(world: &World, command: &Fix) -> Result<Option<(String, Data)>, &'static str> {
    let berth = &world.etcd.berth;
    if *command == Fix::Restore {
        return berth
            .copy
            .as_ref()
            .map(|_| None)
            .ok_or("finds neither a backup nor a copy");
    }
    let in_use = Vec::from_iter((0..3).filter_map(|at| Some(world.bound_volume(at)?.0)));
    let is_other = *command == Fix::ContinueOtherLedger;
    let mut found = Vec::new();
    let mut candidates = Vec::new();
    for (node, own) in world.etcd.nodes.iter().filter(|(_, own)| !own.is_silent) {
        for (name, data) in world
            .disk(node)
            .into_iter()
            .flatten()
            .filter(|(_, data)| !data.is_corrupt)
        {
            let id = format!(
                "{}/{}",
                data.summary.cluster_id, data.summary.founded_wall_ms
            );
            let is_wanted = if is_other {
                berth.undecided.contains(&id) || berth.undecided.contains(name)
            } else {
                world.storage == Storage::Folders || in_use.contains(&name)
            };
            let is_listed = world.storage == Storage::Network
                && found.iter().any(|(_, other, _)| *other == name);
            if is_wanted && !is_listed {
                found.push((node, name, data));
                candidates.push(Candidate {
                    obstacle: (own.is_cordoned && world.storage != Storage::Network)
                        .then(|| "cordoned".to_owned()),
                    ..Candidate::data(name.clone(), &data.summary)
                });
            }
        }
    }
    let copy = berth.copy.as_ref().map(|own| &own.summary);
    let known = berth.record.cluster.as_ref().or(copy).filter(|_| !is_other);
    let lineage = known.map(|summary| Lineage {
        summary: summary.clone(),
        former_ids: Vec::new(),
    });
    let choice = choose(&candidates, lineage.as_ref());
    if !is_other
        && !choice.majority.is_empty()
        && choice
            .majority
            .iter()
            .all(|at| in_use.contains(&found[*at].1))
    {
        return Err("finds that a majority still has its data");
    }
    let (node, _, data) = found[choice.source.ok_or("finds no usable data")?];
    Ok(Some((node.clone(), data.clone())))
}
