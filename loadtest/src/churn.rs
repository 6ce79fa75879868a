//! Runs a scenario's pod churn on a [`Driver`]. `plan` decides when pods start and stop,
//! `scheduler` chooses their nodes, and `player` carries out the steps.

mod agenda;
mod berth;
mod forecast;
mod plan;
mod player;
pub mod pod;
mod scheduler;
#[cfg(test)]
mod tests;
mod usage;

use std::rc::Rc;
use std::time::Duration;

use berth_conventions::output::note;
use tokio::task::LocalSet;
use tokio::time::Instant;

use crate::processes::{Sample, Watched};
use crate::report::timeline::{AddressStates, Monitor};
use crate::report::{ADD, ADD_STATIC, DEL, Report, Round, System};
use crate::scenario::{Churn, Scenario};
use crate::{Error, interrupt};
pub(crate) use berth::{BerthDriver, address_states};
pub(crate) use forecast::forecast;
pub(crate) use plan::drawn_arrivals;
use plan::{Kind, Plan, Replica};
use player::Player;

/// By default, a run fails if it skips more than this percentage of its planned pod starts.
const DEFAULT_SKIPPED_PERCENT: f64 = 10.0;
/// The default limit on skipped steps applies only if more steps than this were skipped. A few pod
/// moves can always be cut off by the end of the run. In a small run, even those would exceed the
/// limit.
const HARMLESS_SKIPS: u64 = 5;

/// Starts and stops pods on the system under test.
///
/// The implementation must apply a deadline to every call. An error is a short description of the
/// cause. Use only a few distinct strings, because the report groups errors by their text.
pub(crate) trait Driver: 'static {
    /// Starts the pod, and returns once it has its address.
    async fn start(&self, pod: &Pod) -> Result<(), String>;

    /// Stops the pod and releases its address. This is also called after a failed start.
    async fn stop(&self, pod: &Pod) -> Result<(), String>;

    /// Removes a node that has been drained.
    async fn remove_node(&self, _node: usize) -> Result<(), String> {
        Err("this driver cannot remove nodes".to_owned())
    }

    /// Adds a new node in place of the removed one.
    async fn add_node(&self, _node: usize) -> Result<(), String> {
        Err("this driver cannot add nodes".to_owned())
    }

    /// Returns the number of addresses in each state, for each subnet. Empty if the driver cannot
    /// determine them.
    async fn addresses(&self) -> AddressStates {
        AddressStates::new()
    }
}

/// One pod of the scenario, from its start until its stop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pod {
    /// The pod's sequence number, which is unique within a run.
    pub(crate) number: u64,
    pub(crate) node: usize,
    replica: Replica,
}

/// Runs the scenario until it ends or a signal arrives, and returns the report. The caller must
/// clean up the pods that are still running at the end.
pub(crate) async fn play(
    churn: &Churn,
    driver: Rc<impl Driver>,
    system: System,
    watched: &[Watched],
) -> Result<Report, Error> {
    let mut notes = churn.warnings();
    for warning in &notes {
        note(&format!("warning: {warning}"));
    }
    let plan = Plan::new(churn);
    note(&format!(
        "Starting {} pods on {} nodes, then {} s of churn",
        plan.initial.len(),
        churn.nodes,
        churn.seconds
    ));
    let monitor = Rc::new(Monitor::new(Duration::from_secs(churn.seconds.into())));
    let player = Rc::new(Player::new(churn, Rc::clone(&driver), Rc::clone(&monitor)));
    let sample = Sample::take(watched)?;
    let begun = Instant::now();
    let initial = plan.initial.len() as u64;
    // Run the pods' tasks in their own `LocalSet`, so that dropping this future cancels them.
    let load = async { LocalSet::new().run_until(player.play(plan)).await };
    let played = monitor
        .watch(interrupt::cancellable(load), || driver.addresses())
        .await;
    let skipped = player.skipped.get();
    if skipped > 0 {
        notes.push(format!(
            "the run ended before {skipped} of the planned updates and moves could begin"
        ));
    }
    let seconds = begun.elapsed().as_secs_f64();
    let (mut latency, failed) = monitor.totals();
    // Always include these three request types, even with a count of zero, because programs that
    // read the report expect them.
    for request in [ADD, ADD_STATIC, DEL] {
        latency.entry(request.to_owned()).or_default();
    }
    // If a watched process has died, only add a note. A server that crashes under load is a result,
    // and the report must still be written.
    let cost = sample.costs(watched, seconds).unwrap_or_else(|error| {
        notes.push(error.to_string());
        Vec::new()
    });
    let mut round = Round {
        mode: "churn".to_owned(),
        in_flight: None,
        offered_per_second: None,
        seconds,
        per_second: 0.0,
        latency,
        failed,
        cost,
    };
    let (done, failed) = round.counts(ADD);
    round.per_second = done as f64 / seconds;
    let mut report = Report::new(
        system,
        Scenario::Churn(churn.clone()),
        vec![round],
        monitor.finish(),
    );
    if let Some(limit) = skipped_limit(churn, skipped) {
        report.judge_skipped(limit, skipped, (done + failed).saturating_sub(initial));
    }
    report.notes = notes;
    if played.is_err() {
        report.set_interrupted(monitor.unanswered());
    }
    Ok(report)
}

fn skipped_limit(churn: &Churn, skipped: u64) -> Option<f64> {
    let has_default = skipped > HARMLESS_SKIPS && !churn.has_only_short_forms();
    churn
        .thresholds
        .skipped_percent
        .or(has_default.then_some(DEFAULT_SKIPPED_PERCENT))
}

/// Returns the number of pods that are started before the churn begins.
pub(crate) fn initial_pods(churn: &Churn) -> u64 {
    Plan::new(churn).initial.len() as u64
}

// === impl Pod ===

impl Pod {
    /// Returns the pod's name. A static pod reuses the name of the pod that it replaces.
    pub(crate) fn name(&self) -> String {
        match self.replica.kind {
            Kind::Job => format!("job-{:06}", self.number),
            Kind::Deployment => format!("rolled-{:06}", self.number),
            Kind::Static => format!("static-{}", self.replica.index),
        }
    }

    pub(crate) fn owner(&self) -> &'static str {
        match self.replica.kind {
            Kind::Job => "Job/load",
            Kind::Deployment => "Deployment/rolled",
            Kind::Static => "StatefulSet/static",
        }
    }

    pub(crate) fn is_static(&self) -> bool {
        self.replica.kind == Kind::Static
    }
}
