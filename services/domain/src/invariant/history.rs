//! Invariants about the history and about deterministic replay (A18, H1, H2 and H3).

use super::{Violation, violation};
use crate::event::Chain;
use crate::event::{EventGroup, next_chain_hash};
use crate::id::Revision;
use crate::ledger::Ledger;

/// Checks that the event groups have no gaps, that ledger time never decreases, and that the hash
/// chain is valid (invariants H1 and H3).
///
/// `before` is the revision and hash before the first group. Returns the revision and hash after
/// the last group.
pub fn chain_follows(
    before: (Revision, Chain),
    groups: &[EventGroup],
) -> Result<(Revision, Chain), Violation> {
    let (mut revision, mut chain) = before;
    let mut time_ms = 0;
    let mut scratch = Vec::new();
    for group in groups {
        if !group.follows(revision) {
            return violation(
                "H1",
                format!(
                    "the history has a gap or a duplicate: revision {} follows revision {revision}",
                    group.revision
                ),
            );
        }
        if group.changes.is_empty() {
            return violation(
                "H1",
                format!(
                    "revision {} of the history contains no changes, but every revision must have at least one",
                    group.revision
                ),
            );
        }
        let now = group.ledger_time_ms;
        if now < time_ms {
            return violation(
                "H1",
                format!(
                    "revision {} of the history has an earlier time than the one before it",
                    group.revision
                ),
            );
        }
        if next_chain_hash(&chain, group, &mut scratch) != group.chain {
            return violation(
                "H3",
                format!(
                    "revision {} of the history does not match its hash chain",
                    group.revision
                ),
            );
        }
        revision = group.revision;
        chain = group.chain;
        time_ms = now;
    }
    Ok((revision, chain))
}

/// Checks that replaying `groups` on `start` reproduces the ledger `now` (invariant H2).
pub fn replays(start: &Ledger, groups: &[EventGroup], now: &Ledger) -> Result<(), Violation> {
    let mut replayed = start.clone();
    for group in groups {
        if let Err(error) = replayed.replay(group) {
            return violation("H2", error.to_string());
        }
    }
    if replayed.digest() == now.digest() {
        Ok(())
    } else {
        violation(
            "H2",
            format!(
                "replaying the history up to revision {} does not reproduce the ledger",
                now.revision()
            ),
        )
    }
}

/// Checks that two ledgers that applied the same log are identical (invariant A18).
pub fn same_apply(first: &Ledger, second: &Ledger) -> Result<(), Violation> {
    if first.revision() == second.revision() && first.digest() == second.digest() {
        Ok(())
    } else {
        violation(
            "A18",
            format!(
                "two replicas applied the same log, but their ledgers differ (revisions {} and {})",
                first.revision(),
                second.revision()
            ),
        )
    }
}
