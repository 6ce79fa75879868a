//! Decides what the node announces, on the link and by BGP. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_datapath::announce::is_in_networks;
use berth_datapath::{Announce, Outside};
use ipnet::IpNet;

use crate::cluster::mirror::Mirror;
use crate::pods::record::Allocation;

/// Each hand-over takes one off, so routers prefer an address' newest holder.
const FIRST_HOLDER_MED: u32 = u32::MAX - 1;
const SUBNET_MED: u32 = 100;
/// A node that hears nothing from the servers cannot forward to new pods, so routers should prefer the others.
pub const STALE_SUBNET_MED: u32 = 200;

/// What the ledger gives the node, as far as the node has heard.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Assigned {
    /// Only those that are announced.
    pub subnets: BTreeMap<IpNet, Outside>,
    pub addresses: BTreeMap<IpAddr, Holding>,
    /// The egress claims' addresses that the node announces now, each with its hand-over number.
    pub egress: BTreeMap<IpAddr, u32>,
    /// The node can forward packets to all pods of these subnets.
    pub carried: Vec<IpNet>,
    /// False = the subnets come from the file of an earlier run.
    pub is_confirmed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Holding {
    pub subnet: IpNet,
    is_static: bool,
    needs_lease: bool,
    handover: u32,
}

/// What the node finds now.
#[derive(Debug, Default)]
pub struct Observed {
    /// The addresses that the kernel routes to live sandboxes.
    pub routed: BTreeSet<IpAddr>,
    /// The fenced addresses, and whether the lease of each still runs.
    pub leases: BTreeMap<IpAddr, bool>,
    pub networks: Vec<IpNet>,
    /// The servers have confirmed the last renewal.
    pub is_connected: bool,
    pub is_stream_current: bool,
}

#[derive(Debug, Default, PartialEq)]
pub struct Plan {
    /// Each with its subnet.
    pub on_link: BTreeMap<IpAddr, IpNet>,
    /// These may have moved without the node's knowledge. It answers for them, but must not overwrite the neighbours' caches.
    pub passive: BTreeSet<IpAddr>,
    /// Each with its MED.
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
                    // The record lacks a claim that was made for the running pod.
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

/// None if the ledger has taken the address away since the bind, or has not yet switched it to a migration's target.
fn handover(mirror: &Mirror, allocation: &Allocation, address: IpAddr) -> Option<u32> {
    match mirror.state.is_local(address) {
        Some(true) => Some(
            mirror
                .state
                .location(address)?
                .handover
                .max(allocation.handover),
        ),
        // The stream lags behind the bind, whose number is above that of the last known holder.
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
            let all = assigned.addresses.iter().map(|(at, one)| (*at, *one));
            let live = Vec::from_iter(
                all.filter(|(at, one)| one.subnet == subnet && observed.is_live(*at, one)),
            );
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
        // A route to a range of the LAN would also draw the packets of its other hosts.
        let is_whole =
            assigned.carried.contains(&subnet) && !is_in_networks(subnet, &observed.networks);
        if is_whole && (assigned.is_confirmed || !live.is_empty()) {
            let med = match observed.is_stream_current {
                true => SUBNET_MED,
                false => STALE_SUBNET_MED,
            };
            self.bgp.insert(subnet, med);
        }
        for (address, holding) in live.iter().filter(|(_, one)| one.is_static || !is_whole) {
            let med = FIRST_HOLDER_MED.saturating_sub(holding.handover);
            self.bgp.insert(IpNet::from(*address), med);
        }
    }
}

impl Observed {
    pub fn is_live(&self, address: IpAddr, holding: &Holding) -> bool {
        // A lease that the kernel lacks comes with the next renewal.
        let has_lease = *self.leases.get(&address).unwrap_or(&self.is_connected);
        self.routed.contains(&address) && (has_lease || !holding.needs_lease)
    }
}

#[cfg(test)]
mod tests;
