//! Plays a scenario's pods on a [`Driver`]: `plan` says when, `scheduler` where, and `player` does it.

mod agenda;
mod berth;
mod forecast;
mod plan;
mod player;
pub(crate) mod pod;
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
use crate::report::{ADD, ADD_STATIC, DEL, Report, Round};
use crate::scenario::{Churn, Scenario};
use crate::{Error, interrupt};
pub(crate) use berth::{BerthDriver, address_states};
pub(crate) use forecast::forecast;
pub(crate) use plan::drawn_arrivals;
use plan::{Kind, Plan, Replica};
use player::Player;

const DEFAULT_SKIPPED_PERCENT: f64 = 10.0;
/// The end of any run can cut off a few moves, and in a small run they are a large share.
const HARMLESS_SKIPS: u64 = 5;

/// Starts and stops pods. Every call must end by a deadline of its own. An error is its cause, in few different words.
pub(crate) trait Driver: 'static {
    /// Returns when the pod has its address.
    async fn start(&self, pod: &Pod) -> Result<(), String>;

    /// Also called after a failed start.
    async fn stop(&self, pod: &Pod) -> Result<(), String>;

    /// The node has been drained.
    async fn remove_node(&self, _node: usize) -> Result<(), String> {
        Err("this driver cannot remove nodes".to_owned())
    }

    /// A new node takes the place of the removed one.
    async fn add_node(&self, _node: usize) -> Result<(), String> {
        Err("this driver cannot add nodes".to_owned())
    }

    /// Empty if they are not known.
    async fn addresses(&self) -> AddressStates {
        AddressStates::new()
    }
}

/// One pod, from its start to its stop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pod {
    /// Unique in a run.
    pub(crate) number: u64,
    pub(crate) node: usize,
    replica: Replica,
}

/// Plays the scenario until its end or a signal, and judges it. Pods that run at the end are left to the caller.
pub(crate) async fn play(
    churn: &Churn,
    driver: Rc<impl Driver>,
    system: &str,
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
    let (sample, begun) = (Sample::take(watched)?, Instant::now());
    let initial = plan.initial.len() as u64;
    // The pods' tasks end with this future.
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
    // Programs rely on these three, even if they count nothing.
    for request in [ADD, ADD_STATIC, DEL] {
        latency.entry(request.to_owned()).or_default();
    }
    // A server that died under the load is a result, and must not cost the report.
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

/// How many pods run before the churn begins.
pub(crate) fn initial_pods(churn: &Churn) -> u64 {
    Plan::new(churn).initial.len() as u64
}

// === impl Pod ===

impl Pod {
    /// A static pod has the name of its predecessor.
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
