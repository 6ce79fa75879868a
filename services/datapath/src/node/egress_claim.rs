//! Tracks the egress claims (fixed source addresses for outgoing traffic) for which the nftables
//! table `inet berth` performs source NAT.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Node;
use crate::pods::egress_nat::GUARD_CHAIN;
use crate::pods::netfilter;
use crate::{EgressClaim, EgressNat, Error, Request};

#[derive(Debug, Default)]
pub(super) struct State {
    claims: Vec<EgressClaim>,
    /// The addresses of all nodes. Connections to them stay inside the cluster, so they do not use
    /// an egress address.
    nodes: BTreeSet<IpAddr>,
    /// True if the kernel's nftables table has NAT rules for egress claims, but the agent does not
    /// know those claims. The agent could not recreate the rules, so it must leave the table
    /// unchanged.
    pub(super) is_unrecorded: bool,
}

impl Node {
    /// Replaces the egress claims. The change takes effect when the nftables table `inet berth` is
    /// next written.
    ///
    /// Returns true if a pod is selected, and the nodes' addresses or the connected networks have
    /// changed. Open connections may then have the wrong source address.
    pub fn set_egress_claims(&mut self, claims: Vec<EgressClaim>, nodes: BTreeSet<IpAddr>) -> bool {
        let known = &self.egress_claims;
        let connected = known.claims.iter().map(|claim| &claim.connected);
        let is_same = known.nodes == nodes && connected.eq(claims.iter().map(|new| &new.connected));
        let has_pods = claims.iter().any(|claim| !claim.pods.is_empty());
        self.egress_claims = State {
            claims,
            nodes,
            is_unrecorded: false,
        };
        has_pods && !is_same
    }

    /// Protects the NAT rules that an earlier agent process wrote for egress claims, if this
    /// process knows no claims yet. The rules then stay untouched until [`Self::set_egress_claims`]
    /// is called. Returns true if there are such rules.
    pub fn keep_unrecorded_egress_claims(&mut self) -> bool {
        self.egress_claims.is_unrecorded = self.egress_claims.claims.is_empty()
            && self.table.socket().is_ok_and(|socket| {
                let guard = socket.rules(&netfilter::id(), Some(GUARD_CHAIN));
                guard.is_ok_and(|rules| !rules.is_empty())
            });
        self.egress_claims.is_unrecorded
    }

    /// Writes the nftables table `inet berth`, which includes the NAT rules for egress claims.
    /// Returns false if the table had to be left unchanged because some pods' records are lost.
    pub fn write_egress_claims(&mut self) -> Result<bool, Error> {
        self.write_table()?;
        Ok(self.table.written().is_some())
    }

    /// Returns the source NAT that the current egress claims require for this node's pods.
    pub fn egress_nat(&self) -> EgressNat {
        if self.egress_claims.claims.is_empty() {
            return EgressNat::default();
        }
        let requests = Vec::from_iter(self.requests());
        let mut pods = self.peer_ranges();
        pods.exclusive.extend(&self.settings.beside_cidrs);
        let nodes = self
            .egress_claims
            .nodes
            .iter()
            .copied()
            .chain(self.own_addresses());
        EgressNat::new(
            &self.egress_claims.claims,
            &requests,
            &pods,
            nodes.collect(),
        )
    }

    pub(super) fn is_selected(&self, request: &Request) -> bool {
        let mut pods = self
            .egress_claims
            .claims
            .iter()
            .flat_map(|claim| claim.pods.values());
        pods.any(|container_id| *container_id == request.owner.container_id)
    }
}
