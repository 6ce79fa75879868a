//! Finds the point at which a ledger's history left the branch that the operator has seen, and what
//! the ledger has changed since. A reverted ledger keeps serving until somebody notices the revert.

use super::Offer;
use super::rows::RowName;
use crate::Ledger;
use crate::event::EventGroup;
use crate::id::{ClaimId, Revision};
use crate::row::{Change, Claim, Record, VSwitch};
use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

/// Where the two branches of history part. Create it with [`Fork::new`], and pass the ledger's
/// events to [`Fork::visit`].
#[derive(Clone, Debug)]
pub struct Fork {
    /// No later event can be on the operator's branch.
    last_revision: Revision,
    last_wall_ms: u64,
    /// The revisions that a recovery on the operator's branch has skipped.
    skipped: Range<u64>,
    /// The last revision that both branches have. It stays 0 if the history does not reach back
    /// that far, and no claim then counts as deleted.
    pub(super) shared: Revision,
    /// The nodes and settings that the ledger has created, changed or deleted since.
    changed: BTreeSet<RowName>,
    /// The claims whose settings the ledger has changed since.
    edited_claims: BTreeSet<ClaimId>,
    /// The claims that the ledger has moved or transferred since.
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

    /// Takes the ledger's next older event. Returns `Break` at the last event that both branches
    /// have.
    ///
    /// The other branch's hashes are lost, so the time decides: all events after a revert are later
    /// than everything that the operator had seen before it.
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

    /// Returns true if the ledger has a later statement about this claim of the copy. A claim that
    /// the ledger has created since the fork is no such statement, because it may only replace the
    /// lost one.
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
