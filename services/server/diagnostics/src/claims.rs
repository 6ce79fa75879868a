//! Reports problems with claims that need a decision by an administrator.

use crate::finding::{Finding, Subject};
use crate::workloads::Workloads;
use berth_conventions::kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::row::{Claim, ClaimState};
use berthd_allocator::claims::{Kind, Warning, warnings};
use berthd_facts::Facts;
use berthd_leader::wall_clock::now_wall_ms;
use std::collections::HashSet;
use std::sync::Arc;

/// The address of an unused claim should be kept on an ENI. If it is still on none after this time,
/// that is reported.
const PARKING_MS: u64 = 30_000;

/// Returns the problems with claims whose pod exists. These are published as events on that pod.
pub(crate) fn with_pod(ledger: &Ledger, facts: &Facts) -> impl Iterator<Item = Finding> {
    let all = warnings(ledger, facts).into_iter();
    all.filter(|warning| warning.pod_exists).map(finding)
}

/// Returns the problems with claims that have no pod, including orphaned claims and addresses that
/// are on no ENI. A claim that has another warning is not also reported as orphaned.
pub(crate) fn without_pod(ledger: &Ledger, facts: &Facts) -> impl Iterator<Item = Finding> {
    let all = warnings(ledger, facts);
    let warned: HashSet<_> = all.iter().map(|warning| &warning.claim).collect();
    let workloads = Workloads::new(ledger, facts, now_wall_ms());
    let others = ledger
        .claims()
        .filter(|claim| !warned.contains(&claim.name));
    let orphans: Vec<_> = others
        .filter_map(|claim| workloads.orphan_finding(claim))
        .collect();
    all.into_iter()
        .filter(|warning| !warning.pod_exists)
        .map(finding)
        .chain(orphans)
        .chain(addresses_on_no_eni(ledger))
}

/// Reports the unused claims whose address should be on an ENI by now, but is not. The cloud could
/// give such an address to something else. Claims that have already lost their address are reported
/// separately.
fn addresses_on_no_eni(ledger: &Ledger) -> Vec<Finding> {
    // Add the wall time since the last raft entry, because ledger time only advances with each
    // entry.
    let now_ms = ledger.ledger_time_ms() + now_wall_ms().saturating_sub(ledger.wall_time_ms());
    let is_overdue = |claim: &Claim| match claim.state {
        ClaimState::Held { since_ms, .. } => since_ms + PARKING_MS <= now_ms,
        ClaimState::Bound { .. } => false,
    };
    let cause = if ledger.node_pools().next().is_none() {
        "create a node pool, whose security groups Berth needs for an ENI"
    } else {
        "`berthctl cloud status` shows what the cloud has refused"
    };
    let claims = ledger.claims().filter(|claim| {
        !ledger.cluster_row().is_released
            && claim.lost.is_none()
            && is_overdue(claim)
            && ledger.is_in_cloud(claim) == Some(false)
    });
    let finding = |claim: &Arc<Claim>| {
        let message = format!(
            "the address of claim {} is on no ENI, so the cloud may give it to something else; {cause}",
            claim.name
        );
        Finding::new(
            Reason::ClaimExposed,
            Subject::named(kind::Kind::Claim, &claim.name),
            message,
        )
    };
    claims.map(finding).collect()
}

fn finding(warning: Warning) -> Finding {
    let reason = match warning.kind {
        Kind::Unusable => Reason::ClaimUnusable,
        Kind::InDoubt => Reason::ClaimInDoubt,
    };
    let claim = &warning.claim;
    let subject = match claim.pod() {
        Some(pod) if warning.pod_exists => Subject::pod(&claim.cluster, &claim.namespace, pod),
        _ => Subject::named(kind::Kind::Claim, claim),
    };
    Finding::new(reason, subject, warning.message)
}
