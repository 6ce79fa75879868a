//! The benchmark's part `quiet`: one server and the operator of `BERTH_BIN_DIR`, in a large cluster in which nothing changes.

mod callers;
mod fill;
mod objects;

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use berth_client::{Client, Options};
use berth_operator_tests::operator::Operator;
use berth_proto::v1::GetPodNetworkingRequest;
use berth_testkit::polling::{eventually, eventually_within};
use berth_testkit::process::{Cluster, Setup};
use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section, median, percentile};
use clap::Parser;
use tokio::task::block_in_place;
use tokio::time::sleep;

use objects::Objects;

/// The targets hold for Kubernetes' largest cluster.
const NODES_JUDGED: usize = 5_000;
const LISTED_WITHIN: Duration = Duration::from_secs(600);
/// The operator creates the IPClaims one after the other, and the tests' API server is slow.
const GENERATED_WITHIN: Duration = Duration::from_secs(1_800);
/// The audit takes the operator's list in within this time.
const SETTLED_AFTER: Duration = Duration::from_secs(5);
const CASES: [&str; 3] = ["no scrapes", "scrapes", "endless checks"];

#[derive(Parser)]
struct Arguments {
    /// The number of nodes; each has 30 pods, 3 of them with claims
    #[arg(long, default_value_t = NODES_JUDGED)]
    nodes: usize,
    /// The length of the quiet step; the other steps are shorter
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Adds a PodNetworking that selects every pod
    #[arg(long)]
    match_all: bool,
    /// A folder that keeps the filled ledger for later runs
    #[arg(long)]
    keep: Option<PathBuf>,
    /// A file for the figures
    #[arg(long)]
    json: Option<PathBuf>,
}

#[tokio::main]
async fn main() {
    let arguments = Arguments::parse();
    let temporary = tempfile::tempdir().expect("a temporary folder");
    let kept = arguments.keep.as_deref().unwrap_or(temporary.path());
    let folder = kept.join(format!("nodes-{}", arguments.nodes));
    let objects = fill::load_or_create(&folder, arguments.nodes).await;

    let (mut cluster, berth) = start(Setup::default().on(&folder.join(fill::DATA)));
    let kubernetes = objects.serve().await;
    let flags = ["--objects", "--services", "--network", objects::NETWORK];
    let endpoint = cluster.endpoints().remove(0);
    let operator = Operator::start_with("one", kubernetes.kubeconfig(), &endpoint, &flags);
    let is_synced = async || operator.log().contains("in sync with Kubernetes");
    let synced = eventually_within(LISTED_WITHIN, is_synced).await;
    synced.expect("the operator reports its list");
    // The leader is not quiet until the operator has generated an IPClaim for each claim.
    let is_generated = async || kubernetes.count("ipclaims") == objects.claims();
    let generated = eventually_within(GENERATED_WITHIN, is_generated).await;
    generated.expect("the operator generates the IPClaims");

    if arguments.match_all {
        objects::create_rule(&kubernetes).await;
        let request = GetPodNetworkingRequest {
            name: "all".into(),
            stale: false,
        };
        eventually("the rule", async || {
            berth.get_pod_networking(request.clone()).await
        })
        .await;
    }

    let server = &cluster.members()[0];
    let run = Run {
        berth: &berth,
        objects: &objects,
        metrics: server.http(),
        server: server.process_id(),
        operator: operator.process_id(),
        step: Duration::from_secs(arguments.seconds),
    };
    let section = beside(callers::copy(&berth), run.measure()).await;
    let section = section.judged_if(arguments.nodes >= NODES_JUDGED);
    println!("{section}");
    if let Some(path) = arguments.json {
        let text = serde_json::to_string(&[section]).expect("plain data");
        fs::write(path, text).expect("the figures are written");
    }
}

fn start(setup: Setup) -> (Cluster, Client) {
    let cluster = block_in_place(|| Cluster::start_with(1, &setup.shipped_ticks()));
    let cluster = cluster.expect("berthd starts");
    let berth = Client::new(Options::endpoints(cluster.endpoints())).expect("an endpoint");
    (cluster, berth)
}

