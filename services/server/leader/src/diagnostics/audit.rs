//! The audit's findings and gaps, as troubles.

use super::{Trouble, trouble};
use crate::backend::Backend;
use berth_domain::Ledger;
use berthd_facts::audit::{Finding, Gap, Object};
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// More have one cause.
const GAPS_NAMED_MAX: usize = 50;

/// What the ledger cannot be compared with, in a sentence each.
pub async fn not_compared(backend: &Backend) -> Result<Vec<String>, Failure> {
    let (ledger, backend) = (
        backend.reads.read_stale(|ledger, _| ledger.clone()).await?,
        backend.clone(),
    );
    let (_, gaps) = blocking(move || Ok(backend.auditor.findings(&ledger))).await?;
    let mut sentences: Vec<String> = gaps.iter().take(GAPS_NAMED_MAX).map(sentence).collect();
    if gaps.len() > GAPS_NAMED_MAX {
        sentences.push(format!(
            "could not compare {} more nodes; see `berthctl session list`",
            gaps.len() - GAPS_NAMED_MAX
        ));
    }
    Ok(sentences)
}

/// The worst first. Blocks.
pub(super) fn troubles(ledger: &Ledger, backend: &Backend, count_max: usize) -> Vec<Trouble> {
    let (findings, gaps) = backend.auditor.findings(ledger);
    let gaps = gaps
        .iter()
        .filter(|gap| gap.needs_attention)
        .map(|gap| match &gap.node {
            Some(node) => trouble("Node", node, "NotCompared", sentence(gap)),
            None => trouble("Cluster", ledger.cluster(), "NotCompared", sentence(gap)),
        });
    findings
        .into_iter()
        .map(of_finding)
        .chain(missing_addresses(ledger, backend))
        .chain(gaps)
        .take(count_max)
        .collect()
}

/// Pods that have lost their addresses. A virtual machine's pod may pass its own on to the guest.
fn missing_addresses(ledger: &Ledger, backend: &Backend) -> impl Iterator<Item = Trouble> {
    let sessions = ledger
        .nodes()
        .filter_map(|node| ledger.open_session(node.id));
    sessions.flat_map(|session| backend.sessions.differences(session.epoch)).filter_map(|one| {
        let (key, pod, address) = (&one.allocation.key, &one.allocation.pod, one.missing.first()?);
        let fact = backend.reads.facts().last_of(&key.cluster, pod);
        let message = format!(
            "was assigned {address}, but does not have it on {}; unless you changed its addresses on purpose, re-create the pod",
            key.interface
        );
        fact.is_none_or(|fact| !fact.unconfined.contains("virtual machine")).then(|| Trouble {
            cluster: Some(key.cluster.clone()),
            namespace: pod.namespace.to_string(),
            ..trouble("Pod", &pod.name, "AddressMissing", message)
        })
    })
}

fn of_finding(
    Finding {
        reason,
        object,
        message,
    }: Finding,
) -> Trouble {
    match object {
        Object::Node(name) => trouble("Node", name, reason.name(), message),
        Object::VSwitch(name) => trouble("VSwitch", name, reason.name(), message),
        Object::Pod(pod) => Trouble {
            cluster: Some(pod.cluster),
            namespace: pod.namespace.to_string(),
            ..trouble("Pod", pod.name, reason.name(), message)
        },
    }
}

fn sentence(gap: &Gap) -> String {
    let since = (SystemTime::now() - Duration::from_millis(gap.for_ms)).max(UNIX_EPOCH);
    format!(
        "could not compare the ledger with {} since {}: {}",
        gap.what,
        humantime::format_rfc3339_seconds(since),
        gap.why
    )
}
