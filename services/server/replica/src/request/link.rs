//! The prefix length and gateway that a definition gives its pods. They may differ from the vSwitch's, which only supplies addresses.

use super::{Allocate, Allocated};
use crate::definition::{DefinedSubnet, Definition};
use berth_domain::address::{Family, NetworkKind, Subnet, merge, without};
use berth_domain::row::{Provenance, VSwitch};
use std::sync::Arc;

/// Whether the ADD's prefix length and gateway may differ from the vSwitch's. A cloud dictates them, and an agent serves the pod
/// network with the vSwitch's while no server leads.
pub fn has_own_link(request: &Allocate, row: &VSwitch) -> bool {
    row.kind == NetworkKind::Routed
        && (request.session.is_none() || !request.key.is_of_cluster_network())
}

impl DefinedSubnet {
    /// As in host-local, the gateway is the first address unless the configuration names another.
    pub fn with_default_gateway(&self) -> Subnet {
        let first = self.subnet.first_host().filter(|_| self.subnet.size() > 2);
        Subnet {
            gateway: self.subnet.gateway.or(first),
            ..self.subnet
        }
    }

    fn link(&self, request: &Allocate, row: &VSwitch) -> Option<Subnet> {
        let (own, its) = (self.subnet, row.subnet(self.subnet.family())?);
        let plugin = request.plugin.as_ref();
        let needs_gateway = plugin.is_some_and(|one| one.is_gateway || one.routes_subnets);
        // Whereabouts' key `range` implies no gateway, so that routes without `gw` are on-link.
        let is_complete = own.gateway.is_some() || !self.may_create && !needs_gateway;
        Some(if !has_own_link(request, row) {
            *its
        } else if is_complete {
            own
        } else if row.is_managed() {
            self.with_default_gateway()
        } else {
            Subnet {
                gateway: its.gateway.filter(|at| own.contains(*at)),
                ..own
            }
        })
    }
}

impl Definition {
    /// The subnets as this ADD's pod is to see them.
    pub fn links(&self, request: &Allocate, row: &VSwitch) -> Vec<Subnet> {
        self.subnets
            .iter()
            .filter_map(|one| one.link(request, row))
            .collect()
    }

    /// The same as a part of the vSwitch that it is within: the ranges leave out its own gateway, network and broadcast addresses.
    pub fn as_part_of(&self, request: &Allocate, row: &VSwitch) -> Self {
        let links = self.links(request, row);
        let special = links.iter().flat_map(|one| one.excluded_by_rule(row.kind));
        let special = without(merge(special.collect()), &row.excluded);
        let mut part = self.clone();
        part.ranges = without(self.ranges.to_vec(), &special).into();
        for (own, its) in part.subnets.iter_mut().zip(row.subnets()) {
            own.subnet.cidr = its.cidr;
        }
        part
    }
}

impl Allocated {
    /// With the prefix lengths and gateways of the request's definition, unless the allocation has an exception from it.
    pub fn with_links_of(mut self, request: &Allocate) -> Self {
        let definition = request.definition.as_ref();
        let definition = definition.filter(|_| self.allocation.provenance() == Provenance::Defined);
        let mut links = definition.map_or_else(Vec::new, |one| one.links(request, &self.vswitch));
        // A claim is served even if the subnet has shrunk away from it.
        links.retain(|link| {
            self.allocation
                .addresses
                .iter()
                .any(|at| link.contains(*at))
        });
        for link in links {
            let row = Arc::make_mut(&mut self.vswitch);
            match link.family() {
                Family::V4 => row.ipv4 = Some(link),
                Family::V6 => row.ipv6 = Some(link),
            }
        }
        self
    }
}
