//! The egress claims that the pods' table translates for.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Node;
use crate::{EgressIp, EgressNat, Error, Request};

#[derive(Debug, Default)]
pub(super) struct State {
    claims: Vec<EgressIp>,
    /// The addresses of all nodes, which are not outside.
    nodes: BTreeSet<IpAddr>,
}

impl Node {
    /// It takes effect with the next write of the pods' table.
    pub fn set_egress(&mut self, claims: Vec<EgressIp>, nodes: BTreeSet<IpAddr>) {
        self.egress = State { claims, nodes };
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
