//! Findings about claims that need a person's decision.

use crate::finding::{Finding, Subject};
use crate::reason::Reason;
use crate::workloads::Workloads;
use berth_domain::Ledger;
use berthd_allocator::claims::{Kind, Warning, warnings};
use berthd_facts::Facts;
use berthd_leader::wall_clock::now_wall_ms;
use std::collections::HashSet;

/// Those whose pod exists, and gets an event.
pub(crate) fn with_pod(ledger: &Ledger, facts: &Facts) -> impl Iterator<Item = Finding> {
    let all = warnings(ledger, facts).into_iter();
    all.filter(|one| one.pod_exists).map(finding)
}

/// The others. A claim that has another warning is not also called orphaned.
pub(crate) fn without_pod(ledger: &Ledger, facts: &Facts) -> impl Iterator<Item = Finding> {
    let all = warnings(ledger, facts);
    let warned: HashSet<_> = all.iter().map(|one| &one.claim).collect();
    let workloads = Workloads::new(ledger, facts, now_wall_ms());
    let others = ledger
        .claims()
        .filter(|claim| !warned.contains(&claim.name));
    let orphans: Vec<_> = others
        .filter_map(|claim| workloads.orphan_finding(claim))
        .collect();
    all.into_iter()
        .filter(|one| !one.pod_exists)
        .map(finding)
        .chain(orphans)
}

fn finding(warning: Warning) -> Finding {
    let reason = match warning.kind {
        Kind::Unusable => Reason::ClaimUnusable,
        Kind::InDoubt => Reason::ClaimInDoubt,
    };
    let claim = &warning.claim;
    let subject = match claim.pod() {
        Some(pod) if warning.pod_exists => Subject::pod(&claim.cluster, &claim.namespace, pod),
        _ => Subject::named("Claim", claim),
    };
    Finding::new(reason, subject, warning.message)
}
