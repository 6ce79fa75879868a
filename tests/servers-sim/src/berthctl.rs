//! Stands in for berthctl's calls of kubectl. It describes the model to the shipped planner of
//! `restore` and `recover`, carries out the planner's steps, and may be killed after any of them.

mod describe;
mod helper;

use berth_operator_planner::Lock;
use berthctl_planner::{
    Answer, Change, Command, Ending, Facts, Journal, Progress, Refusal, Request, SURVIVOR_CLAIM,
    Step, next_step,
};

use crate::clock::Run;
use crate::planted::Planted;
use crate::safety::CommandSafety;
use crate::world::{CLAIMS, Claim, World};

/// berthctl's default for `--step-timeout`.
pub const STEP_TIMEOUT_S: u64 = 300;
/// The words before the node's name, in the refusal of a source on a node where no server may run.
pub const UNUSABLE_NODE: &str = "the plan's helper pod cannot start on node ";
/// A command that takes more steps than this is assumed to loop. Waits do not count.
const STEPS_MAX: u64 = 200;

/// Runs the command once, for a user who agrees to every question. Returns `None` if the command
/// was interrupted, after the pause that follows the interruption.
pub fn run(
    run: &mut Run,
    command: &Command,
    safety: &mut CommandSafety,
) -> Result<Option<Ending>, String> {
    if let Some(bug) = run.planted {
        forget_progress(&mut run.world, bug);
    }
    let mut facts = Facts {
        request: Request {
            command: command.clone(),
            is_plan_only: false,
            is_unattended: false,
        },
        cluster: describe::cluster(&run.world, run.planted),
        journal: Journal::default(),
    };
    let mut steps = 0;
    let mut waited_s = 0;
    while steps < STEPS_MAX {
        let step = next_step(&facts).step;
        let is_wait = matches!(step, Step::Wait(_));
        if !is_wait {
            run.world.note(|| format!("berthctl: {step:?}"));
            steps += 1;
            waited_s = 0;
        }
        safety.check(&run.world, &step)?;
        let result = match &step {
            Step::Change(change) => apply(&mut run.world, change).map(|()| Answer::Done),
            Step::Run {
                task,
                claim,
                is_unrestricted,
            } => helper::run(run, task, claim.as_ref(), *is_unrestricted)?,
            Step::Wait(awaited) if waited_s > STEP_TIMEOUT_S => {
                Err(Refusal::timed_out("5m", awaited))
            }
            Step::Ask(_) | Step::Confirm(..) | Step::Wait(_) | Step::Conclude(_) => {
                Ok(Answer::Done)
            }
            Step::Exit(ending) => return Ok(Some(ending.clone())),
        };
        let interruptions = &mut run.interruptions;
        if let Some(interruption) = interruptions.pop_front_if(|next| next.after_steps == steps) {
            run.world.note(|| "berthctl is interrupted".to_owned());
            return run.wait(interruption.pause_s, |_| false).map(|_| None);
        }
        if matches!(step, Step::Run { .. }) {
            run.world.etcd.berth.helpers.pop();
        }
        facts.journal.record(step, result);
        run.tick()?;
        waited_s += 1;
        // Like berthctl, read the Nodes only once.
        let nodes = std::mem::take(&mut facts.cluster.nodes);
        facts.cluster = describe::cluster(&run.world, run.planted);
        facts.cluster.nodes = nodes;
    }
    Err(format!("a command never ends: {command:?}"))
}

/// Plants the bugs that lose a part of an interrupted run's progress.
fn forget_progress(world: &mut World, bug: Planted) {
    let Some(record) = &mut world.etcd.berth.progress else {
        return;
    };
    if matches!(
        (bug, &record.progress),
        (Planted::SourceIsForgotten, Progress::Stopped { .. })
            | (Planted::StartIsForgotten, Progress::Starting)
    ) {
        record.progress = Progress::Stopped {
            survivor: None,
            ignores_copy: None,
        };
    }
}

/// Makes the change, or fails as the API server would.
fn apply(world: &mut World, change: &Change) -> Result<(), Refusal> {
    let failure = || Refusal::new(format!("Kubernetes refuses {change:?}"), "run it again");
    let new_claim = Claim {
        uid: world.new_uid(),
        ..Claim::default()
    };
    let berth = &mut world.etcd.berth;
    let volumes = &mut world.etcd.volumes;
    match change {
        Change::TakeLock if berth.lock != Lock::Free => return Err(failure()),
        Change::TakeLock => berth.lock = Lock::Person(String::new()),
        Change::ReleaseLock => berth.lock = Lock::Free,
        Change::Scale { size, record } => {
            berth.size = *size as usize;
            berth.progress.clone_from(record);
        }
        Change::DeleteHelpers => berth.helpers.clear(),
        Change::ForbidBootstrap => berth.has_begun = true,
        Change::SetCopyAside => berth.copy = None,
        Change::Retain(name) => volumes.get_mut(name).ok_or_else(failure)?.is_retained = true,
        Change::Rescue(name) => {
            let volume = volumes.get_mut(name).ok_or_else(failure)?;
            volume.is_retained = true;
            volume.is_rescued = true;
        }
        Change::DeleteClaim(name) => {
            let claim = match CLAIMS.iter().position(|claim| claim == name) {
                Some(at) => berth.claims[at].as_mut(),
                None => berth
                    .survivor_claim
                    .as_mut()
                    .filter(|_| name == SURVIVOR_CLAIM),
            };
            claim.ok_or_else(failure)?.is_deleting = true;
        }
        Change::Reserve(name) => {
            let volume = volumes.get_mut(name).ok_or_else(failure)?;
            volume.claim_uid = None;
            volume.is_released = false;
            volume.is_reserved = true;
        }
        Change::CreateSurvivorClaim(_) if berth.survivor_claim.is_some() => return Err(failure()),
        Change::CreateSurvivorClaim(name) => {
            let volume = volumes.get_mut(name).ok_or_else(failure)?;
            if volume.is_reserved {
                volume.claim_uid.get_or_insert(new_claim.uid.clone());
            }
            berth.survivor_claim = Some(Claim {
                volume: Some(name.clone()),
                ..new_claim
            });
        }
        Change::CreateFirstClaim if berth.claims[0].is_some() => return Err(failure()),
        Change::CreateFirstClaim => berth.claims[0] = Some(new_claim),
        Change::Decide(ledgers) => berth.decided.extend(ledgers.iter().cloned()),
    }
    Ok(())
}
