//! Defines [`PodFact`], the row in which the leader stores what Kubernetes reports about a pod.
//!
//! Each pod's row is stored only once. The store's indexes and the address audit hold pointers to
//! the row. Values that many pods have in common, such as labels, are also stored once and shared.

mod interner;

pub(crate) use interner::Interners;

use crate::annotations;
use berth_conventions::annotations::TERWAY_ADDRESSES;
use berth_domain::address::parse;
use berth_domain::id::NodeName;
use berth_domain::pod_networking::Labelled;
use berth_policy::PodLabels;
use berth_proto::v1;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

/// The maximum number of addresses read from a pod's status or annotation. It allows 16 interfaces
/// with an IPv4 and an IPv6 address each.
const POD_ADDRESSES_MAX: usize = 32;

/// The state of one pod, as reported from Kubernetes. It dereferences to its [`PodTemplate`], so
/// `fact.owner` is short for `fact.template.owner`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodFact {
    pub uid: String,
    /// The node to which the pod is scheduled.
    pub node: Arc<PodNode>,
    /// The pod's labels.
    pub labels: Arc<PodLabels>,
    /// The properties that the pod usually shares with the other pods of its workload.
    pub template: Arc<PodTemplate>,
    /// True if the pod needs no address, because it uses the host network or has finished.
    pub no_address: bool,
    /// True if the pod's status contains an IP address.
    pub has_address: bool,
    /// The IP addresses in the pod's `status.podIPs`, which the kubelet writes.
    pub addresses: Box<[IpAddr]>,
    /// The addresses in the pod's Multus network-status annotation that are not in its status. The
    /// pod's author can forge this annotation.
    pub annotated_addresses: Box<[IpAddr]>,
    /// True if Terway assigned the pod's addresses.
    pub is_from_terway: bool,
    /// True if the pod is terminating. Its status may then still show addresses that it has already
    /// released.
    pub is_terminating: bool,
    /// The time at which a terminating pod's grace period ends, according to the API server's
    /// clock.
    pub grace_ends_wall_ms: Option<u64>,
    /// The pod's creation time according to the API server's clock, or 0 if unknown.
    pub created_wall_ms: u64,
}

/// The properties of a pod that are usually the same for all pods of a workload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PodTemplate {
    /// The pod's annotations, with the spelling of Berth's own annotations normalized.
    pub annotations: BTreeMap<String, String>,
    /// The pod's owner, such as "StatefulSet/web". Empty if the pod has no owner.
    pub owner: String,
    /// The API group of the pod's owner. Empty for built-in Kubernetes kinds.
    pub owner_group: String,
    /// The owner of the pod's owner, such as "CronJob/export" or "Rollout/pay". Empty if there is
    /// none.
    pub parent: String,
    /// True if the pod uses the host network.
    pub host_network: bool,
    /// The named ports of the pod's containers.
    pub ports: Vec<v1::NamedPort>,
    /// The reason why the pod could bypass a packet filter inside its network namespace. Empty if
    /// it cannot.
    pub unconfined: String,
    /// Maps each of the pod's interfaces to the name of the IPAMClaim object that the pod wants to
    /// use for it.
    pub ipam_claims: BTreeMap<String, String>,
    /// The names and quantities of Berth's extended resources that the pod requests.
    pub requests: Vec<(String, u32)>,
}

/// The name of the node to which a pod is scheduled. It dereferences to a string, which is empty if
/// the pod is not scheduled yet.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PodNode {
    text: String,
    /// `text` parsed as a [`NodeName`], or `None` if it is not a valid node name.
    pub(crate) name: Option<Arc<NodeName>>,
}

// === impl PodFact ===

impl PodFact {
    /// Converts the operator's report about a pod into the stored form. `labels` is used instead of
    /// the labels in the report. `parent` is the owner of the pod's owner, such as a Job's CronJob.
    pub(crate) fn from_report(
        pod: v1::PodFact,
        labels: Arc<PodLabels>,
        parent: String,
        interners: &mut Interners,
    ) -> Self {
        let is_from_terway = pod.annotations.contains_key(TERWAY_ADDRESSES);
        let mut requests = Vec::from_iter(pod.requests);
        requests.sort();
        let template = PodTemplate {
            annotations: annotations::normalize(pod.annotations),
            owner: pod.owner,
            owner_group: pod.owner_group,
            parent,
            host_network: pod.host_network,
            ports: pod.ports,
            unconfined: pod.unconfined,
            ipam_claims: pod.ipam_claims.into_iter().collect(),
            requests,
        };
        let shown = pod.addresses.unwrap_or_default();
        Self {
            uid: pod.uid,
            node: interners.nodes.intern(PodNode::new(&pod.node)),
            labels,
            template: interners.templates.intern(template),
            no_address: pod.no_address,
            has_address: !shown.status.is_empty(),
            addresses: parse_addresses(&shown.status),
            annotated_addresses: parse_addresses(&shown.annotated),
            is_from_terway,
            is_terminating: shown.is_terminating,
            grace_ends_wall_ms: shown.grace_ends_wall_ms,
            created_wall_ms: shown.created_wall_ms,
        }
    }
}

impl Deref for PodFact {
    type Target = PodTemplate;

    fn deref(&self) -> &PodTemplate {
        &self.template
    }
}

impl Labelled for PodFact {
    fn label(&self, key: &str) -> Option<&str> {
        self.labels.get(key).map(String::as_str)
    }
}

fn parse_addresses(texts: &[String]) -> Box<[IpAddr]> {
    let texts = &texts[..texts.len().min(POD_ADDRESSES_MAX)];
    // Allocate the exact size. `collect` would reserve room for four addresses, and the allocator
    // does not always reclaim the excess.
    let mut addresses = Vec::with_capacity(texts.len());
    addresses.extend(texts.iter().filter_map(|text| parse::address(text).ok()));
    addresses.into()
}

// === impl PodNode ===

impl PodNode {
    /// Normalizes a reported node name to the form in which Berth compares names.
    pub fn new(reported: &str) -> Self {
        let name = NodeName::parse_lenient(reported).ok();
        Self {
            text: name.as_ref().map_or(reported, NodeName::as_str).to_owned(),
            name: name.map(Arc::new),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl Deref for PodNode {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for PodNode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(formatter)
    }
}
