//! What an attachment needs on the node and in the pod. Pure: ADD adds these sets, CHECK compares them, DEL removes them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

pub use crate::kernel::POD_TABLE;
use crate::kernel::{IPV6_MTU_MIN, Item, Link, MAIN, MARK, Mark, Selector, VIA_POD_MARK, set};
use crate::model::attachment::{Address, Attachment, GATEWAY_IPV4, Mode, Request, node_hop};
use crate::pods::eni_marks;

/// Priorities of rules; `TO_POD` and `FROM_POD` are Terway's.
const BACK_TO_POD: u32 = 510;
const VIA_OWN_GROUPS: u32 = 511;
pub const TO_POD: u32 = 512;
const VIA_POD: u32 = 1000;
pub const BY_ENI: u32 = 2047;
const FROM_POD: u32 = 2048;
/// The table of the node's shared pods. A link's table is this plus its index.
pub const TABLES: u32 = 98_000;
/// IPv6's default. IPv4 routes have it too, so that a pod's own routes can go before or behind them.
pub const METRIC: u32 = 1024;
/// Behind any route that the node has for the pods' subnet.
const SUBNET_METRIC: u32 = 9_800;

pub type Items = BTreeSet<Item>;

/// The links of an attachment on the node; none = it has none, or the link is gone.
#[derive(Clone, Debug, Default)]
pub struct NodeLinks {
    pub veth: Option<Link>,
    pub eni: Option<Link>,
    pub uplink: Option<Link>,
    /// False if the kernel was booted without it.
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
        // Also for a pod without IPv6, which could else make itself the node's router.
        items.insert(set("ipv6/conf", &veth.name, "accept_ra", "0"));
    }
    if let Some(eni) = links.eni.as_ref().filter(|eni| eni.mtu < attachment.mtu) {
        let (link, mtu) = (eni.index, attachment.mtu);
        items.insert(Item::Mtu { link, mtu });
    }
    for address in &attachment.request.addresses {
        let ip = address.address.addr();
        if let Some(veth) = &links.veth {
            to_pod(&mut items, attachment, ip, veth);
            let request = &attachment.request;
            if request.mode.direct().is_some() && (links.enforces_policies || request.can_detour) {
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
            // It saves each packet two lookups, and beats a route from an outdated state of the cluster.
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
    // Both sides use ARP and ND, because later plugins and virtual machines change the pod's MAC, or move its address elsewhere.
    let gateway = Item::Address {
        link,
        address: node_hop(address),
    };
    if unwanted_gateway(attachment, veth).as_ref() != Some(&gateway) {
        items.insert(gateway);
    }
    forwarding(items, address.is_ipv6(), veth);
    if address.is_ipv6() {
        enable_ipv6(items, veth);
    } else {
        items.insert(set("ipv4/conf", &veth.name, "rp_filter", "1"));
        items.insert(set("ipv4/conf", &veth.name, "arp_ignore", "0"));
        if !attachment.request.host_ports.is_empty() {
            items.insert(set("ipv4/conf", &veth.name, "route_localnet", "1"));
        }
    }
    if attachment.request.mode.direct().is_some() {
        if address.is_ipv4() {
            // Else the reverse-path filter drops what a Service leads to a shared pod here: the way back seems to be that pod's ENI.
            items.insert(set("ipv4/conf", &veth.name, "src_valid_mark", "1"));
        }
        // The node's packets to the pod get this source, and the pod routes it back by the side link.
        items.extend(
            node_address(attachment, address).map(|address| Item::Address { link, address }),
        );
    }
}

/// A side link must not have the IPv4 gateway, which earlier releases gave it. With `route_localnet`, which kube-proxy sets, the node would
/// send probes and ARP requests from that address, and the pod's way there is its ENI. The pod has a permanent neighbour instead.
pub fn unwanted_gateway(attachment: &Attachment, veth: &Link) -> Option<Item> {
    let (link, address) = (veth.index, GATEWAY_IPV4.into());
    attachment.request.mode.direct()?;
    node_address(attachment, address).map(|_| Item::Address { link, address })
}

/// The way of [`crate::pods::detour`].
fn via_pod(items: &mut Items, request: &Request, address: IpAddr, veth: &Link) {
    let (everywhere, table) = (IpNet::new_assert(address, 0).trunc(), TABLES + veth.index);
    let mark = Mark::with(VIA_POD_MARK);
    // A pod's own groups also judge its calls to the node's shared pods, so its rule precedes theirs.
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
        // An answer has the backend's source, and a backend on this node has such a rule too. Only IPVS' packets have no input link.
        let selector = Selector::SideLink {
            is_ipv6: address.is_ipv6(),
            mac: request.node_mac(),
            mark,
        };
        items.insert(rule(BACK_TO_POD, selector, table));
    }
    via(items, everywhere, address, veth.index, (table, METRIC));
}

fn shared(items: &mut Items, address: &Address, links: &NodeLinks) {
    let ip = address.address.addr();
    // One rule for all pods: the kernel tries rules one by one, for every packet.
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
        let (is_ipv6, mark) = (ip.is_ipv6(), Mark::exactly(eni_marks::mark(eni.index)));
        items.insert(rule(
            BY_ENI,
            Selector::Marked { is_ipv6, mark },
            TABLES + eni.index,
        ));
        if !is_ipv6 {
            // The reverse-path filter looks up the way from the pod, and without the mark it would try all pods' rules.
            items.insert(set("ipv4/conf", &eni.name, "src_valid_mark", "1"));
        }
    }
    for link in links.eni.iter().chain(&links.uplink) {
        forwarding(items, ip.is_ipv6(), link);
    }
    if ip.is_ipv4() {
        // A packet for a host port comes in by the uplink, while the way back from the pod seems to be its ENI.
        let both = links.eni.iter().chain(&links.uplink);
        items.extend(both.map(|link| set("ipv4/conf", &link.name, "rp_filter", "2")));
    }
}

