//! Tracks which egress addresses (fixed source addresses for selected pods) this node can announce,
//! and which it announces now.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_proto::v1::{EgressAssignment, EgressConflict, NodeEgress, SyncEgressRequest};

use super::{EgressClaims, orders};
use crate::features::announce::EgressAddresses;
use crate::pods::record;

/// This node's role for each egress claim (a fixed source address for selected pods). Lists the
/// claims whose address the node is able to announce, and the claims whose address it is announcing
/// now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Role {
    pub(super) can_announce: BTreeSet<String>,
    /// The names of the claims that this node announces. A dual-stack claim is included only if the
    /// node announces both of its addresses.
    pub(super) announcing: BTreeSet<String>,
    /// The addresses that the node announces. An address is left out while another host uses it. So
    /// for a dual-stack claim, the set may hold just one of the two addresses.
    pub(super) addresses: BTreeSet<IpAddr>,
    /// The addresses that need no further conflict check. Either a check found no other host on the
    /// address, or the claim is known to be using the address already. If another host later takes
    /// such an address, the node reports the conflict but keeps announcing.
    pub(super) cleared: BTreeSet<IpAddr>,
    /// The claims that the node cannot announce because its link seems dead: no host on that link
    /// answers the node.
    pub(super) with_silent_link: BTreeSet<String>,
    /// Maps a claim's name to a message about another host that is using the claim's address.
    pub(super) conflicts: BTreeMap<String, String>,
    /// True once the agent has begun to stop. From then on, the periodic election of announcing
    /// nodes no longer updates this struct.
    pub(super) is_stopping: bool,
}

impl Role {
    /// Returns the role with which the agent starts, given the settings that an earlier run saved.
    /// Only `can_announce` is set. [`EgressClaims::resume_announcing`] adds the announced addresses
    /// later.
    pub(super) fn restored(saved: &NodeEgress, node: &str) -> Self {
        let claims = saved.claims.iter();
        let listed = claims.filter(|claim| orders::rank(claim, node).is_some());
        Self {
            can_announce: listed.map(|claim| claim.claim.clone()).collect(),
            ..Self::default()
        }
    }

    /// Sets the addresses that the node announces, and updates `announcing` to match.
    pub(super) fn announce(&mut self, addresses: BTreeSet<IpAddr>, claims: &[EgressAssignment]) {
        let announced = claims.iter().filter(|claim| {
            let own = record::addresses(&claim.addresses);
            own.iter().all(|address| addresses.contains(address))
        });
        self.announcing = announced.map(|claim| claim.claim.clone()).collect();
        self.addresses = addresses;
    }

    /// Adds the role to the node's report to the leader.
    pub(super) fn add_to(&self, request: &mut SyncEgressRequest) {
        request.can_announce = self.can_announce.iter().cloned().collect();
        request.announcing = self.announcing.iter().cloned().collect();
        let conflicts = self.conflicts.clone().into_iter();
        request.conflicts =
            Vec::from_iter(conflicts.map(|(claim, message)| EgressConflict { claim, message }));
    }
}

impl EgressAddresses for EgressClaims {
    /// Returns the addresses to announce. If the servers have removed this node from an address's
    /// list of announcers, that address is left out. So the removal takes effect before the next
    /// election round.
    fn announced(&self) -> BTreeMap<IpAddr, u32> {
        let announced = self.role.borrow().addresses.clone();
        let mut all = BTreeMap::new();
        for claim in &self.applied.borrow().claims {
            if let Some(rank) = orders::rank(claim, &self.node) {
                let mut addresses = record::addresses(&claim.addresses);
                addresses.retain(|address| announced.contains(address));
                let handover = claim.announcers[rank].handover;
                all.extend(addresses.into_iter().map(|address| (address, handover)));
            }
        }
        all
    }

    fn claim_with(&self, address: IpAddr) -> Option<String> {
        let applied = self.applied.borrow();
        let mut claims = applied.claims.iter();
        let claim = claims.find(|claim| record::addresses(&claim.addresses).contains(&address))?;
        Some(claim.claim.clone())
    }
}
