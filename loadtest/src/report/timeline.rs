//! Watches a run: its results over time, its progress, and whether the load tester keeps up.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use berth_conventions::output::note;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, interval, sleep};

use crate::recorder::{Latency, Recorder};
use crate::report::{ADD, ADD_INITIAL, TRANSACTION, used_percent};
use crate::{Watched, interrupt};

/// No interval is longer than a second, or than the planned length divided by this.
const POINTS_PLANNED: u32 = 600;
/// Nor than the time so far divided by this, so that a long run shows progress early, and has charts if it is interrupted.
const POINTS_SO_FAR: u32 = 60;
const PROGRESS_EVERY_POINTS: usize = 3;
/// How often the tester checks that its timers are on time.
const TICK: Duration = Duration::from_millis(20);
const SAMPLE_PAUSE: Duration = Duration::from_millis(500);
const SATURATED_CPU_PERCENT: f64 = 85.0;
/// Timers of an idle process are up to this late on a shared machine.
const HARMLESS_LAG_US: u64 = 50_000;

/// How many addresses each subnet has in each state.
pub type AddressStates = BTreeMap<String, BTreeMap<String, u64>>;
/// Latencies by request, and failures by request and cause.
type Results = (BTreeMap<String, Latency>, BTreeMap<String, u64>);
type Recorders = BTreeMap<&'static str, Recorder>;

/// The requests that ended in one interval.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Point {
    /// The interval's end, counted from the start of the run.
    pub at_seconds: f64,
    /// Its length.
    pub seconds: f64,
    /// Successes, by request.
    pub per_second: BTreeMap<String, f64>,
    pub latency: BTreeMap<String, Latency>,
    /// By request and cause.
    pub failed: BTreeMap<String, u64>,
    /// Those that have an address.
    pub pods: u64,
    /// Each subnet at its fullest. Empty if the servers gave no answer in this interval.
    pub addresses: AddressStates,
    /// Of the one core that it can use.
    pub tester_cpu_percent: f64,
}

/// How the load tester itself coped.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Tester {
    /// For how long it used all of its core.
    pub saturated_seconds: f64,
    /// How late its timers were. Measured latencies include such delays.
    pub lag_p99_us: u64,
    pub resident_peak_bytes: u64,
    pub is_bottleneck: bool,
}

pub(crate) struct Monitor {
    begun: Instant,
    planned_length: Duration,
    unanswered: Cell<u64>,
    totals: RefCell<Recorders>,
    current: RefCell<Recorders>,
    /// The time and the CPU time at which the current interval began.
    since: Cell<(Instant, Duration)>,
    pods: Cell<u64>,
    addresses: RefCell<AddressStates>,
    lag: RefCell<Recorder>,
    points: RefCell<Vec<Point>>,
}

// === impl Monitor ===

impl Monitor {
    pub(crate) fn new(planned_length: Duration) -> Self {
        let begun = Instant::now();
        Self {
            begun,
            planned_length,
            unanswered: Cell::new(0),
            totals: RefCell::default(),
            current: RefCell::default(),
            since: Cell::new((begun, cpu_time())),
            pods: Cell::new(0),
            addresses: RefCell::default(),
            lag: RefCell::default(),
            points: RefCell::default(),
        }
    }

    /// Makes the call and records it.
    pub(crate) async fn time(
        &self,
        request: &'static str,
        due: Instant,
        call: impl Future<Output = Result<(), String>>,
    ) -> Result<(), String> {
        self.unanswered.set(self.unanswered.get() + 1);
        let outcome = call.await;
        self.unanswered.set(self.unanswered.get() - 1);
        self.record(request, due, &outcome);
        outcome
    }

    /// Calls that are under way, or were cancelled.
    pub(crate) fn unanswered(&self) -> u64 {
        self.unanswered.get()
    }

    pub(crate) fn record(&self, request: &'static str, due: Instant, outcome: &Result<(), String>) {
        let took = due.elapsed();
        for recorders in [&self.totals, &self.current] {
            let mut recorders = recorders.borrow_mut();
            let recorder = recorders.entry(request).or_default();
            match outcome {
                Ok(()) => recorder.succeeded(took),
                Err(cause) => recorder.failed(cause),
            }
        }
    }

    pub(crate) fn count_pods(&self, change: i64) {
        self.pods.set(self.pods.get().saturating_add_signed(change));
    }

    /// Keeps the timeline and prints progress until `load` ends.
    pub(crate) async fn watch<T, F>(
        &self,
        load: impl Future<Output = T>,
        addresses: impl Fn() -> F,
    ) -> T
    where
        F: Future<Output = AddressStates>,
    {
        let outcome = tokio::select! {
            // The load comes last, because it may use up the task's budget.
            biased;
            never = self.tick() => match never {},
            never = self.sample(&addresses) => match never {},
            outcome = load => outcome,
        };
        let last = interrupt::with_grace(SAMPLE_PAUSE, addresses()).await;
        self.keep_fullest(last.unwrap_or_default());
        self.end_interval();
        outcome
    }

    pub(crate) fn totals(&self) -> Results {
        results(&self.totals.borrow())
    }

