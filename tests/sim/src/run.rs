//! One seed: everything goes wrong and nothing may be wrong; then all is healed, and everything must come about.

use crate::cloud;
use crate::cluster::{Backup, Cluster};
use crate::plan::{Comeback, Disaster, Plan};
use crate::rebuild;
use crate::static_addresses;
use crate::world::Violation;
use crate::world::World;
use berth_domain::Ledger;
use berth_domain::row::{Cause, REPORTS_WITHIN_MS};
use berth_store::directory::{Directory, Options};
use berth_store::history::HistoryReader;
use std::collections::BTreeSet;

/// What one run did.
#[derive(Clone, Debug)]
pub struct Report {
    /// Everything that happened, in order, hashed.
    pub trace: u64,
    /// Messages, ticks, writes, chunks, entries, commands, groups, requests, answers, faults.
    pub events: u64,
    /// Checks made.
    pub checks: u64,
    /// How often a slot of a claim template went to a pod.
    pub slots: u64,
    /// The names of the commands that the administrator has sent.
    pub commands: BTreeSet<&'static str>,
    /// Virtual time, ms.
    pub virtual_ms: u64,
    /// In words.
    pub text: String,
}

/// A rule that did not hold in a run.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{violation} (moment {moment})")]
pub struct Broken {
    /// Which, and what was seen.
    pub violation: Violation,
    pub moment: u64,
}

/// What the runs of a process share: an empty history store, which nothing is read from.
#[derive(Clone, Debug)]
pub struct Ground {
    store: HistoryReader,
}

// === impl Ground ===

impl Ground {
    /// Makes it in a directory that is gone by the return.
    pub fn new() -> Result<Self, Box<dyn std::error::Error>> {
        // Its days are seconds.
        berthd_allocator::release_policy::accept_ttls_from(1);
        let path = tempfile::tempdir()?;
        let options = Options {
            ballast_bytes: 0,
            ..Options::default()
        };
        let directory = Directory::create(path.path(), "simulated", 1, options)?;
        let (_, store) = directory.history()?;
        Ok(Self { store })
    }

    /// What stands above the replicas of one run.
    pub(crate) fn cluster(&self, seed: u64, plan: &Plan, log: bool) -> std::io::Result<Cluster> {
        Cluster::new(seed, plan.clone(), self.store.clone(), log)
    }

    pub fn run(&self, seed: u64, plan: &Plan, log: bool) -> Result<Report, Broken> {
        let no_runtime = |error: std::io::Error| Broken {
            violation: Violation::new("-", format!("no runtime: {error}")),
            moment: 0,
        };
        let cluster = self.cluster(seed, plan, log).map_err(no_runtime)?;
        let at_once = |violation| Broken {
            violation,
            moment: 0,
        };
        let mut world = World::new(seed, plan.replicas.clone(), cluster).map_err(at_once)?;
        if let Some(plan) = &plan.static_addresses {
            return static_addresses::run(world, seed, plan, log);
        }
        let mut past = Past::default();
        let mut left = plan.moments;
        let broken = |violation, past: &Past, now: u64| Broken {
            violation,
            moment: past.moments + now,
        };
        let mut replaced = None;
        for disaster in plan.disaster.iter().chain(&plan.second_disaster) {
            let lost = lose(&mut world, disaster, plan.moments);
            let backup = lost.map_err(|violation| broken(violation, &past, world.now()))?;
            let backup = match disaster.comeback {
                Comeback::OldMajority => backup.and(replaced.take()),
                _ => backup,
            };
            if let Some(backup) = backup {
                replaced = Some(backup.clone());
                past.add(&world);
                left = plan
                    .moments
                    .saturating_sub(past.moments)
                    .max(plan.moments / 3);
                world
                    .restore(seed ^ past.moments ^ ANEW, backup, disaster.comeback)
                    .map_err(|violation| broken(violation, &past, 0))?;
            }
        }
        let result = phases(&mut world, plan, left);
        result.map_err(|violation| broken(violation, &past, world.now()))?;
        past.add(&world);
        Ok(report(&world, plan, &past))
    }
}

