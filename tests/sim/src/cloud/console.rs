//! What the cloud's owner does beside Berth.

use super::{BEGIN_MS, Cloud, request};
use crate::fleet::Fleet;
use berth_cloud::Call;
use berth_cloud::eni::EniStatus;
use berth_cloud::id::EniId;
use berth_domain::Ledger;
use berth_domain::row::AddressState;
use std::net::IpAddr;

impl Cloud {
    /// A dead machine's instance is stopped. It is released at some time after its node was removed.
    pub fn retire_instances(&mut self, fleet: &Fleet, ledger: &Ledger) {
        for (number, machine) in fleet.machines.iter().enumerate() {
            for id in (0..machine.incarnation).map(|old| Fleet::identity_of(number, old)) {
                let instances = &mut self.simulator.setup().instances;
                let Some(instance) = instances.iter_mut().find(|one| one.id == id) else {
                    continue;
                };
                instance.status = "Stopped".into();
                if ledger.nodes().all(|node| node.identity.as_str() != id)
                    && self.random.chance(100)
                {
                    self.simulator.release_instance(&id);
                }
            }
        }
    }

    /// Gives up what may belong to the claims that a backup lacks: Berth lists it in `berthctl check --cloud`, and leaves it to a person.
    /// Nobody helps after a rebuild from the copy, or with an ENI that has a known claim's address.
    pub fn give_up_lost_claims(&mut self, ledger: &Ledger, now: u64) {
        if ledger.recovery().is_some_and(|row| row.copied.is_some()) {
            return;
        }
        let is_unknown = |at: &IpAddr| {
            matches!(
                ledger.address_state(*at),
                None | Some(AddressState::Free { .. } | AddressState::Foreign)
            )
        };
        let mut calls = Vec::new();
        for there in self.truth().into_values() {
            let Some(eni) = EniId::new(&there.id).filter(|_| there.status == EniStatus::Available)
            else {
                continue;
            };
            if super::truth::is_orphan(ledger, there) {
                let has_claim = there
                    .addresses()
                    .iter()
                    .any(|at| ledger.claim_with(*at).is_some());
                calls.extend((!has_claim).then_some(Call::DeleteNetworkInterface { eni }));
            } else {
                let unknown = there.addresses().into_iter().filter(is_unknown);
                calls.extend(unknown.map(|address| unassign(eni.clone(), address)));
            }
        }
        for call in calls {
            self.simulator
                .handle(BEGIN_MS + now * self.moment_ms, &request(&call));
        }
    }
}

fn unassign(eni: EniId, address: IpAddr) -> Call {
    match address {
        IpAddr::V4(address) => Call::UnassignPrivateIpAddresses {
            eni,
            addresses: vec![address],
        },
        IpAddr::V6(address) => Call::UnassignIpv6Addresses {
            eni,
            addresses: vec![address],
        },
    }
}
