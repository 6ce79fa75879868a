//! Collects errors from servers older than 0.5.0. These servers report problems without a severity,
//! and spread them over five API calls.

use berth_proto::v1;

use berthctl_common::output::view::check::Observations;
use berthctl_common::output::view::finding::sentence;
use berthctl_common::session::{PAGE_SIZE, Session};

/// Fetches the errors from servers older than 0.5.0, and records them in `seen`. If a part of the
/// cluster could not be compared with the ledger, a message about that is added to `listed`.
pub(super) async fn collect_errors(
    session: &Session,
    seen: &mut Observations,
    listed: &mut v1::ListWarningsResponse,
) {
    check_gateways(session, seen).await;
    // The order matters. First ask whether the leader is still waiting for agents to report, and
    // only then fetch the agents' problems. If the leader was not waiting, we know that the list of
    // problems is complete.
    check_troubles(session, seen, listed).await;
    check_agent_reports(session, seen).await;
    check_pods(session, seen).await;
    let mut warnings = listed.warnings.iter();
    if let Some(recovery) =
        warnings.find(|warning| warning.kind == "Cluster" && warning.reason == "Recovering")
    {
        seen.record_problem(&recovery.message);
    }
}

/// Records each pod whose address collides with the gateway address of the bridge on its node.
async fn check_gateways(session: &Session, seen: &mut Observations) {
    let request = v1::ListVSwitchesRequest {
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    let mut pages = session.client().pages(request);
    // Stop silently on an error. If the leader has become unreachable, another part of the check
    // reports that.
    while let Ok(Some(answer)) = pages.next().await {
        for row in &answer.vswitches {
            let taken = row.gateways_taken.iter();
            taken.for_each(|taken| seen.record_gateway_conflict(&row.name, taken));
        }
    }
}

/// The page size for listing agent sessions. It is small, because each session can list twenty
/// sandboxes and a response is limited to 4 MiB.
const SESSIONS_PER_PAGE: u32 = 100;

/// Records the errors that the agents report: addresses that differ from the ledger, and problems
/// with their node's network.
async fn check_agent_reports(session: &Session, seen: &mut Observations) {
    let request = v1::ListSessionsRequest {
        page_size: SESSIONS_PER_PAGE,
        ..Default::default()
    };
    let mut pages = session.client().pages(request);
    // Stop silently on an error. If the leader has become unreachable, another part of the check
    // reports that.
    while let Ok(Some(answer)) = pages.next().await {
        for row in &answer.sessions {
            let differences = row.differences.iter();
            differences
                .for_each(|difference| seen.record_address_difference(&row.node, difference));
            let others = row.others.iter();
            others.for_each(|other| seen.record_duplicate_node(row, other));
            for v1::NetworkProblem {
                reason, message, ..
            } in &row.network_problems
            {
                // A paused data path is not an error. The node still works correctly, and the
                // leader lists the pause as a warning.
                if reason != "DataPathPaused" {
                    seen.record_problem(&format!("node {}: {reason}: {message}", row.node));
                }
            }
        }
    }
}

/// Records an error for each pod that has a dynamic address but should have a static one, or that
/// has an invalid annotation.
async fn check_pods(session: &Session, seen: &mut Observations) {
    let request = v1::ListAllocationsRequest {
        only_with_warnings: true,
        ..Default::default()
    };
    let mut pages = session.client().pages(request);
    while let Ok(Some(answer)) = pages.next().await {
        // A server that does not support `only_with_warnings` lists all allocations, so stop at the
        // first one without warnings.
        let known = { answer.allocations.iter() }.take_while(|row| !row.warnings.is_empty());
        let warnings: Vec<&String> = known.flat_map(|row| &row.warnings).collect();
        warnings
            .iter()
            .for_each(|warning| seen.record_problem(warning));
        if warnings.is_empty() {
            return;
        }
    }
}

/// The reasons that count as errors when a server older than 0.5.0 returns them from
/// `ListTroubles`. Never add to this list, because newer servers report each problem's severity
/// themselves.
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

/// Records the errors that the leader found when it compared the ledger with the cluster. Also
/// records which parts of the cluster the leader could not compare.
async fn check_troubles(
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
    let failures = answer.troubles.iter().filter(|trouble| {
        FAILURES.contains(&trouble.reason.as_str())
            || trouble.kind == "Node" && trouble.reason == "UnknownNode"
    });
    let mut sentences: Vec<String> = failures.map(sentence).collect();
    // Remove repeated messages. If several pods use the same address, the leader reports the same
    // message once for each pod.
    sentences.dedup();
    sentences
        .iter()
        .for_each(|sentence| seen.record_problem(sentence));
    listed.reports_pending = answer
        .troubles
        .iter()
        .any(|trouble| trouble.reason == "ReportsPending");
    listed.not_compared = answer.not_compared;
}
