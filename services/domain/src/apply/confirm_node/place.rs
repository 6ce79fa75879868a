//! Checks whether a sandbox that was reported after a recovery can become a normal allocation. The
//! rules are those of an ADD, except that the node's capacity is not checked, because the sandbox
//! already runs.

use super::ReportProcessor;
use crate::apply::given;
use crate::command::Live;
use crate::id::VSwitchId;
use crate::legacy;
use crate::row::{AddressState, Allocation, Claim, ReportedBind, StrayCause};
use std::net::IpAddr;
use std::sync::Arc;

/// Describes how a reported sandbox fits into the ledger.
pub(super) struct Fit {
    pub(super) vswitch: VSwitchId,
    /// The pod's own claim, if it has exactly the reported addresses.
    pub(super) claim: Option<Arc<Claim>>,
    /// The allocations on the same node that conflict with the sandbox, and must be released. The
    /// node's report shows that their sandboxes no longer exist.
    pub(super) ended: Vec<Arc<Allocation>>,
}

impl Fit {
    /// Returns true if the sandbox cannot be recorded as an allocation until all nodes have
    /// reported.
    ///
    /// A static address can move to a new pod while the old sandbox still exists. So another node
    /// may report a newer pod with the same address. This normally cannot happen on an ENI, because
    /// the cloud puts an address on only one ENI.
    pub(super) fn must_wait(&self, live: &Live) -> bool {
        let claim = self.claim.as_ref().map(|claim| &claim.name);
        let is_doubtful = |bind: &ReportedBind| {
            bind.generation == ReportedBind::OLDEST || claim != bind.claim.as_ref()
        };
        claim.is_some() && live.eni.is_none() || live.bind.as_ref().is_some_and(is_doubtful)
    }
}

// === impl Work ===

impl ReportProcessor<'_, '_> {
    pub(super) fn find_fit(&self, live: &Live) -> Result<Fit, StrayCause> {
        let ledger = self.context.ledger;
        let first = ledger.vswitch_containing(live.addresses[0]);
        let vswitch = first.ok_or(StrayCause::OutOfRange)?;
        for address in &live.addresses {
            given::check_in_range(vswitch, *address).map_err(|_| StrayCause::OutOfRange)?;
        }
        // If the vSwitch has gained a second IP family, a sandbox with only one address is normally
        // valid. But refuse the node's report if the ledger has two addresses for that sandbox.
        // Accepting the report would free the second address, which the sandbox might still use.
        let omits_known = vswitch.is_missing_added_family(&live.addresses)
            && ledger
                .allocation(&live.key)
                .is_some_and(|row| row.addresses.len() > 1);
        if omits_known || given::check_families_of_existing(vswitch, &live.addresses).is_err() {
            return Err(StrayCause::Families);
        }
        // For a claim of a template or with a key, only the claim's name is checked here. The
        // leader verified the other conditions when it originally assigned the address.
        let claim = ledger
            .claim_with(live.addresses[0])
            .filter(|claim| claim.name.admits(&live.key, &live.pod, ledger.version()))
            .filter(|claim| claim.addresses == live.addresses);
        let mut fit = Fit {
            vswitch: vswitch.id,
            claim: claim.cloned(),
            ended: Vec::new(),
        };
        if let Some(bound) = ledger.allocation(&live.key) {
            self.replace_conflicting(&mut fit, live, bound, StrayCause::BoundElsewhere)?;
        }
        for address in &live.addresses {
            self.check_address(&mut fit, live, *address)?;
        }
        Ok(fit)
    }

    fn check_address(&self, fit: &mut Fit, live: &Live, address: IpAddr) -> Result<(), StrayCause> {
        let ledger = self.context.ledger;
        if self.pending_states.contains_key(&address) || ledger.is_contested(address) {
            return Err(StrayCause::UsedTwice);
        }
        match ledger.address_state(address) {
            Some(AddressState::Bound { key, .. }) => {
                let bound = ledger.allocation(&key).ok_or(StrayCause::BoundToAnother)?;
                self.replace_conflicting(fit, live, bound, StrayCause::BoundToAnother)
            }
            Some(AddressState::Held { claim, .. }) => {
                if fit.claim.as_ref().is_some_and(|own| own.id == claim) {
                    Ok(())
                } else {
                    Err(StrayCause::HeldForAnother)
                }
            }
            None
            | Some(
                AddressState::Free { .. }
                | AddressState::Idle { .. }
                | AddressState::Lent { .. }
                | AddressState::Cooling { .. }
                | AddressState::Answered { .. },
            ) => Ok(()),
            Some(AddressState::Foreign) if !legacy::keeps_reported_addresses_foreign(ledger) => {
                Ok(())
            }
            Some(_) => Err(StrayCause::UsedTwice),
        }
    }

    /// Marks the allocation `bound`, which conflicts with the reported sandbox `live`, for release.
    /// Returns `cause` as an error unless all of these are true:
    /// - The allocation is on the reporting node.
    /// - The report does not list it, or `live` replaces it.
    /// - This report has not changed any of its addresses yet.
    /// - It has no claim, or the same claim as `live`.
    fn replace_conflicting(
        &self,
        fit: &mut Fit,
        live: &Live,
        bound: &Arc<Allocation>,
        cause: StrayCause,
    ) -> Result<(), StrayCause> {
        let replaced = *bound.key == live.key;
        let gone = bound.node == self.command.node
            && (replaced || !self.reported_keys.contains(&*bound.key))
            && !bound
                .addresses
                .iter()
                .any(|at| self.pending_states.contains_key(at));
        let own_claim = match bound.claim {
            None => true,
            Some(id) => fit.claim.as_ref().is_some_and(|own| own.id == id),
        };
        if !gone || !own_claim {
            return Err(cause);
        }
        if !fit.ended.iter().any(|known| known.key == bound.key) {
            fit.ended.push(bound.clone());
        }
        Ok(())
    }
}
