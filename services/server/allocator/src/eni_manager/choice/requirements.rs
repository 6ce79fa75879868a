//! Collects what is known about an ADD's pod, and computes the [`AddressRequest`] that describes
//! what the interface should get.
//!
//! The operator's report of the pod is read only once per decision. So even if a new report arrives
//! in the meantime, the whole decision is based on one consistent state.

use super::placement::StartingInterface;
use super::{
    Allocations, Decision, await_fact, definition, has_waited, is_same_pod, missing_facts,
    own_claim,
};
use crate::eni_manager::pod_networking;
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::out_of_range;
use crate::request::{AddressRequest, Addresses, Interface, Pod};
use berth_domain::id::ClaimName;
use berth_domain::outcome::Refusal;
use berth_domain::row::{BOUND_AHEAD, Node};
use berthd_facts::annotations::{ADDRESS_ANNOTATION, Link};
use berthd_facts::{Lookup, NamedPod, PodFact};
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// A pod's address request, and the inputs that it was computed from. The default value is for a
/// sandbox that has no pod name.
#[derive(Debug, Default)]
pub(in crate::eni_manager) struct PodRequest {
    pub(super) request: AddressRequest,
    /// The result of looking up the pod's name in the Kubernetes state that the operator reports.
    pub(super) lookup: Option<Lookup>,
    /// True if `lookup` found this very pod, as opposed to an earlier pod with the same name.
    pub(super) is_reported: bool,
    /// True if the operator has had enough time to report this pod, so that waiting longer is
    /// pointless.
    pub(super) is_report_settled: bool,
    /// True if a PodNetworking rule needs the labels of the pod's namespace, and the operator has
    /// not reported them yet.
    pub(super) lacks_namespace: bool,
    /// True if the pod's owner is known from any report by the operator, even an outdated one.
    pub(super) knows_owner: bool,
    /// The pod's last reported state, merged with the annotations that the container runtime sent.
    pub(super) fact: Option<Arc<PodFact>>,
    /// The name of the interface's own claim, which may not exist yet.
    pub(super) own_claim: Option<ClaimName>,
}

/// Prepares an ADD for the decision. It applies the network's CNI configuration, looks up the pod,
/// and computes what the pod requests. If it is already clear that the ADD must wait or fail,
/// returns that decision as an `Err`.
pub(in crate::eni_manager) fn prepare(
    add: &mut Add,
    node: &Node,
    allocations: &Allocations,
    world: &World<'_>,
) -> Result<(), Box<Decision>> {
    let bound = allocations.get(&add.key);
    if let Some(row) =
        bound.filter(|row| row.boot == add.request.boot && row.parameters != BOUND_AHEAD)
    {
        add.provenance = row.provenance();
        // This is a repeated ADD, so it gets its existing allocation.
        return Ok(());
    }
    definition::apply(add, node, world).map_err(refuse)?;
    if !add.request.pod.name.as_str().is_empty() {
        add.pod_request = look_up(add, node, world);
        add.pod_request.own_claim = own_claim::name(add, allocations, world);
        add.pod_request.request = request(add, allocations, world);
        request_annotated(add, world)?;
    }
    definition::check_requested(add).map_err(refuse)
}

fn look_up(add: &Add, node: &Node, world: &World<'_>) -> PodRequest {
    let cluster = &add.key.cluster;
    let pod = &add.request.pod;
    let lookup = world.facts.pod(cluster, &pod.namespace, &pod.name);
    // If a PodNetworking rule may require a separate ENI, accept only a report of this exact pod.
    // The operator's watch can lag, and still show an earlier pod with the same name. That pod's
    // labels must not determine the new pod's security groups.
    let must_be_exact = |version| {
        missing_facts::will_be_reported(add, version)
            && pod_networking::isolating_rule(add, node, world).is_some()
    };
    let is_told = is_report_overdue(add, world)
        && !matches!(&lookup, Lookup::Known(_, version) if must_be_exact(*version));
    let reported = match &lookup {
        Lookup::Known(fact, _) if is_told || is_same_pod(add, fact) => Some(Arc::clone(fact)),
        _ => None,
    };
    let is_reported = reported.is_some();
    let last = reported.or_else(|| world.facts.last_known_pod(cluster, pod));
    PodRequest {
        lookup: Some(lookup),
        is_reported,
        is_report_settled: is_told,
        lacks_namespace: is_reported && !is_told && pod_networking::lacks_namespace(add, world),
        knows_owner: last.is_some(),
        fact: missing_facts::with_runtime(add, last),
        ..PodRequest::default()
    }
}

