//! Undoes what a DHCP client does to Berth's ENIs.
//!
//! Cloud images configure every new ENI. The node then has an address that Berth gives to a pod, and routes that lead its own packets to
//! the wrong ENI.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use tracing::warn;

use super::{Node, terway};
use crate::kernel::foreign::LOCAL_TABLE;
use crate::kernel::{Item, Kernel, Link, MAIN, set, setting};
use crate::{Error, Mac};

impl Node {
    /// Clears these ENIs, and all that have pods. A failure on one does not spare the others.
    pub fn clear_enis(&self, mut macs: BTreeSet<Mac>) -> Result<(), Error> {
        macs.extend(self.requests().filter_map(|one| one.mode.eni_on_node()));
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
        // At once: with a link's last IPv4 address the kernel removes all its routes, also when a lease expires.
        for route in routes {
            kernel.add(route)?;
        }
        for network in leases {
            warn!(link = eni.name, %network, "removed an address that another program added to one of Berth's ENIs. Stop that program from \
                configuring secondary ENIs: on Alibaba Cloud Linux run `systemctl disable --now eni.service`; elsewhere check NetworkManager \
                or the DHCP client");
        }
        if setting(&format!("ipv6/conf/{}/accept_ra", eni.name)).is_some() {
            kernel.add(&set("ipv6/conf", &eni.name, "accept_ra", "0"))?;
        }
        // Other tables serve rules for the ENI's addresses. They mislead Berth's pods, but another main plugin may need them.
        let has_pods = self
            .requests()
            .any(|one| one.mode.eni() == Some(eni.mac) && !one.vlan_only);
        // Terway's pods need its table until they are adopted.
        let spared = [LOCAL_TABLE, terway::TABLES + eni.index];
        kernel.remove_foreign_routes(eni.index, |table, to| {
            is_network(to) && (table == MAIN || has_pods && !spared.contains(&table))
        })
    }

    fn is_configured_uplink(&self, eni: &Link, leases: &[IpNet]) -> bool {
        let mut names = self
            .requests()
            .flat_map(|one| &one.uplink)
            .chain(&self.settings.uplink);
        names.any(|name| *name == eni.name)
            || leases
                .iter()
                .any(|lease| self.settings.node_ips.contains(&lease.addr()))
    }

    /// A link that is down can have none.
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

/// Terway's copy of the node's address is none. It does no harm, and Terway's pods would lose their routes with it.
fn leases(all: &[(u32, IpNet)], eni: &Link) -> Vec<IpNet> {
    let is_copy = |one: IpNet| {
        !is_network(one)
            && all
                .iter()
                .any(|(link, own)| *link != eni.index && own.addr() == one.addr())
    };
    let own = all
        .iter()
        .filter(|(link, one)| *link == eni.index && !is_copy(*one));
    own.map(|(_, one)| *one).collect()
}

/// Neither a single address nor IPv6's link-local prefix, which every link has.
fn is_network(prefix: IpNet) -> bool {
    prefix.prefix_len() < prefix.max_prefix_len()
        && !matches!(prefix.addr(), IpAddr::V6(address) if address.is_unicast_link_local())
}
