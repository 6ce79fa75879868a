//! Tells Kubernetes' scheduler, through the operator, what each pod needs and what each node can serve. No allocation depends on it.

mod burst;
mod needs;
mod node_load;
mod offers;
mod placement;
mod resource;
mod shares;
mod troubles;

pub use needs::{Needs, PodNetwork};
pub use troubles::{Unserved, never_served};

use crate::backend::Backend;
use berth_domain::Ledger;
use berth_domain::id::{Namespace, NodeName, PodName};
use berth_proto::v1;
use berthd_allocator::capacity::InstanceTypes;
use berthd_allocator::request::Pod;
use berthd_allocator::router::{CloudLimits, GetCloudLimits};
use berthd_facts::{Facts, Lookup, NamedPod, PodFact, annotations};
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::collections::BTreeMap;
use std::sync::Arc;

/// All that decides what the nodes can serve, at one moment.
struct Cluster {
    ledger: Ledger,
    limits: CloudLimits,
    instance_types: InstanceTypes,
    /// The nodes that take no pods, and why.
    closed: BTreeMap<NodeName, String>,
    facts: Facts,
    /// None = the caller does not know it.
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

/// What the cloud does not give at the moment. Only the leader knows.
pub async fn cloud_limits(backend: &Backend) -> Result<CloudLimits, Failure> {
    let limits = backend.cloud.router.ask(GetCloudLimits).await;
    limits.map_err(|_| backend.reads.not_leader())
}

/// Those of these pods that cannot start.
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

/// The pods without a node that no node can serve.
pub async fn unschedulable(backend: &Backend) -> Result<Vec<Unserved>, Failure> {
    let facts = backend.reads.facts().clone();
    let pods = blocking(move || {
        let mut pods = facts.asking(|fact| fact.node.is_empty());
        // Pods that are known only from their ADDs have a node.
        pods.retain(|pod| {
            matches!(
                facts.pod(&pod.cluster, &pod.namespace, &pod.name),
                Lookup::Known(..)
            )
        });
        Ok(pods)
    });
    let mut found = unserved(backend, pods.await?).await?;
    // An ordinary pod without requests may be meant for a virtual node.
    found.retain(|one| one.is_restricted || !one.pod.fact.requests.is_empty());
    Ok(found)
}

/// The resources and the node affinity for a pod that is being created.
pub async fn placement(
    backend: &Backend,
    network: PodNetwork,
    (namespace, name): (Namespace, PodName),
    pod: v1::PodFact,
) -> Result<v1::GetPodPlacementResponse, Failure> {
    let (facts, cluster) = (backend.reads.facts(), network.cluster.clone());
    let labels = pod.labels.into_iter().collect();
    let fact = PodFact {
        parent: facts.parent_of(&cluster, &namespace, &pod.owner, &labels),
        labels: Arc::new(labels),
        annotations: annotations::read(pod.annotations),
        owner: pod.owner,
        ..PodFact::default()
    };
    let pod =
        Pod::with_fact(&cluster, &namespace, &name, Arc::new(fact), facts).or_counted_from_zero();
    let found = backend.reads.read(move |ledger| {
        let needs = Needs::of(ledger, Some(&network), &pod);
        // Most pods can run anywhere, and need no look at the nodes.
        let copy = needs.is_restricted(ledger).then(|| ledger.clone());
        (placement::anywhere(&needs, ledger), needs, copy)
    });
    let (anywhere, needs, ledger) = found.await?;
    Ok(ledger.map_or(anywhere, |ledger| {
        let nodes = facts.scheduling_nodes(&cluster);
        placement::restricted(&needs, &ledger, backend.cloud.instance_types(), &nodes)
    }))
}

/// The extended resources that each Node is to have now.
pub async fn node_resources(
    backend: &Backend,
    network: PodNetwork,
    is_switched_off: bool,
) -> Result<v1::ListNodeResourcesResponse, Failure> {
    let cluster = Cluster::read(backend, Some(network.clone())).await?;
    let name = network.cluster.clone();
    let computed = tokio::task::spawn_blocking(move || {
        let facts = &cluster.facts;
        let pods = facts.current_pods(&network.cluster, |_| true)?;
        let nodes = facts.scheduling_nodes(&network.cluster);
        if is_switched_off {
            return Some(offers::for_pending_pods(&nodes, &pods));
        }
        Some(offers::of(&cluster, &nodes, &pods, facts.now_ms()))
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

/// The nodes that take no new pods, and why.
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
