//! Detects the address ranges that another CNI plugin uses, from its interfaces and routes on the
//! node.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::kernel::{Kernel, Link, MAIN};
use crate::model::settings::overlap;
use crate::{Error, Host};

/// The name prefixes of the interfaces that Flannel, Calico, Cilium, kube-router and the `bridge`
/// plugin create.
const LINKS: [&str; 8] = [
    "flannel",
    "cni0",
    "cali",
    "vxlan.calico",
    "vxlan-v6.calico",
    "tunl0",
    "cilium_host",
    "kube-bridge",
];
/// The file to which Flannel's daemon writes its whole address range, including the parts that no
/// node uses yet.
const FLANNEL_FILE: &str = "/run/flannel/subnet.env";
const FLANNEL_KEYS: [&str; 2] = ["FLANNEL_NETWORK", "FLANNEL_IPV6_NETWORK"];
/// The usual prefix lengths of a cluster's pod range, for IPv4 and for IPv6.
const USUAL_LENGTHS: [u8; 2] = [16, 48];
/// The shortest prefix length that another CNI plugin's range can have. A route with a shorter
/// prefix is taken to be a default route, or one half of a split default route.
const LENGTH_MIN: u8 = 8;

/// The address ranges of another CNI plugin, each with a description of where it was found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OtherPlugin(BTreeMap<IpNet, String>);

impl OtherPlugin {
    /// Returns true if the node has an interface of another CNI plugin. This check is cheap, and
    /// saves most nodes from having to read their routes.
    pub fn has_links(host: &Host) -> Result<bool, Error> {
        Ok(host.links()?.iter().any(belongs_to_other_plugin))
    }

    /// Collects the address ranges of another CNI plugin from the plugin's interfaces, its routes,
    /// and Flannel's file.
    ///
    /// Some of Calico's routes cannot be told apart from other programs' routes: its blackhole
    /// routes, and its routes without encapsulation. So such routes count only if they lie inside
    /// Berth's `subnets`.
    pub fn read(host: &Host, subnets: &[IpNet]) -> Result<Self, Error> {
        let links = host.links()?;
        let plugin_links = links.iter().filter(|link| belongs_to_other_plugin(link));
        let plugin_links = BTreeMap::from_iter(plugin_links.map(|link| (link.index, link)));
        let on_link = |index: u32, range: IpNet| {
            let link = plugin_links.get(&index)?;
            // Ignore a bridge that has exactly one of Berth's subnets. It belongs to the
            // `host-local` IPAM plugin, whose pods Berth takes over.
            let is_inherited = link.is_bridge && subnets.contains(&range);
            (!is_inherited).then(|| format!("on {}", link.name))
        };
        let mut found = Self::default();
        for (index, address) in host.addresses()?.iter() {
            found.add(address.trunc(), on_link(*index, address.trunc()));
        }
        let mut kernel = Kernel::open()?;
        for is_ipv6 in [false, true] {
            kernel.visit_foreign_routes(MAIN, is_ipv6, |route| {
                let to = route.to;
                let is_block = (route.links.is_empty() || route.gateway.is_some())
                    && to.prefix_len() < to.max_prefix_len()
                    && subnets
                        .iter()
                        .any(|subnet| *subnet != to && subnet.contains(&to));
                let place = route.links.iter().find_map(|index| on_link(*index, to));
                found.add(
                    to,
                    place.or_else(|| is_block.then(|| "in the node's routes".into())),
                );
            })?;
        }
        found.add_flannels(&std::fs::read_to_string(FLANNEL_FILE).unwrap_or_default());
        Ok(found)
    }

    pub(crate) fn add(&mut self, range: IpNet, place: Option<String>) {
        let is_link_local = matches!(range.addr(), IpAddr::V6(ip) if ip.is_unicast_link_local());
        if let Some(place) = place.filter(|_| !is_link_local && range.prefix_len() >= LENGTH_MIN) {
            self.0.insert(range, place);
        }
    }

