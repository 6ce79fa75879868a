//! The egress claims that the pods' table translates for.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Node;
use crate::pods::egress_nat::GUARD_CHAIN;
use crate::pods::netfilter;
use crate::{EgressIp, EgressNat, Error, Request};

#[derive(Debug, Default)]
pub(super) struct State {
    claims: Vec<EgressIp>,
    /// The addresses of all nodes, which are not outside.
    nodes: BTreeSet<IpAddr>,
    /// The kernel's table translates for claims that the agent has no record of, so it must stay as it is.
    pub(super) is_unrecorded: bool,
}

impl Node {
    /// It takes effect with the next write of the pods' table.
    pub fn set_egress(&mut self, claims: Vec<EgressIp>, nodes: BTreeSet<IpAddr>) {
        self.egress = State {
            claims,
            nodes,
            is_unrecorded: false,
        };
    }

    /// Keeps an earlier run's translations until [`Self::set_egress`], if no claim is known. Returns whether there are any.
    pub fn keep_unrecorded_egress(&mut self) -> bool {
        self.egress.is_unrecorded = self.egress.claims.is_empty()
            && self.table.socket().is_ok_and(|socket| {
                let guard = socket.rules(&netfilter::id(), Some(GUARD_CHAIN));
                guard.is_ok_and(|rules| !rules.is_empty())
            });
        self.egress.is_unrecorded
    }

    /// Writes the pods' table. Returns false if it must stay as it is, for pods whose records are lost.
    pub fn write_egress(&mut self) -> Result<bool, Error> {
        self.write_table()?;
        Ok(self.table.written().is_some())
    }

    /// What the table translates.
    pub fn egress_nat(&self) -> EgressNat {
        if self.egress.claims.is_empty() {
            return EgressNat::default();
        }
        let requests = Vec::from_iter(self.requests());
        let mut pods = self.peers();
        pods.exclusive.extend(&self.settings.beside_cidrs);
        let nodes = self
            .egress
            .nodes
            .iter()
            .copied()
            .chain(self.own_addresses());
        EgressNat::new(&self.egress.claims, &requests, &pods, nodes.collect())
    }

    pub(super) fn is_selected(&self, request: &Request) -> bool {
        let mut pods = self
            .egress
            .claims
            .iter()
            .flat_map(|claim| claim.pods.values());
        pods.any(|container_id| *container_id == request.owner.container_id)
    }
}
