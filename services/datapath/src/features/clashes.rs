//! Detects whether the node's routes or name servers overlap Berth's pod subnets. Berth routes all
//! packets for those subnets to pods, so an overlapping network or name server becomes unreachable.
//! This module changes nothing in the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_conventions::reason::Reason;
use ipnet::IpNet;

use crate::host::in_use;
use crate::host::other_plugin::belongs_to_other_plugin;
use crate::kernel::paths::{NextHop, Paths};
use crate::kernel::{IPVS_LINK, Link, MAIN};
use crate::model::settings::overlap;
use crate::{ClusterState, Error, Host, Outside, PodRanges, Problem, Settings};

/// The maximum number of routes and name servers that one message lists.
const NAMED_MAX: usize = 3;
/// The name prefixes of the bridges that Docker, Podman and libvirt create.
const ENGINE_BRIDGES: [&str; 4] = ["docker", "br-", "podman", "virbr"];
const MOVE: &str = "add a subnet with a free range, set autoAssign=false on this one, restart its workloads one at a time, and delete it \
    (\"Move to another range\" in the manual)";

/// The part of the cluster state that [`Clashes::check`] needs. It is a copy, because the check can
/// take a second and must not hold the state's lock for that long.
#[derive(Debug, Default)]
pub struct Subnets {
    /// The subnets to check. The value is true if routers outside the cluster are expected to have
    /// a route to the subnet.
    compared: BTreeMap<IpNet, bool>,
    /// The CIDRs of the vSwitches (Berth's address pools). With `--pod-cidr`, one subnet in
    /// `compared` can contain several of them.
    vswitches: BTreeSet<IpNet>,
    nodes: BTreeSet<IpAddr>,
}

/// Compares the node's routes and name servers with Berth's subnets.
#[derive(Debug, Default)]
pub struct Clashes {
    /// The addresses of name servers that run in pods with a static address. While such a pod is
    /// being replaced, its address looks unused. We remember the address so that it is not reported
    /// as a clash during that time.
    static_servers: BTreeSet<IpAddr>,
}

/// The way in which an address in one of Berth's subnets is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    Free,
    /// The address belongs to an ordinary pod, or is pre-allocated for one.
    Dynamic,
    Static,
}

/// The result of comparing one route with one subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Harmless,
    /// The route covers a larger network that contains the subnet, such as 10.0.0.0/8 for
    /// 10.1.0.0/16. We cannot tell whether any host behind the route has an address in the subnet.
    Wider,
    Clash,
}

/// Collects the descriptions of overlapping routes and name servers for a message. It keeps only
/// the first [`NAMED_MAX`] in sorted order, so that the message is stable.
#[derive(Default)]
struct Examples {
    named: BTreeSet<String>,
    has_more: bool,
}

impl Use {
    pub fn of(state: &ClusterState, address: IpAddr) -> Self {
        match state.location(address) {
            None => Self::Free,
            Some(location) if location.is_static => Self::Static,
            Some(_) => Self::Dynamic,
        }
    }
}

impl Subnets {
    /// Selects the subnets to check for overlaps. Subnets that are deliberately part of a LAN are
    /// skipped. Subnets of VPCs and of secondary networks are skipped too, because `ranges` does
    /// not list them.
    pub fn new(state: &ClusterState, settings: &Settings, ranges: &PodRanges) -> Self {
        let is_routed = settings.overlay.is_none();
        let is_in_lan = |subnet: &IpNet| {
            let mut lans = state.nodes.values().flat_map(|node| &node.networks);
            if is_routed {
                ranges.shared.contains(subnet) || lans.any(|lan| overlap(*lan, *subnet))
            } else {
                ranges.shared.contains(subnet) && state.outside.contains_key(subnet)
            }
        };
        let is_routable = |subnet: IpNet| {
            let outside = state.outside.get(&subnet);
            is_routed || outside.is_some_and(Outside::is_routable)
        };
        let subnets = ranges.subnets().filter(|subnet| !is_in_lan(subnet));
        Self {
            compared: subnets.map(|it| (it, is_routable(it))).collect(),
            vswitches: state.subnets.keys().copied().collect(),
            nodes: state.node_addresses().collect(),
        }
    }

    fn overlapping(&self, range: IpNet) -> impl Iterator<Item = IpNet> {
        let subnets = self.compared.keys().copied();
        subnets.filter(move |subnet| overlap(*subnet, range))
    }

    /// Judges a route that overlaps `subnet`. `pod_links` are the interfaces that lead to pods.
    fn judge(
        &self,
        subnet: IpNet,
        route: &Paths,
        is_learned: bool,
        pod_links: &BTreeSet<u32>,
    ) -> Verdict {
        let leads_to_pods = |hop: &NextHop| {
            let is_in_cluster = |gateway| self.nodes.contains(&gateway);
            pod_links.contains(&hop.link) || hop.gateway.is_some_and(is_in_cluster)
        };
        // The route is harmless if all its next hops lead to pods. This includes a route without
        // next hops, such as a blackhole route, because it leads to no other network.
        if route.hops.iter().all(leads_to_pods) {
            return Verdict::Harmless;
        }
        let is_wider = route.to.prefix_len() < subnet.prefix_len();
        let is_whole = route.to == subnet || self.vswitches.contains(&route.to);
        // If routers outside the cluster have a route to the subnet, they may advertise it back to
        // the nodes. The advertised route leads to Berth's own pods, so it is not a clash.
        let is_routable = self.compared.get(&subnet) == Some(&true);
        if is_routable && (is_wider || is_whole || is_learned) {
            Verdict::Harmless
        } else if is_wider {
            Verdict::Wider
        } else {
            Verdict::Clash
        }
    }
}

