//! Chooses the settings for an install without subnets: whether Berth runs beside another pod
//! network, which address ranges it uses, and its VXLAN port. This module does no I/O.

use std::net::{Ipv4Addr, Ipv6Addr};

use berth_conventions::beside::Beside;
use ipnet::IpNet;
use kube::ResourceExt;

use super::cluster::{Cluster, networks};
use super::{Subnet, neighbours};
use berth_operator_node::network_probe::{PORTS, Survey};

/// The default name and zone of a subnet, the same as in the Helm chart.
pub const NAME: &str = "pods";
pub const ZONE: &str = "default";
/// The main CNI plugins of the other pod networks that Berth is known to work beside.
const KNOWN_PLUGINS: [&str; 4] = ["bridge", "calico", "flannel", "ptp"];

/// The subnets and network settings that were chosen for an install without subnets.
#[derive(Debug, PartialEq, Eq)]
pub struct Decision {
    pub subnets: Vec<Subnet>,
    /// The chosen network settings, or `None` if agents are already running and keep their current
    /// settings.
    pub network: Option<Network>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Network {
    /// The settings for running beside the existing pod network, or `None` if Berth is the only pod
    /// network.
    pub beside: Option<Beside>,
    pub vxlan_port: u16,
}

/// The reason why the subnets and network settings cannot be chosen automatically yet.
#[derive(Debug, PartialEq, Eq)]
pub enum UndecidedReason {
    /// Some nodes have not yet reported which network they have.
    Waiting(String),
    /// The cluster runs Calico, whose configuration must be changed first. The string tells the
    /// user how. Setting Berth's Helm values would not help.
    Calico(String),
    Unsure(String),
}

impl UndecidedReason {
    pub fn message(&self) -> String {
        let (Self::Waiting(reason) | Self::Calico(reason) | Self::Unsure(reason)) = self;
        let mut message = format!("Berth has changed no node's network, because {reason}");
        if !matches!(self, Self::Calico(_)) {
            message += ". To decide yourself, set the Helm value subnets[0].cidr to a free range. If the cluster has a network, also set \
                network.beside.cidrs to its pod ranges, and network.beside.optInNamespaces to the namespaces that may ask for Berth";
        }
        message
    }
}

/// Chooses the subnets and network settings, or explains why that is not safe yet. `given` is the
/// Helm value `network.beside.cidrs`, and `last_port` is the VXLAN port of an earlier install.
pub fn decide(
    cluster: &Cluster,
    given: &[String],
    last_port: Option<u16>,
) -> Result<Decision, UndecidedReason> {
    if cluster.has_agents {
        if cluster.own_subnets.is_empty() {
            return Err(UndecidedReason::Unsure(
                "its agents run already, and no VSwitch object has their subnets".into(),
            ));
        }
        return Ok(Decision {
            subnets: cluster.own_subnets.clone(),
            network: None,
        });
    }
    check_neighbours(cluster)?;
    let surveys = surveys(cluster)?;
    let has_network = surveys.iter().any(|survey| !survey.plugin.is_empty());
    check_started(cluster, has_network)?;
    let mut other_cidrs = networks(given);
    if has_network && other_cidrs.is_empty() {
        other_cidrs = other_ranges(cluster, &surveys)?;
    }
    let mut subnets = cluster.own_subnets.clone();
    if subnets.is_empty() {
        subnets.push(free_subnet(cluster, &surveys, &other_cidrs)?);
    }
    let beside = (!other_cidrs.is_empty()).then(|| Beside {
        cidrs: other_cidrs.iter().map(IpNet::to_string).collect(),
        opt_in_namespaces: if cluster.is_protected {
            Vec::new()
        } else {
            vec!["*".into()]
        },
        ..Beside::default()
    });
    let vxlan_port = free_port(cluster, &surveys, last_port)?;
    Ok(Decision {
        subnets,
        network: Some(Network { beside, vxlan_port }),
    })
}

/// Returns an error if the cluster has a network that Berth could disrupt. That is always the case
/// with Cilium. It is the case with Calico if Calico could mistake the address of Berth's tunnel
/// device for the node's address.
fn check_neighbours(cluster: &Cluster) -> Result<(), UndecidedReason> {
    let mut surveys = cluster.surveys.values().flatten();
    let mut sets = cluster.daemon_sets.iter();
    if cluster.has_cilium_config
        || surveys.any(|survey| survey.plugin == "cilium-cni")
        || sets.any(|set| neighbours::container(set, "cilium-agent").is_some())
    {
        return Err(UndecidedReason::Unsure(
            "the cluster has Cilium, whose policies and Services would not cover Berth's pods, and which renames other CNI \
             configurations. Berth is untested beside it, and needs Cilium's cni.exclusive=false and its own network.file=00-berth.conflist"
                .into(),
        ));
    }
    let harm = cluster
        .daemon_sets
        .iter()
        .find_map(neighbours::calico_conflict);
    harm.map_or(Ok(()), |reason| Err(UndecidedReason::Calico(reason)))
}

fn surveys(cluster: &Cluster) -> Result<Vec<&Survey>, UndecidedReason> {
    let missing = cluster.surveys.iter().find(|(_, survey)| survey.is_none());
    if missing.is_none() && cluster.has_all_pods && !cluster.surveys.is_empty() {
        return Ok(cluster.surveys.values().flatten().collect());
    }
    let node = missing.map_or("some node", |(node, _)| node);
    Err(UndecidedReason::Waiting(format!(
        "{node} has not said yet which network it has. If this lasts, see why the pods of the DaemonSet berth-agent do not start"
    )))
}

/// Returns an error if another pod network is only partly set up. If any node has such a network,
/// it must be running on every node. If no node has one, there must be no sign that one is being
/// installed.
fn check_started(cluster: &Cluster, has_network: bool) -> Result<(), UndecidedReason> {
    let advice = "Berth goes on by itself once that network runs, or is removed";
    if has_network {
        let mut surveys = cluster.surveys.iter();
        if let Some((node, _)) =
            surveys.find(|(_, survey)| !survey.as_ref().is_some_and(|survey| survey.is_running))
        {
            return Err(UndecidedReason::Unsure(format!(
                "nodes have another network's CNI configuration, but that network does not run on node {node}. {advice} with its files"
            )));
        }
    } else if let Some(set) = cluster
        .daemon_sets
        .iter()
        .find(|set| neighbours::installs_network(set))
    {
        let name = format!("{}/{}", set.namespace().unwrap_or_default(), set.name_any());
        return Err(UndecidedReason::Unsure(format!(
            "the DaemonSet {name} seems to be starting a network. {advice}"
        )));
    } else if let Some(pool) = cluster.ip_pools.first() {
        return Err(UndecidedReason::Unsure(format!(
            "Calico has the IPPool {pool}, but serves no node yet. {advice}"
        )));
    } else if let Some(pod) = unexplained_pod(cluster) {
        return Err(UndecidedReason::Unsure(format!(
            "the pod {pod} runs on a network whose CNI configuration Berth cannot find. Delete such pods if that network is gone"
        )));
    }
    Ok(())
}

/// Looks for a pod that seems to use an unknown network: its address is outside Berth's subnets,
/// but no node has a CNI configuration. Returns the name of one such pod.
fn unexplained_pod(cluster: &Cluster) -> Option<&String> {
    let is_explained = cluster
        .surveys
        .values()
        .flatten()
        .any(|survey| survey.has_configuration);
    let mut pods = cluster.pods.iter();
    let (_, pod) =
        pods.find(|(address, _)| !is_explained && !overlaps(&cluster.vswitches, address))?;
    Some(pod)
}

/// Determines the pod CIDRs of the cluster's existing network. They are taken from that network's
/// own configuration if possible, and otherwise from Kubernetes.
///
/// Fails if a running pod's address is neither in these CIDRs nor in Berth's subnets.
fn other_ranges(cluster: &Cluster, surveys: &[&Survey]) -> Result<Vec<IpNet>, UndecidedReason> {
    if let Some(survey) = surveys
        .iter()
        .find(|survey| !KNOWN_PLUGINS.contains(&survey.plugin.as_str()))
    {
        return Err(UndecidedReason::Unsure(format!(
            "it is untested beside the cluster's network, whose plugin is {:?}",
            survey.plugin
        )));
    }
    let mut ranges = networks(surveys.iter().flat_map(|survey| &survey.cidrs));
    ranges.extend(&cluster.ip_pools);
    if ranges.is_empty() {
        let mut blocks = networks(surveys.iter().flat_map(|survey| &survey.blocks));
        if blocks.is_empty() {
            blocks.clone_from(&cluster.node_blocks);
        }
        ranges.extend(blocks.into_iter().map(|block| whole_range(cluster, block)));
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
fn whole_range(cluster: &Cluster, block: IpNet) -> IpNet {
    if let Some(range) = cluster
        .cluster_cidrs
        .iter()
        .find(|range| range.contains(&block))
    {
        return *range;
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

/// Chooses a subnet with an unused CIDR in each IP family that the cluster's Services use.
fn free_subnet(
    cluster: &Cluster,
    surveys: &[&Survey],
    other_cidrs: &[IpNet],
) -> Result<Subnet, UndecidedReason> {
    if cluster.service_cidrs.is_empty() {
        return Err(UndecidedReason::Unsure(
            "Kubernetes does not tell the Services' ranges".into(),
        ));
    }
    let mut used = networks(surveys.iter().flat_map(|survey| &survey.routes));
    used.extend(cluster.pods.keys());
    used.extend(
        [
            other_cidrs,
            &cluster.service_cidrs,
            &cluster.hosts,
            &cluster.vswitches,
            &cluster.cluster_cidrs,
            &cluster.node_blocks,
        ]
        .concat(),
    );
    let free = |is_ipv6: bool| {
        let is_of_family = |range: &IpNet| range.addr().is_ipv6() == is_ipv6;
        if !cluster.service_cidrs.iter().any(is_of_family) {
            return Ok(None);
        }
        let range = candidates()
            .filter(is_of_family)
            .find(|range| !overlaps(&used, range))
            .ok_or_else(|| {
                UndecidedReason::Unsure(
                    "the cluster uses every range that Berth would choose".into(),
                )
            })?;
        Ok(Some(range.to_string()))
    };
    Ok(Subnet {
        name: NAME.into(),
        zone: ZONE.into(),
        cidr: free(false)?,
        ipv6_cidr: free(true)?,
    })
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

/// Chooses a VXLAN port that is free on all nodes.
///
/// The port of an earlier install is preferred, because that install's tunnel may still carry pod
/// traffic. If the cluster has Calico, port 4789 is avoided. Calico drops packets to that port from
/// unknown hosts, even if it does not use VXLAN itself.
fn free_port(
    cluster: &Cluster,
    surveys: &[&Survey],
    last_port: Option<u16>,
) -> Result<u16, UndecidedReason> {
    let has_calico =
        !cluster.ip_pools.is_empty() || surveys.iter().any(|survey| survey.plugin == "calico");
    let is_free = |port: &u16| {
        let is_own =
            |survey: &Survey| survey.has_tunnel && *port == last_port.unwrap_or(PORTS.start);
        let is_taken = surveys
            .iter()
            .any(|survey| survey.ports.contains(port) && !is_own(survey));
        !(is_taken || has_calico && *port == PORTS.start)
    };
    let port = last_port.into_iter().chain(PORTS).find(is_free);
    port.ok_or_else(|| {
        UndecidedReason::Unsure(format!(
            "the UDP ports {PORTS:?} are in use; also set network.vxlanPort"
        ))
    })
}

fn overlaps(ranges: &[IpNet], other: &IpNet) -> bool {
    ranges
        .iter()
        .any(|range| range.contains(other) || other.contains(range))
}
