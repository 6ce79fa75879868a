//! Reads the cluster state that is needed to choose subnets and network settings for an install
//! without subnets.

use std::collections::BTreeMap;
use std::fmt::Debug;

use berth_address::parse;
use ipnet::IpNet;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod};
use kube::api::ListParams;
use kube::core::DynamicObject;
use kube::{Api, ResourceExt};
use serde::de::DeserializeOwned;

use super::{AGENTS, Subnet};
use crate::failure::{Failure, with_timeout};
use crate::network::{other_network, service_cidrs, surroundings};
use crate::resources::{Kind, Resources};
use crate::subnets::is_managed;
use berth_operator_node::network_probe::Survey;

/// The name of the agents' init container that reports on its node's existing network.
const SURVEY: &str = "survey";
/// The number of objects to request per page of a list.
const PAGE_SIZE: u32 = 500;

/// The cluster's existing networks and addresses, from which free subnets and the network settings
/// are chosen.
#[derive(Debug, Default)]
pub struct Cluster {
    /// True if an agent has already started without waiting for the subnets to be chosen. In that
    /// case this is not a first install.
    pub has_agents: bool,
    /// Maps each node's name to what the `survey` init container found out about the node's
    /// existing network. The value is `None` if that container has not reported yet. Unreachable
    /// nodes are omitted.
    pub surveys: BTreeMap<String, Option<Survey>>,
    /// True if the agents' DaemonSet has created all its pods.
    pub has_all_pods: bool,
    /// The subnets that an earlier install created from its Helm values.
    pub own_subnets: Vec<Subnet>,
    /// The CIDRs of all existing VSwitch objects.
    pub vswitches: Vec<IpNet>,
    /// All DaemonSets in the cluster, except Berth's own.
    pub daemon_sets: Vec<DaemonSet>,
    pub has_cilium_config: bool,
    /// The CIDRs of Calico's IPPool objects.
    pub ip_pools: Vec<IpNet>,
    /// The `--cluster-cidr` of kube-controller-manager. Empty if its pod is not visible.
    pub cluster_cidrs: Vec<IpNet>,
    /// The `podCIDRs` of all Nodes.
    pub node_blocks: Vec<IpNet>,
    pub service_cidrs: Vec<IpNet>,
    /// The IP addresses of the nodes and the API servers.
    pub hosts: Vec<IpNet>,
    /// Maps the address of each running pod that does not use the host network to the pod's
    /// namespace and name.
    pub pods: BTreeMap<IpNet, String>,
    /// True if the existing pod network has security features of its own: it uses its own kinds of
    /// network policy objects, or encrypts its traffic.
    pub is_protected: bool,
}

/// Parses each text as a CIDR or an IP address, and skips those that are neither.
pub fn networks(texts: impl IntoIterator<Item: AsRef<str>>) -> Vec<IpNet> {
    let parsed = |text: &str| {
        parse::address(text)
            .map(IpNet::from)
            .or_else(|_| parse::network(text))
    };
    texts
        .into_iter()
        .filter_map(|text| Some(parsed(text.as_ref()).ok()?.trunc()))
        .collect()
}

impl Cluster {
    /// Reads the cluster's state. A failed request fails the whole read, because incomplete
    /// information could lead to a harmful choice.
    pub async fn read(kubernetes: &kube::Client, namespace: &str) -> Result<Self, Failure> {
        let mut cluster = Self::default();
        let all = ListParams::default;
        let agents = Api::namespaced(kubernetes.clone(), namespace);
        let mut pod_count = 0;
        visit(agents, all().labels(AGENTS), |pod: Pod| {
            pod_count += 1;
            cluster.add_agent(pod);
        })
        .await?;
        visit(Api::all(kubernetes.clone()), all(), |set: DaemonSet| {
            if set.name_any() == "berth-agent" {
                let wanted = set
                    .status
                    .map_or(0, |status| status.desired_number_scheduled);
                cluster.has_all_pods |= (1..=pod_count).contains(&wanted);
            } else if set.name_any() != "berth-cleanup" {
                cluster.daemon_sets.push(set);
            }
        })
        .await?;
        visit(Api::all(kubernetes.clone()), all(), |node| {
            cluster.add_node(node)
        })
        .await?;
        let running = all().fields("status.phase=Running");
        visit(Api::all(kubernetes.clone()), running, |pod| {
            cluster.add_pod(pod)
        })
        .await?;
        for object in Resources::new(kubernetes, Kind::VSWITCH)
            .list()
            .await?
            .unwrap_or_default()
        {
            cluster.add_vswitch(&object);
        }
        let pools = Resources::new(kubernetes, Kind::CALICO_POOL)
            .list()
            .await?
            .unwrap_or_default();
        cluster.ip_pools = networks(
            pools
                .iter()
                .filter_map(|pool| pool.data["spec"]["cidr"].as_str()),
        );
        let system = Api::<ConfigMap>::namespaced(kubernetes.clone(), "kube-system");
        cluster.has_cilium_config = with_timeout(system.get_opt("cilium-config"))
            .await?
            .is_some();
        cluster.service_cidrs = networks(service_cidrs::find(kubernetes, namespace).await);
        cluster
            .hosts
            .extend(networks(surroundings::api_servers(kubernetes).await));
        for kind in other_network::policy_kinds(kubernetes).await {
            cluster.is_protected |= kind?.is_some();
        }
        Ok(cluster)
    }

