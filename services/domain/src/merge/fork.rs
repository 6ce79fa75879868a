//! Finds the revision at which a reverted ledger's history diverged from the history that the
//! operator has seen, and collects the ledger's changes since then. Such changes exist because a
//! reverted ledger keeps serving until the revert is detected.

use super::Offer;
use super::rows::RowName;
use crate::Ledger;
use crate::event::EventGroup;
use crate::id::{ClaimId, Revision};
use crate::row::{Change, Claim, Record, VSwitch};
use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

/// The point at which the two branches of history diverge. Create it with [`Fork::new`], and pass
/// the ledger's events to [`Fork::visit`], newest first.
#[derive(Clone, Debug)]
pub struct Fork {
    /// The highest revision that can be on the operator's branch. `last_wall_ms` is
    /// the latest time.
    last_revision: Revision,
    last_wall_ms: u64,
    /// The revisions that a recovery on the operator's branch has skipped.
    skipped: Range<u64>,
    /// The last revision that both branches have. It stays 0 if the history does not reach back
    /// that far, and no claim then counts as deleted.
    pub(super) shared: Revision,
    /// The nodes and settings that the ledger has created, changed or deleted since the fork.
    changed: BTreeSet<RowName>,
    /// The claims whose settings the ledger has changed since the fork.
    edited_claims: BTreeSet<ClaimId>,
    /// The claims that the ledger has moved or transferred since the fork.
    moved_claims: BTreeSet<ClaimId>,
}

impl Fork {
    pub fn new(offer: &Offer, ledger: &Ledger) -> Self {
        let mut fork = Self {
            last_revision: Revision(0),
            last_wall_ms: 0,
            skipped: 0..0,
            shared: Revision(0),
            changed: BTreeSet::new(),
            edited_claims: BTreeSet::new(),
            moved_claims: BTreeSet::new(),
        };
        if let Some(copy) = &offer.copy {
            fork.last_revision = copy.revision();
            fork.last_wall_ms = copy.wall_time_ms();
            let recovery = copy.recovery();
            fork.skipped = recovery.map_or(0..0, |row| row.follows.0 + 1..row.began.0);
        } else if let Some(first) = offer.lost_claims(ledger).min_by_key(|row| row.id) {
            fork.last_revision = Revision(first.id.revision().0.saturating_sub(1));
            fork.last_wall_ms = first.created_wall_ms;
        } else {
            // There is nothing to merge, so the first event ends the search.
            fork.last_revision = Revision(u64::MAX);
            fork.last_wall_ms = u64::MAX;
        }
        fork
    }

    /// Processes one event of the ledger, going from newest to oldest. Returns `Break` at the last
    /// event that both branches have.
    ///
    /// The hashes of the operator's branch are lost, so this compares times instead. Every event
    /// after a revert is later than all the events that the operator saw before the revert.
    pub fn visit(&mut self, group: &EventGroup) -> ControlFlow<()> {
        if group.revision <= self.last_revision
            && group.wall_time_ms <= self.last_wall_ms
            && !self.skipped.contains(&group.revision.0)
        {
            self.shared = group.revision;
            return ControlFlow::Break(());
        }
        for change in &group.changes {
            match change {
                Change::Claim {
                    before: Some(before),
                    after: Some(after),
                    ..
                } => self.note_claim(before, after),
                Change::VSwitch {
                    before: Some(before),
                    after: Some(after),
                    ..
                } if without_networks(before) == without_networks(after) => {}
                _ => self.changed.extend(RowName::of_change(change)),
            }
        }
        ControlFlow::Continue(())
    }

    fn note_claim(&mut self, before: &Claim, after: &Claim) {
        let [old_spec, new_spec] =
            [before, after].map(|claim| claim.egress.as_ref().map(|egress| &egress.spec));
        if before.name != after.name || before.addresses != after.addresses {
            self.moved_claims.insert(after.id);
        } else if before.policy != after.policy
            || before.description != after.description
            || before.next != after.next
            || before.is_ending() != after.is_ending()
            || old_spec != new_spec
        {
            self.edited_claims.insert(after.id);
        }
    }

    /// Returns true if the ledger has changed the node or setting with this row's name since the
    /// fork. That change is later than the copy, so it wins.
    pub(super) fn has_changed(&self, row: &Record) -> bool {
        RowName::of(row).is_some_and(|name| self.changed.contains(&name))
    }

    /// Returns true if the ledger has moved, transferred or edited this claim since the fork, so
    /// that the ledger's version wins over the copy's. A claim that was created since the fork
    /// never wins, because it may have been created only to replace the lost one.
    pub(super) fn overrides(&self, ledger: &Ledger, copied: &Claim) -> bool {
        let own = ledger.claim(copied.id);
        own.filter(|own| own.id.revision() <= self.shared)
            .is_some_and(|own| {
                self.moved_claims.contains(&own.id)
                    || self.edited_claims.contains(&own.id) && own.addresses == copied.addresses
            })
    }

    /// Returns true if the claim existed before the fork, and nobody has used or changed it since.
    pub(super) fn is_untouched(&self, own: &Claim) -> bool {
        own.id.revision() <= self.shared
            && own.generation.0 <= self.shared.0
            && !self.moved_claims.contains(&own.id)
            && !self.edited_claims.contains(&own.id)
    }
}

/// Returns the vSwitch without the ranges of CNI networks, which ADDs record by themselves.
fn without_networks(row: &VSwitch) -> VSwitch {
    let mut row = row.clone();
    row.notes.get_or_insert_default().networks.clear();
    row
}