    /// Adds the ranges from Flannel's file. The file remains after Flannel is removed, so a range
    /// counts only if part of it is still configured in the kernel.
    fn add_flannels(&mut self, file: &str) {
        for (key, value) in file.lines().filter_map(|line| line.split_once('=')) {
            if FLANNEL_KEYS.contains(&key)
                && let Ok(range) = value.parse::<IpNet>()
                && self.overlap(range).is_some()
            {
                self.0.retain(|part, _| !range.contains(part));
                self.0.insert(range, format!("in {FLANNEL_FILE}"));
            }
        }
    }

    /// Describes one of the other plugin's ranges that overlaps `subnet`, for example
    /// "10.244.1.0/24 on cni0".
    pub fn overlap(&self, subnet: IpNet) -> Option<String> {
        let (range, place) = self.0.iter().find(|(range, _)| overlap(**range, subnet))?;
        Some(format!("{range} {place}"))
    }

    /// Looks for a range of the other CNI plugin that `cidrs` does not cover, and returns a
    /// description of it.
    ///
    /// A range is ignored if none of Berth's `subnets` has its IP family, because the two networks
    /// cannot exchange traffic in that family.
    pub fn range_outside(&self, cidrs: &[IpNet], subnets: &[IpNet]) -> Option<String> {
        let cidrs = IpNet::aggregate(&cidrs.to_vec());
        let (range, place) = self.0.iter().find(|(range, _)| {
            let is_like = |own: &IpNet| own.addr().is_ipv6() == range.addr().is_ipv6();
            subnets.iter().any(is_like) && !cidrs.iter().any(|cidr| cidr.contains(*range))
        })?;
        Some(format!("{range} {place}"))
    }

    /// Estimates the cluster-wide pod ranges of the other CNI plugin. An estimate is needed because
    /// the kernel shows only the blocks of individual nodes.
    ///
    /// Each block is widened to the usual size of a pod range, but never so far that it overlaps
    /// the Service ranges in `services`.
    pub fn cidrs(&self, services: &[IpNet]) -> Vec<IpNet> {
        let whole = self.0.iter().map(|(range, place)| {
            if place.ends_with(FLANNEL_FILE) {
                return *range;
            }
            let usual = USUAL_LENGTHS[usize::from(range.addr().is_ipv6())];
            let is_likely = |wider: &IpNet| {
                wider.prefix_len() >= usual && !services.iter().any(|used| overlap(*used, *wider))
            };
            let wider = std::iter::successors(Some(range.trunc()), |range| {
                range.supernet().filter(is_likely)
            });
            wider.last().unwrap_or(*range)
        });
        IpNet::aggregate(&whole.collect())
    }
}

pub fn belongs_to_other_plugin(link: &Link) -> bool {
    link.is_up && LINKS.iter().any(|name| link.name.starts_with(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: Flannel's whole range counts while the node has a part of it. A removed Flannel's file alone does not (the control).
    #[test]
    fn flannels_file_needs_a_witness() {
        let net = |text: &str| text.parse::<IpNet>().expect("a network");
        let file = "FLANNEL_NETWORK=10.244.0.0/17\nFLANNEL_SUBNET=10.244.1.1/24\n";
        let mut other = OtherPlugin::default();
        other.add_flannels(file);
        assert_eq!(other.overlap(net("10.244.64.0/18")), None);
        other.add(net("10.244.1.0/24"), Some("on cni0".into()));
        other.add(net("fe80::/64"), Some("on cni0".into()));
        assert_eq!(other.cidrs(&[]), [net("10.244.0.0/16")]);
        assert_eq!(
            other.cidrs(&[net("10.244.64.0/18")]),
            [net("10.244.0.0/18")]
        );
        other.add_flannels(file);
        assert!(other.overlap(net("10.244.64.0/18")).is_some());
        assert_eq!(other.cidrs(&[]), [net("10.244.0.0/17")]);
    }
}
