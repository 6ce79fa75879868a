//! Tracks which egress addresses (fixed source addresses for selected pods) this node can announce,
//! and which it announces now.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_proto::v1::{NodeEgress, SyncEgressRequest};

use super::{EgressClaims, orders};
use crate::pods::record;

/// This node's role for each egress claim (a fixed source address for selected pods). Lists the
/// claims whose address the node is able to announce, and the claims whose address it is announcing
/// now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Role {
    pub(super) can_announce: BTreeSet<String>,
    pub(super) announcing: BTreeSet<String>,
}

impl Role {
    /// Returns the role with which the agent starts, given the settings that an earlier run saved.
    pub(super) fn restored(saved: &NodeEgress, node: &str) -> Self {
        let mut role = Role::default();
        for claim in &saved.claims {
            if let Some(rank) = orders::rank(claim, node) {
                role.can_announce.insert(claim.claim.clone());
                role.announcing
                    .extend((rank == 0).then(|| claim.claim.clone()));
            }
        }
        role
    }

    /// Adds the role to the node's report to the leader.
    pub(super) fn add_to(&self, request: &mut SyncEgressRequest) {
        request.can_announce = self.can_announce.iter().cloned().collect();
        request.announcing = self.announcing.iter().cloned().collect();
    }
}

impl EgressClaims {
    /// Returns the egress addresses that this node should announce now. Each maps to its handover
    /// number, which tells routers to prefer the node that was chosen last.
    ///
    /// An address is left out as soon as the servers remove this node from its list of announcers.
    /// We do not wait for the next election round.
    pub fn announced(&self) -> BTreeMap<IpAddr, u32> {
        let announcing = self.role.borrow().announcing.clone();
        let mut all = BTreeMap::new();
        for claim in &self.applied.borrow().claims {
            if let Some(rank) =
                orders::rank(claim, &self.node).filter(|_| announcing.contains(&claim.claim))
            {
                let addresses = record::addresses(&claim.addresses).into_iter();
                all.extend(addresses.map(|address| (address, claim.announcers[rank].handover)));
            }
        }
        all
    }
}
