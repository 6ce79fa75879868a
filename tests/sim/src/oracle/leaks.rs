//! A13: addresses that no sandbox holds, and that stay taken without a reason.

use super::{Kept, Oracle};
use crate::fleet::Fleet;
use berth_domain::row::{AddressState, NO_NODE, Policy};
use std::net::IpAddr;

impl Oracle {
    /// Without facts, no claim has to end. The `primaries` are those of ENIs that wait for a person.
    pub fn taken_without_reason(
        &self,
        fleet: &Fleet,
        has_facts: bool,
        primaries: &[IpAddr],
    ) -> Vec<String> {
        let ledger = &self.shadow;
        let addresses = ledger.vswitches().flat_map(|row| ledger.addresses(row.id));
        let has_stray =
            |address: IpAddr| ledger.strays().any(|row| row.addresses.contains(&address));
        let parks_claims = |primary: IpAddr| {
            let enis = ledger.enis_of(NO_NODE).filter(|eni| eni.primary == primary);
            enis.flat_map(|eni| ledger.addresses_on(eni))
                .any(|at| ledger.claim_with(at).is_some())
        };
        // After a recovery a parking ENI stays for ten minutes, so that lost claims can be made again.
        let is_spared = |state: &AddressState| {
            let eni = state
                .on_eni()
                .and_then(|(node, id)| ledger.eni_named(node, id));
            ledger.recovery().is_some() && eni.is_some_and(|eni| eni.last_instance.is_none())
        };
        let leaked = addresses.filter(|(address, state)| match state {
            AddressState::Held { claim, .. } => self
                .claims
                .get(claim)
                .is_none_or(|kept| has_facts && must_end(kept, fleet)),
            AddressState::Quarantined { .. } | AddressState::Disputed { .. } => {
                !has_stray(*address)
            }
            AddressState::Idle { node, .. } | AddressState::Lent { node, .. } => {
                ledger.node(*node).is_none()
                    && !parks_claims(*address)
                    && !is_spared(state)
                    && !primaries.contains(address)
            }
            AddressState::Cooling { until_ms, .. } => *until_ms < ledger.ledger_time_ms(),
            _ => false,
        });
        leaked
            .map(|(address, state)| format!("{address} is {state:?}"))
            .collect()
    }
}

/// Whether nothing but time keeps a claim that has no holder.
fn must_end(kept: &Kept, fleet: &Fleet) -> bool {
    let is_deleted = match kept.name.pod() {
        Some(name) => fleet
            .pod_named(name.as_str())
            .is_some_and(|pod| fleet.pods[pod].uid.is_none()),
        None => kept.name.has_owner() && fleet.vm.as_ref().is_some_and(|vm| vm.is_deleted),
    };
    kept.had_holder && is_deleted && matches!(kept.policy, Policy::Delete | Policy::Ttl { .. })
}
