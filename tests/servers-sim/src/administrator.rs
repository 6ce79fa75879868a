//! Models an administrator who runs the commands that a finding names.

use berth_operator_planner::{Fix, Lock, Obstacle, Record, SERVERS};
use berthctl_planner::{Command, Ending, OtherLedger, Refusal, RestoreOptions};

use crate::accidents::{self, Accident};
use crate::berthctl::{self, STEP_TIMEOUT_S, UNUSABLE_NODE};
use crate::berthd;
use crate::clock::Run;
use crate::safety::CommandSafety;
use crate::world::{Template, World};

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
        Fix::Recover => rebuild(run, Command::Recover(None))?,
        Fix::Restore => rebuild(run, Command::Restore(RestoreOptions::default()))?,
        // The finding also offers to dismiss the other ledger.
        Fix::ContinueOtherLedger => {
            let decision = if world.random.chance(700) {
                OtherLedger::Continue
            } else {
                OtherLedger::Dismiss
            };
            rebuild(run, Command::Recover(Some(decision)))?;
        }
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

/// Runs `kubectl berth recover` or `kubectl berth restore`, and runs it again after each
/// interruption.
fn rebuild(run: &mut Run, command: Command) -> Result<(), String> {
    let berth = &run.world.etcd.berth;
    let mut pods = berth.pods.iter().flatten();
    let has_shown_broken_image = pods.any(|pod| pod.has_failed && pod.template == berth.template);
    let mut safety = CommandSafety::default();
    let mut was_interrupted = false;
    let mut followed = Vec::new();
    let refusal = loop {
        match berthctl::run(run, &command, &mut safety)? {
            None => was_interrupted = true,
            Some(Ending::Rebuilt) => return confirm_nodes(run),
            Some(Ending::Dismissed(_) | Ending::Planned(_)) => return Ok(()),
            // The helper pod cannot pull the image. Only berthctl finds that out if no server has.
            Some(Ending::Refused(_))
                if run.world.etcd.berth.template.has_broken_image && !has_shown_broken_image =>
            {
                apply(run, &Fix::RollBack)?;
            }
            Some(Ending::Refused(refusal)) if !followed.contains(&refusal) => {
                if !follow_remedy(&mut run.world, &refusal) {
                    break refusal;
                }
                followed.push(refusal);
            }
            Some(Ending::Refused(refusal)) => break refusal,
        }
    };
    let world = &run.world;
    let berth = &world.etcd.berth;
    // The interrupted run had done everything, or had not yet stopped the operator from doing it.
    if was_interrupted && berth.progress.is_none() {
        if world.leaders().next().is_some() {
            return confirm_nodes(run);
        }
        let is_dismissed = matches!(command, Command::Recover(Some(OtherLedger::Dismiss)))
            && berth.undecided.is_empty();
        if is_dismissed || matches!(berth.lock, Lock::Operator(_)) {
            return Ok(());
        }
    }
    let lacks_data = refusal.cause.starts_with("no server has usable data");
    match command {
        // Replaced data are never opened, so only berthctl finds their damage. It then names
        // `restore`.
        Command::Recover(None) if lacks_data && has_unknown_damage(world) => {
            apply(run, &Fix::Restore)
        }
        // The other ledger is damaged, so it can only be dismissed.
        Command::Recover(Some(OtherLedger::Continue)) if lacks_data => {
            rebuild(run, Command::Recover(Some(OtherLedger::Dismiss)))
        }
        _ => Err(format!("a command fails: {command:?}: {refusal:?}")),
    }
}

/// Follows berthctl's advice about an obstacle that no finding can name, because the operator knows
/// nothing of the backups. Returns false for any other refusal.
fn follow_remedy(world: &mut World, refusal: &Refusal) -> bool {
    if let Some((_, node)) = refusal.cause.split_once(UNUSABLE_NODE) {
        for repair in [Accident::Uncordon, Accident::Untaint, Accident::SelectNode] {
            repair.happen(world, node);
        }
        return true;
    }
    let is_named = |server: &&str| refusal.remedy.contains(&format!("delete pod {server}"));
    let at = SERVERS.iter().position(is_named);
    at.map(|at| world.delete_pod(at)).is_some()
}

/// Waits for the nodes to report their pods, and confirms that there are no unknown nodes.
fn confirm_nodes(run: &mut Run) -> Result<(), String> {
    let have_reported = |world: &World| {
        world.leaders().any(|(_, data)| {
            let ledger = &data.ledger;
            let mut nodes = world.etcd.nodes.keys();
            nodes.all(|node| ledger.nodes.contains(node) && !ledger.waiting.contains(node))
        })
    };
    if !run.wait(STEP_TIMEOUT_S, have_reported)? {
        return Err("a command fails: some node does not report".to_owned());
    }
    let leader = run.world.leaders().next().map_or(0, |(at, _)| at);
    berthd::change(&mut run.world, leader, |_, ledger| {
        ledger.is_unconfirmed = false
    });
    Ok(())
}
