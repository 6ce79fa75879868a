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
use crate::network::{calico, other_network, service_cidrs, surroundings};
use crate::resources::{Kind, Resources};
use crate::subnets::is_managed;
use crate::terms::{ConditionStatus, ObjectKind, Phase, readiness};
use berth_operator_node::declared_ranges;
use berth_operator_node::network_probe::Survey;

/// The name of the agents' init container that reports on its node's existing network.
const SURVEY: &str = "survey";
/// The number of objects to request per page of a list.
const PAGE_SIZE: u32 = 500;
/// The annotations in which k3s and RKE2 publish a node's command line, as a JSON list.
const NODE_ARGUMENTS: [&str; 2] = ["k3s.io/node-args", "rke2.io/node-args"];
/// The label that ACK, Alibaba Cloud's managed Kubernetes, puts on its nodes.
const ACK_LABEL: &str = "ack.aliyun.com";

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
    /// Maps the uid of a DaemonSet to the start times of its running pods, in Unix seconds.
    pub pods_started_s: BTreeMap<String, Vec<i64>>,
    /// The time at which the oldest entry in `surveys` was collected, in Unix seconds.
    pub surveyed_s: Option<i64>,
    pub has_cilium_config: bool,
    /// True if a FelixConfiguration object turns Calico's eBPF mode on.
    pub has_felix_ebpf: bool,
    /// True if at least one Node runs on an Alibaba Cloud instance.
    pub is_on_alibaba: bool,
    /// The CIDRs of the IPPool objects from which Calico's pods get their addresses.
    pub ip_pools: Vec<IpNet>,
    /// The CIDRs of the IPPool objects that Calico uses only for LoadBalancer Services.
    pub load_balancer_pools: Vec<IpNet>,
    /// The `--cluster-cidr` of kube-controller-manager's pod, or of a k3s or RKE2 server.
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
        for pool in calico::find(kubernetes, "ippools", |_| true, usize::MAX)
            .await?
            .objects
        {
            cluster.add_pool(&pool);
        }
        let is_ebpf = |felix: &DynamicObject| felix.data["spec"]["bpfEnabled"] == true;
        let felix = calico::find(kubernetes, "felixconfigurations", is_ebpf, 1).await?;
        cluster.has_felix_ebpf = !felix.objects.is_empty();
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

    /// Returns how many seconds the DaemonSet's pods have had to write a CNI configuration file.
    /// The time runs from the start of the newest pod until the nodes were checked for such a file.
    /// Returns 0 if one of the pods is not running yet.
    pub fn seconds_without_file(&self, set: &DaemonSet) -> i64 {
        let starts = set.uid().and_then(|uid| self.pods_started_s.get(&uid));
        let wanted = set
            .status
            .as_ref()
            .map_or(0, |status| status.desired_number_scheduled);
        let complete = starts.filter(|starts| starts.len() >= wanted.unsigned_abs() as usize);
        match (
            complete.and_then(|starts| starts.iter().max()),
            self.surveyed_s,
        ) {
            (Some(started_s), Some(surveyed_s)) => surveyed_s - started_s,
            _ => 0,
        }
    }

    /// Adds the subnets that an earlier install chose (`chosen`), if their VSwitch objects no
    /// longer exist. Deleting Berth's manifest deletes those objects, but the ledger and the
    /// running pods still use the subnets.
    ///
    /// Those pods might also have addresses in `listed_cidrs`, the ranges in the Helm value
    /// `subnets`. So these ranges are counted as Berth's too.
    pub fn add_earlier_subnets(&mut self, chosen: Vec<Subnet>, listed_cidrs: &[String]) {
        if !self.own_subnets.is_empty() || chosen.is_empty() {
            return;
        }
        let cidrs = chosen
            .iter()
            .flat_map(|subnet| subnet.cidr.iter().chain(&subnet.ipv6_cidr));
        self.vswitches.extend(networks(cidrs.chain(listed_cidrs)));
        self.own_subnets = chosen;
    }

    pub fn add_pool(&mut self, pool: &DynamicObject) {
        let cidrs = networks(pool.data["spec"]["cidr"].as_str());
        if pool.data["spec"]["allowedUses"] == serde_json::json!(["LoadBalancer"]) {
            self.load_balancer_pools.extend(cidrs);
        } else {
            self.ip_pools.extend(cidrs);
        }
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
        self.has_agents |= !has_survey || Phase::of(status.phase.as_deref()) == Phase::Running;
        let mut containers = status.init_container_statuses.iter().flatten();
        let state = containers
            .find(|container| container.name == SURVEY)
            .and_then(|container| container.state.as_ref());
        let Some(ended) = state.and_then(|state| state.terminated.as_ref()) else {
            *survey = None;
            return;
        };
        *survey = ended
            .message
            .as_ref()
            .and_then(|text| serde_json::from_str(text).ok());
        let started_s = ended.started_at.as_ref().map(|time| time.0.as_second());
        self.surveyed_s = self.surveyed_s.into_iter().chain(started_s).min();
    }

    pub fn add_node(&mut self, node: Node) {
        let name = node.name_any();
        let provider_id = node
            .spec
            .as_ref()
            .and_then(|spec| spec.provider_id.as_deref());
        self.is_on_alibaba |=
            node.labels().contains_key(ACK_LABEL) || provider_id.is_some_and(is_alibaba_id);
        for list in NODE_ARGUMENTS
            .iter()
            .filter_map(|key| node.annotations().get(*key))
        {
            let words: Vec<String> = serde_json::from_str(list).unwrap_or_default();
            self.add_cluster_cidrs(&words);
        }
        if readiness(&node) == Some(ConditionStatus::Unknown) {
            self.surveys.remove(&name);
        }
        let status = node.status.unwrap_or_default();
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

    fn add_cluster_cidrs<'a>(&mut self, command: impl IntoIterator<Item = &'a String>) {
        let words = Vec::from_iter(command.into_iter().map(String::as_str));
        self.cluster_cidrs
            .extend(networks(declared_ranges::of_arguments(&words)));
    }

    pub fn add_pod(&mut self, pod: Pod) {
        let name = format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any());
        let mut owners = pod.owner_references().iter();
        if let Some(owner) =
            owners.find(|owner| ObjectKind::DaemonSet == owner.kind.as_str().into())
            && let Some(started_s) = running_since_s(&pod)
        {
            self.pods_started_s
                .entry(owner.uid.clone())
                .or_default()
                .push(started_s);
        }
        let spec = pod.spec.unwrap_or_default();
        if name.starts_with("kube-system/kube-controller-manager") {
            for container in &spec.containers {
                self.add_cluster_cidrs(container.command.iter().chain(&container.args).flatten());
            }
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

/// Returns the start time of the pod's most recently started container, in Unix seconds. Returns
/// `None` if one of the containers is not running.
fn running_since_s(pod: &Pod) -> Option<i64> {
    let containers = pod.status.as_ref()?.container_statuses.as_ref()?;
    let starts = containers.iter().map(|container| {
        let running = container.state.as_ref()?.running.as_ref()?;
        Some(running.started_at.as_ref()?.0.as_second())
    });
    starts.collect::<Option<Vec<i64>>>()?.into_iter().max()
}

/// Returns true if a Node's `providerID` identifies an Alibaba Cloud instance. Such an ID has the
/// form `REGION.INSTANCE_ID`, optionally with the prefix `alicloud://`.
fn is_alibaba_id(provider_id: &str) -> bool {
    let id = provider_id.trim_start_matches("alicloud://");
    !id.contains('/') && id.contains(".i-")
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
