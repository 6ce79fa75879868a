//! Runs one pass of `berthctl check`, which queries all servers and compares their answers.

use std::time::{Duration, Instant};

use berth_client::Client;
use berth_proto::v1;

use super::Replicas;
use berthctl_common::error::Error;
use berthctl_common::output::view::check::{BgpSessions, CheckReport, Observations};
use berthctl_common::session::Session;

/// The maximum number of rounds in which we query the servers. Their ledgers can only be compared
/// at the same Raft log index. Under load the servers are rarely at the same index, so this can
/// take many rounds.
const ROUNDS_MAX: u32 = 40;
/// The pause between two rounds of querying the servers for their ledger digests.
const PAUSE: Duration = Duration::from_millis(100);

const REPORTS_PENDING: &str =
    "could not compare all nodes, because the leader is new; run the check again";
/// The longest time to wait for the agents and the operator to report to a new leader. The leader
/// itself waits one minute for these reports, so we wait slightly longer.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(70);
/// The pause between checks while waiting for the agents and the operator to report to a new
/// leader.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Runs the check, and repeats it if the leader is too new to know about the nodes' problems.
///
/// A new leader only learns of those problems when the agents and the operator report to it. So if
/// the check passes while reports are pending, we repeat it until they arrive or `REPORTS_TIMEOUT`
/// has passed.
pub(super) async fn check_after_reports(
    session: &Session,
    replicas: &Replicas,
) -> Result<CheckReport, Error> {
    let is_early = |report: &CheckReport| report.holds && report.are_reports_pending;
    let end = Instant::now() + REPORTS_TIMEOUT;
    let mut report = check_once(session, replicas).await?;
    if is_early(&report) {
        berth_conventions::output::note(
            "the leader is new; waiting up to a minute for the agents' and the operator's reports",
        );
    }
    while is_early(&report) && Instant::now() < end {
        tokio::time::sleep(RETRY_INTERVAL).await;
        report = check_once(session, replicas).await?;
    }
    Ok(report)
}

/// Runs the check once, in these steps:
/// 1. Fetch each server's status, and the leader's list of problems.
/// 2. Poll the servers' ledger digests until they can be compared at the same log index.
/// 3. Compare the servers' history hashes at a revision that all of them have.
pub(super) async fn check_once(
    session: &Session,
    replicas: &Replicas,
) -> Result<CheckReport, Error> {
    let mut observations = Observations::default();
    let endpoints = &replicas.endpoints;
    for member in &replicas.unknown {
        let why = "this server's client endpoint is not known yet; try again";
        observations.record_no_answer(member, why.to_owned());
    }
    for (endpoint, answer) in session.each(endpoints, status).await? {
        if let Ok(status) = answer {
            observations.record_status(&endpoint, &status);
        }
    }
    let mut listed = v1::ListWarningsResponse::default();
    let mut bgp_sessions = None;
    if try_quorum_read(session, &mut observations).await {
        listed = list_findings(session, &mut observations).await;
        bgp_sessions = count_bgp_sessions(session).await;
    }
    for round in 0..ROUNDS_MAX {
        if round > 0 {
            tokio::time::sleep(PAUSE).await;
        }
        for (endpoint, answer) in session.each(endpoints, digest).await? {
            match answer {
                Ok(answer) => observations.record_digest(&endpoint, answer),
                Err(error) => observations.record_no_answer(&endpoint, error.to_full_message()),
            }
        }
        if observations.is_enough() {
            break;
        }
    }
    compare_histories(session, endpoints, &mut observations).await?;
    let mut report = observations.report();
    report.bgp_sessions = bgp_sessions;
    if listed.reports_pending {
        listed.not_compared.push(REPORTS_PENDING.to_owned());
    }
    report.add_findings(listed);
    Ok(report)
}

/// Fetches the problems that the leader has detected. If the request fails, that is recorded as a
/// failure of the check.
async fn list_findings(session: &Session, seen: &mut Observations) -> v1::ListWarningsResponse {
    let client = session.client_with_long_timeout();
    let listed = client.list_warnings(Default::default()).await;
    listed.unwrap_or_else(|error| {
        seen.record_findings_failure(Error::from(error).to_full_message());
        v1::ListWarningsResponse::default()
    })
}

/// Counts the cluster's BGP sessions. Returns `None` if the call fails. That is harmless, because a
/// session that is down is also reported in the leader's list of problems.
async fn count_bgp_sessions(session: &Session) -> Option<BgpSessions> {
    let request = v1::ListBgpPeersRequest {
        with_sessions: true,
        stale: false,
    };
    BgpSessions::count(&session.client().list_bgp_peers(request).await.ok()?)
}

/// Performs a quorum read and records its revision. That revision must be at least as high as any
/// that a server had applied before the read. Returns true if the read succeeded.
async fn try_quorum_read(session: &Session, seen: &mut Observations) -> bool {
    let request = v1::ListNodesRequest {
        page_size: 1,
        ..Default::default()
    };
    let answer = session.client().list_nodes(request).await;
    let is_answered = answer.is_ok();
    match answer {
        Ok(answer) => seen.record_read(answer.revision),
        Err(error) => seen.record_read_failure(Error::from(error).to_full_message()),
    }
    is_answered
}

/// Records each server's history hash at the newest revision that all servers have. These hashes
/// must be equal.
async fn compare_histories(
    session: &Session,
    endpoints: &[String],
    seen: &mut Observations,
) -> Result<(), Error> {
    let newest = v1::HashAtRequest { revision: 0 };
    let answers = session
        .each(endpoints, |client| hash(client, newest))
        .await?;
    // Skip servers that do not answer, because another part of the check reports them.
    let answered = answers
        .into_iter()
        .filter_map(|(endpoint, answer)| Some((endpoint, answer.ok()?)));
    let (endpoints, through): (Vec<String>, Vec<u64>) = answered
        .map(|(endpoint, answer)| (endpoint, answer.through_revision))
        .unzip();
    let Some(revision) = through.into_iter().min().filter(|revision| *revision > 0) else {
        return Ok(());
    };
    let request = v1::HashAtRequest { revision };
    let asked = session.each(&endpoints, |client| hash(client, request));
    for (endpoint, answer) in asked.await? {
        match answer {
            Ok(answer) => seen.record_hash(&endpoint, revision, answer.chain),
            Err(error) => seen.record_hash_failure(&endpoint, revision, error.to_full_message()),
        }
    }
    Ok(())
}

async fn status(client: Client) -> Result<v1::ClusterStatusResponse, berth_client::Error> {
    client.cluster_status(v1::ClusterStatusRequest {}).await
}

async fn digest(client: Client) -> Result<v1::LedgerDigestResponse, berth_client::Error> {
    client.ledger_digest(v1::LedgerDigestRequest {}).await
}

async fn hash(
    client: Client,
    request: v1::HashAtRequest,
) -> Result<v1::HashAtResponse, berth_client::Error> {
    client.hash_at(request).await
}
