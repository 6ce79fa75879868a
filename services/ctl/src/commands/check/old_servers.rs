//! Finds the errors of servers before 0.5.0, whose findings have no severity and are spread over five calls.

use berth_proto::v1;

use crate::output::view::check::Observations;
use crate::output::view::finding::sentence;
use crate::session::{PAGE_SIZE, Session};

/// Notes the errors, and adds to the list what could not be compared.
pub(super) async fn look(
    session: &Session,
    seen: &mut Observations,
    listed: &mut v1::ListWarningsResponse,
) {
    see_gateways(session, seen).await;
    // First, so that the agents' problems are complete if no report is pending.
    look_at_troubles(session, seen, listed).await;
    hear_agents(session, seen).await;
    look_at_pods(session, seen).await;
    let mut warnings = listed.warnings.iter();
    if let Some(recovery) = warnings.find(|one| one.kind == "Cluster" && one.reason == "Recovering")
    {
        seen.warned(&recovery.message);
    }
}

/// Pods that have their bridge's address.
async fn see_gateways(session: &Session, seen: &mut Observations) {
    let request = v1::ListVSwitchesRequest {
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    let mut pages = session.client().pages(request);
    // A leader that went away meanwhile is found out otherwise.
    while let Ok(Some(answer)) = pages.next().await {
        for row in &answer.vswitches {
            let taken = row.gateways_taken.iter();
            taken.for_each(|taken| seen.takes_gateway(&row.name, taken));
        }
    }
}

/// Each may name twenty sandboxes, and an answer has room for 4 MiB.
const SESSIONS_A_PAGE: u32 = 100;

/// What nodes' agents report: addresses that differ from the ledger's, and problems of their networks.
async fn hear_agents(session: &Session, seen: &mut Observations) {
    let request = v1::ListSessionsRequest {
        page_size: SESSIONS_A_PAGE,
        ..Default::default()
    };
    let mut pages = session.client().pages(request);
    // A leader that went away meanwhile is found out otherwise.
    while let Ok(Some(answer)) = pages.next().await {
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
    }
}

/// Pods that should have a static address and have a dynamic one, and annotations that mean nothing.
async fn look_at_pods(session: &Session, seen: &mut Observations) {
    let request = v1::ListAllocationsRequest {
        only_with_warnings: true,
        ..Default::default()
    };
    let mut pages = session.client().pages(request);
    while let Ok(Some(answer)) = pages.next().await {
        // A server that does not know the question lists everything.
        let known = { answer.allocations.iter() }.take_while(|row| !row.warnings.is_empty());
        let warnings: Vec<&String> = known.flat_map(|row| &row.warnings).collect();
        warnings.iter().for_each(|warning| seen.warned(warning));
        if warnings.is_empty() {
            return;
        }
    }
}

/// The errors among the troubles of those releases, so this list never grows.
const FAILURES: &[&str] = &[
    "ChangedInCloud",
    "AgentSilent",
    "TerwayRemains",
    "StalePolicyPeer",
    "DuplicateAddress",
    "AddressNotRecorded",
    "NotEnforced",
    "PodNotEnforced",
    "RulesNotInstalled",
    "Relabelled",
    "EniMissing",
    "BgpSessionDown",
    "BgpPeerMissing",
    "AddressNotAnnounced",
    "OutsideIgnored",
];

/// Notes where the world differs from the ledger, and what the leader could not compare.
async fn look_at_troubles(
    session: &Session,
    seen: &mut Observations,
    listed: &mut v1::ListWarningsResponse,
) {
    let answer = match session.client().list_troubles(Default::default()).await {
        Ok(answer) => answer,
        Err(error) => {
            listed.not_compared = vec![format!(
                "could not compare the ledger with the pods: {error}; run the check again"
            )];
            return;
        }
    };
    let failures = answer.troubles.iter().filter(|one| {
        FAILURES.contains(&one.reason.as_str()) || one.kind == "Node" && one.reason == "UnknownNode"
    });
    let mut sentences: Vec<String> = failures.map(sentence).collect();
    // Each user of a duplicate has the same one.
    sentences.dedup();
    sentences.iter().for_each(|sentence| seen.warned(sentence));
    listed.reports_pending = answer
        .troubles
        .iter()
        .any(|one| one.reason == "ReportsPending");
    listed.not_compared = answer.not_compared;
}
