//! One look at all replicas.

use std::time::{Duration, Instant};

use berth_client::Client;
use berth_proto::v1;

use super::Replicas;
use crate::error::Error;
use crate::output::view::check::{BgpSessions, CheckReport, Observations};
use crate::session::{PAGE_SIZE, Session};

/// How often replicas are asked until they have been seen at one index; under load they seldom stand together.
const ROUNDS_MAX: u32 = 40;
/// Between two rounds.
const PAUSE: Duration = Duration::from_millis(100);

const REPORTS_PENDING: &str =
    "could not compare all nodes, because the leader is new; run the check again";
/// The leader gives up on a report after a minute.
const REPORTS_WITHIN: Duration = Duration::from_secs(70);
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// A new leader knows none of the nodes' problems. So a check that has found nothing waits for their reports.
pub(super) async fn look_when_reported(
    session: &Session,
    replicas: &Replicas,
) -> Result<CheckReport, Error> {
    let is_early = |report: &CheckReport| {
        report.holds && report.not_compared.iter().any(|one| one == REPORTS_PENDING)
    };
    let end = Instant::now() + REPORTS_WITHIN;
    let mut report = look(session, replicas).await?;
    if is_early(&report) {
        berth_client::output::note(
            "the leader is new; waiting up to a minute for the agents' and the operator's reports",
        );
    }
    while is_early(&report) && Instant::now() < end {
        tokio::time::sleep(LOOK_AGAIN_AFTER).await;
        report = look(session, replicas).await?;
    }
    Ok(report)
}

/// Asks every replica how it stands and for its digest, again and again until they can be compared; then for one hash of
/// the history that all have.
pub(super) async fn look(session: &Session, replicas: &Replicas) -> Result<CheckReport, Error> {
    let mut seen = Observations::default();
    let endpoints = &replicas.endpoints;
    for member in &replicas.unknown {
        let why = "this server's client endpoint is not known yet; try again";
        seen.missed(member, why.to_owned());
    }
    for (endpoint, answer) in session.each(endpoints, status).await? {
        if let Ok(status) = answer {
            seen.stands(&endpoint, &status);
        }
    }
    let mut health = v1::ListWarningsResponse::default();
    let mut not_compared = Vec::new();
    let mut bgp_sessions = None;
    if see_freshly(session, &mut seen).await {
        see_gateways(session, &mut seen).await;
        // First, so that the agents' problems are complete if no report is pending.
        not_compared = look_at_troubles(session, &mut seen).await;
        hear_agents(session, &mut seen).await;
        look_at_pods(session, &mut seen).await;
        bgp_sessions = count_bgp_sessions(session).await;
        health = warnings(session).await;
        // Until a recovery ends, no pod gets an address, and nodes' routes and rules may be incomplete.
        let recovery = health
            .warnings
            .iter()
            .find(|one| one.kind == "Cluster" && one.reason == "Recovering");
        if let Some(recovery) = recovery {
            seen.warned(&recovery.message);
        }
    }
    for round in 0..ROUNDS_MAX {
        if round > 0 {
            tokio::time::sleep(PAUSE).await;
        }
        for (endpoint, answer) in session.each(endpoints, digest).await? {
            match answer {
                Ok(answer) => seen.saw(&endpoint, answer),
                Err(error) => seen.missed(&endpoint, error.sentence()),
            }
        }
        if seen.is_enough() {
            break;
        }
    }
    compare_histories(session, endpoints, &mut seen).await?;
    let mut report = seen.report();
    report.not_compared = not_compared;
    report.bgp_sessions = bgp_sessions;
    health.warnings.retain(|one| {
        !report
            .findings
            .iter()
            .any(|finding| finding.contains(&one.message))
    });
    (report.warnings, report.left_out) = (health.warnings, health.left_out);
    Ok(report)
}

/// Their absence breaks no rule: a leader that went away meanwhile is found out otherwise, and release 0.1.0 knows no warnings.
async fn warnings(session: &Session) -> v1::ListWarningsResponse {
    let answer = session.client().list_warnings(Default::default()).await;
    answer.unwrap_or_else(|error| v1::ListWarningsResponse {
        left_out: vec![format!(
            "the cluster's warnings are missing from this report, because they could not be fetched from the leader: {error}; run the check again, or upgrade the servers if they are older than berthctl"
        )],
        ..Default::default()
    })
}

/// Older servers lack the call. A session that is down is among the troubles in any case.
async fn count_bgp_sessions(session: &Session) -> Option<BgpSessions> {
    let request = v1::ListBgpPeersRequest {
        with_sessions: true,
        stale: false,
    };
    BgpSessions::of(&session.client().list_bgp_peers(request).await.ok()?)
}

/// A read through a quorum must see at least what any replica had applied before it was asked. Whether there was one.
async fn see_freshly(session: &Session, seen: &mut Observations) -> bool {
    let request = v1::ListNodesRequest {
        page_size: 1,
        ..Default::default()
    };
    let answer = session.client().list_nodes(request).await;
    let is_answered = answer.is_ok();
    match answer {
        Ok(answer) => seen.read_at(answer.revision),
        Err(error) => seen.no_read(Error::from(error).sentence()),
    }
    is_answered
}

