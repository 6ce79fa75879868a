//! One look at all replicas.

use std::time::{Duration, Instant};

use berth_client::Client;
use berth_proto::v1;

use super::{Replicas, old_servers};
use crate::error::Error;
use crate::output::view::check::{BgpSessions, CheckReport, Observations};
use crate::session::Session;

/// How often replicas are asked until they have been seen at one index; under load they seldom stand together.
const ROUNDS_MAX: u32 = 40;
/// Between two rounds.
const PAUSE: Duration = Duration::from_millis(100);

const NO_WARNINGS: &str = "the cluster's warnings are missing from this report, because the servers are too old to list them; upgrade them";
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
        berth_conventions::output::note(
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
    let mut listed = v1::ListWarningsResponse::default();
    let mut bgp_sessions = None;
    if see_freshly(session, &mut seen).await {
        listed = list_findings(session, &mut seen).await;
        bgp_sessions = count_bgp_sessions(session).await;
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
    report.bgp_sessions = bgp_sessions;
    if listed.reports_pending {
        listed.not_compared.push(REPORTS_PENDING.to_owned());
    }
    report.add_findings(listed);
    Ok(report)
}

/// Without the leader's findings the check cannot pass.
async fn list_findings(session: &Session, seen: &mut Observations) -> v1::ListWarningsResponse {
    let mut listed = match session
        .patient_client()
        .list_warnings(Default::default())
        .await
    {
        Ok(listed) => listed,
        Err(error) if is_unknown_call(&error) => v1::ListWarningsResponse {
            left_out: vec![NO_WARNINGS.to_owned()],
            ..Default::default()
        },
        Err(error) => {
            seen.warned(&format!(
                "cannot fetch the leader's findings: {error}; run the check again"
            ));
            return v1::ListWarningsResponse::default();
        }
    };
    if !listed.has_severities {
        old_servers::look(session, seen, &mut listed).await;
    }
    listed
}

fn is_unknown_call(error: &berth_client::Error) -> bool {
    matches!(
        error,
        berth_client::Error::Protocol {
            code: tonic::Code::Unimplemented,
            ..
        }
    )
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
