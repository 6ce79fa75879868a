//! Computes the addresses, routes, rules and sysctls that a pod's interface needs on the node and
//! inside the pod. CNI ADD installs these items, CHECK compares them with the kernel, and DEL
//! removes them. This module does no I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

pub use crate::kernel::POD_TABLE;
use crate::kernel::{
    GUARD_MARK, IPV6_MTU_MIN, Item, Link, LinkName, MAIN, MARK, Mark, Selector, VIA_POD_MARK,
    link_sysctl,
};
use crate::model::attachment::{Address, Attachment, GATEWAY_IPV4, Mode, Request, gateway_for};
use crate::pods::eni_marks;

/// The priority of the routing rules that match marked Service packets by the veth on which they
/// arrive, and send them back through that same veth.
const BACK_TO_POD: u32 = 510;
/// The priority of the routing rules that send a pod's marked Service connections back through that
/// pod, if the pod has its own security groups. Unlike the rules at `VIA_POD`, these must come
/// before `TO_POD`.
const VIA_OWN_GROUPS: u32 = 511;
/// The priority of the routing rule for packets to local pods on shared ENIs. Terway uses the same
/// priority.
pub const TO_POD: u32 = 512;
/// The priority of the routing rules that send a pod's marked Service connections back through that
/// pod, so that they leave through its ENI.
const VIA_POD: u32 = 1000;
/// The priority of the routing rules that select an ENI by the packet's mark.
pub const BY_ENI: u32 = 2047;
/// The priority of the routing rules that select an interface by the pod's source address. Terway
/// uses the same priority.
const FROM_POD: u32 = 2048;
/// The routing table for local pods on shared ENIs. Each interface also has its own table, whose
/// number is this constant plus the interface's index.
pub const TABLES: u32 = 98_000;
/// The metric of Berth's routes, which is the default for IPv6. IPv4 routes use it too, so that a
/// pod can add its own routes with a higher or a lower preference.
pub const METRIC: u32 = 1024;
/// The metric of the route to the pods' subnet. It is high, so that any route that the node already
/// has for that subnet takes precedence.
const SUBNET_METRIC: u32 = 9_800;

pub type Items = BTreeSet<Item>;

/// The node-side interfaces of an attachment. A field is `None` if the attachment has no such
/// interface, or if the interface is gone.
#[derive(Clone, Debug, Default)]
pub struct NodeLinks {
    pub veth: Option<Link>,
    pub eni: Option<Link>,
    pub uplink: Option<Link>,
    /// False if the kernel was booted with IPv6 disabled.
    pub has_ipv6: bool,
    pub enforces_policies: bool,
}

pub fn on_node(attachment: &Attachment, links: &NodeLinks) -> Items {
    let mut items = Items::new();
    if let Some(veth) = links
        .veth
        .as_ref()
        .filter(|veth| links.has_ipv6 && veth.mtu >= IPV6_MTU_MIN)
    {
        // Ignore router advertisements even from a pod without an IPv6 address. Otherwise that pod
        // could make itself the node's router.
        items.insert(link_sysctl("ipv6/conf", &veth.name, "accept_ra", "0"));
    }
    if let Some(eni) = links.eni.as_ref().filter(|eni| eni.mtu < attachment.mtu) {
        let link = eni.index;
        let mtu = attachment.mtu;
        items.insert(Item::Mtu { link, mtu });
    }
    for address in &attachment.request.addresses {
        let ip = address.address.addr();
        if let Some(veth) = &links.veth {
            to_pod(&mut items, attachment, ip, veth);
            let request = &attachment.request;
            if request.mode.direct_mac().is_some()
                && (links.enforces_policies || request.can_detour)
            {
                via_pod(&mut items, request, ip, veth);
            }
        }
        if let Some(eni) = &links.eni {
            items.insert(Item::Up { link: eni.index });
            if ip.is_ipv6() {
                enable_ipv6(&mut items, eni);
            }
        }
        match (attachment.request.mode, &links.uplink) {
            (Mode::Shared(_), _) => shared(&mut items, address, links),
            (Mode::Routed, Some(uplink)) => routed(&mut items, address, uplink),
            // Also add the pod's route to the overlay's table, which saves two lookups per packet.
            // The route has a lower metric than the overlay's routes. So it wins if an outdated
            // cluster state still places the address on another node.
            (Mode::Overlay, _) => items.extend(
                links
                    .veth
                    .iter()
                    .map(|veth| on_link(ip.into(), veth.index, POD_TABLE, METRIC / 2)),
            ),
            _ => {}
        }
    }
    items
}

