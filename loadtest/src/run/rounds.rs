//! Runs the closed-loop and open-loop rounds of an `allocate` scenario.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use berth_conventions::output::note;
use tokio::time::Instant;

use crate::Error;
use crate::interrupt::is_interrupted;
use crate::load::{self, Length, RoundResult};
use crate::processes::{Sample, Watched};
use crate::report::timeline::Monitor;
use crate::report::{Report, Round, System};
use crate::scenario::{Allocate, Scenario};
use crate::target::Target;

pub async fn rounds<T: Target>(
    scenario: &Allocate,
    target: &Timed<T>,
    watched: &[Watched],
    on_round: impl Fn(&Round),
) -> Result<Vec<Round>, Error> {
    // Read the watched processes once now, so that a wrong `--watch` fails before the load starts.
    Sample::take(watched)?;
    let request = target.request;
    let length = Length {
        warm_up: Duration::from_secs(u64::from(scenario.warm_up_seconds)),
        measured: Duration::from_secs(u64::from(scenario.seconds)),
    };
    let next = Rc::new(Cell::new(0));
    let mut rounds = Vec::new();
    for in_flight in &scenario.in_flight {
        let (sample, measuring) = sampling(watched);
        let target = target.clone();
        let next = Rc::clone(&next);
        let measured = load::closed(target, *in_flight, length, next, measuring).await;
        let Some(mut round) = build_round("closed loop", request, measured, sample, watched) else {
            break;
        };
        round.in_flight = Some(*in_flight);
        on_round(&round);
        rounds.push(round);
    }
    for per_second in &scenario.open_loop_per_second {
        let (sample, measuring) = sampling(watched);
        let target = target.clone();
        let next = Rc::clone(&next);
        let measured =
            load::open(target, *per_second, scenario.seed, length, next, measuring).await;
        let Some(mut round) = build_round("open loop", request, measured, sample, watched) else {
            break;
        };
        round.offered_per_second = Some(*per_second);
        on_round(&round);
        rounds.push(round);
    }
    Ok(rounds)
}

type SampleSlot = Rc<RefCell<Option<Result<Sample, Error>>>>;

/// Returns a slot for a CPU time sample, and a callback that fills it. The callback is meant to run
/// when the warm-up ends.
fn sampling(watched: &[Watched]) -> (SampleSlot, impl FnOnce() + use<>) {
    let taken = SampleSlot::default();
    let for_load = Rc::clone(&taken);
    let watched = watched.to_vec();
    let take = move || *for_load.borrow_mut() = Some(Sample::take(&watched));
    (taken, take)
}

/// Builds a round's results from its measurements. Returns `None` if a signal arrived before the
/// measured part began.
fn build_round(
    mode: &str,
    request: &str,
    measured: RoundResult,
    sample: SampleSlot,
    watched: &[Watched],
) -> Option<Round> {
    let seconds = measured.lasted.as_secs_f64();
    let sample = sample.take();
    if sample.is_none() && is_interrupted() {
        return None;
    }
    // If a watched process has died, only print a warning. A server that crashes under load is a
    // result, and the report must still be written.
    let cost = sample
        .map_or(Ok(Vec::new()), |sample| sample?.costs(watched, seconds))
        .inspect_err(|error| note(&format!("warning: {error}")));
    let latency = measured.recorder.latency();
    if let Some(arrivals) = measured.arrivals {
        let counted = latency.count + measured.recorder.failures().values().sum::<u64>();
        assert_eq!(arrivals, counted, "an arrival was left out of the count");
    }
    Some(Round {
        mode: mode.to_owned(),
        in_flight: None,
        offered_per_second: None,
        seconds,
        per_second: latency.count as f64 / seconds,
        failed: measured.recorder.failures_of(request),
        latency: BTreeMap::from([(request.to_owned(), latency)]),
        cost: cost.unwrap_or_default(),
    })
}

/// Wraps a target to record its requests in the run's timeline, including those of the warm-up.
#[derive(Clone)]
pub struct Timed<T> {
    target: T,
    request: &'static str,
    pub monitor: Rc<Monitor>,
}

impl<T> Timed<T> {
    pub fn new(scenario: &Allocate, target: T, request: &'static str) -> Self {
        let rounds = (scenario.in_flight.len() + scenario.open_loop_per_second.len()) as u64;
        let seconds = rounds * (u64::from(scenario.warm_up_seconds) + u64::from(scenario.seconds));
        Self {
            target,
            request,
            monitor: Rc::new(Monitor::new(Duration::from_secs(seconds))),
        }
    }

    pub fn report(&self, system: System, scenario: &Allocate, rounds: Vec<Round>) -> Report {
        let mut report = Report::new(
            system,
            Scenario::Allocate(scenario.clone()),
            rounds,
            self.monitor.finish(),
        );
        if is_interrupted() {
            report.set_interrupted(self.monitor.unanswered());
        }
        report
    }
}

impl<T: Target> Target for Timed<T> {
    async fn perform(&self, number: u64) -> Result<(), String> {
        let call = self.target.perform(number);
        let outcome = self.monitor.time(self.request, Instant::now(), call).await;
        self.monitor.count_pods(outcome.is_ok().into());
        outcome
    }
}
