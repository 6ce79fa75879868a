//! Chooses the settings for an install without subnets: whether Berth runs beside another pod
//! network, which address ranges it uses, and its VXLAN port. This module does no I/O.

use berth_conventions::beside::Beside;
use berth_operator_node::network_probe::{PORTS, Survey};
use ipnet::IpNet;
use kube::ResourceExt;

use super::cluster::{Cluster, networks};
use super::ranges::{choose_subnet, other_ranges, overlaps};
use super::{DefaultSubnet, Subnet, neighbours};

/// The main CNI plugins of the other pod networks that Berth is known to work beside.
const KNOWN_PLUGINS: [&str; 4] = ["bridge", "calico", "flannel", "ptp"];

/// The settings that are already fixed, either by the Helm values or by an earlier install.
#[derive(Debug, Default)]
pub struct Given {
    /// The Helm value `network.beside.cidrs`.
    pub other_cidrs: Vec<String>,
    pub default_subnet: DefaultSubnet,
    /// The names and the ranges of the entries in the Helm value `subnets`.
    pub listed_names: Vec<String>,
    pub listed_cidrs: Vec<String>,
    /// The VXLAN port of an earlier install.
    pub last_port: Option<u16>,
}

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
    /// The configuration of Berth, or of other networking software in the cluster, must be changed.
    /// The string says what to do.
    Neighbour(String),
    /// Berth has no usable range. The string says which Helm value to set.
    Range(String),
    /// Berth cannot tell whether an install is safe, so the user may have to decide.
    Unsure(String),
}

impl UndecidedReason {
    pub fn message(&self) -> String {
        let (Self::Waiting(reason)
        | Self::Neighbour(reason)
        | Self::Range(reason)
        | Self::Unsure(reason)) = self;
        let mut message = format!("Berth has changed no node's network, because {reason}");
        if matches!(self, Self::Waiting(_) | Self::Unsure(_)) {
            message += ". To decide everything yourself, set the Helm value subnets[0].cidr to a free range, and remove any \
                defaultSubnet from your values. If the cluster has a network, Berth then takes all its new pods, unless you also set \
                network.beside.cidrs to its pod ranges, and network.beside.optInNamespaces to the namespaces that may ask for Berth";
        }
        message
    }
}

/// Chooses the subnets and network settings, or explains why that is not safe yet.
pub fn decide(cluster: &Cluster, given: &Given) -> Result<Decision, UndecidedReason> {
    let mut subnets = cluster.own_subnets.clone();
    subnets.retain(|subnet| !given.listed_names.contains(&subnet.name));
    if cluster.has_agents {
        if cluster.own_subnets.is_empty() {
            return Err(UndecidedReason::Unsure(
                "its agents run already, and no VSwitch object has their subnets".into(),
            ));
        }
        return Ok(Decision {
            subnets,
            network: None,
        });
    }
    check_neighbours(cluster)?;
    let surveys = surveys(cluster)?;
    let has_network = surveys.iter().any(|survey| !survey.plugin.is_empty());
    check_started(cluster, has_network)?;
    let mut other_cidrs = networks(&given.other_cidrs);
    if other_cidrs.is_empty() {
        if has_network {
            check_plugins(&surveys)?;
            other_cidrs = other_ranges(cluster, &surveys)?;
        } else if subnets.is_empty() {
            check_cloud(cluster)?;
        }
    }
    if subnets.is_empty() {
        subnets.push(choose_subnet(cluster, &surveys, given, &other_cidrs)?);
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
    let vxlan_port = free_port(cluster, &surveys, given.last_port)?;
    Ok(Decision {
        subnets,
        network: Some(Network { beside, vxlan_port }),
    })
}

/// Returns an error if the cluster has a network that Berth could disrupt. That is always the case
/// with Cilium, Terway and Calico's eBPF mode. It is also the case with Calico if Calico could
/// mistake the address of Berth's tunnel device for the node's address.
fn check_neighbours(cluster: &Cluster) -> Result<(), UndecidedReason> {
    let has_plugin = |name: &str| {
        cluster
            .surveys
            .values()
            .flatten()
            .any(|survey| survey.plugin == name)
    };
    let has_container = |name: &str| {
        cluster
            .daemon_sets
            .iter()
            .any(|set| neighbours::container(set, name).is_some())
    };
    // Check for Terway (Alibaba Cloud's CNI plugin) first. Its DataPath V2 mode includes Cilium, so
    // Terway could otherwise be mistaken for Cilium.
    if has_plugin("terway") || has_container("terway") {
        return Err(UndecidedReason::Neighbour(
            "the cluster has Terway, which Berth can replace but cannot run beside. Follow deploy/docs/migrate/terway.md, which keeps the \
             pods' addresses"
                .into(),
        ));
    }
    if cluster.has_cilium_config || has_plugin("cilium-cni") || has_container("cilium-agent") {
        return Err(UndecidedReason::Unsure(
            "the cluster has Cilium, whose policies and Services would not cover Berth's pods, and which renames other CNI \
             configurations. Berth is untested beside it, and needs Cilium's cni.exclusive=false and its own network.file=00-berth.conflist"
                .into(),
        ));
    }
    if cluster.has_felix_ebpf || cluster.daemon_sets.iter().any(neighbours::is_calico_ebpf) {
        return Err(UndecidedReason::Unsure(
            "Calico runs in its eBPF mode, in which it replaces kube-proxy and its Services may not cover Berth's pods. Berth is \
             untested beside that mode; deploy/docs/start/existing-cluster.md says what it needs"
                .into(),
        ));
    }
    let harm = cluster
        .daemon_sets
        .iter()
        .find_map(neighbours::calico_conflict);
    harm.map_or(Ok(()), |reason| Err(UndecidedReason::Neighbour(reason)))
}

/// Returns an error if a node uses another pod network, and Berth is not known to be compatible
/// with that network's CNI plugin.
fn check_plugins(surveys: &[&Survey]) -> Result<(), UndecidedReason> {
    match surveys
        .iter()
        .find(|survey| !KNOWN_PLUGINS.contains(&survey.plugin.as_str()))
    {
        Some(survey) => Err(UndecidedReason::Unsure(format!(
            "it is untested beside the cluster's network, whose plugin is {:?}",
            survey.plugin
        ))),
        None => Ok(()),
    }
}

/// Returns an error if the nodes run on Alibaba Cloud. A managed API server there cannot reach pods
/// on an overlay network, so Berth must not choose the overlay automatically.
fn check_cloud(cluster: &Cluster) -> Result<(), UndecidedReason> {
    if !cluster.is_on_alibaba {
        return Ok(());
    }
    Err(UndecidedReason::Neighbour(
        "the nodes run on Alibaba Cloud, where a managed (ACK) API server cannot reach pods on an overlay, so that webhooks and \
         metrics-server would fail. Follow deploy/docs/start/alibaba.md, which puts pods on ENIs with the Helm value cloud.vSwitches. If you \
         run the control plane yourself and want the overlay, set subnets[0].cidr to a free range, and remove any defaultSubnet from your values"
            .into(),
    ))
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
        .find(|set| neighbours::may_start_network(set, cluster.seconds_without_file(set)))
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
