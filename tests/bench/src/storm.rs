//! Simulates many nodes failing at once. The pods of those nodes have static addresses, and are
//! restarted on other nodes.
//!
//! The test checks that each pod keeps its address, and that no two pods ever have the same
//! address. It also measures the time from declaring a node dead until its pods have their
//! addresses on other nodes.

mod cast;
mod held;

use std::collections::BTreeMap;

use berth_loadtest::audit;
use berth_loadtest::report::{Correctness, Latency};
use berth_loadtest::{Cluster, Error, report};
use serde::Serialize;

use cast::Simulation;
pub use held::{KnownHolding, describe_mismatches};

/// How a failed node is declared dead, which allows its static addresses to move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DeathNotice {
    /// An administrator removes the node, as with `berthctl node remove --confirmed-dead`.
    Removed,
    /// Kubernetes reports the node with the taint node.kubernetes.io/out-of-service.
    OutOfService,
}

#[derive(Clone, Debug)]
pub struct Storm {
    pub cluster: Cluster,
    pub nodes: u32,
    /// The total number of pods with static addresses, which are spread evenly over the nodes.
    pub pods: u32,
    /// The number of nodes that fail. It must be less than `nodes`.
    pub dying: u32,
    /// How the failed nodes are declared dead to the servers.
    pub notice: DeathNotice,
    /// If true, the nodes are declared dead although their pods keep running. Every moved address
    /// is then really in use twice. Only a test sets this, to verify that the check finds these
    /// duplicates.
    pub is_notice_wrong: bool,
}

#[derive(Clone, Debug, Serialize)]
pub struct StormReport {
    /// How the failed nodes were declared dead.
    pub word: DeathNotice,
    /// The total number of nodes, and the number that failed.
    pub nodes: [u32; 2],
    /// The total number of static pods, and the number that had to move to other nodes.
    pub pods: [u64; 2],
    /// The time from declaring a node dead until a waiting pod had its address on the new node.
    pub proof_to_bind: Latency,
    /// The number of ADDs that did not succeed within their deadline, for each reason. Must be
    /// empty.
    pub failed: BTreeMap<String, u64>,
    /// The results of the address checks. The clients check their own records during the run, and
    /// compare them with the ledger at the end.
    pub correctness: Correctness,
    /// The number of queries that asked the history which sandbox held an address at a given time.
    pub history_asked: usize,
    /// Descriptions of the history's answers that contradict the clients' records. Must be empty.
    pub history_faults: Vec<String>,
}

/// Starts the pods, reschedules those on the failing nodes, and declares these nodes dead. It then
/// compares the clients' records with the ledger and its history.
pub fn measure(plan: &Storm) -> Result<StormReport, Error> {
    plan.cluster.run(run_storm(plan))
}

async fn run_storm(plan: &Storm) -> Result<StormReport, Error> {
    let cast = Simulation::prepare(plan).await?;
    let pods = cast.pods(plan.pods);
    cast.start(&pods).await;
    let mut known = cast.known_holdings(&pods);
    let moved = cast.reschedule(&pods, plan.dying);
    cast.storm(&pods, &moved, plan).await?;
    known.extend(cast.known_holdings(&moved));
    let history_faults = cast.find_history_faults(&known).await?;
    let listed = audit::list(cast.client(), &cast.container_id_prefix()).await?;
    let book = cast.book();
    let audit = audit::compare(&book, &listed);
    let (proof_to_bind, failed) = cast.recorded();
    Ok(StormReport {
        word: plan.notice,
        nodes: [plan.nodes, plan.dying],
        pods: [pods.len() as u64, moved.len() as u64],
        proof_to_bind,
        failed,
        correctness: report::Correctness::new(book.counts().clone(), book.faults().to_vec(), audit),
        history_asked: known.len(),
        history_faults,
    })
}

// === impl Stormed ===

impl StormReport {
    /// Returns true if every pod kept its address, no address had two holders, and the ledger, the
    /// history and the clients all agree.
    pub fn passed(&self) -> bool {
        let counts = &self.correctness.counts;
        let all_came = counts.statics_recreated == self.pods[1];
        let all_kept = counts.statics_kept == counts.statics_recreated;
        let agree = self.correctness.holds && self.history_faults.is_empty();
        all_came && all_kept && agree && self.failed.is_empty()
    }

    pub fn text(&self) -> String {
        let counts = &self.correctness.counts;
        let ms = |us: u64| us as f64 / 1_000.0;
        let faults: String = self
            .correctness
            .faults
            .iter()
            .chain(&self.history_faults)
            .map(|fault| format!("  {fault}\n"))
            .collect();
        format!(
            "{} of {} nodes failed ({:?}), {} of {} static pods moved to other nodes\nfrom declaring a node dead to the address on the \
             new node: p50 {:.1} ms, p99 {:.1} ms, longest {:.1} ms\nkept their address {}/{}, duplicates {}, failed {:?}; {} history \
             queries, {} mismatches\n{faults}",
            self.nodes[1],
            self.nodes[0],
            self.word,
            self.pods[1],
            self.pods[0],
            ms(self.proof_to_bind.p50_us),
            ms(self.proof_to_bind.p99_us),
            ms(self.proof_to_bind.max_us),
            counts.statics_kept,
            counts.statics_recreated,
            counts.duplicates + self.correctness.audit.listed_twice,
            self.failed,
            self.history_asked,
            self.history_faults.len()
        )
    }
}
