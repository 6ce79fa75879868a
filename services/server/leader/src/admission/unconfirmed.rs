//! Delays the reuse of an address that an administrator releases by force. The old pod can keep
//! using the address until its node's agent blocks it, so no other pod may get it before then.

use super::AdmissionGate;
use berth_domain::Ledger;
use berth_domain::command::{Command, Proof};
use berth_domain::id::{Generation, SessionEpoch};
use berth_domain::row::{Allocation, ClaimState};
use berthd_allocator::hand_over;
use berthd_replica::failure::Failure;
use std::sync::Arc;

impl AdmissionGate {
    /// Prepares a command that releases static addresses by force, while their old pods may still
    /// be running.
    ///
    /// No other pod gets such an address until the old node's agent confirms that it has blocked
    /// the address. An unreachable agent blocks it on its own after a timeout, so the wait also
    /// ends then. Returns the generations of the affected allocations.
    pub(super) async fn hold_unconfirmed(
        &self,
        command: &Command,
    ) -> Result<Vec<Generation>, Failure> {
        let is_forced = match command {
            Command::Release(release) => release.proof == Proof::Admin,
            Command::RemoveNode(remove) => remove.confirmed_dead,
            Command::TransferClaim(transfer) => transfer.override_holder,
            _ => false,
        };
        if !is_forced {
            return Ok(Vec::new());
        }
        let command = command.clone();
        let fenced = self
            .reads
            .read(move |ledger| fenced_allocations(ledger, &command))
            .await?;
        let sessions = &self.sessions;
        for (session, generation) in &fenced {
            sessions.mark_unconfirmed(*session, *generation);
        }
        Ok(fenced
            .into_iter()
            .map(|(_, generation)| generation)
            .collect())
    }

    /// Undoes [`Self::hold_unconfirmed`] after the ledger has refused the command, so that the
    /// addresses are no longer withheld from other pods.
    pub(super) fn release_unconfirmed(&self, held: &[Generation]) {
        for generation in held {
            self.sessions.clear_unconfirmed(*generation);
        }
    }
}

/// Finds the static allocations that the command ends, and returns the agent session and the
/// generation of each.
///
/// Only includes allocations that are fenced: their node's agent has an open session, and blocks
/// their addresses if that session ends.
fn fenced_allocations(ledger: &Ledger, command: &Command) -> Vec<(SessionEpoch, Generation)> {
    let ended: Vec<&Arc<Allocation>> = match command {
        Command::Release(release) => ledger.allocation(&release.key).into_iter().collect(),
        Command::RemoveNode(remove) => ledger.node_allocations(remove.node).collect(),
        Command::TransferClaim(transfer) => {
            let state = ledger.claim(transfer.claim).map(|claim| &claim.state);
            let holder = match state {
                Some(ClaimState::Bound { key, .. }) => ledger.allocation(key),
                _ => None,
            };
            holder.into_iter().collect()
        }
        _ => Vec::new(),
    };
    let fenced = ended.into_iter().filter_map(|row| {
        let session = ledger.open_session(row.node)?;
        let vswitch = ledger.vswitch(row.vswitch)?;
        let is_fenced = row.claim.is_some() && hand_over::is_fenced(vswitch, session);
        is_fenced.then_some((session.epoch, row.generation))
    });
    fenced.collect()
}
