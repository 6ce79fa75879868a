//! Simulates many nodes that watch the cluster's network state. It measures how long a change takes
//! to reach all of them, and how much the watches lower the servers' ADD rate.

mod changes;
mod identities;
mod nodes;

pub use identities::Authority;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use berth_loadtest::load::{self, Length};
use berth_loadtest::recorder::Latency;
use berth_loadtest::setup::{self, Keep, Prepared, Requirements};
use berth_loadtest::target::BerthAdd;
use berth_loadtest::{Cluster, Error, Watched};
use rustix::process::{Resource, getrlimit, setrlimit};
use serde::Serialize;

use changes::Changes;
use identities::Identities;
use nodes::Watchers;

/// The pod subnet that all nodes share. It is large enough for all ADDs of a round.
const POD_CIDR: &str = "10.64.0.0/10";
/// The number of concurrent ADDs while creating the initial pods and while measuring the ADD rate.
const IN_FLIGHT: u32 = 256;

#[derive(Clone, Debug)]
pub struct Plan {
    pub cluster: Cluster,
    /// The CA that signs the simulated nodes' certificates. It is needed only for https endpoints.
    pub authority: Option<Authority>,
    /// The number of simulated nodes. Each one reports a tunnel endpoint to the servers, and
    /// watches the network state on its own connection.
    pub nodes: u32,
    /// The number of pods that get an address before any node starts watching.
    pub pods: u64,
    /// How long the measurement runs.
    pub length: Duration,
    /// The load to apply during the measurement.
    pub load: Load,
    /// The servers' processes, each named by its endpoint, for measuring CPU time. May be empty.
    pub servers: Vec<Watched>,
}

/// The load on the servers during the measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Load {
    /// 100 ADDs and DELs per second; measures how long each change takes to reach every node
    Changes,
    /// ADDs at the highest rate that the servers sustain
    Adds,
    /// Like adds, but without any node watching for changes
    AddsUnwatched,
}

#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// The number of simulated nodes that was requested.
    pub nodes: u32,
    /// The number of pods that had an address at the end.
    pub pods: u64,
    /// The name of one extra node that is registered but not simulated. A real agent can be started
    /// under this name.
    pub spare_node: String,
    /// The CIDR of the pods' subnet.
    pub pod_cidr: &'static str,
    /// The time from opening the first watch until every node had received the initial, complete
    /// network state.
    pub snapshots_seconds: f64,
    /// The number of watch streams that ended and had to be resumed.
    pub resumed: u64,
    /// The time from the answer to an ADD or DEL until the last node had received that change.
    pub reached_all: Option<Latency>,
    /// The rate of successful calls during the measurement.
    pub calls_per_second: f64,
    /// The CPU time per call on the leader's main thread, which serves ADDs. `None` if the leader's
    /// process was not given.
    pub main_thread_us: Option<f64>,
    /// Descriptions of the errors that occurred. Must be empty.
    pub faults: Vec<String>,
}

/// Creates the nodes and pods, starts the nodes' watches, and runs the measurement.
pub fn measure(plan: &Plan) -> Result<Report, Error> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).map_err(std::io::Error::from)?;
    plan.cluster.run(run_measurement(plan))
}

async fn run_measurement(plan: &Plan) -> Result<Report, Error> {
    let identities = Identities::new(plan.authority.as_ref(), plan.cluster.options().tls)?;
    let (prepared, spare_node) = prepare(plan, &identities).await?;
    let (clients, nodes) = nodes::join(&prepared, &identities).await?;
    let adds = BerthAdd::connect(Arc::clone(&prepared)).await?;
    let next = Rc::new(Cell::new(0));
    let filled = load::counted(adds.clone(), IN_FLIGHT, plan.pods, Rc::clone(&next)).await;
    let mut report = Report {
        nodes: plan.nodes,
        spare_node,
        pod_cidr: POD_CIDR,
        ..Report::default()
    };
    report.note_failures(filled.recorder.failures());

    let begun = Instant::now();
    let watchers = Watchers::start(if plan.load == Load::AddsUnwatched {
        Vec::new()
    } else {
        nodes
    })
    .await?;
    report.snapshots_seconds = begun.elapsed().as_secs_f64();
    let changes = Changes::new(Arc::clone(&prepared), clients, plan.pods);
    let leader = plan
        .servers
        .iter()
        .find(|server| server.name == prepared.leader);
    let before_ns = leader.and_then(main_thread_ns);
    let first = next.get();
    let measured = run(plan, adds, changes.clone(), Rc::clone(&next)).await;
    let used = before_ns.zip(leader.and_then(main_thread_ns));
    report.main_thread_us =
        used.map(|(before, after)| (after - before) as f64 / 1e3 / (next.get() - first) as f64);
    report.calls_per_second =
        measured.recorder.latency().count as f64 / measured.lasted.as_secs_f64();
    report.note_failures(measured.recorder.failures());

    let (revision, pods) = ledger(&prepared).await?;
    report.pods = pods;
    let seen = watchers.until(revision).await?;
    report.resumed = seen.resumed;
    if let Some(located) = seen.address_count.filter(|located| *located != pods) {
        report.faults.push(format!(
            "a simulated node received {located} addresses, but the ledger has {pods}"
        ));
    }
    report.reached_all = (plan.load == Load::Changes).then(|| changes.reached_all(&seen.arrivals));
    Ok(report)
}