    fn add_agent(&mut self, pod: Pod) {
        let name = pod.name_any();
        let spec = pod.spec.unwrap_or_default();
        let status = pod.status.unwrap_or_default();
        let survey = self
            .surveys
            .entry(spec.node_name.unwrap_or(name))
            .or_default();
        // Ignore a pod that is being deleted. Its node counts as not having reported until the
        // replacement pod does.
        if pod.metadata.deletion_timestamp.is_some() {
            return;
        }
        let has_survey = spec
            .init_containers
            .iter()
            .flatten()
            .any(|container| container.name == SURVEY);
        self.has_agents |= !has_survey || status.phase.as_deref() == Some("Running");
        let mut containers = status.init_container_statuses.iter().flatten();
        let state = containers
            .find(|container| container.name == SURVEY)
            .and_then(|container| container.state.as_ref());
        let message = state.and_then(|state| state.terminated.as_ref()?.message.as_ref());
        *survey = message.and_then(|text| serde_json::from_str(text).ok());
    }

    fn add_node(&mut self, node: Node) {
        let name = node.name_any();
        let status = node.status.unwrap_or_default();
        let mut conditions = status.conditions.iter().flatten();
        if conditions.any(|condition| condition.type_ == "Ready" && condition.status == "Unknown") {
            self.surveys.remove(&name);
        }
        self.hosts.extend(networks(
            status
                .addresses
                .iter()
                .flatten()
                .map(|address| &address.address),
        ));
        self.node_blocks.extend(networks(
            node.spec
                .and_then(|spec| spec.pod_cidrs)
                .unwrap_or_default(),
        ));
        self.is_protected |= other_network::encrypts(node.metadata);
    }

    fn add_pod(&mut self, pod: Pod) {
        let name = format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any());
        let spec = pod.spec.unwrap_or_default();
        if name.starts_with("kube-system/kube-controller-manager") {
            let words = spec
                .containers
                .iter()
                .flat_map(|container| container.command.iter().chain(&container.args))
                .flatten();
            let lists = words.filter_map(|word| word.strip_prefix("--cluster-cidr="));
            self.cluster_cidrs
                .extend(networks(lists.flat_map(|list| list.split(','))));
        }
        // Count only pods on nodes that have an agent pod, because the pods of a virtual node use a
        // different network.
        if spec.host_network != Some(true)
            && spec
                .node_name
                .is_some_and(|node| self.surveys.contains_key(&node))
        {
            let addresses = pod
                .status
                .and_then(|status| status.pod_ips)
                .unwrap_or_default();
            for address in networks(addresses.iter().map(|address| &address.ip)) {
                self.pods.insert(address, name.clone());
            }
        }
    }

    fn add_vswitch(&mut self, object: &DynamicObject) {
        let text = |key: &str| object.data["spec"][key].as_str().map(str::to_owned);
        let subnet = Subnet {
            name: object.name_any(),
            zone: text("zone").unwrap_or_default(),
            cidr: text("cidr"),
            ipv6_cidr: text("ipv6Cidr"),
        };
        self.vswitches
            .extend(networks(subnet.cidr.iter().chain(&subnet.ipv6_cidr)));
        if is_managed(object) && object.metadata.deletion_timestamp.is_none() {
            self.own_subnets.push(subnet);
        }
    }
}

/// Calls `visitor` for each listed object. It fetches one page at a time, because all pods of a
/// large cluster would not fit in memory.
async fn visit<K: Clone + Debug + DeserializeOwned>(
    objects: Api<K>,
    parameters: ListParams,
    mut visitor: impl FnMut(K),
) -> Result<(), Failure> {
    let mut parameters = parameters.limit(PAGE_SIZE);
    loop {
        let page = with_timeout(objects.list(&parameters)).await?;
        page.items.into_iter().for_each(&mut visitor);
        parameters.continue_token = page.metadata.continue_.filter(|rest| !rest.is_empty());
        if parameters.continue_token.is_none() {
            return Ok(());
        }
    }
}