    pub(crate) fn finish(&self) -> (Vec<Point>, Tester) {
        let points = self.points.take();
        let add_p99_us = main_request(&self.totals().0).map_or(0, |(_, latency)| latency.p99_us);
        let tester = Tester::new(&points, self.lag.borrow().latency().p99_us, add_p99_us);
        (points, tester)
    }

    async fn sample<F: Future<Output = AddressStates>>(
        &self,
        addresses: impl Fn() -> F,
    ) -> Infallible {
        loop {
            self.keep_fullest(addresses().await);
            sleep(SAMPLE_PAUSE).await;
        }
    }

    fn keep_fullest(&self, sample: AddressStates) {
        let fullness =
            |states: &BTreeMap<String, u64>| (used_percent(states), states.get("bound").copied());
        let mut addresses = self.addresses.borrow_mut();
        for (subnet, states) in sample {
            let kept = addresses.entry(subnet).or_default();
            if fullness(&states) >= fullness(kept) {
                *kept = states;
            }
        }
    }

    async fn tick(&self) -> Infallible {
        // Missed ticks are made up for, so a stall counts by its length.
        let mut ticks = interval(TICK);
        loop {
            let due = ticks.tick().await;
            self.lag.borrow_mut().succeeded(due.elapsed());
            if self.since.get().0.elapsed() + TICK / 2 >= self.interval() {
                self.end_interval();
                self.print_progress();
            }
        }
    }

    fn interval(&self) -> Duration {
        (self.begun.elapsed() / POINTS_SO_FAR)
            .min(self.planned_length / POINTS_PLANNED)
            .max(Duration::from_secs(1))
    }

    fn end_interval(&self) {
        let (now, cpu) = (Instant::now(), cpu_time());
        let (since, cpu_before) = self.since.replace((now, cpu));
        let seconds = (now - since).as_secs_f64();
        // The last interval can be so short that its rates would be noise.
        let divisor = seconds.max(0.25);
        let (latency, failed) = results(&self.current.take());
        let rates = latency
            .iter()
            .map(|(request, latency)| (request.clone(), latency.count as f64 / divisor));
        self.points.borrow_mut().push(Point {
            at_seconds: (now - self.begun).as_secs_f64(),
            seconds,
            per_second: rates.collect(),
            latency,
            failed,
            pods: self.pods.get(),
            addresses: self.addresses.take(),
            tester_cpu_percent: 100.0 * cpu.saturating_sub(cpu_before).as_secs_f64() / divisor,
        });
    }

    fn print_progress(&self) {
        let points = self.points.borrow();
        let Some(point) = points
            .last()
            .filter(|_| points.len() % PROGRESS_EVERY_POINTS == 1)
        else {
            return;
        };
        let (latency, failed) = self.totals();
        let failed: u64 = failed.values().sum();
        let done = main_request(&latency).map(|(request, latency)| {
            let p99_ms = latency.p99_us as f64 / 1_000.0;
            format!(", {} {request} with p99 {p99_ms:.1} ms", latency.count)
        });
        note(&format!(
            "{:>5.0} s: {} pods run; so far {failed} failures{}",
            point.at_seconds,
            point.pods,
            done.unwrap_or_default()
        ));
    }
}

// === impl Tester ===

impl Tester {
    /// It was the bottleneck if its core was full for a tenth of the run, or if its own delays explain half of the ADDs' p99.
    pub(crate) fn new(points: &[Point], lag_p99_us: u64, add_p99_us: u64) -> Self {
        let saturated = points
            .iter()
            .filter(|point| point.tester_cpu_percent >= SATURATED_CPU_PERCENT);
        let saturated_seconds = saturated.fold(0.0, |sum, point| sum + point.seconds);
        let seconds = points.last().map_or(0.0, |point| point.at_seconds);
        Self {
            saturated_seconds,
            lag_p99_us,
            resident_peak_bytes: Watched::ourselves().peak_bytes().unwrap_or(0),
            is_bottleneck: saturated_seconds > seconds / 10.0
                || lag_p99_us > HARMLESS_LAG_US.max(add_p99_us / 2),
        }
    }

    pub fn line(&self) -> String {
        let verdict = match self.is_bottleneck {
            true => "was the bottleneck itself, so the system may be faster than shown",
            false => "kept up",
        };
        format!(
            "the load tester {verdict}: its core was full for {:.0} s, its own delay was {} ms at p99, and it used {} MiB",
            self.saturated_seconds,
            self.lag_p99_us / 1_000,
            self.resident_peak_bytes >> 20
        )
    }
}

fn main_request(latency: &BTreeMap<String, Latency>) -> Option<(&String, &Latency)> {
    let usual = [ADD, ADD_INITIAL, TRANSACTION]
        .iter()
        .find_map(|request| latency.get_key_value(*request));
    usual.or(latency.first_key_value())
}

fn results(recorders: &Recorders) -> Results {
    let (mut latency, mut failed) = Results::default();
    for (request, recorder) in recorders {
        latency.insert((*request).to_owned(), recorder.latency());
        failed.extend(recorder.failures_of(request));
    }
    (latency, failed)
}

/// Of this thread, on which the whole load runs.
fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
