//! Follows the changes to the ledger, and determines which addresses the audit must compare again
//! because of them.

use super::index::Index;
use berth_domain::event::EventGroup;
use berth_domain::id::Revision;
use berth_domain::row::Change;
use std::net::IpAddr;

/// The ledger's changes that no audit round has handled yet.
#[derive(Debug, Default)]
pub(super) struct LedgerChanges {
    /// The latest ledger revision that needs no further recording. Either this struct has recorded
    /// the revision's changes, or it has missed them and made the audit recheck all addresses.
    last_revision: Revision,
    pending: Vec<(Revision, Affected)>,
}

/// The addresses that the audit must recheck after a change to the ledger.
#[derive(Debug)]
enum Affected {
    Address(IpAddr),
    AllAddresses,
}

impl LedgerChanges {
    pub fn record(&mut self, group: &EventGroup) {
        let mut add = |affected| self.pending.push((group.revision, affected));
        let has_missed_revisions = group.revision.0 > self.last_revision.0 + 1;
        if has_missed_revisions {
            add(Affected::AllAddresses);
        }
        for change in &group.changes {
            match change {
                Change::Address { address, .. } => add(Affected::Address(*address)),
                Change::Allocation { before, after, .. } => {
                    for row in before.iter().chain(after) {
                        for address in row.addresses.iter() {
                            add(Affected::Address(*address));
                        }
                    }
                }
                // Reports of addresses in use identify their node by name. After a node is renamed,
                // any of those reports can stop matching the ledger, so recheck all addresses.
                Change::Node {
                    before: Some(before),
                    after: Some(after),
                    ..
                } if before.name != after.name => add(Affected::AllAddresses),
                // The audit detects changes to vSwitches by itself. The remaining kinds of rows
                // only affect addresses that the audit compares periodically anyway.
                _ => {}
            }
        }
        self.last_revision = self.last_revision.max(group.revision);
    }

    /// Schedules the comparisons for all changes up to `revision`, which is the revision of the
    /// ledger snapshot that this round reads. Later changes are kept for the next round.
    pub fn schedule_comparisons(&mut self, revision: Revision, index: &mut Index) {
        let mut affects_all = self.last_revision < revision;
        self.last_revision = self.last_revision.max(revision);
        for (_, affected) in self.pending.extract_if(.., |(at, _)| *at <= revision) {
            match affected {
                Affected::Address(address) => index.schedule_comparison_if_reported(address),
                Affected::AllAddresses => affects_all = true,
            }
        }
        if affects_all {
            index.unsettle_all();
        }
    }
}