fn to_pod(items: &mut Items, attachment: &Attachment, address: IpAddr, veth: &Link) {
    let link = veth.index;
    items.extend([
        Item::Up { link },
        on_link(address.into(), link, MAIN, METRIC),
    ]);
    // Give the veth the gateway address, so that the node and the pod can find each other by ARP
    // and ND. Static neighbour entries would not be reliable. Later CNI plugins and virtual
    // machines may change the pod's MAC address, or move its IP address to another interface.
    if address.is_ipv6() || !omits_ipv4_gateway(attachment) {
        items.insert(Item::Address {
            link,
            address: gateway_for(address),
        });
    }
    forwarding(items, address.is_ipv6(), veth);
    if address.is_ipv6() {
        enable_ipv6(items, veth);
    } else {
        items.insert(link_sysctl("ipv4/conf", &veth.name, "rp_filter", "1"));
        items.insert(link_sysctl("ipv4/conf", &veth.name, "arp_ignore", "0"));
        if !attachment.request.host_ports.is_empty() {
            items.insert(link_sysctl("ipv4/conf", &veth.name, "route_localnet", "1"));
        }
    }
    if attachment.request.mode.direct_mac().is_some() {
        if address.is_ipv4() {
            // Make the reverse-path filter take the packet's mark into account. Otherwise it drops
            // Service traffic to a local pod on a shared ENI, because the route back appears to use
            // that ENI.
            items.insert(link_sysctl("ipv4/conf", &veth.name, "src_valid_mark", "1"));
        }
        // Put the node's address on the veth. The node's packets to the pod then use it as their
        // source, and the pod routes the replies back through this veth.
        items.extend(
            node_address(attachment, address).map(|address| Item::Address { link, address }),
        );
    }
}

/// Returns true if the pod's veth must not have the IPv4 gateway address.
///
/// This applies to the extra veth of a pod that has a direct interface to the VPC. kube-proxy sets
/// `route_localnet`, so the node would use the gateway address as the source of its probes and ARP
/// requests. The pod would then send its replies through its ENI, where they would not reach the
/// node. Instead, the pod gets a permanent neighbour entry for the gateway.
fn omits_ipv4_gateway(attachment: &Attachment) -> bool {
    attachment.request.mode.direct_mac().is_some()
        && node_address(attachment, GATEWAY_IPV4.into()).is_some()
}

/// Adds the routing rules and the route that send a pod's Service connections back through the pod.
/// See [`crate::pods::detour`].
fn via_pod(items: &mut Items, request: &Request, address: IpAddr, veth: &Link) {
    let everywhere = IpNet::new_assert(address, 0).trunc();
    let table = TABLES + veth.index;
    let mark = Mark::with(VIA_POD_MARK);
    // A pod's own security groups must also apply to its connections to local pods on shared ENIs.
    // So its rule must come before the rule for those pods.
    let priority = if request.has_own_groups && request.can_detour {
        VIA_OWN_GROUPS
    } else {
        VIA_POD
    };
    items.insert(rule(
        priority,
        Selector::FromMarked(address.into(), mark),
        table,
    ));
    if request.can_detour {
        // Also select the pod's table by input interface. A reply has the backend's address as its
        // source. If the backend is on this node too, the reply would otherwise match the backend's
        // own source rule. The source rule above is still needed for packets from IPVS, which have
        // no input interface.
        let selector = Selector::Input {
            from: everywhere,
            link: LinkName::new(&veth.name),
            mark,
        };
        items.insert(rule(BACK_TO_POD, selector, table));
    }
    via(items, everywhere, address, veth.index, table, METRIC);
}

fn shared(items: &mut Items, address: &Address, links: &NodeLinks) {
    let ip = address.address.addr();
    // Use a single rule and table for all local pods, because the kernel evaluates routing rules
    // one by one for every packet.
    items.insert(rule(
        TO_POD,
        Selector::All {
            is_ipv6: ip.is_ipv6(),
        },
        TABLES,
    ));
    items.extend(
        links
            .veth
            .iter()
            .map(|veth| on_link(ip.into(), veth.index, TABLES, METRIC)),
    );
    if let (Some(eni), Some(gateway)) = (&links.eni, address.gateway) {
        by_source(items, unmarked_from(ip.into()), gateway, eni.index);
        let is_ipv6 = ip.is_ipv6();
        let mark = Mark {
            value: eni_marks::mark(eni.index),
            mask: !GUARD_MARK,
        };
        items.insert(rule(
            BY_ENI,
            Selector::Marked { is_ipv6, mark },
            TABLES + eni.index,
        ));
        if !is_ipv6 {
            // Make the reverse-path filter take the packet's mark into account. The filter looks up
            // the route that the pod's reply would take. Without the mark, that lookup would have
            // to evaluate every pod's rule.
            items.insert(link_sysctl("ipv4/conf", &eni.name, "src_valid_mark", "1"));
        }
    }
    for link in links.eni.iter().chain(&links.uplink) {
        forwarding(items, ip.is_ipv6(), link);
    }
    if ip.is_ipv4() {
        // Use loose reverse-path filtering. A packet for a host port arrives on the uplink, while
        // the route back from the pod points to its ENI.
        let both = links.eni.iter().chain(&links.uplink);
        items.extend(both.map(|link| link_sysctl("ipv4/conf", &link.name, "rp_filter", "2")));
    }
}

