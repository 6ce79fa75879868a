//! Findings about claims that need a person's decision.

use crate::finding::{Finding, Subject};
use crate::reason::Reason;
use berth_domain::Ledger;
use berthd_allocator::claims::{Kind, Warning, warnings};
use berthd_facts::Facts;

/// Those whose pod exists, and gets an event.
pub(crate) fn with_pod(ledger: &Ledger, facts: &Facts) -> impl Iterator<Item = Finding> {
    let all = warnings(ledger, facts).into_iter();
    all.filter(|one| one.pod_exists).map(finding)
}

/// The others.
pub(crate) fn without_pod(ledger: &Ledger, facts: &Facts) -> impl Iterator<Item = Finding> {
    let all = warnings(ledger, facts).into_iter();
    all.filter(|one| !one.pod_exists).map(finding)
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
