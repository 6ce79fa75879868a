//! Reads the networks to which the node itself is attached.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::host::bridged::Bridges;
use crate::host::uplink::is_strict;
use crate::kernel::{IPVS_LINK, Kernel, Link};
use crate::{Error, Host, Mac};

/// The networks on all of the node's own interfaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeNetworks {
    pub(crate) all: Vec<Network>,
    /// The gateways of the node's default routes.
    pub(crate) routers: Vec<IpAddr>,
    /// The MAC addresses that this node uses on its LANs. Other nodes use them to recognise this
    /// node in their neighbour caches.
    pub macs: Vec<Mac>,
    /// The node's bridges that connect to other machines.
    pub(crate) bridges: Bridges,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Network {
    /// The node's address in this network, with the network's prefix length.
    pub address: IpNet,
    pub link: String,
    pub kind: LinkKind,
    /// True if the interface uses strict reverse-path filtering.
    pub is_strict: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkKind {
    /// An interface that a default route uses.
    Default,
    /// Any other network card, or a bond, VLAN or bridge on top of one.
    Card,
    /// A bridge for containers or virtual machines, a VPN, or the loopback interface. Other nodes
    /// cannot reach the hosts behind it.
    Private,
}

impl NodeNetworks {
    pub(super) fn read(host: &Host) -> Result<Self, Error> {
        let links = host.links()?;
        let defaults = Kernel::open()?.default_routes();
        let network = |(index, address)| {
            let link = links.iter().find(|link| link.index == index);
            let link = link.filter(|link| !link.is_berths() && link.name != IPVS_LINK)?;
            let kind = if defaults.iter().any(|way| way.link == index) {
                LinkKind::Default
            } else if is_card(link, &links) {
                LinkKind::Card
            } else {
                LinkKind::Private
            };
            let link = link.name.clone();
            Some(Network {
                is_strict: is_strict(&link),
                address,
                link,
                kind,
            })
        };
        let all = Vec::from_iter(host.addresses()?.iter().copied().filter_map(network));
        let leads_out = |link: &&Link| {
            link.is_bridge
                && (is_card(link, &links) || defaults.iter().any(|way| way.link == link.index))
        };
        Ok(Self {
            bridges: Bridges::among(links.iter().filter(leads_out)),
            macs: macs(&all, &links),
            all,
            routers: defaults.iter().filter_map(|way| way.gateway).collect(),
        })
    }

    /// Returns the name of the interface whose network contains `subnet`.
    ///
    /// An interface is ignored if it is private to the node and its network is exactly `subnet`.
    /// Such an interface is the bridge of the node's previous CNI plugin.
    pub fn link_of(&self, subnet: IpNet) -> Option<&str> {
        let holders = self.all.iter().filter(|own| {
            own.address.contains(&subnet)
                && (own.kind != LinkKind::Private || own.address.trunc() != subnet)
        });
        let narrowest = holders.max_by_key(|own| own.address.prefix_len());
        narrowest.map(|own| own.link.as_str())
    }

    /// Returns the networks that the node shares with other machines. Those on the interfaces of
    /// default routes come first.
    pub fn lans(&self) -> Vec<IpNet> {
        let shared = self.all.iter().filter(|own| {
            own.kind != LinkKind::Private && own.address.prefix_len() < own.address.max_prefix_len()
        });
        let ranked = shared.map(|own| (own.kind != LinkKind::Default, own.address.trunc()));
        BTreeSet::from_iter(ranked)
            .into_iter()
            .map(|(_, lan)| lan)
            .collect()
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.all.iter().map(|own| own.address.addr())
    }
}

/// Returns the MAC addresses of the network cards that have an IP address. The members of a bond
/// are included too, because they may send with their own MAC address.
///
/// Pod interfaces and ENIs have no IP address, so adding or removing them does not change the
/// result.
fn macs(networks: &[Network], links: &[Link]) -> Vec<Mac> {
    let is_on_lan = |link: &&Link| {
        let is_its = |own: &Network| own.kind != LinkKind::Private && own.link == link.name;
        networks.iter().any(is_its) || link.is_physical && link.controller.is_some()
    };
    let mut macs = BTreeSet::from_iter(links.iter().filter(is_on_lan).map(|link| link.mac));
    macs.remove(&Mac::default());
    macs.into_iter().collect()
}

/// Returns true if `link` is a network card, or is built on one. A veth can count too, because a
/// node that runs in a container has veths instead of cards.
fn is_card(link: &Link, all: &[Link]) -> bool {
    let is_port = |port: &Link| port.is_physical && port.controller == Some(link.index);
    !link.is_loopback && (link.is_physical || !link.is_stacked || all.iter().any(is_port))
}
