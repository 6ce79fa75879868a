//! Decides which addresses and prefixes the node announces, by ARP and ND on the link or by BGP.
//! This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_datapath::announce::is_in_networks;
use berth_datapath::{Announce, Outside};
use ipnet::IpNet;

use crate::cluster::mirror::Mirror;
use crate::pods::record::Allocation;

/// The BGP MED (route metric) of an address that has never moved. Routers prefer the route with the
/// lowest MED. Each move to a new pod lowers the MED by one, so the address's newest location wins.
const FIRST_HOLDER_MED: u32 = u32::MAX - 1;
/// The BGP MED of a route to a whole subnet.
const SUBNET_MED: u32 = 100;
/// The BGP MED of a subnet route while the node's cluster state is outdated. Such a node cannot
/// forward to new pods, so the higher value makes routers prefer other nodes.
pub const STALE_SUBNET_MED: u32 = 200;

/// The subnets and addresses that this node should announce, according to the latest state received
/// from the servers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Assigned {
    /// The subnets that are configured to be announced, with their settings.
    pub subnets: BTreeMap<IpNet, Outside>,
    pub addresses: BTreeMap<IpAddr, Holding>,
    /// The egress addresses (fixed source addresses for outgoing traffic) that this node currently
    /// announces. Each maps to its handover number, a counter that grows whenever the address
    /// moves.
    pub egress: BTreeMap<IpAddr, u32>,
    /// The subnets in which this node can forward packets to every pod, including pods on other
    /// nodes.
    pub carried: Vec<IpNet>,
    /// False if the subnets were loaded from the file of an earlier run, and the servers have not
    /// confirmed them yet.
    pub is_confirmed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Holding {
    pub subnet: IpNet,
    is_static: bool,
    needs_lease: bool,
    handover: u32,
}

/// The current state of the node's kernel and of its connection to the servers, as far as
/// announcements depend on it.
#[derive(Debug, Default)]
pub struct Observed {
    /// The addresses that the kernel routes to running sandboxes.
    pub routed: BTreeSet<IpAddr>,
    /// For each static address that needs a lease, whether that lease is still valid.
    pub leases: BTreeMap<IpAddr, bool>,
    pub networks: Vec<IpNet>,
    /// True if the servers confirmed the last session renewal.
    pub is_connected: bool,
    pub is_stream_current: bool,
}

#[derive(Debug, Default, PartialEq)]
pub struct Plan {
    /// The addresses to announce by ARP or ND, each mapped to its subnet.
    pub on_link: BTreeMap<IpAddr, IpNet>,
    /// The addresses that may have moved to another node while the servers are unreachable. The
    /// node still answers ARP requests for them. But it sends no gratuitous ARP, because that could
    /// overwrite the new location in neighbours' caches.
    pub passive: BTreeSet<IpAddr>,
    /// The prefixes to announce by BGP, each mapped to its MED.
    pub bgp: BTreeMap<IpNet, u32>,
}

impl Assigned {
    pub fn new<'a>(
        mirror: &Mirror,
        allocations: impl Iterator<Item = &'a Allocation>,
        carried: Vec<IpNet>,
    ) -> Self {
        let mut subnets = mirror.state.outside.clone();
        subnets.retain(|_, outside| outside.announce != Announce::None);
        let mut addresses = BTreeMap::new();
        for allocation in allocations {
            for &address in &allocation.addresses {
                if let Some(&subnet) = subnets.keys().find(|subnet| subnet.contains(&address))
                    && let Some(handover) = handover(mirror, allocation, address)
                {
                    // The allocation alone does not tell whether the address is static, because it
                    // may have been made static after the pod started. So check the cluster's state
                    // too.
                    let location = mirror.state.location(address);
                    let holding = Holding {
                        subnet,
                        is_static: !allocation.claim.is_empty()
                            || location.is_some_and(|at| at.is_static),
                        needs_lease: allocation.is_fenced(),
                        handover,
                    };
                    addresses.insert(address, holding);
                }
            }
        }
        Self {
            subnets,
            addresses,
            egress: BTreeMap::new(),
            carried,
            is_confirmed: mirror.is_current,
        }
    }
}

