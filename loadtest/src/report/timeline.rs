//! Monitors a run: it records the results over time, prints progress, and checks whether the load
//! tester itself keeps up.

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

/// The number of points that the timeline of a complete run should have. So the interval between
/// points is at most the planned length divided by this, but always at least one second.
const POINTS_PLANNED: u32 = 600;
/// The interval between timeline points is at most the elapsed time divided by this number. So a
/// long run begins with short intervals. It shows progress early, and has useful charts even if it
/// is interrupted.
const POINTS_SO_FAR: u32 = 60;
/// The number of timeline points between two progress lines.
const PROGRESS_EVERY_POINTS: usize = 3;
/// How often the load tester checks whether its own timers fire on time.
const TICK: Duration = Duration::from_millis(20);
/// The pause between two samples of the subnets' address counts.
const SAMPLE_PAUSE: Duration = Duration::from_millis(500);
/// The load tester counts as saturated if it uses at least this percentage of one CPU core.
const SATURATED_CPU_PERCENT: f64 = 85.0;
/// Timer delays up to this length do not show that the load tester is overloaded. On a shared
/// machine, even the timers of an idle process can be this late.
const HARMLESS_LAG_US: u64 = 50_000;

/// Maps each subnet to the number of its addresses in each state.
pub type AddressStates = BTreeMap<String, BTreeMap<String, u64>>;
/// The latency of each kind of request, and the number of failures for each request and cause.
type Results = (BTreeMap<String, Latency>, BTreeMap<String, u64>);
type Recorders = BTreeMap<&'static str, Recorder>;

/// One point of the timeline, which summarizes the requests that ended in one interval.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Point {
    /// The end of the interval, in seconds since the start of the run.
    pub at_seconds: f64,
    /// The length of the interval.
    pub seconds: f64,
    /// The rate of successful requests for each kind of request.
    pub per_second: BTreeMap<String, f64>,
    pub latency: BTreeMap<String, Latency>,
    /// The number of failures, keyed by "REQUEST: cause".
    pub failed: BTreeMap<String, u64>,
    /// The number of pods that had an address at the end of the interval.
    pub pods: u64,
    /// Each subnet's address counts at its fullest moment in the interval. Empty if the servers did
    /// not answer during the interval.
    pub addresses: AddressStates,
    /// The load tester's CPU use, as a percentage of the single core that it can use.
    pub tester_cpu_percent: f64,
}

/// Measurements of the load tester itself, which show whether it was the bottleneck.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Tester {
    /// The total time during which the load tester's core was saturated.
    pub saturated_seconds: f64,
    /// The 99th percentile of the delay of the load tester's timers. The measured latencies include
    /// such delays.
    pub lag_p99_us: u64,
    pub resident_peak_bytes: u64,
    pub is_bottleneck: bool,
}

/// The timeline of a finished run, and the load tester's own resource usage during that run.
pub(crate) struct Recording {
    pub timeline: Vec<Point>,
    pub tester: Tester,
}

/// Records a run's requests, both as totals and as a timeline.
pub struct Monitor {
    begun: Instant,
    planned_length: Duration,
    unanswered: Cell<u64>,
    totals: RefCell<Recorders>,
    current: RefCell<Recorders>,
    /// The wall time and the thread's CPU time at the start of the current interval.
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

    /// Awaits `call`, and records its outcome and its latency since `due`.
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

    /// Returns the number of calls that are still in flight or were cancelled.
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

    /// Runs `load`, and meanwhile records the timeline and prints progress. `addresses` samples the
    /// subnets' address counts.
    pub async fn watch<T, F>(&self, load: impl Future<Output = T>, addresses: impl Fn() -> F) -> T
    where
        F: Future<Output = AddressStates>,
    {
        let outcome = tokio::select! {
            // Poll the load last. It may use up tokio's cooperative scheduling budget for this
            // task, which would keep the other futures from making progress.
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

    pub(crate) fn finish(&self) -> Recording {
        let points = self.points.take();
        let add_p99_us = main_request(&self.totals().0).map_or(0, |(_, latency)| latency.p99_us);
        let tester = Tester::new(&points, self.lag.borrow().latency().p99_us, add_p99_us);
        Recording {
            timeline: points,
            tester,
        }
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
        // After a stall, `interval` fires once for each tick that it missed. So a longer stall is
        // recorded as more late ticks, and has more weight in the percentile.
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
        let now = Instant::now();
        let cpu = cpu_time();
        let (since, cpu_before) = self.since.replace((now, cpu));
        let seconds = (now - since).as_secs_f64();
        // Divide by at least a quarter of a second. The last interval can be so short that its
        // rates would be noise.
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
    /// Evaluates whether the load tester itself was the bottleneck. That is the case if its core
    /// was saturated for over a tenth of the run. It is also the case if its timers were noticeably
    /// late, by more than half of the ADDs' p99 latency.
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
        let verdict = if self.is_bottleneck {
            "was the bottleneck itself, so the system may be faster than shown"
        } else {
            "kept up"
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

/// Returns the CPU time of the current thread, on which the whole load runs.
fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
