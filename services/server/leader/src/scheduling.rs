//! Computes what each pod needs and what each node can provide. The operator passes this on to the
//! Kubernetes scheduler. Address allocation does not depend on these results.

mod burst;
mod needs;
mod node_load;
mod offers;
mod placement;
mod resource;
mod shares;
mod troubles;

pub use needs::{Needs, PodNetwork};
pub use offers::Offers;
pub use troubles::{Unserved, never_served};

use crate::backend::Backend;
use berth_domain::Ledger;
use berth_domain::id::{Namespace, NodeName, PodName};
use berth_proto::v1;
use berthd_allocator::capacity::InstanceTypes;
use berthd_allocator::request::Pod;
use berthd_allocator::router::{CloudLimits, GetCloudLimits};
use berthd_facts::{Facts, Lookup, NamedPod, PodFact, PodTemplate, annotations};
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A snapshot of everything that determines which pods each node can serve.
struct Cluster {
    ledger: Ledger,
    limits: CloudLimits,
    instance_types: InstanceTypes,
    /// The nodes that accept no new pods, each with the reason.
    closed: BTreeMap<NodeName, String>,
    facts: Facts,
    /// The CNI network that gives pods their `eth0`, or `None` if the caller does not know it.
    network: Option<PodNetwork>,
}

impl Cluster {
    async fn read(backend: &Backend, network: Option<PodNetwork>) -> Result<Self, Failure> {
        let ledger = backend.reads.read(|ledger| ledger.clone()).await?;
        Ok(Self {
            limits: cloud_limits(backend).await?,
            instance_types: backend.cloud.instance_types().clone(),
            closed: closed_nodes(backend, &ledger),
            facts: backend.reads.facts().clone(),
            ledger,
            network,
        })
    }

    fn needs(&self, pod: &NamedPod) -> Needs {
        let pod = Pod::reported(pod.clone(), &self.facts).or_counted_from_zero();
        Needs::of(&self.ledger, self.network.as_ref(), &pod)
    }
}

/// Returns the current restrictions of the cloud, such as outages and exhausted quotas. Only the
/// leader has this information.
pub async fn cloud_limits(backend: &Backend) -> Result<CloudLimits, Failure> {
    let limits = backend.cloud.router.ask(GetCloudLimits).await;
    limits.map_err(|_| backend.reads.not_leader())
}

/// Returns those `pods` that need an address but cannot get one, each with an explanation.
pub async fn unserved(
    backend: &Backend,
    mut pods: Vec<NamedPod>,
) -> Result<Vec<Unserved>, Failure> {
    pods.retain(|pod| !pod.fact.has_address && !pod.fact.no_address && !pod.fact.is_terminating);
    if pods.is_empty() {
        return Ok(Vec::new());
    }
    let cluster = Cluster::read(backend, None).await?;
    blocking(move || Ok(troubles::unserved(&cluster, pods))).await
}

/// Returns the unscheduled pods that no node can provide an address for, each with an explanation.
pub async fn unschedulable(backend: &Backend) -> Result<Vec<Unserved>, Failure> {
    let facts = backend.reads.facts().clone();
    let pods = blocking(move || {
        let mut pods = facts.pods_needing_address(|fact| fact.node.is_empty());
        // Keep only pods that the operator has reported. A pod that is known only from its ADD is
        // already on a node.
        pods.retain(|pod| {
            matches!(
                facts.pod(&pod.cluster, &pod.namespace, &pod.name),
                Lookup::Known(..)
            )
        });
        Ok(pods)
    });
    let mut found = unserved(backend, pods.await?).await?;
    // Leave out pods that may be meant for a virtual node. Such a pod is not restricted to
    // particular zones or pools, and requests none of Berth's extended resources.
    found.retain(|entry| entry.is_restricted || !entry.pod.fact.requests.is_empty());
    Ok(found)
}

/// Returns the extended resources that a new pod must request, and the zones and pools that it can
/// run in.
pub async fn placement(
    backend: &Backend,
    network: PodNetwork,
    namespace: Namespace,
    name: PodName,
    pod: v1::PodFact,
) -> Result<v1::GetPodPlacementResponse, Failure> {
    let facts = backend.reads.facts();
    let cluster = network.cluster.clone();
    let labels = pod.labels.into_iter().collect();
    let fact = PodFact {
        template: Arc::new(PodTemplate {
            parent: facts.parent_of(&cluster, &namespace, &pod.owner, &labels),
            annotations: annotations::normalize(pod.annotations),
            owner: pod.owner,
            ..PodTemplate::default()
        }),
        labels: Arc::new(labels),
        ..PodFact::default()
    };
    let pod =
        Pod::with_fact(&cluster, &namespace, &name, Arc::new(fact), facts).or_counted_from_zero();
    let found = backend.reads.read(move |ledger| {
        let needs = Needs::of(ledger, Some(&network), &pod);
        // Copy the ledger only if the pod is restricted to some nodes. Most pods can run anywhere,
        // so there is no need to examine the nodes.
        let copy = needs.is_restricted(ledger).then(|| ledger.clone());
        (placement::anywhere(&needs, ledger), needs, copy)
    });
    let (anywhere, needs, ledger) = found.await?;
    Ok(ledger.map_or(anywhere, |ledger| {
        let nodes = facts.scheduling_nodes(&cluster);
        placement::restricted(&needs, &ledger, backend.cloud.instance_types(), &nodes)
    }))
}

/// Returns the extended resources that each Kubernetes Node should currently advertise.
pub async fn node_resources(
    backend: &Backend,
    network: PodNetwork,
    is_switched_off: bool,
) -> Result<Offers, Failure> {
    let cluster = Cluster::read(backend, Some(network.clone())).await?;
    let name = network.cluster.clone();
    let computed = tokio::task::spawn_blocking(move || {
        let facts = &cluster.facts;
        let pods = facts.current_pods(&network.cluster, |_| true)?;
        let nodes = facts.scheduling_nodes(&network.cluster);
        if is_switched_off {
            return Some(offers::for_pending_pods(&nodes, &pods));
        }
        Some(offers::compute(&cluster, &nodes, &pods, facts.now_ms()))
    });
    computed
        .await
        .ok()
        .flatten()
        .ok_or_else(|| Failure::FactsMissing {
            cluster: name,
            reason: "are not up to date, so the nodes' free room is unknown".into(),
        })
}

/// Returns the nodes that accept no new pods, each with the reason.
fn closed_nodes(backend: &Backend, ledger: &Ledger) -> BTreeMap<NodeName, String> {
    let registered = ledger.nodes().filter_map(|node| {
        let why = if node.pool.is_some() && ledger.cluster_row().is_released {
            "Berth has returned its ENIs; run `berthctl cloud release --undo`"
        } else if backend.registration.is_moving(&node.name) {
            "it changes its pool once its last pod is gone; drain it, or revert its label"
        } else {
            return None;
        };
        Some((node.name.clone(), why.to_owned()))
    });
    let refused = backend.reads.facts().refused_nodes().into_iter();
    registered
        .chain(refused.map(|(name, wait)| (name, wait.why)))
        .collect()
}
