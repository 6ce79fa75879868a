//! Implements `berthctl check`, which verifies that the servers' ledgers are consistent, agree with
//! each other, and match what the nodes report.

mod cloud;
mod history;
mod observe;
mod repair;
mod watch;

use std::time::Duration;

use berth_client::Client;
use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::session::Session;
use berthctl_common::time;

const EXAMPLES: &str = "\
Examples:
  berthctl check
  berthctl check --watch --every 10s
  berthctl check --history
  berthctl check --cloud
  berthctl check --repair --dry-run
  berthctl check --repair --reason 'left over from the outage'

What is checked, with the rule ids that appear in findings:
  - there is one leader per term (R1), and terms never decrease (R6)
  - all servers have the same ledger at the same log index (R5), and the same history (H3)
  - reads reach a quorum and see all earlier changes (R9, R11)
  - each server's ledger is consistent (A1 to A17)
  - pods have the addresses that the ledger records, and no address has two users
  - the nodes have routes to the pods, and filter those that a NetworkPolicy selects
  - pods that should have a static address have one, and their Berth annotations are spelled correctly
  - the nodes' labels still match how the nodes are registered
  - with --history: each server's history has no gaps, has valid hashes (H1, H3), and replays to its ledger (H2)

Health problems, such as a subnet that is nearly full or will be full within a week, are warnings and leave the exit status 0. If an
agent or the operator does not report, the check says what it could not compare, and since when. It fails if a node's routes, policies or
Services are outdated by that.

`berthctl finding` lists the findings with their severities, and acknowledges those that you accept for a while.";

/// Check that all servers' ledgers agree and are consistent, and optionally repair them
///
/// The exit status is 1 if a check fails.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Check {
    /// Check only the servers named with --endpoint, not all members
    #[arg(long)]
    only_given: bool,
    /// Repeat the check until interrupted, comparing each result with the previous one; prints one
    /// line per check
    #[arg(long, conflicts_with_all = ["history", "repair"])]
    watch: bool,
    /// The interval between checks with --watch
    #[arg(long, default_value = "5s", value_parser = time::parse_distance, value_name = "TIME", requires = "watch")]
    every: Duration,
    /// Stop --watch after this many checks
    #[arg(long, value_name = "COUNT", requires = "watch", value_parser = clap::value_parser!(u64).range(1..))]
    looks: Option<u64>,
    /// Also read and replay every server's whole history; takes about a minute per million changes
    #[arg(long, conflicts_with = "repair")]
    history: bool,
    /// Compare the ledger with the leader's latest scan of the cloud, and suggest a safe action for
    /// each difference
    #[arg(long, conflicts_with_all = ["history", "repair", "watch"])]
    cloud: bool,
    /// Repair inconsistent and orphaned ledger entries, one at a time; preview with --dry-run first
    #[arg(long)]
    repair: bool,
    /// Only show what --repair would do
    #[arg(long, requires = "repair")]
    dry_run: bool,
    #[command(flatten)]
    change: Change,
}

/// The servers that `berthctl check` should query.
pub(crate) struct Replicas {
    pub endpoints: Vec<String>,
    /// The names of the cluster members that cannot be queried, because their client endpoint is
    /// not known yet.
    pub unknown: Vec<String>,
}

// === impl Check ===

impl Check {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        if self.cloud {
            return cloud::compare(session).await;
        }
        if self.repair {
            return repair::repair(session, &self.change, self.dry_run).await;
        }
        let replicas = Replicas::discover(session, self.only_given).await?;
        if self.watch {
            return watch::watch(session, &replicas, self.every, self.looks).await;
        }
        let mut report = observe::check_after_reports(session, &replicas).await?;
        if self.history {
            report.add(history::verify(session, &replicas.endpoints).await?);
        }
        Ok(Box::new(report))
    }
}

impl Replicas {
    /// Determines which servers to check: all members of the cluster, or only the endpoints given
    /// by the user if `only_given` is true.
    pub async fn discover(session: &Session, only_given: bool) -> Result<Self, Error> {
        let given = || Replicas {
            endpoints: session.endpoints().to_vec(),
            unknown: Vec::new(),
        };
        if only_given {
            return Ok(given());
        }
        let status = session.client().cluster_status(Default::default()).await?;
        let mut members = status.members;
        fill_in_endpoints(session, &mut members).await?;
        let (known, unknown): (Vec<_>, Vec<_>) = members
            .into_iter()
            .partition(|member| !member.client_endpoint.is_empty());
        if known.is_empty() {
            return Ok(given());
        }
        let endpoints = known.into_iter().map(|member| member.client_endpoint);
        Ok(Replicas {
            endpoints: endpoints.collect(),
            unknown: unknown
                .into_iter()
                .map(|member| format!("member {}", member.id))
                .collect(),
        })
    }
}

/// Fills in missing client endpoints in `members` by asking every reachable server. The list came
/// from a single server, which may be lagging and may not know the other members' endpoints yet.
async fn fill_in_endpoints(session: &Session, members: &mut [v1::Member]) -> Result<(), Error> {
    if members
        .iter()
        .all(|member| !member.client_endpoint.is_empty())
    {
        return Ok(());
    }
    let known = members.iter().map(|member| member.client_endpoint.clone());
    let mut asked: Vec<String> = known.chain(session.endpoints().iter().cloned()).collect();
    asked.retain(|endpoint| !endpoint.is_empty());
    asked.sort();
    asked.dedup();
    let status = |client: Client| async move { client.cluster_status(Default::default()).await };
    for (_, answer) in session.each(&asked, status).await? {
        let others = answer.map(|status| status.members).unwrap_or_default();
        for member in members.iter_mut() {
            let same = others.iter().find(|other| other.id == member.id);
            if let (true, Some(same)) = (member.client_endpoint.is_empty(), same) {
                member.client_endpoint.clone_from(&same.client_endpoint);
            }
        }
    }
    Ok(())
}
