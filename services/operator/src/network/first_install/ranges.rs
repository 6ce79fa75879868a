//! Finds the ranges of the cluster's existing pod network, and chooses a range for Berth. This
//! module does no I/O.

use std::net::{Ipv4Addr, Ipv6Addr};

use berth_operator_node::network_probe::Survey;
use ipnet::IpNet;

use super::cluster::{Cluster, networks};
use super::decide::{Given, UndecidedReason};
use super::subnet::{NAME, Subnet, ZONE};

/// The default pod ranges of common distributions. k3s and RKE2 use the first; Talos, k0s and kind
/// use the second. A cluster that uses its default range might not declare the range anywhere. Then
/// only each Node's `podCIDR` is visible.
const USUAL_RANGES: [&str; 2] = ["10.42.0.0/16", "10.244.0.0/16"];
/// The shortest prefixes that the servers accept for a subnet.
const SHORTEST_IPV4_PREFIX: u8 = 8;
const SHORTEST_IPV6_PREFIX: u8 = 48;

/// Determines the pod CIDRs of the cluster's existing network. They are taken from that network's
/// own configuration if possible, and otherwise from Kubernetes.
///
/// Fails if a running pod's address is neither in these CIDRs nor in Berth's subnets.
pub fn other_ranges(cluster: &Cluster, surveys: &[&Survey]) -> Result<Vec<IpNet>, UndecidedReason> {
    let mut ranges = networks(surveys.iter().flat_map(|survey| &survey.cidrs));
    ranges.extend(&cluster.ip_pools);
    if ranges.is_empty() {
        let mut blocks = networks(surveys.iter().flat_map(|survey| &survey.blocks));
        if blocks.is_empty() {
            blocks.clone_from(&cluster.node_blocks);
        }
        ranges.extend(
            blocks
                .into_iter()
                .map(|block| whole_range(cluster, surveys, block)),
        );
    }
    let ranges = IpNet::aggregate(&ranges);
    if ranges.is_empty() {
        return Err(UndecidedReason::Unsure(
            "it cannot find the pod ranges of the cluster's network".into(),
        ));
    }
    let known = [&ranges[..], &cluster.vswitches].concat();
    match cluster
        .pods
        .iter()
        .find(|(address, _)| !overlaps(&known, address))
    {
        Some((address, pod)) => Err(UndecidedReason::Unsure(format!(
            "the pod {pod} has {}, which is outside the other network's ranges {ranges:?}. Re-create that pod if an earlier network has left it",
            address.addr()
        ))),
        None => Ok(ranges),
    }
}

/// Given one node's pod CIDR (`block`), returns the cluster-wide range from which all nodes get
/// their pod CIDRs.
///
/// If Kubernetes does not reveal that range, it is estimated. The block is widened as far as
/// possible without overlapping other addresses in use, but at most to /16 for IPv4 or /48 for
/// IPv6.
fn whole_range(cluster: &Cluster, surveys: &[&Survey], block: IpNet) -> IpNet {
    let declared = declared_ranges(cluster, surveys);
    if let Some(range) = declared.into_iter().find(|range| range.contains(&block)) {
        return range;
    }
    let usual_length = if block.addr().is_ipv6() { 48 } else { 16 };
    let used = [
        &cluster.service_cidrs[..],
        &cluster.hosts,
        &cluster.vswitches,
    ]
    .concat();
    let wider = |range: &IpNet| {
        range
            .supernet()
            .filter(|wider| wider.prefix_len() >= usual_length && !overlaps(&used, wider))
    };
    std::iter::successors(Some(block), wider)
        .last()
        .unwrap_or(block)
}

/// Returns the cluster-wide pod ranges that the cluster's configuration declares, narrowest first.
///
/// A range that overlaps no Node's `podCIDRs` is a stale or unused setting, and is left out. This
/// check is skipped for an IP family in which the Nodes have no `podCIDRs`.
fn declared_ranges(cluster: &Cluster, surveys: &[&Survey]) -> Vec<IpNet> {
    let mut ranges = networks(surveys.iter().flat_map(|survey| &survey.declared_ranges));
    ranges.extend(&cluster.cluster_cidrs);
    ranges.retain(|range| {
        let mut blocks = cluster.node_blocks.iter();
        !blocks.any(|block| is_ipv6(block) == is_ipv6(range))
            || overlaps(&cluster.node_blocks, range)
    });
    ranges.sort_by_key(|range| std::cmp::Reverse(range.prefix_len()));
    ranges
}

/// Returns the IPv4 or IPv6 range that the cluster has set aside for pods.
///
/// The range is never estimated by widening the Nodes' `podCIDRs`, because the neighbouring
/// addresses may be in use outside the cluster, for example in an office network.
fn range_for_pods(cluster: &Cluster, surveys: &[&Survey], wants_ipv6: bool) -> Option<IpNet> {
    let mut usual = networks(USUAL_RANGES);
    usual.retain(|range| overlaps(&cluster.node_blocks, range));
    let mut ranges = declared_ranges(cluster, surveys).into_iter().chain(usual);
    let range = ranges.find(|range| is_ipv6(range) == wants_ipv6)?;
    let shortest = if wants_ipv6 {
        SHORTEST_IPV6_PREFIX
    } else {
        SHORTEST_IPV4_PREFIX
    };
    IpNet::new(range.addr(), range.prefix_len().max(shortest)).ok()
}