fn routed(items: &mut Items, address: &Address, uplink: &Link) {
    items.insert(subnet(address.address, uplink));
    proxy(items, address.address.addr(), uplink);
}

/// Adds the proxy entry and the sysctls that make the node reply to ARP or ND requests for `ip` on
/// `link`.
pub fn proxy(items: &mut Items, ip: IpAddr, link: &Link) {
    items.insert(Item::Proxy {
        link: link.index,
        address: ip,
    });
    forwarding(items, ip.is_ipv6(), link);
    // Disable the delay of proxy replies, which is up to 0.8 s by default.
    if ip.is_ipv6() {
        items.extend([
            link_sysctl("ipv6/neigh", &link.name, "proxy_delay", "0"),
            link_sysctl("ipv6/conf", &link.name, "proxy_ndp", "1"),
        ]);
        // Also enable `proxy_ndp` globally. Neighbours confirm an entry with a unicast request,
        // which the kernel would otherwise forward instead of answering.
        items.insert(link_sysctl("ipv6/conf", "all", "proxy_ndp", "1"));
    } else {
        items.insert(link_sysctl("ipv4/neigh", &link.name, "proxy_delay", "0"));
    }
}

/// Returns the route that sends packets for other nodes' pods in `subnet` directly out of the
/// uplink.
pub fn subnet(subnet: IpNet, uplink: &Link) -> Item {
    on_link(subnet.trunc(), uplink.index, MAIN, SUBNET_METRIC)
}

/// Returns the items to configure inside the pod. `own` is the pod's interface, and `veth` is the
/// pod's end of its veth. They are the same interface, unless the pod's traffic bypasses the node.
pub fn in_pod(attachment: &Attachment, own: &Link, veth: Option<&Link>) -> Items {
    let request = &attachment.request;
    let is_first = request.owner.is_primary();
    let usual = METRIC
        + if is_first && !request.vlan_only {
            0
        } else {
            own.index
        };
    let mut items = Items::new();
    for address in &request.addresses {
        let ip = address.address.addr();
        let hop = request.next_hop(address);
        items.extend([
            Item::Up { link: own.index },
            Item::Address {
                link: own.index,
                address: ip,
            },
        ]);
        if ip.is_ipv6() {
            enable_ipv6(&mut items, own);
        } else {
            // Reset `arp_ignore`. A new namespace inherits the node's value, which might keep the
            // pod from answering the node's ARP requests.
            items.extend(
                ["all", &own.name].map(|link| link_sysctl("ipv4/conf", link, "arp_ignore", "0")),
            );
        }
        if ip.is_ipv4() {
            // Add a direct route to the gateway. `sbr`, Multus, Kata and KubeVirt need it, because
            // they add routes through the gateway without the `onlink` flag.
            items.insert(on_link(hop.into(), own.index, MAIN, usual));
        }
        for route in request
            .routes
            .iter()
            .filter(|route| !route.via_node && is_same_family(route.to.addr(), ip))
        {
            let metric = if route.metric == 0 {
                usual
            } else {
                route.metric
            };
            for to in destinations(request, route.to, address) {
                via(&mut items, to, hop, own.index, MAIN, metric);
            }
        }
        if !is_first {
            by_source(&mut items, Selector::From(ip.into()), hop, own.index);
        }
        if let Some(veth) = veth {
            to_node(&mut items, attachment, ip, veth);
        }
    }
    items
}

/// Returns the destinations to install for one of the pod's routes. Normally this is just `to`.
///
/// If another CNI plugin owns the pod's main interface, it later adds its own routes to `to` and to
/// the pod's subnet. Berth then splits each of these two prefixes into halves. The halves are more
/// specific, so they take precedence over that plugin's routes.
fn destinations(request: &Request, to: IpNet, address: &Address) -> Vec<IpNet> {
    if !request.vlan_only {
        return vec![to];
    }
    let halves = |whole: IpNet| whole.subnets(whole.prefix_len() + 1).into_iter().flatten();
    halves(to).chain(halves(address.address.trunc())).collect()
}