async fn run(
    plan: &Plan,
    adds: BerthAdd,
    changes: Changes,
    next: Rc<Cell<u64>>,
) -> load::RoundResult {
    let length = Length {
        warm_up: Duration::from_secs(1),
        measured: plan.length,
    };
    match plan.load {
        Load::Changes => {
            load::open(
                changes,
                changes::PER_SECOND,
                next.get(),
                length,
                next,
                || (),
            )
            .await
        }
        _ => load::closed(adds, IN_FLIGHT, length, next, || ()).await,
    }
}

fn main_thread_ns(server: &Watched) -> Option<u64> {
    let text = std::fs::read_to_string(format!("/proc/{0}/task/{0}/schedstat", server.id)).ok()?;
    text.split(' ').next()?.parse().ok()
}

/// Creates the subnet and nodes. Also returns the name of one extra node, which is left for a real
/// agent.
///
/// The nodes keep no pre-allocated addresses. So every ADD and DEL changes where an address is, and
/// all nodes must be told.
async fn prepare(plan: &Plan, identities: &Identities) -> Result<(Arc<Prepared>, String), Error> {
    let wanted = Requirements {
        prefix: setup::PREFIX,
        cidrs: &[POD_CIDR.to_owned()],
        nodes: plan.nodes + 1,
        warm_target: 0,
        cooling_ms: 0,
        seed: 1,
        calls: plan.pods,
        keep: Keep::Always,
        facts: None,
    };
    let options = identities.options(&[], "admin", "load")?;
    let mut prepared = setup::prepare(&plan.cluster.with_tls(options.tls), wanted).await?;
    let spare = prepared
        .nodes
        .pop()
        .map(|node| node.name)
        .unwrap_or_default();
    Ok((Arc::new(prepared), spare))
}

/// Returns the ledger's current revision and its total number of allocations.
async fn ledger(prepared: &Prepared) -> Result<(u64, u64), Error> {
    let request = berth_proto::v1::ListNodesRequest {
        page_size: 500,
        ..Default::default()
    };
    let nodes = prepared
        .client
        .list_all(request)
        .await
        .map_err(|source| setup::failed("list the nodes", source))?;
    let pods = nodes.items.iter().map(|node| u64::from(node.allocations));
    Ok((nodes.revision, pods.sum()))
}

impl Report {
    fn note_failures(&mut self, failures: BTreeMap<String, u64>) {
        let failures = failures.into_iter();
        self.faults
            .extend(failures.map(|(reason, count)| format!("{count} calls failed: {reason}")));
    }

    /// Formats the report as text for a terminal.
    pub fn text(&self) -> String {
        let reached = self.reached_all.as_ref().map(|took| {
            let p50 = took.p50_us / 1_000;
            let p99 = took.p99_us / 1_000;
            format!("; a change reached every node after {p50} ms (p50), {p99} ms (p99)")
        });
        let faults: String = self
            .faults
            .iter()
            .map(|fault| format!("WRONG: {fault}\n"))
            .collect();
        format!(
            "{} nodes, {} pods, {:.0} calls a second{}\n{faults}",
            self.nodes,
            self.pods,
            self.calls_per_second,
            reached.unwrap_or_default()
        )
    }
}
