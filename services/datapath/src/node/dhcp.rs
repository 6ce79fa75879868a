//! Removes the addresses and routes that a DHCP client adds to Berth's ENIs.
//!
//! Cloud images configure every new ENI automatically, which causes two problems. The node takes an
//! address that Berth assigns to a pod. It also gets routes that send its own packets through the
//! wrong ENI.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use tracing::warn;

use super::{Node, terway};
use crate::kernel::foreign::LOCAL_TABLE;
use crate::kernel::{Item, Kernel, Link, MAIN, link_sysctl, read_sysctl};
use crate::{Error, Mac};

impl Node {
    /// Removes DHCP configuration from the ENIs in `macs`, and from all ENIs that have pods. An
    /// error on one ENI does not keep the others from being cleared.
    pub fn clear_enis(&self, mut macs: BTreeSet<Mac>) -> Result<(), Error> {
        macs.extend(
            self.requests()
                .filter_map(|request| request.mode.eni_on_node()),
        );
        if macs.is_empty() {
            return Ok(());
        }
        let kernel = &mut Kernel::open()?;
        let mut outcome = Ok(());
        for link in self.host.links()?.iter() {
            if !link.is_stacked && macs.contains(&link.mac) {
                outcome = outcome.and(self.clear_eni(kernel, link));
            }
        }
        outcome
    }

    pub(super) fn clear_eni(&self, kernel: &mut Kernel, eni: &Link) -> Result<(), Error> {
        let leases = leases(&kernel.addresses()?, eni);
        if self.is_configured_uplink(eni, &leases) {
            return Ok(());
        }
        let routes = self.planned_routes(eni);
        for lease in &leases {
            kernel.remove_address(eni.index, *lease)?;
        }
        // Add the pods' routes again immediately. The kernel deletes all routes of an interface
        // when its last IPv4 address is removed. That may have just happened above, or earlier when
        // a DHCP lease expired.
        for route in routes {
            kernel.add(route)?;
        }
        for network in leases {
            warn!(link = eni.name, %network, "removed an address that another program added to one of Berth's ENIs. Stop that program from \
                configuring secondary ENIs: on Alibaba Cloud Linux run `systemctl disable --now eni.service`; elsewhere check NetworkManager \
                or the DHCP client");
        }
        if read_sysctl(&format!("ipv6/conf/{}/accept_ra", eni.name)).is_some() {
            kernel.add(&link_sysctl("ipv6/conf", &eni.name, "accept_ra", "0"))?;
        }
        // The ENI may also have routes outside the main table, for routing rules that match the
        // ENI's addresses. Those routes would misroute Berth's pods, but another CNI plugin may
        // need them. So remove them only if Berth's pods use this ENI.
        let has_pods = self
            .requests()
            .any(|request| request.mode.eni() == Some(eni.mac) && !request.vlan_only);
        // Keep Terway's table for this ENI, because Terway's pods need it until Berth has taken
        // them over.
        let spared = [LOCAL_TABLE, terway::TABLES + eni.index];
        kernel.remove_foreign_routes(eni.index, |table, to| {
            is_network(to) && (table == MAIN || has_pods && !spared.contains(&table))
        })
    }

    fn is_configured_uplink(&self, eni: &Link, leases: &[IpNet]) -> bool {
        let mut names = self
            .requests()
            .flat_map(|request| &request.uplink)
            .chain(&self.settings.uplink);
        names.any(|name| *name == eni.name)
            || leases
                .iter()
                .any(|lease| self.settings.node_ips.contains(&lease.addr()))
    }

    /// Returns the routes through `eni` that the pods need. The result is empty if the ENI is down,
    /// because it cannot have routes then.
    fn planned_routes(&self, eni: &Link) -> BTreeSet<&Item> {
        let owners = self
            .planned
            .iter()
            .filter(|(owner, _)| eni.is_up && !self.withdrawn.contains(owner));
        let items = owners.flat_map(|(_, items)| items);
        items
            .filter(|item| matches!(item, Item::Route { link, .. } if *link == eni.index))
            .collect()
    }
}

/// Returns the addresses on `eni` that came from DHCP.
///
/// Terway, the previous CNI plugin, also copies the node's address to each ENI. That copy is not
/// included. It is harmless, and removing it would also delete the routes of Terway's pods.
fn leases(all: &[(u32, IpNet)], eni: &Link) -> Vec<IpNet> {
    let is_copy = |network: IpNet| {
        !is_network(network)
            && all
                .iter()
                .any(|(link, own)| *link != eni.index && own.addr() == network.addr())
    };
    let own = all
        .iter()
        .filter(|(link, network)| *link == eni.index && !is_copy(*network));
    own.map(|(_, network)| *network).collect()
}

/// Returns true if `prefix` is a real network: not a single address, and not the IPv6 link-local
/// prefix that every interface has.
fn is_network(prefix: IpNet) -> bool {
    prefix.prefix_len() < prefix.max_prefix_len()
        && !matches!(prefix.addr(), IpAddr::V6(address) if address.is_unicast_link_local())
}
