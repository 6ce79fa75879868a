//! Finds the uplink, which is the interface that connects this node to the other nodes, and the
//! node's addresses on it.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::kernel::{IPV6_MTU_MIN, Kernel, Link, read_sysctl};
use crate::{Error, Settings};

/// The interface that connects this node to the other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Uplink {
    pub(crate) link: Link,
    /// The node's addresses: at most one IPv4 and one IPv6 address. The first is the endpoint of
    /// the overlay's tunnel.
    pub addresses: Vec<IpAddr>,
    /// All addresses of global scope on the interface, with their prefix lengths.
    pub(crate) networks: Vec<IpNet>,
    /// True if the interface uses strict reverse-path filtering.
    pub(crate) is_strict: bool,
}

impl Uplink {
    /// Finds the uplink in the calling thread's network namespace.
    pub fn find(settings: &Settings) -> Result<Self, Error> {
        Self::choose(&mut Kernel::open()?, settings, settings.uplink.as_deref())
    }

    /// Chooses the uplink. In order of preference, this is:
    /// - the interface called `name`,
    /// - the interface that has the node's IP address,
    /// - in overlay mode, the interface that leads to Berth's servers, or
    /// - the interface of the default route.
    pub(crate) fn choose(
        kernel: &mut Kernel,
        settings: &Settings,
        name: Option<&str>,
    ) -> Result<Self, Error> {
        let all = kernel.addresses()?;
        let mut own = settings.node_ips.clone();
        if own.is_empty() && name.is_none() && settings.overlay.is_some() {
            let ways = settings.servers.iter().filter(|ip| !ip.is_loopback());
            own.extend(
                ways.filter_map(|ip| kernel.look_up_route(*ip)?.source)
                    .take(1),
            );
        }
        let mut holders = Vec::new();
        for (index, network) in all.iter().filter(|(_, net)| own.contains(&net.addr())) {
            let link = kernel.link_at(*index)?.filter(|link| !link.is_berths());
            holders.extend(link.map(|link| (*network, link)));
        }
        // Ignore configured node addresses that no interface has. Such an address is either
        // outdated, or is the node's external address on the far side of a NAT.
        own.retain(|ip| holders.iter().any(|(network, _)| network.addr() == *ip));
        // Prefer an interface on which the address has a real network prefix. Terway (the previous
        // CNI plugin) copies the node's address to every ENI as a /32 or /128.
        holders.sort_by_key(|(network, _)| network.prefix_len() == network.max_prefix_len());
        let primary = holders
            .into_iter()
            .find(|(network, link)| own.first() == Some(&network.addr()) && !link.is_loopback);
        let link = match (name, primary) {
            (Some(name), _) => find_by_name(kernel, name, &all)?.ok_or_else(|| {
                Error::Config(format!(
                    "the configured uplink is {name:?}, but the node has no such interface; `ip link` lists the node's interfaces"
                ))
            })?,
            (None, Some((_, link))) => link,
            (None, None) => by_default_route(kernel)?,
        };
        if name.is_some() {
            own.retain(|ip| {
                all.iter()
                    .any(|(at, net)| *at == link.index && net.addr() == *ip)
            });
        }
        Ok(Self::new(link, own, &all))
    }

    fn new(link: Link, mut addresses: Vec<IpAddr>, all: &[(u32, IpNet)]) -> Self {
        let on_it = all.iter().filter(|(index, _)| *index == link.index);
        let networks: Vec<IpNet> = on_it.map(|(_, network)| *network).collect();
        let ips = networks.iter().map(IpNet::addr);
        // Fall back to the oldest address of each family, because floating addresses are added
        // later. The kernel lists IPv4 addresses oldest first, and IPv6 addresses newest first.
        addresses.extend(ips.clone().find(IpAddr::is_ipv4));
        addresses.extend(ips.clone().rfind(IpAddr::is_ipv6));
        let mut has_family = [false; 2];
        addresses.retain(|ip| !std::mem::replace(&mut has_family[usize::from(ip.is_ipv6())], true));
        Self {
            is_strict: is_strict(&link.name),
            link,
            addresses,
            networks,
        }
    }

    /// Returns the interface's name, for example "eth0".
    pub fn name(&self) -> &str {
        &self.link.name
    }

    /// Returns the size of the largest packet that a pod can send over the uplink, with or without
    /// VXLAN encapsulation.
    pub fn pod_mtu(&self, is_tunnelled: bool) -> u32 {
        let headers = if self.tunnels_over_ipv6() { 70 } else { 50 };
        self.link
            .mtu
            .saturating_sub(headers * u32::from(is_tunnelled))
    }

    /// Returns the MTU for a pod in the overlay.
    ///
    /// If the tunnel runs over IPv4 and the pod uses IPv6, the result is never below IPv6's minimum
    /// MTU. That works even on a small uplink, because the outer IPv4 packets can be fragmented.
    pub fn overlay_mtu(&self, has_ipv6: bool) -> u32 {
        if self.tunnels_over_ipv6() {
            self.pod_mtu(true)
        } else {
            self.device_mtu(has_ipv6)
        }
    }

    /// Returns the MTU for the VXLAN device.
    ///
    /// If IPv6 is in use, the result is never below IPv6's minimum MTU. With a lower MTU, the
    /// kernel would remove the device's IPv6 routes and neighbours. IPv4 senders are not affected,
    /// because the kernel still tells them the size that fits the uplink.
    pub(crate) fn device_mtu(&self, has_ipv6: bool) -> u32 {
        if has_ipv6 || self.tunnels_over_ipv6() {
            self.pod_mtu(true).max(IPV6_MTU_MIN)
        } else {
            self.pod_mtu(true)
        }
    }

    fn tunnels_over_ipv6(&self) -> bool {
        self.addresses.first().is_some_and(IpAddr::is_ipv6)
    }

    /// Returns true if `address` is in one of the uplink's networks.
    pub fn is_on_link(&self, address: IpAddr) -> bool {
        self.networks
            .iter()
            .any(|network| network.contains(&address))
    }
}

/// Returns true if the interface uses strict reverse-path filtering. The kernel applies the higher
/// of the interface's own setting and the `all` setting.
pub(crate) fn is_strict(link: &str) -> bool {
    let filters = ["all", link].map(|name| read_sysctl(&format!("ipv4/conf/{name}/rp_filter")));
    filters
        .iter()
        .flatten()
        .max()
        .is_some_and(|mode| mode == "1")
}

/// Finds the interface called `name`. If it has no addresses and is a port of a bridge or bond,
/// returns that bridge or bond instead, because the addresses have moved there.
pub(crate) fn find_by_name(
    kernel: &mut Kernel,
    name: &str,
    addresses: &[(u32, IpNet)],
) -> Result<Option<Link>, Error> {
    let mut link = kernel.link(name)?;
    while let Some(port) = &link
        && let Some(controller) = port.controller
        && !addresses.iter().any(|(index, _)| *index == port.index)
    {
        link = kernel.link_at(controller)?;
    }
    Ok(link)
}

fn by_default_route(kernel: &mut Kernel) -> Result<Link, Error> {
    let link = kernel.default_link()?.map(|index| kernel.link_at(index));
    link.transpose()?.flatten().ok_or_else(|| {
        Error::Config("cannot find the interface that leads to the other nodes, because the node has no default route; set \"uplink\" in \
            the CNI configuration or the agent's --uplink (Helm value network.plugin.uplink)".into())
    })
}
