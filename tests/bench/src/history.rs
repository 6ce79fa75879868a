//! Measures queries against a long ledger history: how long they take, and how much they slow down
//! concurrent ADDs.

mod enrich;
mod queries;
mod week;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use berth_loadtest::load::{self, Length, RoundResult};
use berth_loadtest::recorder::Latency;
use berth_loadtest::setup::{self, Keep, Prepared, Requirements};
use berth_loadtest::target::{Target, request};
use berth_loadtest::{Cluster, Error};
use berth_proto::v1;
pub use enrich::EnrichReport;
use enrich::Log;
use queries::QueryClient;
use serde::Serialize;
use week::{SUBNETS, Week};

/// The number of concurrent DELs that release the pods after a round of ADDs.
const IN_FLIGHT: u32 = 512;
const ROUND: Length = Length {
    warm_up: Duration::from_millis(500),
    measured: Duration::from_secs(3),
};
/// The maximum length of a round of ADDs while `berthctl enrich` is running. The pods are released
/// only after the round, so a much longer one would fill the subnets.
const LONGEST_ROUND: Duration = Duration::from_secs(20);
/// The background query loads under which ADD latency is measured. Each entry has a name, the
/// number of clients that query the history, and their mean pause between two queries in
/// milliseconds.
const QUERY_LOADS: [(&str, u64, u64); 3] = [
    ("ADD alone", 0, 0),
    ("ADD beside 8 clients, 10 questions/s each", 8, 100),
    ("ADD beside 8 clients without a pause", 8, 0),
];

/// The results of the history benchmark.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The number of events in the history.
    pub events: u64,
    /// The time until the server had indexed the whole history.
    pub index_seconds: f64,
    /// The benchmark begins with one query of each kind about the oldest moment in the history.
    /// This maps each kind to the time at which its answer arrived. The times are on
    /// CLOCK_MONOTONIC, so other processes on the machine can compare them with their own.
    pub first_answers_at_ns: BTreeMap<&'static str, u64>,
    pub enrich: Option<EnrichReport>,
    /// The latency of each kind of request.
    pub latencies: BTreeMap<&'static str, Latency>,
}

/// Runs the history benchmark against a server whose history of `events` events was written by
/// `berth-long-history`. If `berthctl` is given, it also measures `berthctl enrich` on a log with
/// one line for every ten events.
pub fn measure(
    cluster: &Cluster,
    events: u64,
    turns: usize,
    adds_per_second: u32,
    berthctl: Option<&Path>,
) -> Result<Report, Error> {
    cluster.run(async {
        let client = cluster.client()?;
        let week = Week::read(&client, events).await?;
        let begun = Instant::now();
        // Send the first queries before `prepare` registers the nodes, so that the registration
        // does not delay the answers. But check the result only afterwards: if the cluster has
        // other users, `prepare` fails with a clearer error.
        let first_answers = week.first_answers(&client).await;
        let prepared = Arc::new(prepare(cluster, week).await?);
        let first_answers_at_ns = first_answers?;
        week::wait_for_index(&client).await?;
        let index_seconds = begun.elapsed().as_secs_f64();
        let pods = Pods {
            prepared,
            next: Rc::default(),
            adds: true,
            per_second: adds_per_second,
        };
        let asker = QueryClient::new(&pods.prepared, week);
        let mut latencies = asker.each_kind().await?;
        let mut rounds: BTreeMap<_, Vec<Latency>> = BTreeMap::new();
        for (name, clients, pause_ms) in QUERY_LOADS.repeat(turns) {
            let round = pods.measure_with_queries(&asker, clients, pause_ms).await?;
            rounds.entry(name).or_default().push(round);
        }
        let mut enrich = None;
        if let Some(berthctl) = berthctl {
            let log = Log::write(berthctl, cluster.options(), week, events / 10)?;
            let seconds = enrich.insert(log.measure(&client).await?).seconds;
            let length = Length {
                measured: Duration::from_secs_f64(seconds).clamp(ROUND.measured, LONGEST_ROUND),
                ..ROUND
            };
            for _ in 0..turns {
                let idle = pods.measure_while(length, std::future::pending()).await?;
                rounds.entry("ADD without enrich").or_default().push(idle);
                let busy = pods.measure_while(length, log.repeat()).await?;
                rounds.entry("ADD beside enrich").or_default().push(busy);
            }
        }
        // Wait until the server's history index includes these ADDs. The next benchmark measures
        // the address map in a browser, and needs a current index. A metrics scrape would have
        // updated the index, but nothing has scraped this server.
        week::wait_for_index(&client).await?;
        for (name, mut all) in rounds {
            all.sort_by_key(|round| round.p99_us);
            latencies.insert(name, all.swap_remove(turns / 2));
        }
        Ok(Report {
            events,
            index_seconds,
            first_answers_at_ns,
            enrich,
            latencies,
        })
    })
}

