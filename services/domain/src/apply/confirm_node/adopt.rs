//! Turns a sandbox that a node reported after a recovery into a normal allocation.

use super::place::Fit;
use super::{LIVE_MAX, ReportProcessor};
use crate::apply::ending::{self, Ending};
use crate::command::{Live, Word};
use crate::id::{AttachmentKey, Generation};
use crate::legacy;
use crate::row::{AddressState, Allocation, Change, ClaimState, Eni, EniState, UNKNOWN_PARAMETERS};
use std::sync::Arc;

// === impl Work ===

impl ReportProcessor<'_, '_> {
    pub(super) fn adopt(&mut self, live: &Live, fit: Fit, generation: Generation) {
        let allocation = Arc::new(self.allocation(live, &fit, generation));
        let before = fit.ended.iter().find(|row| row.key == allocation.key);
        let mut changes = vec![Change::Allocation {
            key: allocation.key.clone(),
            before: before.cloned(),
            after: Some(allocation.clone()),
        }];
        changes.extend(self.move_dedicated_eni(live));
        for address in &allocation.addresses {
            let after = AddressState::Bound {
                node: allocation.node,
                key: allocation.key.clone(),
                generation: allocation.generation,
            };
            let before = self.state(*address);
            changes.push(Change::address(
                allocation.vswitch,
                *address,
                before,
                Some(after),
            ));
        }
        if let Some(claim) = &fit.claim {
            let state = ClaimState::Bound {
                key: allocation.key.clone(),
                generation: allocation.generation,
                node: allocation.node,
            };
            let mut after = ending::claim_in_state(claim, state);
            // Copy the sandbox's addresses to the claim. The ledger was restored from a backup, and
            // the claim might have gained an address in a second IP family after that backup.
            after.addresses.clone_from(&allocation.addresses);
            changes.push(ending::claim_change(claim, after));
        }
        for gone in &fit.ended {
            let ending = Ending {
                kept: &allocation.addresses,
                ..Ending::default()
            };
            ending::end(self.context, &mut changes, gone, ending);
            if gone.key != allocation.key {
                changes.push(ending::allocation_removal(gone));
            }
        }
        self.record_changes(changes);
        self.adopted += 1;
    }

    /// Records a pod's dedicated ENI as being on the reporting node, because the ENI may have moved
    /// there since the backup.
    ///
    /// If the ledger shows no free ENI slot on that node, the ENI's row is deleted instead. Berth
    /// then does not touch the ENI while its pod runs.
    fn move_dedicated_eni(&self, live: &Live) -> Option<Change> {
        let ledger = self.context.ledger;
        let node = ledger.node(self.command.node)?;
        let is_reported_eni = |row: &&Arc<Eni>| row.id.is_some() && row.id == live.eni;
        let row = { ledger.enis() }.find(is_reported_eni)?;
        let is_alone = { ledger.addresses_on(row) }
            .iter()
            .all(|at| live.addresses.contains(at));
        let has_job = ledger.jobs_of(row.node).any(|job| job.eni == row.number)
            && !legacy::moves_enis_with_jobs(ledger);
        if row.node == node.id || !is_alone || has_job {
            return None;
        }
        let came = self.changes.iter().filter(|change| {
            matches!(change, Change::Eni { after: Some(after), .. } if after.node == node.id)
        });
        let used = ledger.eni_slots_used(node.id) as usize + came.count();
        let has_room = used < node.eni_slots as usize;
        Some(Change::Eni {
            number: row.number,
            before: Some(row.clone()),
            after: has_room.then(|| {
                Arc::new(Eni {
                    node: node.id,
                    state: EniState::InUse,
                    ..(**row).clone()
                })
            }),
        })
    }

    fn allocation(&self, live: &Live, fit: &Fit, generation: Generation) -> Allocation {
        let attachment = self.context.ledger.attachments.get(&live.key);
        let key: Option<Arc<AttachmentKey>> = attachment.map(|row| row.key().clone());
        Allocation {
            key: key.unwrap_or_else(|| Arc::new(live.key.clone())),
            generation,
            node: self.command.node,
            boot: live.boot.clone(),
            invoked_at_ms: live.invoked_at_ms,
            pod: live.pod.clone(),
            vswitch: fit.vswitch,
            eni: live.eni.clone(),
            addresses: live.addresses.clone(),
            claim: fit.claim.as_ref().map(|claim| claim.id),
            parameters: UNKNOWN_PARAMETERS,
            bound_at_ms: self.context.now_ms,
            bound_wall_ms: self.context.wall_ms,
            is_standby: false,
            owners: None,
            machine: None,
        }
    }

    /// Returns a unique generation for the next reported sandbox.
    ///
    /// A generation is normally the command's revision, but one report covers many sandboxes. So
    /// they get numbers from the range of revisions that the recovery skipped. Counting starts at
    /// the top of that range, far from the numbers that were used before the recovery.
    pub(super) fn next_generation(&self) -> Generation {
        if self.command.word == Word::Outvoted {
            return Generation(self.context.revision.0);
        }
        let since = self.context.revision.0.saturating_sub(self.began.0);
        let used = since.saturating_mul(LIVE_MAX as u64);
        let below = used
            .saturating_add(u64::from(self.adopted + self.strays))
            .saturating_add(1);
        Generation(self.began.0.saturating_sub(below))
    }
}