impl Clashes {
    /// Reads the node's routes and name servers, and returns at most one error and one note.
    /// `use_of` looks an address up in the current cluster state.
    pub fn check(
        &mut self,
        host: &Host,
        subnets: &Subnets,
        use_of: impl Fn(IpAddr) -> Use,
    ) -> Result<Vec<Problem>, Error> {
        if subnets.compared.is_empty() {
            return Ok(Vec::new());
        }
        let links = host.links()?;
        let addresses = host.addresses()?;
        let pod_links = pod_links(&links, &addresses, subnets);
        let is_in_cluster = |address: IpAddr| {
            use_of(address) != Use::Free || addresses.iter().any(|(_, own)| own.addr() == address)
        };
        let mut clashes = Examples::default();
        let mut wider = Examples::default();
        in_use::visit_routes(|route| {
            let to = route.to;
            for subnet in subnets.overlapping(to) {
                if to.prefix_len() == to.max_prefix_len() && is_in_cluster(to.addr()) {
                    continue;
                }
                let Some(paths) = route.paths() else {
                    continue;
                };
                let (examples, verb) =
                    match subnets.judge(subnet, &paths, route.is_learned(), &pod_links) {
                        Verdict::Harmless => continue,
                        Verdict::Wider => (&mut wider, "covers"),
                        Verdict::Clash => (&mut clashes, "lies in"),
                    };
                let route = describe(&paths, &links);
                examples.add(format!("the route {route} {verb} Berth's subnet {subnet}"));
            }
        })?;
        let mut remedy = "If that route is outdated, remove it. Otherwise";
        for (server, subnet) in self.hidden_servers(in_use::name_servers(), subnets, &use_of) {
            remedy = "If that name server is a pod, give it a static address. Otherwise";
            clashes.add(format!(
                "the name server {server} lies in Berth's subnet {subnet}"
            ));
        }
        let clash = clashes.list().map(|list| {
            let message = format!(
                "on this node {list}. Both Berth's pods and another network use these addresses, so this node reaches only one of the two. {remedy} {MOVE}"
            );
            Problem::new(Reason::SubnetClash, message)
        });
        let note = wider.list().map(|list| {
            let message = format!(
                "on this node {list}. That is harmless unless hosts behind the route have addresses in the subnet. If they do, {MOVE}"
            );
            Problem::new(Reason::SubnetOverlaps, message)
        });
        Ok(clash.into_iter().chain(note).collect())
    }

    /// Returns the name servers that are unreachable because their address is in one of Berth's
    /// subnets. Each is returned with that subnet.
    ///
    /// If a pod has the address as its static address, we assume that this pod is the name server,
    /// and skip it. If a pod got the address dynamically, we report the name server. Berth has then
    /// possibly given the real name server's address to an unrelated pod.
    fn hidden_servers(
        &mut self,
        mut servers: BTreeSet<IpAddr>,
        subnets: &Subnets,
        use_of: impl Fn(IpAddr) -> Use,
    ) -> Vec<(IpAddr, IpNet)> {
        let is_pod = |server: &IpAddr| match use_of(*server) {
            Use::Static => true,
            Use::Dynamic => false,
            Use::Free => self.static_servers.contains(server),
        };
        self.static_servers = servers.iter().copied().filter(is_pod).collect();
        servers.retain(|it| !self.static_servers.contains(it) && !subnets.nodes.contains(it));
        let with_subnet = |it: IpAddr| Some((it, subnets.overlapping(it.into()).next()?));
        servers.into_iter().filter_map(with_subnet).collect()
    }
}

impl Examples {
    fn add(&mut self, description: String) {
        self.named.insert(description);
        if self.named.len() > NAMED_MAX {
            self.named.pop_last();
            self.has_more = true;
        }
    }

    fn list(self) -> Option<String> {
        let mut named = Vec::from_iter(self.named);
        named.extend(self.has_more.then(|| "there are more".into()));
        (!named.is_empty()).then(|| named.join(", and "))
    }
}

/// Returns the interfaces that lead to pods or Services. Routes through these interfaces are not
/// reported as clashes. The result includes the interfaces of other CNI plugins, because the
/// installation checks and Berth's servers already report overlaps with those plugins.
fn pod_links(links: &[Link], addresses: &[(u32, IpNet)], subnets: &Subnets) -> BTreeSet<u32> {
    // Detect a bridge that was left by the CNI plugin `bridge`, which Berth has replaced. Such a
    // bridge leads to that plugin's pods. We recognize it because its network equals one of Berth's
    // subnets. Bridges of Docker, Podman and libvirt never count, even if their network matches.
    let is_inherited = |link: &Link| {
        let has_subnet = |(index, address): &(u32, IpNet)| {
            *index == link.index && subnets.compared.contains_key(&address.trunc())
        };
        let is_engines = ENGINE_BRIDGES.iter().any(|it| link.name.starts_with(it));
        link.is_bridge && !is_engines && addresses.iter().any(has_subnet)
    };
    let of_pods = links.iter().filter(|link| {
        link.is_berths()
            || link.name == IPVS_LINK
            || belongs_to_other_plugin(link)
            || is_inherited(link)
    });
    of_pods.map(|link| link.index).collect()
}

/// Formats a route much as `ip route` does, with its first next hop.
fn describe(route: &Paths, links: &[Link]) -> String {
    let mut text = route.to.to_string();
    if let Some(hop) = route.hops.first() {
        text.extend(hop.gateway.map(|gateway| format!(" via {gateway}")));
        let link = links.iter().find(|link| link.index == hop.link);
        text.extend(link.map(|link| format!(" dev {}", link.name)));
    }
    match route.table {
        MAIN => format!("{text} table main"),
        table => format!("{text} table {table}"),
    }
}

#[cfg(test)]
mod tests;