impl Report {
    /// Returns true unless `berthctl enrich` added a wrong pod name to the log.
    pub fn passed(&self) -> bool {
        self.enrich.iter().all(|enrich| enrich.fault.is_none())
    }

    pub fn text(&self) -> String {
        let mut text = String::new();
        for (name, took) in &self.latencies {
            text += &format!("{name}: p50 {} µs, p99 {} µs\n", took.p50_us, took.p99_us);
        }
        if let Some(enrich) = &self.enrich {
            text += &format!(
                "enrich: {} lines in {:.1} s and {} MiB\n",
                enrich.lines,
                enrich.seconds,
                enrich.resident_peak_bytes >> 20
            );
            text.extend(enrich.fault.iter().map(|fault| format!("WRONG: {fault}\n")));
        }
        text + &format!("index: {:.1} s", self.index_seconds)
    }
}

fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}

async fn prepare(cluster: &Cluster, week: Week) -> Result<Prepared, Error> {
    let wanted = Requirements {
        prefix: setup::PREFIX,
        cidrs: &(0..SUBNETS)
            .map(|at| format!("10.{at}.0.0/16"))
            .collect::<Vec<_>>(),
        nodes: week.nodes as u32,
        warm_target: 0,
        cooling_ms: 1_000,
        seed: 1,
        calls: week.live_pods,
        keep: Keep::Always,
        facts: None,
    };
    setup::prepare(cluster, wanted).await
}

fn latency_or_error(measured: RoundResult) -> Result<Latency, Error> {
    match measured.recorder.failures().pop_first() {
        None => Ok(measured.recorder.latency()),
        Some((reason, _)) => Err(Error::Refused(format!("a request failed: {reason}"))),
    }
}

/// A load target that sends one ADD per step, or one DEL per step if `adds` is false.
#[derive(Clone)]
struct Pods {
    prepared: Arc<Prepared>,
    next: Rc<Cell<u64>>,
    adds: bool,
    per_second: u32,
}

impl Target for Pods {
    async fn perform(&self, number: u64) -> Result<(), String> {
        let client = &self.prepared.client;
        let add = request(&self.prepared, number);
        if self.adds {
            return client
                .allocate(add)
                .await
                .map(drop)
                .map_err(|error| error.to_string());
        }
        let del = v1::ReleaseRequest {
            attachment: add.attachment,
            node: add.node,
            boot_id: add.boot_id,
            invoked_at_ms: add.invoked_at_ms + 1,
            ..Default::default()
        };
        client
            .release(del)
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    }
}

impl Pods {
    /// Measures one round of ADDs while `clients` clients query the history. The queries run on
    /// their own thread, so that they do not delay the ADDs in this process.
    async fn measure_with_queries(
        &self,
        asker: &QueryClient,
        clients: u64,
        pause_ms: u64,
    ) -> Result<Latency, Error> {
        let seed = self.next.get();
        let done = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&done);
        let asker = asker.clone();
        let asking = std::thread::spawn(move || {
            runtime()?.block_on(asker.until(clients, pause_ms, seed, &seen))
        });
        let adds = self.measure_while(ROUND, std::future::pending()).await;
        done.store(true, Ordering::Relaxed);
        asking
            .join()
            .map_err(|_| std::io::Error::other("the thread that queries the history panicked"))??;
        adds
    }

    /// Measures one round of ADDs while `other` runs, and then releases the pods. `other` is
    /// cancelled when the round ends. If `other` ends first, its error is returned.
    async fn measure_while(
        &self,
        length: Length,
        other: impl Future<Output = Error>,
    ) -> Result<Latency, Error> {
        let first = self.next.get();
        let adds = tokio::select! {
            error = other => return Err(error),
            adds = load::open(self.clone(), self.per_second, first, length, Rc::clone(&self.next), || ()) => adds,
        };
        let dels = Self {
            adds: false,
            ..self.clone()
        };
        latency_or_error(
            load::counted(
                dels,
                IN_FLIGHT,
                self.next.get() - first,
                Rc::new(Cell::new(first)),
            )
            .await,
        )?;
        latency_or_error(adds)
    }
}
