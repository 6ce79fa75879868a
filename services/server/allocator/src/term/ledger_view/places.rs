//! Tracks where in the cloud the addresses of unused claims are: on which ENI, or on none.

use berth_domain::Ledger;
use berth_domain::id::{ClaimId, NodeId};
use berth_domain::row::{AddressState, Change, OnEni};
use std::collections::{BTreeMap, BTreeSet};

/// An index of where the addresses of unused claims are in the cloud. Do not use it for a claim
/// that a pod currently holds.
#[derive(Clone, Debug, Default)]
pub(super) struct Places {
    on: BTreeMap<ClaimId, OnEni>,
    by_node: BTreeSet<(NodeId, ClaimId)>,
    nowhere: BTreeSet<ClaimId>,
}

// === impl Places ===

impl Places {
    pub fn of(ledger: &Ledger) -> Self {
        let mut places = Self::default();
        for claim in ledger.claims() {
            let state = claim.addresses.first().map(|at| ledger.address_state(*at));
            places.put(state.flatten().as_ref());
        }
        places
    }

    pub fn on(&self, claim: ClaimId) -> Option<&OnEni> {
        self.on.get(&claim)
    }

    /// Returns the idle claims whose addresses are on this node's ENIs.
    pub fn of_node(&self, node: NodeId) -> impl Iterator<Item = (ClaimId, &OnEni)> {
        let span = (node, ClaimId(0))..=(node, ClaimId(u64::MAX));
        let claims = self.by_node.range(span);
        claims.filter_map(|(_, claim)| Some((*claim, self.on(*claim)?)))
    }

    /// Returns the idle claims whose addresses are on no ENI.
    pub(crate) fn nowhere(&self) -> impl Iterator<Item = &ClaimId> {
        self.nowhere.iter()
    }

    pub fn observe(&mut self, change: &Change) {
        let Change::Address { before, after, .. } = change else {
            return;
        };
        if let Some(AddressState::Held { claim, .. }) = before {
            if let Some(on) = self.on.remove(claim) {
                self.by_node.remove(&(on.node, *claim));
            }
            self.nowhere.remove(claim);
        }
        self.put(after.as_ref());
    }

    fn put(&mut self, state: Option<&AddressState>) {
        match state {
            Some(AddressState::Held {
                claim,
                on: Some(on),
            }) => {
                self.on.insert(*claim, on.clone());
                self.by_node.insert((on.node, *claim));
            }
            Some(AddressState::Held { claim, on: None }) => {
                self.nowhere.insert(*claim);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_domain::id::{EniId, VSwitchId};
    use berthd_replica::samples::ip;

    /// Promise: a claim is where its address was held last; bound, in a job or gone it stands nowhere that anybody could use.
    #[test]
    fn they_follow_the_address() {
        let claim = ClaimId(7);
        let on = OnEni {
            node: NodeId(1),
            eni: EniId::new("eni-1").expect("a name"),
        };
        let there = AddressState::Held {
            claim,
            on: Some(on.clone()),
        };
        let nowhere = AddressState::Held { claim, on: None };
        let mut places = Places::default();
        let mut pass = |before: Option<&AddressState>, after: Option<&AddressState>| {
            places.observe(&Change::Address {
                vswitch: VSwitchId(1),
                address: ip("10.0.0.5"),
                before: before.cloned(),
                after: after.cloned(),
            });
            (
                places.on(claim).cloned(),
                Vec::from_iter(places.nowhere().copied()),
            )
        };
        assert_eq!(pass(None, Some(&nowhere)), (None, vec![claim]));
        assert_eq!(pass(Some(&nowhere), Some(&there)), (Some(on), vec![]));
        let free = AddressState::Foreign;
        assert_eq!(pass(Some(&there), Some(&free)), (None, vec![]));
    }
}
