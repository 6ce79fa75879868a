//! Converts the results of the audit, which compares the addresses in use with the ledger, into
//! findings. Also reports where the audit lacked data.

use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berthd_facts::audit::{self, Gap, Object};
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The maximum number of places that are listed individually as not checked by the audit. When
/// there are more, they usually have the same cause.
const GAPS_NAMED_MAX: usize = 50;

/// Returns one sentence for each node or other source that the audit currently cannot compare with
/// the ledger.
pub async fn not_compared(backend: &Backend) -> Result<Vec<String>, Failure> {
    let ledger = backend.reads.read_stale(|ledger, _| ledger.clone()).await?;
    let backend = backend.clone();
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

/// Returns the problems that the audit has found, worst first. Blocks the thread while an audit
/// round is running.
pub(super) fn findings(ledger: &Ledger, backend: &Backend) -> Vec<Finding> {
    let (findings, gaps) = backend.auditor.findings(ledger);
    let gaps = gaps
        .iter()
        .filter(|gap| gap.needs_attention)
        .map(|gap| match &gap.node {
            Some(node) => Finding::new(Reason::NotCompared, Subject::node(node), sentence(gap)),
            None => Finding::new(Reason::NotCompared, Subject::cluster(ledger), sentence(gap)),
        });
    findings.into_iter().map(of_audit).chain(gaps).collect()
}

fn of_audit(found: audit::Finding) -> Finding {
    let subject = match found.object {
        Object::Node(name) => Subject::node(name),
        Object::VSwitch(name) => Subject::named(Kind::VSwitch, name),
        Object::Pod(pod) => Subject::pod(&pod.cluster, &pod.namespace, &pod.name),
    };
    Finding {
        detail: found.contested.map(|address| address.to_string()),
        ..Finding::new(found.reason, subject, found.message)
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