/// What worlds that are over came to.
#[derive(Default)]
struct Past {
    trace: u64,
    events: u64,
    checks: u64,
    moments: u64,
}

impl Past {
    fn add(&mut self, world: &World) {
        let counts = world.counts();
        self.trace = self.trace.rotate_left(17) ^ world.trace_hash();
        self.events += counts.delivered
            + counts.applied
            + counts.ticks
            + counts.writes
            + counts.chunks
            + counts.commands
            + counts.crashes
            + counts.freezes;
        self.checks += world.checks();
        self.moments += world.now();
    }
}

/// How long a moment at which somebody has everything is waited for.
const SAVED_WITHIN: u64 = 400;

/// Trouble until a backup, then until everything is lost; none = there was nobody to make the backup of.
fn lose(world: &mut World, disaster: &Disaster, moments: u64) -> Result<Option<Backup>, Violation> {
    world.run(moments * disaster.saved_at / 1_000)?;
    for _ in 0..SAVED_WITHIN {
        world.run(1)?;
        let leader = world.leader().and_then(|leader| world.machine(leader));
        let Some(backup) = leader.and_then(|machine| world.cluster.backup(machine)) else {
            continue;
        };
        world.cluster.outdate_backup();
        let older = world.cluster.oracle.ledger().clone();
        world.run(moments * disaster.lost_after / 1_000)?;
        rebuild::rehearse(world.cluster.oracle.ledger(), &older)?;
        if let Some(leader) = world.leader() {
            world.cluster.update_nodes(leader)?;
        }
        return Ok(Some(backup));
    }
    Ok(None)
}

/// Dice, boot ids and stores of the new world are other ones.
const ANEW: u64 = 0x616e_6577_2121;

fn phases(world: &mut World, plan: &Plan, moments: u64) -> Result<(), Violation> {
    world.run(moments / 2)?;
    let older = world.cluster.oracle.ledger().clone();
    world.run(moments - moments / 2)?;
    rebuild::rehearse(world.cluster.oracle.ledger(), &older)?;
    settle(world, plan)
}

/// All is healed: within a bound every pod that wants an address has one, and nothing leaks (R11, A13).
pub(crate) fn settle(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    world.end_trouble()?;
    let patience = patience(plan);
    let is_settled = |world: &World| {
        world.cluster.fleet.is_settled()
            && world.cluster.leaks().is_empty()
            && is_even(world)
            && world.cluster.behind_the_cloud().is_none()
    };
    let mut settled = world.run_until(patience, is_settled);
    if let Err(violation) = &settled
        && violation.rule == "R11"
        && let Some(wait_ms) = forced_wait_ms(world.cluster.oracle.ledger())
    {
        settled = world.run_until(wait_ms / plan.moment_ms + patience, is_settled);
    }
    settled.map_err(|violation| {
        if violation.rule != "R11" {
            return violation;
        }
        let cloud = cloud::in_words(world.cluster.oracle.ledger());
        if let Some(behind) = world.cluster.behind_the_cloud() {
            return Violation::new(behind.rule, format!("{}; {cloud}", behind.text));
        }
        let (pods, leaks) = (world.cluster.fleet.unsettled(), world.cluster.leaks());
        if world.cluster.fleet.is_settled() && is_even(world) {
            let count = leaks.len();
            return Violation::new("A13", format!("{patience} moments after healing, {count} stay taken without a reason: {leaks:?}; {cloud}"));
        }
        let replicas = replicas(world);
        let why = format!("pods: {pods}; leaks: {leaks:?}; replicas: {replicas}; {cloud}");
        Violation::new("R11", format!("{patience} moments after healing: {why}"))
    })
}