/// Returns true if the operator should have reported the pod by now: the ADD has waited long
/// enough, and the operator has reported since the ADD arrived.
fn is_report_overdue(add: &Add, world: &World<'_>) -> bool {
    has_waited(add, world) && world.facts.is_complete(&add.key.cluster, add.came_at_ms)
}

fn request(add: &Add, allocations: &Allocations, world: &World<'_>) -> AddressRequest {
    let wishes = &add.pod_request;
    let cluster = &add.key.cluster;
    let identity = &add.request.pod;
    let needs_namespace = wishes.is_reported && world.view.pod_networkings().len() > 0;
    let labels = needs_namespace.then(|| world.facts.namespace(cluster, &identity.namespace).0);
    let named = NamedPod {
        cluster: cluster.clone(),
        namespace: identity.namespace.clone(),
        name: identity.name.clone(),
        fact: wishes.fact.clone().unwrap_or_default(),
        namespace_labels: Arc::new(labels.unwrap_or_default()),
    };
    let mut pod = Pod {
        has_labels: wishes.is_reported,
        ..Pod::reported(named, world.facts)
    };
    if wishes.lookup == Some(Lookup::NoSource) || is_report_overdue(add, world) {
        pod = pod.or_counted_from_zero();
    }
    let interface = Interface {
        link: Link::from_attachment(&add.key),
        peer_annotations: honours_peers(add),
        own_claim: wishes
            .own_claim
            .as_ref()
            .and_then(|name| world.view.claim(name)),
        placement: &StartingInterface {
            add,
            annotations: &pod.named.fact.annotations,
            allocations,
            world,
        },
    };
    AddressRequest::of(&pod, &interface, world.view)
}

pub(super) fn honours_peers(add: &Add) -> bool {
    add.request
        .definition
        .as_ref()
        .is_some_and(|definition| definition.peer_annotations)
}

/// Adds the addresses from the pod's address annotation to the ADD's requested addresses.
fn request_annotated(add: &mut Add, world: &World<'_>) -> Result<(), Box<Decision>> {
    let addresses = match add
        .pod_request
        .request
        .asked
        .addresses
        .checked()
        .map_err(refuse)?
    {
        None => return Ok(()),
        Some(Addresses::Exactly(addresses)) => addresses.clone(),
        Some(Addresses::Within(_)) => {
            let reason = "do not include the pod's StatefulSet yet, whose first ordinal determines the pod's address";
            return Err(Box::new(await_fact(add, reason, world)));
        }
    };
    out_of_range::check(ADDRESS_ANNOTATION, &addresses, world.view.vswitches()).map_err(refuse)?;
    if let Some(other) = add
        .request
        .requested
        .iter()
        .find(|at| !addresses.contains(at))
    {
        return Err(refuse(Refusal::Invalid {
            field: ADDRESS_ANNOTATION,
            reason: format!(
                "does not include {other}, which the pod also requests through its network's \"ips\"; remove one of the two requests"
            ),
        }));
    }
    Arc::make_mut(&mut add.request).requested = addresses;
    Ok(())
}

fn refuse(failure: impl Into<Failure>) -> Box<Decision> {
    Box::new(Decision::Refuse(failure.into()))
}
