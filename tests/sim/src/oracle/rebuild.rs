//! What is expected after a rebuild from the copy.

use super::{Oracle, Standing};
use crate::world::Violation;
use berth_domain::event::EventGroup;
use berth_domain::row::Change;
use berth_raft::start::BOOTSTRAP_INDEX;
use std::mem::take;

impl Oracle {
    /// The history goes back to the backup's, but claims and networks must stay as they are. The groups are a difference between
    /// two states, so the rules about steps do not apply to them.
    pub fn follow_rebuild(&mut self, backup: Self, groups: &[EventGroup]) -> Result<(), Violation> {
        let claimed = self.claims.values().flat_map(|kept| &kept.addresses);
        *self = Self {
            standing: claimed.map(|address| (*address, Standing::Held)).collect(),
            claims: take(&mut self.claims),
            networks: take(&mut self.networks),
            given_up: take(&mut self.given_up),
            deleted: take(&mut self.deleted),
            counts: self.counts,
            shared_from: self.shared_from,
            applied: BOOTSTRAP_INDEX,
            ..backup
        };
        for group in groups {
            self.chains.insert(group.revision.0, group.chain);
            self.shadow
                .replay(group)
                .map_err(|error| Violation::new("H1", error.to_string()))?;
            for change in &group.changes {
                if let Change::Allocation {
                    key, after: None, ..
                } = change
                {
                    // Its node's report may bind it again.
                    self.binds.retain(|(bound, ..)| *bound != **key);
                    self.timelines.remove(&**key);
                }
            }
        }
        Ok(())
    }
}
