//! Makes the node reply to ARP and IPv6 neighbour discovery (ND) requests for addresses that it
//! routes elsewhere. This uses the kernel's proxy neighbour entries.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::host::uplink;
use crate::kernel::{Item, Kernel, Link, MAIN, Protocol};
use crate::pods::plan::{self, Items};
use crate::pods::survey;
use crate::{Error, Outside, Settings, Uplink};

/// A network interface on which the node can reply to ARP and ND requests for pod addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface(Link);

impl Interface {
    /// Finds the interface on which the node announces `subnet` by ARP and ND. `all` holds the
    /// announcement settings of every subnet.
    pub fn for_subnet(
        settings: &Settings,
        all: &BTreeMap<IpNet, Outside>,
        subnet: IpNet,
    ) -> Result<Self, Error> {
        let kernel = &mut Kernel::open()?;
        let link = find_link(kernel, settings, all, subnet)?;
        let is_on_link_in_subnet =
            |(at, own): &(u32, IpNet)| *at == link.index && survey::overlap(*own, subnet);
        // The interface must have an address in the subnet or be the uplink. Otherwise the pods'
        // replies would leave through a different interface.
        if kernel.addresses()?.iter().any(is_on_link_in_subnet)
            || link.index == Uplink::find(settings)?.link.index
        {
            return Ok(Self(link));
        }
        Err(Error::Config(format!(
            "{subnet} is announced on interface {}, but this node has no address in that network there; bring the interface up with \
             such an address, or keep the vSwitch's pods on other nodes with a nodeSelector",
            link.name
        )))
    }

    pub fn name(&self) -> &str {
        &self.0.name
    }

    pub fn index(&self) -> u32 {
        self.0.index
    }

    pub fn is_up(&self) -> bool {
        self.0.is_up
    }

    /// Returns true if the interface is up and has a carrier, so that it can send and receive.
    pub fn has_carrier(&self) -> bool {
        self.0.is_active
    }

    /// Returns the interface's addresses of global scope, with their prefix lengths.
    pub fn networks(&self) -> Result<Vec<IpNet>, Error> {
        let all = Kernel::open()?.addresses()?.into_iter();
        let own = all.filter(|(link, _)| *link == self.0.index);
        Ok(own.map(|(_, network)| network).collect())
    }

    /// Returns the gateways of the node's default routes that use this interface.
    pub fn gateways(&self) -> Result<Vec<IpAddr>, Error> {
        let all = Kernel::open()?.default_routes().into_iter();
        let own = all.filter(|way| way.link == self.0.index);
        Ok(own.filter_map(|way| way.gateway).collect())
    }

    pub fn check_up(&self) -> Result<(), Error> {
        let name = self.name();
        if self.is_up() {
            Ok(())
        } else {
            Err(Error::Config(format!(
                "interface {name}, on which pods' addresses are announced, is down; run `ip link set {name} up` on the node"
            )))
        }
    }
}

/// Chooses the interface on which to announce `subnet`. In order of preference, this is:
/// - the interface named in the vSwitch's settings,
/// - an interface whose network overlaps the vSwitch's IPv4 or IPv6 range, or
/// - the node's uplink.
fn find_link(
    kernel: &mut Kernel,
    settings: &Settings,
    all: &BTreeMap<IpNet, Outside>,
    subnet: IpNet,
) -> Result<Link, Error> {
    let own = kernel.addresses()?;
    let outside = all.get(&subnet);
    let vswitch = outside.map_or("", |config| &config.vswitch);
    if let Some(name) = outside.and_then(|config| config.interface.as_ref()) {
        return uplink::find_by_name(kernel, name, &own)?.ok_or_else(|| {
            Error::Config(format!(
                "vSwitch {vswitch} is announced on interface {name:?}, but this node has no such interface; add it to the node, or keep \
                 the vSwitch's pods on other nodes with a nodeSelector"
            ))
        });
    }
    let siblings = all.iter().filter(|(_, config)| config.vswitch == vswitch);
    for cidr in std::iter::once(subnet).chain(siblings.map(|(cidr, _)| *cidr)) {
        if let Some((index, _)) = own.iter().find(|(_, own)| survey::overlap(*own, cidr))
            && let Some(link) = kernel.link_at(*index)?
        {
            return Ok(link);
        }
    }
    Ok(Uplink::choose(kernel, settings, settings.uplink.as_deref())?.link)
}