fn to_node(items: &mut Items, attachment: &Attachment, address: IpAddr, veth: &Link) {
    let request = &attachment.request;
    let link = veth.index;
    let hop = gateway_for(address);
    items.extend([
        Item::Up { link },
        // Add a permanent neighbour entry for the gateway, because the node does not always answer
        // ARP requests for it. The node never answers on the extra veth of a pod with a direct
        // interface. It also stays silent on other veths if `arp_ignore` is 2 for all interfaces.
        Item::Neighbour {
            link,
            address: hop,
            mac: request.node_mac(),
        },
    ]);
    if !request.owner.is_primary() {
        return;
    }
    if address.is_ipv6() {
        enable_ipv6(items, veth);
    }
    // Put the pod's address on the veth even if the veth is only an extra link to the node.
    // Otherwise the kernel might choose a source address from another of the pod's interfaces.
    items.insert(Item::Address { link, address });
    let routes = request
        .routes
        .iter()
        .filter(|route| route.via_node && is_same_family(route.to.addr(), address));
    // Add explicit routes to the overlay's subnet, so that other pods stay reachable if another
    // interface takes over the default route.
    let subnets = request
        .addresses
        .iter()
        .map(|own| own.address.trunc())
        .filter(|own| request.mode == Mode::Overlay && own.contains(&address));
    for to in routes
        .map(|route| route.to)
        .chain(subnets)
        .chain(node_address(attachment, address).map(IpNet::from))
    {
        via(items, to, hop, link, MAIN, METRIC);
    }
}

/// Returns a routing rule selector for packets from `pods` that do not have the bit [`MARK`].
/// Marked packets continue to the node's other rules, such as a VPN's.
pub fn unmarked_from(pods: IpNet) -> Selector {
    Selector::FromMarked(pods, Mark::without(MARK))
}

/// Adds a routing rule and a default route that send all packets matching `source` to `gateway`
/// through `link`.
fn by_source(items: &mut Items, source: Selector, gateway: IpAddr, link: u32) {
    let everywhere = IpNet::new_assert(gateway, 0).trunc();
    items.insert(rule(FROM_POD, source, TABLES + link));
    via(items, everywhere, gateway, link, TABLES + link, METRIC);
}

fn via(items: &mut Items, to: IpNet, gateway: IpAddr, link: u32, table: u32, metric: u32) {
    // For a global IPv6 gateway, add a direct route to it instead of using `onlink`. IPv6 rejects
    // `onlink` if another interface has a route to the gateway.
    if matches!(gateway, IpAddr::V6(gateway) if !gateway.is_unicast_link_local()) {
        items.insert(on_link(gateway.into(), link, table, metric));
    }
    items.insert(Item::Route {
        via: Some(gateway),
        to,
        link,
        table,
        metric,
    });
}

fn on_link(to: IpNet, link: u32, table: u32, metric: u32) -> Item {
    Item::Route {
        via: None,
        to,
        link,
        table,
        metric,
    }
}

pub fn rule(priority: u32, selector: Selector, table: u32) -> Item {
    Item::Rule {
        priority,
        selector,
        table,
    }
}

/// Adds the sysctls that enable IPv6 on an interface. Duplicate address detection is off, so
/// addresses are usable immediately, and router advertisements are ignored.
pub fn enable_ipv6(items: &mut Items, link: &Link) {
    items.extend(
        ["accept_dad", "accept_ra", "disable_ipv6"]
            .map(|key| link_sysctl("ipv6/conf", &link.name, key, "0")),
    );
}

/// Adds the sysctls that enable forwarding.
///
/// For IPv4, forwarding is also enabled on `link` itself. The kernel checks the setting of a
/// packet's input interface, and the node's sysctl files may have turned that off.
pub fn forwarding(items: &mut Items, is_ipv6: bool, link: &Link) {
    if is_ipv6 {
        items.extend([link_sysctl("ipv6/conf", "all", "forwarding", "1")])
    } else {
        items.extend(
            ["all", &link.name].map(|link| link_sysctl("ipv4/conf", link, "forwarding", "1")),
        )
    }
}

fn node_address(attachment: &Attachment, like: IpAddr) -> Option<IpAddr> {
    attachment
        .node_addresses
        .iter()
        .copied()
        .find(|own| is_same_family(*own, like))
}

pub fn is_same_family(first: IpAddr, second: IpAddr) -> bool {
    first.is_ipv6() == second.is_ipv6()
}

impl Request {
    /// Returns true if `item` must not be installed yet, because the pod is the target of a live
    /// migration. The item would attract traffic for a virtual machine that may still be running on
    /// another node.
    pub(crate) fn should_defer(&self, item: &Item) -> bool {
        self.is_standby && self.ips().any(|address| item.is_for(address))
    }
}

#[cfg(test)]
mod tests;
