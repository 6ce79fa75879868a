//! Verifies a history, one revision at a time. It checks three rules, which errors refer to by
//! their ids:
//! - H1: Revisions and times are in order.
//! - H2: Replaying the events reproduces the ledger. This is only checked if the history is
//!   complete from the first revision.
//! - H3: Each revision's hash follows from the previous revision's.

use berth_domain::Ledger;
use berth_domain::event::{Chain, EventGroup};
use berth_domain::id::{ClusterId, Revision};
use berth_domain::invariant::{self, Violation};

pub struct Walk {
    /// The revision and running hash of the events that were checked last. If the start of the
    /// history has been deleted, this is `None` until the first events have been checked.
    last: Option<(Revision, Chain)>,
    first: Option<Revision>,
    groups: u64,
    time_ms: u64,
    replayed: Option<Ledger>,
}

// === impl Walk ===

impl Walk {
    /// Starts verifying a history that begins at `first_revision`. If `replay` gives a cluster id
    /// and the history begins at revision 1, the groups are also replayed into an empty ledger.
    pub fn new(first_revision: Revision, replay: Option<ClusterId>) -> Self {
        let whole = first_revision.0 <= 1;
        Self {
            last: whole.then_some((Revision(0), Chain::default())),
            first: None,
            groups: 0,
            time_ms: 0,
            replayed: replay.filter(|_| whole).map(Ledger::new),
        }
    }

    /// Verifies the next event group.
    ///
    /// # Errors
    /// Returns the rule that the group violates. The verification cannot continue after that.
    pub fn verify_next(&mut self, group: &EventGroup) -> Result<(), Violation> {
        self.first.get_or_insert(group.revision);
        self.groups += 1;
        self.last = Some(match self.last {
            Some(last) => invariant::chain_follows(last, std::slice::from_ref(group))?,
            // The start of the history has been deleted, so the previous hash is unknown. Accept
            // this first hash without checking it.
            None => (group.revision, group.chain),
        });
        if group.ledger_time_ms < self.time_ms {
            return Err(Violation {
                id: "H1",
                what: format!(
                    "the history is inconsistent: the event at revision {} has an earlier timestamp than the event before it",
                    group.revision
                ),
            });
        }
        self.time_ms = group.ledger_time_ms;
        let Some(ledger) = &mut self.replayed else {
            return Ok(());
        };
        let replayed = ledger.replay(group);
        replayed.map_err(|error| Violation {
            id: "H2",
            what: format!(
                "the history event at revision {} cannot be replayed: {error}",
                group.revision
            ),
        })
    }

    /// Returns the revision of the first event group checked, or `None` if there was none.
    pub fn first(&self) -> Option<Revision> {
        self.first
    }

    /// Returns the revision and running hash of the last event group checked. Both are zero before
    /// the first group.
    pub fn last_checked(&self) -> (Revision, Chain) {
        self.last.unwrap_or_default()
    }

    /// Returns the number of event groups checked so far.
    pub fn groups(&self) -> u64 {
        self.groups
    }

    /// Returns true if replaying the event groups reproduced `ledger`, and false if they were not
    /// replayed.
    ///
    /// # Errors
    /// Returns a violation of rule H2 if the replay produced a different ledger.
    pub fn reproduces(&self, ledger: &Ledger) -> Result<bool, Violation> {
        match &self.replayed {
            None => Ok(false),
            Some(replayed) if replayed.digest() == ledger.digest() => Ok(true),
            Some(_) => Err(Violation {
                id: "H2",
                what: format!(
                    "the history and the ledger are inconsistent: replaying the history up to revision {} does not reproduce the current ledger",
                    ledger.revision()
                ),
            }),
        }
    }
}