fn routed(items: &mut Items, address: &Address, uplink: &Link) {
    items.insert(subnet(address.address, uplink));
    proxy(items, address.address.addr(), uplink);
}

/// The node answers ARP or ND for the address on this link.
pub fn proxy(items: &mut Items, ip: IpAddr, link: &Link) {
    items.insert(Item::Proxy {
        link: link.index,
        address: ip,
    });
    forwarding(items, ip.is_ipv6(), link);
    // By default the kernel delays a proxy's answer by up to 0.8 s.
    if ip.is_ipv6() {
        items.extend([
            set("ipv6/neigh", &link.name, "proxy_delay", "0"),
            set("ipv6/conf", &link.name, "proxy_ndp", "1"),
        ]);
        // Neighbours confirm an entry by unicast, which the kernel would forward without this.
        items.insert(set("ipv6/conf", "all", "proxy_ndp", "1"));
    } else {
        items.insert(set("ipv4/neigh", &link.name, "proxy_delay", "0"));
    }
}

/// Other nodes' pods are on the uplink.
pub fn subnet(subnet: IpNet, uplink: &Link) -> Item {
    on_link(subnet.trunc(), uplink.index, MAIN, SUBNET_METRIC)
}

/// `veth`: the pod's end, which is `own` unless that bypasses the node.
pub fn in_pod(attachment: &Attachment, own: &Link, veth: Option<&Link>) -> Items {
    let request = &attachment.request;
    let is_first = request.owner.is_first();
    let usual = METRIC
        + if is_first && !request.vlan_only {
            0
        } else {
            own.index
        };
    let mut items = Items::new();
    for address in &request.addresses {
        let (ip, hop) = (address.address.addr(), request.next_hop(address));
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
            // A new namespace inherits the node's values, with which the pod might not answer the node's ARP.
            items.extend(["all", &own.name].map(|link| set("ipv4/conf", link, "arp_ignore", "0")));
        }
        if ip.is_ipv4() {
            // `sbr`, Multus, Kata and KubeVirt add routes through the gateway without `onlink`.
            items.insert(on_link(hop.into(), own.index, MAIN, usual));
        }
        for route in request
            .routes
            .iter()
            .filter(|route| !route.via_node && is_like(route.to.addr(), ip))
        {
            let metric = if route.metric == 0 {
                usual
            } else {
                route.metric
            };
            for to in destinations(request, route.to, address) {
                via(&mut items, to, hop, own.index, (MAIN, metric));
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

/// Another main plugin adds routes to the same destination and to the subnet later. Their halves are more specific, so they win.
fn destinations(request: &Request, to: IpNet, address: &Address) -> Vec<IpNet> {
    if !request.vlan_only {
        return vec![to];
    }
    let halves = |whole: IpNet| whole.subnets(whole.prefix_len() + 1).into_iter().flatten();
    halves(to).chain(halves(address.address.trunc())).collect()
}

fn to_node(items: &mut Items, attachment: &Attachment, address: IpAddr, veth: &Link) {
    let (request, link, hop) = (&attachment.request, veth.index, node_hop(address));
    items.extend([
        Item::Up { link },
        // The node answers no ARP for it on a side link, nor with `arp_ignore` 2 on all links.
        Item::Neighbour {
            link,
            address: hop,
            mac: request.node_mac(),
        },
    ]);
    if !request.owner.is_first() {
        return;
    }
    if address.is_ipv6() {
        enable_ipv6(items, veth);
    }
    // On a side link too: else the kernel may take the source from another interface of the pod.
    items.insert(Item::Address { link, address });
    let routes = request
        .routes
        .iter()
        .filter(|route| route.via_node && is_like(route.to.addr(), address));
    // Pods stay reachable if another interface takes the default route.
    let subnets = request.addresses.iter().map(|own| own.address.trunc());
    let subnets = subnets.filter(|own| request.mode == Mode::Overlay && own.contains(&address));
    for to in routes
        .map(|route| route.to)
        .chain(subnets)
        .chain(node_address(attachment, address).map(IpNet::from))
    {
        via(items, to, hop, link, (MAIN, METRIC));
    }
}

/// Packets with [`MARK`] go on to the node's other rules, such as a VPN's.
pub fn unmarked_from(pods: IpNet) -> Selector {
    Selector::FromMarked(pods, Mark::without(MARK))
}

/// Everything from this source leaves by this link.
fn by_source(items: &mut Items, source: Selector, gateway: IpAddr, link: u32) {
    let everywhere = IpNet::new_assert(gateway, 0).trunc();
    items.insert(rule(FROM_POD, source, TABLES + link));
    via(items, everywhere, gateway, link, (TABLES + link, METRIC));
}

fn via(items: &mut Items, to: IpNet, gateway: IpAddr, link: u32, (table, metric): (u32, u32)) {
    // IPv6 refuses `onlink` if another link has a route to the gateway.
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

/// Usable at once, and configured by nobody else.
pub fn enable_ipv6(items: &mut Items, link: &Link) {
    items.extend(
        ["accept_dad", "accept_ra", "disable_ipv6"]
            .map(|key| set("ipv6/conf", &link.name, key, "0")),
    );
}

/// IPv4 looks at the input link's own setting, which sysctl files may have turned off.
pub fn forwarding(items: &mut Items, is_ipv6: bool, link: &Link) {
    match is_ipv6 {
        true => items.extend([set("ipv6/conf", "all", "forwarding", "1")]),
        false => {
            items.extend(["all", &link.name].map(|link| set("ipv4/conf", link, "forwarding", "1")))
        }
    }
}

fn node_address(attachment: &Attachment, like: IpAddr) -> Option<IpAddr> {
    attachment
        .node_addresses
        .iter()
        .copied()
        .find(|own| is_like(*own, like))
}

pub fn is_like(one: IpAddr, other: IpAddr) -> bool {
    one.is_ipv6() == other.is_ipv6()
}

impl Request {
    /// Whether the item draws the packets of a guest that may still run on another node.
    pub(crate) fn defers(&self, item: &Item) -> bool {
        self.is_standby && self.ips().any(|address| item.is_for(address))
    }
}

#[cfg(test)]
mod tests;
