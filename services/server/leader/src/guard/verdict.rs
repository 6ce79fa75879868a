//! Compares the ledger position that a node remembers with the current ledger. This module does no
//! I/O.

use berth_conventions::rebuild::OPERATOR;
use berth_domain::Ledger;
use berth_domain::apply::{JUMP_MIN, revision_jump};
use berth_domain::id::{NodeName, Revision};
use berth_domain::row::RecoveryKind;
use berth_proto::v1::LedgerPosition;

/// A recovery skips enough revision numbers to get past the revisions that nodes report. This
/// constant limits how many extra numbers such a report can make it skip, so that a false report
/// cannot use them all up.
const LEAD_MAX: u64 = 64 * JUMP_MIN;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The ledger contains every change that the node has seen.
    Current,
    /// The ledger lacks changes that the node has seen, but a past or running recovery already
    /// covers this loss.
    KnownLoss,
    /// The ledger lacks changes that the node has seen, and no recovery has covered this loss yet.
    NewLoss,
}

/// Returns the newest revision that the node has received, either in a reply or through a stream.
pub(super) fn newest(seen: &LedgerPosition) -> Revision {
    Revision(seen.revision.max(seen.streamed_revision))
}

/// Returns true if the node belongs to a cluster that has replaced this one. For that, the node's
/// cluster must have been restored from this installation's data. The restore must also be more
/// recent than this cluster's own creation or restore.
pub(super) fn is_replaced(ledger: &Ledger, node: &NodeName, seen: &LedgerPosition) -> bool {
    let own = ledger.position();
    // Ignore the timestamps if an administrator ordered this cluster's recovery and the node has
    // not taken part in it yet. This cluster then counts as the current one.
    //
    // An automatic rebuild by the operator gets no such priority. The disk of a rebuilt server may
    // reappear after a second rebuild has replaced it.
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

/// Returns true if the node's position comes from the same Berth installation as the ledger. A
/// restore from backup keeps the installation's identity.
pub(super) fn is_same_installation(ledger: &Ledger, seen: &LedgerPosition) -> bool {
    let own = ledger.position();
    seen.first_cluster_id == own.first_cluster.as_str()
        && seen.founded_wall_ms == own.founded_wall_ms
}

/// Checks whether the ledger lacks changes that the node has seen.
///
/// `has_forked` must be true if the history's hash at the node's revision differs from the node's
/// hash. Revision numbers alone are not enough, because after a rollback the ledger may have grown
/// past the node's revision again.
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

/// Returns true if `ledger` contains all the changes that are in a saved copy, which was taken at
/// position `copy`.
///
/// That is the case if the ledger's own history passed through that position, or if the ledger was
/// rebuilt from that copy. A recovery skips some revision numbers, and the history has not passed
/// through those.
pub(super) fn includes(ledger: &Ledger, copy: &LedgerPosition, has_forked: bool) -> bool {
    let revision = Revision(copy.revision);
    let is_reached = match ledger.recovery().filter(|row| row.began > revision) {
        Some(row) => row.copied >= Some(revision) || row.follows >= revision && !has_forked,
        None => ledger.revision() >= revision && !has_forked,
    };
    is_reached && is_same_installation(ledger, copy)
}

/// Returns true if the saved copy at position `copy` has changes of this ledger that the ledger has
/// lost. That is not the case for the copy of another installation, or of a cluster that has
/// replaced this one.
pub(super) fn must_merge(ledger: &Ledger, copy: &LedgerPosition, has_forked: bool) -> bool {
    let own = ledger.position();
    let is_replaced =
        copy.cluster_id != own.cluster.as_str() && copy.restored_wall_ms > own.incarnation_ms();
    is_same_installation(ledger, copy) && !is_replaced && !includes(ledger, copy, has_forked)
}

/// Returns how many revision numbers a recovery should skip, so that the ledger ends up well past
/// `seen`.
///
/// `seen` is the newest revision known to any node. It can be far ahead of `own`, because an
/// earlier recovery may also have skipped revisions.
pub(super) fn jump(own: Revision, seen: Revision, wall_ms: u64) -> u64 {
    let usual = revision_jump(own, wall_ms);
    let beyond = seen.0.saturating_sub(own.0).saturating_add(JUMP_MIN);
    beyond.clamp(usual, usual.saturating_add(LEAD_MAX))
}

#[cfg(test)]
mod tests;