/// Chooses a subnet for Berth. The subnet gets one range for each IP family that the cluster's
/// Services use. `other_cidrs` lists the ranges of the other pod network, and is empty if Berth is
/// the only network.
///
/// In order of preference, each range is:
/// 1. the range in the Helm value `defaultSubnet`,
/// 2. the cluster's own pod range, if Berth is the only network, or
/// 3. a private range that appears to be unused.
pub fn choose_subnet(
    cluster: &Cluster,
    surveys: &[&Survey],
    given: &Given,
    other_cidrs: &[IpNet],
) -> Result<Subnet, UndecidedReason> {
    let mut used = networks(surveys.iter().flat_map(|survey| &survey.routes));
    used.extend(networks(&given.listed_cidrs));
    used.extend(cluster.pods.keys());
    used.extend(other_cidrs);
    used.extend(&cluster.service_cidrs);
    used.extend(&cluster.hosts);
    used.extend(&cluster.vswitches);
    used.extend(&cluster.load_balancer_pools);
    let mut set_aside = declared_ranges(cluster, surveys);
    set_aside.extend(&cluster.node_blocks);
    let choose = |key: &str, wants_ipv6: bool| {
        if let Some(range) = given.default_subnet.text(key) {
            return check_given(key, &range, cluster, given, other_cidrs).map(|()| Some(range));
        }
        if !cluster
            .service_cidrs
            .iter()
            .any(|range| is_ipv6(range) == wants_ipv6)
        {
            return Ok(None);
        }
        let own = range_for_pods(cluster, surveys, wants_ipv6).filter(|_| other_cidrs.is_empty());
        let free = candidates()
            .filter(|range| is_ipv6(range) == wants_ipv6 && !overlaps(&set_aside, range));
        match own
            .into_iter()
            .chain(free)
            .find(|range| !overlaps(&used, range))
        {
            Some(range) => Ok(Some(range.to_string())),
            None => Err(UndecidedReason::Range(format!(
                "the nodes see every range in use that Berth would choose. Set the Helm value defaultSubnet.{key} to a free range"
            ))),
        }
    };
    let subnet = Subnet {
        name: given.default_subnet.text("name").unwrap_or(NAME.into()),
        zone: given.default_subnet.text("zone").unwrap_or(ZONE.into()),
        cidr: choose("cidr", false)?,
        ipv6_cidr: choose("ipv6Cidr", true)?,
    };
    if subnet.cidr.is_none() && subnet.ipv6_cidr.is_none() {
        return Err(UndecidedReason::Range(
            "Kubernetes does not tell the Services' ranges. Set the Helm value defaultSubnet.cidr to a free range".into(),
        ));
    }
    Ok(subnet)
}

/// Validates `range`, which comes from the Helm value `defaultSubnet.<key>`. A mistake must be
/// caught now, because the operator stores the range as soon as it has chosen the subnet.
fn check_given(
    key: &str,
    range: &str,
    cluster: &Cluster,
    given: &Given,
    other_cidrs: &[IpNet],
) -> Result<(), UndecidedReason> {
    let refuse = |why: String| {
        Err(UndecidedReason::Range(format!(
            "the Helm value defaultSubnet.{key}={range} {why}. Set it to a free range"
        )))
    };
    let network = match berth_address::parse::network(range) {
        Ok(network) if network == network.trunc() => network,
        Ok(network) => return refuse(format!("has host bits, unlike {}", network.trunc())),
        Err(error) => return refuse(format!("is not valid: {error}")),
    };
    // A subnet is allowed to overlap the nodes' LAN if its `exclude` list covers the nodes'
    // addresses. If the subnet has such a list, do not check those addresses here. The servers
    // verify the list.
    let has_exclusions = given.default_subnet.0.contains_key("exclude");
    let hosts = if has_exclusions {
        &[][..]
    } else {
        &cluster.hosts
    };
    for (name, ranges) in [
        ("the other network's range", other_cidrs),
        ("the Services' range", &cluster.service_cidrs),
        ("the node or API server at", hosts),
        ("the subnet", &cluster.vswitches),
        ("the subnet", &networks(&given.listed_cidrs)),
    ] {
        if let Some(used) = ranges.iter().find(|used| overlaps(&[network], used)) {
            return refuse(format!("overlaps {name} {used}"));
        }
    }
    Ok(())
}

/// Returns the ranges to try for a new subnet. They are private ranges that Kubernetes
/// distributions, Docker and clouds do not use by default.
fn candidates() -> impl Iterator<Item = IpNet> {
    let ipv4 =
        |first: u8, second: u8| IpNet::new_assert(Ipv4Addr::new(first, second, 0, 0).into(), 16);
    let ipv6 =
        |second: u16| IpNet::new_assert(Ipv6Addr::new(0xfd00, second, 0, 0, 0, 0, 0, 0).into(), 64);
    let ten = (144..=223).map(move |second| ipv4(10, second));
    let others = (24..=29).map(move |second| ipv4(172, second));
    let shared = (72..=79).map(move |second| ipv4(100, second));
    ten.chain(others)
        .chain(shared)
        .chain((0x144..=0x199).map(ipv6))
}

fn is_ipv6(range: &IpNet) -> bool {
    range.addr().is_ipv6()
}

pub fn overlaps(ranges: &[IpNet], other: &IpNet) -> bool {
    ranges
        .iter()
        .any(|range| range.contains(other) || other.contains(range))
}
