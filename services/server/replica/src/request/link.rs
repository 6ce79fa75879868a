//! Determines the prefix length and gateway that pods get from their network's CNI configuration.
//! These may differ from the vSwitch's prefix length and gateway. In that case, the vSwitch only
//! supplies the addresses.

use super::{Allocate, Allocated};
use crate::definition::{DefinedSubnet, Definition};
use berth_domain::address::{Family, NetworkKind, Subnet, merge, without};
use berth_domain::row::{Provenance, VSwitch};
use std::sync::Arc;

/// Returns true if this ADD's prefix length and gateway may differ from the vSwitch's. That is
/// allowed except in two cases:
/// - In a cloud, which dictates both values.
/// - On the main pod network of a node that runs an agent. The agent uses the vSwitch's values when
///   it assigns addresses while the servers have no leader.
pub fn has_own_link(request: &Allocate, row: &VSwitch) -> bool {
    row.kind == NetworkKind::Routed
        && (request.session.is_none() || !request.key.is_of_cluster_network())
}

impl DefinedSubnet {
    /// Returns the subnet with a gateway filled in. As in the host-local plugin, the default is the
    /// subnet's first host address.
    pub fn with_default_gateway(&self) -> Subnet {
        let first = self.subnet.first_host().filter(|_| self.subnet.size() > 2);
        Subnet {
            gateway: self.subnet.gateway.or(first),
            ..self.subnet
        }
    }

    fn link(&self, request: &Allocate, row: &VSwitch) -> Option<Subnet> {
        let own = self.subnet;
        let its = row.subnet(self.subnet.family())?;
        let plugin = request.plugin.as_ref();
        let needs_gateway =
            plugin.is_some_and(|main_plugin| main_plugin.is_gateway || main_plugin.routes_subnets);
        // A subnet that is set with the Whereabouts key `range` gets no default gateway. Routes
        // without `gw` then stay on-link.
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
    /// Returns the configured subnets, with the prefix lengths and gateways that this ADD's pod
    /// should get.
    pub fn links(&self, request: &Allocate, row: &VSwitch) -> Vec<Subnet> {
        self.subnets
            .iter()
            .filter_map(|defined| defined.link(request, row))
            .collect()
    }

    /// Adapts a configuration whose subnets lie inside a larger vSwitch. The result uses the
    /// vSwitch's CIDRs as its subnets, and keeps the configured ranges. The gateway, network and
    /// broadcast addresses of the original subnets are removed from those ranges.
    pub fn as_part_of(&self, request: &Allocate, row: &VSwitch) -> Self {
        let links = self.links(request, row);
        let special = links
            .iter()
            .flat_map(|link| link.excluded_by_rule(row.kind));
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
    /// Replaces the vSwitch's prefix lengths and gateways in this result with those from the
    /// network's CNI configuration. Does nothing unless the addresses were allocated from subnets
    /// that a CNI configuration defined.
    pub fn with_links_of(mut self, request: &Allocate) -> Self {
        let definition = request
            .definition
            .as_ref()
            .filter(|_| self.allocation.provenance() == Provenance::Defined);
        let mut links =
            definition.map_or_else(Vec::new, |defined| defined.links(request, &self.vswitch));
        // Use only the configured subnets that contain an allocated address. A static address may
        // lie outside them, because it is kept even if the subnet is later made smaller.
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
