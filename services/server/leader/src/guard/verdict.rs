//! Compares the position that a node remembers with the ledger. Pure.

use berth_conventions::rebuild::OPERATOR;
use berth_domain::Ledger;
use berth_domain::apply::{JUMP_MIN, revision_jump};
use berth_domain::id::{NodeName, Revision};
use berth_domain::row::RecoveryKind;
use berth_proto::v1::LedgerPosition;

/// A node's word adds at most this to a recovery's jump, so that it cannot use the revisions up.
const LEAD_MAX: u64 = 64 * JUMP_MIN;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The ledger has all that the node has seen.
    Current,
    /// It lacks something, and a recovery accounts for that.
    KnownLoss,
    /// It lacks something, and has not recovered since.
    NewLoss,
}

/// The newest revision that the node has acted on.
pub(super) fn newest(seen: &LedgerPosition) -> Revision {
    Revision(seen.revision.max(seen.streamed_revision))
}

/// Whether the node serves a cluster that was restored from this one's data, later than this one began.
pub(super) fn is_replaced(ledger: &Ledger, node: &NodeName, seen: &LedgerPosition) -> bool {
    let own = ledger.position();
    // A person's order that the node has not followed yet counts, whatever the clocks say. The operator's does not: its builder's
    // disk may return after a second rebuild.
    let is_ordered = ledger.recovery().is_some_and(|recovery| {
        let row = ledger.node_named(node);
        recovery.kind != RecoveryKind::RolledBack
            && recovery.ordered_by.as_str() != OPERATOR
            && row.map_or(recovery.is_open(), |row| recovery.waiting.contains(&row.id))
    });
    seen.first_cluster_id == own.first_cluster.as_str()
        && seen.cluster_id != own.cluster.as_str()
        && seen.restored_wall_ms > own.incarnation_ms()
        && !is_ordered
}

/// Restores do not change that.
pub(super) fn is_same_installation(ledger: &Ledger, seen: &LedgerPosition) -> bool {
    let own = ledger.position();
    seen.first_cluster_id == own.first_cluster.as_str()
        && seen.founded_wall_ms == own.founded_wall_ms
}

/// `has_forked`: the history has another hash at the node's revision. A rolled-back ledger may have overtaken the node by now.
pub(super) fn compare(ledger: &Ledger, seen: &LedgerPosition, has_forked: bool) -> Verdict {
    let own = ledger.position();
    let is_same =
        seen.cluster_id == own.cluster.as_str() && seen.founded_wall_ms == own.founded_wall_ms;
    let is_skipped = ledger
        .recovery()
        .is_some_and(|row| row.follows.0 < seen.revision && seen.revision < row.began.0);
    if is_same && newest(seen) <= own.revision && !has_forked && !is_skipped {
        Verdict::Current
    } else if ledger.is_recovering() || newest(seen) < own.recovered {
        Verdict::KnownLoss
    } else {
        Verdict::NewLoss
    }
}

/// Whether the ledger has passed through the copy's position, or was rebuilt with that copy. A recovery's jump does not count as progress.
pub(super) fn includes(ledger: &Ledger, copy: &LedgerPosition, has_forked: bool) -> bool {
    let revision = Revision(copy.revision);
    let is_reached = match ledger.recovery().filter(|row| row.began > revision) {
        Some(row) => row.copied >= Some(revision) || row.follows >= revision && !has_forked,
        None => ledger.revision() >= revision && !has_forked,
    };
    is_reached && is_same_installation(ledger, copy)
}

/// Far beyond what the nodes have seen, which may itself have followed a jump.
pub(super) fn jump(own: Revision, seen: Revision, wall_ms: u64) -> u64 {
    let usual = revision_jump(own, wall_ms);
    let beyond = seen.0.saturating_sub(own.0).saturating_add(JUMP_MIN);
    beyond.clamp(usual, usual.saturating_add(LEAD_MAX))
}

#[cfg(test)]
mod tests;