struct Run<'a> {
    berth: &'a Client,
    objects: &'a Objects,
    metrics: &'a str,
    server: u32,
    operator: u32,
    step: Duration,
}

impl Run<'_> {
    async fn measure(&self) -> Section {
        // The first findings make the server index its history, which happens only once.
        let first = self.berth.list_warnings(Default::default()).await;
        first.expect("findings");
        sleep(SETTLED_AFTER).await;
        let mut scrapes_ms = Vec::new();
        let mut checks_ms = Vec::new();

        eprintln!("a quiet leader, process {}", self.server);
        let scrapes = callers::scrape(self.metrics, &mut scrapes_ms);
        let quiet = beside(scrapes, core_percent(self.server, self.step)).await;

        eprintln!("ADDs");
        let adds = |length| callers::add(self.berth, self.objects, length);
        let alone = adds(self.step / 2).await;
        let scrapes = callers::scrape(self.metrics, &mut scrapes_ms);
        let scraped = beside(scrapes, adds(self.step / 2)).await;
        let checks = callers::check(self.berth, &mut checks_ms);
        let checked = beside(checks, adds(self.step / 6)).await;
        let latency = |name, percent| {
            let all = [&alone, &scraped, &checked];
            let values = all.map(|ms| percentile(ms.iter().copied(), percent));
            Row::new(name, "ms", CASES, values)
        };

        eprintln!("agents");
        let renewing = async {
            sleep(callers::RENEW_EVERY).await;
            let scrapes = callers::scrape(self.metrics, &mut scrapes_ms);
            let percent = beside(scrapes, core_percent(self.server, self.step / 2)).await;
            (percent, self.berth.list_warnings(Default::default()).await)
        };
        let (renewed, found) = beside(callers::renew(self.berth, self.objects), renewing).await;

        let rows = [
            Row::single("the leader", "% of a core", quiet).target(AtMost(5.0)),
            Row::single("with all agents' renewals", "% of a core", renewed),
            Row::single("a scrape", "ms", median(scrapes_ms)),
            Row::single("fresh findings", "ms", median(checks_ms)),
            Row::single("the leader's peak", "MB", peak_mb(self.server)),
            Row::single("the operator's peak", "MB", peak_mb(self.operator)).target(AtMost(200.0)),
            latency("ADD, p50", 50),
            latency("ADD, p99", 99).ratio(CASES[1], CASES[0], AtMost(2.0)),
            latency("ADD, slowest", 100),
        ];
        let findings = found.expect("findings").warnings.into_iter();
        let errors = findings.filter(|trouble| trouble.severity == "error");
        Section::new(format!("A quiet leader of {}", self.objects), rows)
            .note("One server without TLS, the operator, and a scrape every 15 s. ADDs come at 100 a second.")
            .with_faults(errors.take(3).map(|trouble| trouble.message))
    }
}

/// Runs an endless caller for as long as the measurement lasts.
async fn beside<T>(caller: impl Future, measurement: impl Future<Output = T>) -> T {
    tokio::select! {
        _ = caller => panic!("a caller has ended before its measurement"),
        result = measurement => result,
    }
}

async fn core_percent(process: u32, length: Duration) -> f64 {
    let before = cpu_centiseconds(process);
    let begun = Instant::now();
    sleep(length).await;
    (cpu_centiseconds(process) - before) / begun.elapsed().as_secs_f64()
}

/// The user and system time of a process, which includes its ended threads.
fn cpu_centiseconds(process: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).expect("it runs");
    let times = stat.split(' ').skip(13).take(2);
    times.flat_map(str::parse::<f64>).sum()
}

fn peak_mb(process: u32) -> f64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
    let mut words = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:");
    let kibibytes = words.nth(1).and_then(|word| word.parse::<f64>().ok());
    kibibytes.expect("the process has not ended") * 1_024.0 / 1e6
}