/// Returns how long a cloud job must still keep its addresses reserved, if any job must.
///
/// A job normally learns the outcome of an unanswered call by repeating it. If the cloud refuses
/// the repetition because an address is taken, the job can only wait until the first call expires.
fn forced_wait_ms(ledger: &Ledger) -> Option<u64> {
    let refused = ledger
        .jobs()
        .filter(|job| job.trouble == Some(Cause::AddressTaken));
    let until_ms = refused.filter_map(|job| job.doubt_until_ms).max()?;
    until_ms.checked_sub(ledger.ledger_time_ms())
}

/// A13, R5: all members that take part have applied the same, and as much.
fn is_even(world: &World) -> bool {
    let Some(status) = world.leader().and_then(|leader| world.status(leader)) else {
        return false;
    };
    let kept = |member: &&u64| !world.is_wiped(**member);
    let members = status.membership.voters.iter();
    let mut members = members.chain(&status.membership.learners).filter(kept);
    members.all(|member| {
        let machine = world.machine(*member);
        machine
            .is_some_and(|machine| machine.ledger().revision().0 == world.cluster.oracle.revision())
    })
}

/// Where each that takes part stands.
fn replicas(world: &World) -> String {
    let Some(status) = world.leader().and_then(|leader| world.status(leader)) else {
        return format!("nobody leads; {}", leaderless(world));
    };
    let members = &status.membership;
    let stands = |member: &u64| {
        let revision = world
            .machine(*member)
            .map(|machine| machine.ledger().revision().0);
        let (stopped, wiped) = (world.stopped(*member), world.is_wiped(*member));
        let applied = world.status(*member).map(|status| status.applied);
        format!(
            "{member}: revision {revision:?}, applied {applied:?}, stopped {stopped:?}, wiped {wiped}"
        )
    };
    let each: Vec<String> = members
        .voters
        .iter()
        .chain(&members.learners)
        .map(stands)
        .collect();
    format!(
        "{} of {}; {members:?}",
        each.join("; "),
        world.cluster.oracle.revision()
    )
}

/// Where each stands that runs.
fn leaderless(world: &World) -> String {
    let stands = |member: u64| {
        let status = world.status(member)?;
        Some(format!(
            "{member}: {:?}, log {} to {}, committed {}, applied {}, {:?}",
            status.role,
            status.first_index,
            status.last_index,
            status.commit,
            status.applied,
            status.membership
        ))
    };
    let all: Vec<String> = world.everybody().filter_map(stands).collect();
    all.join("; ")
}

/// Elections that tie, snapshots fetched twice, addresses that rest, TTLs, links that settle, facts that come back.
fn patience(plan: &Plan) -> u64 {
    let timeouts = 60 * plan.replicas.options.election_ticks as u64 * 10;
    // Calls whose end nobody knows, attaches, and a cloud that was asked less because it failed.
    let cloud_ms = if plan.cloud.is_some() { 240_000 } else { 0 };
    let reports_ms = if plan.disaster.is_some() {
        REPORTS_WITHIN_MS
    } else {
        0
    };
    timeouts
        + (2 * (plan.fleet.cooling_ms + plan.fleet.ttl_ms) + 10_000 + cloud_ms + reports_ms)
            / plan.moment_ms
}

fn report(world: &World, plan: &Plan, past: &Past) -> Report {
    let counts = world.counts();
    let cluster = &world.cluster;
    Report {
        trace: past.trace,
        events: past.events + cluster.events(),
        checks: past.checks + cluster.oracle.counts.answers + cluster.oracle.counts.states,
        slots: cluster.oracle.counts.slots,
        commands: cluster.admin.sent.clone(),
        virtual_ms: past.moments * plan.moment_ms,
        text: format!(
            "{counts:?} {:?} {:?} {:?}",
            cluster.counts, cluster.oracle.counts, cluster.fleet.counts
        ),
    }
}