/// Pods that have their bridge's address.
async fn see_gateways(session: &Session, seen: &mut Observations) {
    let mut request = v1::ListVSwitchesRequest {
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    // A leader that went away meanwhile is found out otherwise.
    while let Ok(answer) = session.client().list_vswitches(request.clone()).await {
        for row in &answer.vswitches {
            let taken = row.gateways_taken.iter();
            taken.for_each(|taken| seen.takes_gateway(&row.name, taken));
        }
        request.page_token = answer.next_page_token;
        if request.page_token.is_empty() {
            return;
        }
    }
}

/// Each may name twenty sandboxes, and an answer has room for 4 MiB.
const SESSIONS_A_PAGE: u32 = 100;

/// What nodes' agents report: addresses that differ from the ledger's, and problems of their networks.
async fn hear_agents(session: &Session, seen: &mut Observations) {
    let mut request = v1::ListSessionsRequest {
        page_size: SESSIONS_A_PAGE,
        ..Default::default()
    };
    // A leader that went away meanwhile is found out otherwise.
    while let Ok(answer) = session.client().list_sessions(request.clone()).await {
        for row in &answer.sessions {
            let differences = row.differences.iter();
            differences.for_each(|difference| seen.differs(&row.node, difference));
            let others = row.others.iter();
            others.for_each(|other| seen.is_doubled(row, other));
            for v1::NetworkProblem {
                reason, message, ..
            } in &row.network_problems
            {
                // A paused node works as it should, and the leader lists it among the warnings.
                if reason != "DataPathPaused" {
                    seen.warned(&format!("node {}: {reason}: {message}", row.node));
                }
            }
        }
        request.page_token = answer.next_page_token;
        if request.page_token.is_empty() {
            return;
        }
    }
}

/// Pods that should have a static address and have a dynamic one, and annotations that mean nothing.
async fn look_at_pods(session: &Session, seen: &mut Observations) {
    let mut request = v1::ListAllocationsRequest {
        only_with_warnings: true,
        ..Default::default()
    };
    while let Ok(answer) = session.client().list_allocations(request.clone()).await {
        // A server that does not know the question lists everything.
        let known = { answer.allocations.iter() }.take_while(|row| !row.warnings.is_empty());
        let warnings: Vec<&String> = known.flat_map(|row| &row.warnings).collect();
        warnings.iter().for_each(|warning| seen.warned(warning));
        request.page_token = answer.next_page_token;
        if request.page_token.is_empty() || warnings.is_empty() {
            return;
        }
    }
}

/// The troubles that fail the check. What only waits is no broken rule.
const FAILURES: &[&str] = &[
    "ChangedInCloud",
    "AgentSilent",
    "TerwayRemains",
    "StalePolicyPeer",
    "DuplicateAddress",
    "AddressNotRecorded",
    "PodNotEnforced",
    "RulesNotInstalled",
    "Relabelled",
    "EniMissing",
    "BgpSessionDown",
    "BgpPeerMissing",
    "AddressNotAnnounced",
    "OutsideIgnored",
];

/// Notes where the world differs from the ledger, and returns what the leader could not compare.
async fn look_at_troubles(session: &Session, seen: &mut Observations) -> Vec<String> {
    let answer = match session.client().list_troubles(Default::default()).await {
        Ok(answer) => answer,
        Err(error) => {
            return vec![format!(
                "could not compare the ledger with the pods: {error}; run the check again"
            )];
        }
    };
    let failures = answer.troubles.iter().filter(|one| {
        FAILURES.contains(&one.reason.as_str()) || one.kind == "Node" && one.reason == "UnknownNode"
    });
    let mut sentences: Vec<String> = failures
        .map(|one| match one.kind.as_str() {
            "NetworkPolicy" => format!(
                "NetworkPolicy {}/{}: {}",
                one.namespace, one.name, one.message
            ),
            _ => one.message.clone(),
        })
        .collect();
    // Each user of a duplicate has the same one.
    sentences.dedup();
    sentences.iter().for_each(|sentence| seen.warned(sentence));
    let is_pending = answer
        .troubles
        .iter()
        .any(|one| one.reason == "ReportsPending");
    let mut not_compared = answer.not_compared;
    not_compared.extend(is_pending.then(|| REPORTS_PENDING.to_owned()));
    not_compared
}

/// At the newest revision that all have, all histories have one hash.
async fn compare_histories(
    session: &Session,
    endpoints: &[String],
    seen: &mut Observations,
) -> Result<(), Error> {
    let newest = v1::HashAtRequest { revision: 0 };
    let answers = session
        .each(endpoints, |client| hash(client, newest))
        .await?;
    // One that does not answer is found out otherwise, or is older than this question.
    let answered = answers.into_iter();
    let answered = answered.filter_map(|(endpoint, answer)| Some((endpoint, answer.ok()?)));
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
            Ok(answer) => seen.hashed(&endpoint, revision, answer.chain),
            Err(error) => seen.not_hashed(&endpoint, revision, error.sentence()),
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
