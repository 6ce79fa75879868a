//! Reports that the servers have lost data, were rebuilt or were replaced, and which nodes have not
//! reported their pods since.

use crate::finding::{Finding, Subject};
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::row::{Node, Recovery, RecoveryKind};
use berthd_leader::Backend;
use berthd_leader::wall_clock::{date, now_wall_ms};

/// How long a rollback of the servers' data is reported after it happened: one day.
const ROLLBACK_SHOWN_MS: u64 = 24 * 3_600_000;
/// How long an automatic rebuild of the cluster is reported. A week is long enough for an
/// administrator to see it after a holiday.
const REBUILD_SHOWN_MS: u64 = 7 * 24 * 3_600_000;

pub(crate) fn findings(ledger: &Ledger, backend: &Backend) -> Vec<Finding> {
    let mut found = Vec::new();
    if let Some((node, denial)) = backend.guard.denials(ledger).pop() {
        let message = format!("node {node} says that {denial}");
        found.push(Finding::new(
            Reason::LedgerReplaced,
            Subject::cluster(ledger),
            message,
        ));
    }
    if let Some(recovery) = ledger.recovery().filter(|row| row.kind.is_in_place()) {
        let waiting = recovery.waiting.iter().filter_map(|id| ledger.node(*id));
        found.extend(waiting.map(|node| not_reported(node)));
        found.extend(rolled_back(ledger, recovery));
        found.extend(awaits_operator(ledger, recovery, backend));
    }
    found.extend(rebuilt(ledger));
    found
}

fn rebuilt(ledger: &Ledger) -> Option<Finding> {
    let recovery = ledger
        .recovery()
        .filter(|row| row.ordered_by.as_str() == berth_conventions::rebuild::OPERATOR)?;
    let message = format!(
        "on {} the servers' data were gone, so the cluster was {}. Repeat any change from the last seconds before the loss; to keep \
         the history next time, set the Helm value backup.s3.url",
        date(recovery.began_wall_ms),
        recovery.reason
    );
    let is_recent = now_wall_ms().saturating_sub(recovery.began_wall_ms) < REBUILD_SHOWN_MS;
    is_recent.then(|| {
        Finding::new(Reason::LedgerRebuilt, Subject::cluster(ledger), message)
            .with_detail(recovery.began)
    })
}

fn not_reported(node: &Node) -> Finding {
    let name = &node.name;
    let message = format!(
        "node {name} has not reported its pods since the servers lost data, so new pods wait, or can get addresses that Kubernetes does \
         not show as in use; start its agent. If it has none, re-create its newer pods and run `berthctl recover confirm --node {name}`; if it is gone, run `berthctl node \
         remove {name} --confirmed-dead`"
    );
    Finding::new(Reason::NodeNotReported, Subject::node(name), message)
}

fn awaits_operator(ledger: &Ledger, recovery: &Recovery, backend: &Backend) -> Option<Finding> {
    let facts = backend.reads.facts();
    let cluster = facts.awaited_operator(recovery, ledger.version())?;
    let message = format!(
        "the servers have lost data, and new pods wait until the operator of cluster {cluster} has sent Kubernetes' copy of the claims \
         and settings; start it, or read its log. To go on without it, run `berthctl recover confirm --unknown-nodes`; pods can then \
         get the addresses of lost claims"
    );
    recovery
        .is_open()
        .then(|| Finding::new(Reason::CopyAwaited, Subject::cluster(ledger), message))
}

fn rolled_back(ledger: &Ledger, recovery: &Recovery) -> Option<Finding> {
    let is_recent = now_wall_ms().saturating_sub(recovery.began_wall_ms) < ROLLBACK_SHOWN_MS;
    let message = format!(
        "on {} the servers had lost data ({}), and asked the nodes for their pods and the operator for its copy; find out why, \
         and repeat any change that is still missing. See `berthctl recover status`",
        date(recovery.began_wall_ms),
        recovery.reason
    );
    (recovery.kind == RecoveryKind::RolledBack && is_recent).then(|| {
        Finding::new(Reason::LedgerRolledBack, Subject::cluster(ledger), message)
            .with_detail(recovery.began)
    })
}