/// Returns the address's handover number, a counter that grows whenever a static address moves.
///
/// Returns `None` if this node must not announce the address. Either the servers have taken the
/// address from this node, or a live migration has not moved it here yet.
fn handover(mirror: &Mirror, allocation: &Allocation, address: IpAddr) -> Option<u32> {
    match mirror.state.is_local(address) {
        Some(true) => Some(
            mirror
                .state
                .location(address)?
                .handover
                .max(allocation.handover),
        ),
        // Our copy of the cluster's state is older than this allocation, so it still shows the
        // address's previous location. The new handover number must be higher than the number
        // there.
        _ if mirror.revision < allocation.generation => {
            let former = mirror.state.location(address).filter(|at| at.is_static);
            let lowest = former.map_or(0, |at| at.handover.saturating_add(1));
            Some(lowest.max(allocation.handover))
        }
        None if allocation.claim.is_empty() => Some(0),
        _ => None,
    }
}

impl Plan {
    pub fn new(assigned: &Assigned, observed: &Observed) -> Self {
        let mut plan = Self::default();
        for (&subnet, outside) in &assigned.subnets {
            let all = assigned
                .addresses
                .iter()
                .map(|(at, holding)| (*at, *holding));
            let live = Vec::from_iter(all.filter(|(at, holding)| {
                holding.subnet == subnet && observed.is_live(*at, holding)
            }));
            match outside.announce {
                Announce::None => {}
                Announce::Link => plan.add_on_link(&live, observed),
                Announce::Bgp => plan.add_routes(subnet, &live, assigned, observed),
            }
            for (&address, &handover) in
                assigned.egress.range(subnet.network()..=subnet.broadcast())
            {
                if outside.announce == Announce::Link {
                    plan.on_link.insert(address, subnet);
                } else {
                    plan.bgp
                        .insert(address.into(), FIRST_HOLDER_MED.saturating_sub(handover));
                }
            }
        }
        plan
    }

    fn add_on_link(&mut self, live: &[(IpAddr, Holding)], observed: &Observed) {
        for &(address, holding) in live {
            self.on_link.insert(address, holding.subnet);
            if holding.is_static && !observed.is_connected {
                self.passive.insert(address);
            }
        }
    }

    fn add_routes(
        &mut self,
        subnet: IpNet,
        live: &[(IpAddr, Holding)],
        assigned: &Assigned,
        observed: &Observed,
    ) {
        // Never announce a whole subnet that is part of the node's own LAN, because that route
        // would also attract the packets of other hosts on the LAN.
        let is_whole =
            assigned.carried.contains(&subnet) && !is_in_networks(subnet, &observed.networks);
        if is_whole && (assigned.is_confirmed || !live.is_empty()) {
            let med = if observed.is_stream_current {
                SUBNET_MED
            } else {
                STALE_SUBNET_MED
            };
            self.bgp.insert(subnet, med);
        }
        for (address, holding) in live
            .iter()
            .filter(|(_, holding)| holding.is_static || !is_whole)
        {
            let med = FIRST_HOLDER_MED.saturating_sub(holding.handover);
            self.bgp.insert(IpNet::from(*address), med);
        }
    }
}

impl Observed {
    pub fn is_live(&self, address: IpAddr, holding: &Holding) -> bool {
        // If the kernel has no lease for the address yet, assume that the next renewal provides it,
        // as long as the node is connected.
        let has_lease = *self.leases.get(&address).unwrap_or(&self.is_connected);
        self.routed.contains(&address) && (has_lease || !holding.needs_lease)
    }
}

#[cfg(test)]
mod tests;
