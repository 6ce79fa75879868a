//! A10: a session ends only when its node's static addresses are silent, and after that nobody is told that it lives on.

use super::{Oracle, broken};
use crate::fleet::Fleet;
use crate::make;
use crate::world::Violation;
use berth_domain::id::SessionEpoch;
use berth_domain::row::Session;

// === impl Oracle ===

impl Oracle {
    /// A session was opened or has ended.
    pub(super) fn session(&self, row: &Session, fleet: &Fleet) -> Result<(), Violation> {
        if row.expired.is_none() {
            return Ok(());
        }
        let machines = 0..fleet.machines.len();
        let mut machines = machines.filter(|machine| fleet.boot_id(*machine) == row.boot);
        let sends = machines.find(|machine| {
            fleet.machines[*machine].agent.session() == Some(row.epoch)
                && !fleet.has_lapsed(*machine)
        });
        match sends {
            None => Ok(()),
            Some(machine) => broken(
                "A10",
                format!(
                    "session {} has ended, and machine {machine} was told that it lives",
                    row.epoch
                ),
            ),
        }
    }

    /// An agent goes on sending because this session was confirmed.
    pub fn lives_on(&self, machine: usize, epoch: SessionEpoch) -> Result<(), Violation> {
        let node = self.node(&make::node_name(machine));
        let open = node.and_then(|node| self.shadow.open_session(node));
        if open.is_some_and(|row| row.epoch == epoch) {
            Ok(())
        } else {
            broken(
                "A10",
                format!("machine {machine} is told that session {epoch} lives, and it has ended"),
            )
        }
    }
}