/// Makes the node reply to ARP and ND requests for exactly the addresses in `wanted`, by adding and
/// removing proxy neighbour entries. The kernel keeps replying even if the agent stops. Returns the
/// addresses for which an entry was added.
pub fn set_proxies(wanted: &BTreeMap<IpAddr, Interface>) -> Result<BTreeSet<IpAddr>, Error> {
    let mut kernel = Kernel::open_as(Protocol::Announce)?;
    let mut items = Items::new();
    for (address, Interface(link)) in wanted {
        plan::proxy(&mut items, *address, link);
    }
    let mut present = kernel.proxies()?;
    let mut outcome = Ok(());
    for stale in present.difference(&items) {
        outcome = outcome.and(kernel.remove(stale));
    }
    // A pod in routed mode already has a proxy entry on the uplink, and the kernel cannot store an
    // identical entry twice. So treat those pods' entries as present too.
    present.extend(Kernel::open()?.proxies()?);
    let mut added = BTreeSet::new();
    for item in items.difference(&present) {
        outcome = outcome.and(kernel.add(item));
        if let Item::Proxy { address, .. } = item {
            added.insert(*address);
        }
    }
    outcome.map(|()| added)
}

/// Returns the announced addresses for which the kernel answers ARP and ND requests now.
pub fn proxied_addresses() -> Result<BTreeSet<IpAddr>, Error> {
    let entries = Kernel::open_as(Protocol::Announce)?.proxies()?.into_iter();
    let addresses = entries.filter_map(|entry| match entry {
        Item::Proxy { address, .. } => Some(address),
        _ => None,
    });
    Ok(addresses.collect())
}

/// Returns the addresses that the node routes to its local pods. Each of these routes disappears
/// with its pod's sandbox.
pub fn routed_addresses() -> Result<BTreeSet<IpAddr>, Error> {
    let routes = Kernel::open()?.routes(|_| true)?.into_iter();
    let hosts = routes.filter_map(|route| match route {
        Item::Route {
            to, table: MAIN, ..
        } if to.prefix_len() == to.max_prefix_len() => Some(to.addr()),
        _ => None,
    });
    Ok(hosts.collect())
}

/// Returns the node's own addresses of global scope, with their prefix lengths.
pub fn node_networks() -> Result<Vec<IpNet>, Error> {
    let all = Kernel::open()?.addresses()?.into_iter();
    Ok(all.map(|(_, network)| network).collect())
}

/// Returns true if `subnet` overlaps any of the node's `networks`.
pub fn is_in_networks(subnet: IpNet, networks: &[IpNet]) -> bool {
    networks.iter().any(|own| survey::overlap(*own, subnet))
}

/// Stops the node from answering ARP and ND requests for announced addresses, by removing their
/// proxy entries. The addresses in `kept` are left alone.
pub fn retain(kept: &BTreeSet<IpAddr>) -> Result<(), Error> {
    let mut kernel = Kernel::open_as(Protocol::Announce)?;
    let mut entries = kernel.proxies()?;
    entries.retain(|entry| !kept.iter().any(|address| entry.is_for(*address)));
    entries.iter().try_for_each(|entry| kernel.remove(entry))
}

/// Returns the gateway addresses of the node's default routes.
pub fn routers() -> Result<Vec<IpAddr>, Error> {
    let ways = Kernel::open()?.default_routes().into_iter();
    Ok(ways.filter_map(|way| way.gateway).collect())
}
