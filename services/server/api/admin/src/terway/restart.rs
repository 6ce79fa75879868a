//! Checks whether each pod imported from Terway could start again under Berth, and which vSwitch
//! and security groups it would get. This uses the allocator's model of a node's ENIs.

use super::input::groups_of;
use super::plan::Plan;
use berth_cloud::eni::{Eni, EniKind};
use berth_domain::Ledger;
use berth_domain::id::{ClusterName, Namespace, NodeName, PodName, SecurityGroup};
use berth_domain::pod_networking::{Labels, NAMESPACE_NAME};
use berth_proto::v1;
use berthd_allocator::capacity::InstanceTypes;
use berthd_allocator::eni_model::{Need, NodeEnis, NodeSpec};
use berthd_allocator::request::Pod;
use berthd_facts::{NamedPod, PodFact, PodTemplate, annotations};
use berthd_leader::scheduling::{Needs, never_served};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the network requirements of a pod in the import request. If the pod does not exist, they
/// are based only on its namespace and its claim.
pub(super) fn needs(
    ledger: &Ledger,
    request: &v1::ImportEnisRequest,
    namespace: &str,
    name: &str,
) -> Option<Needs> {
    let context = request.context.as_ref()?;
    let fact = context
        .pods
        .iter()
        .find(|pod| pod.namespace == namespace && pod.name == name)
        .cloned()
        .unwrap_or_default();
    let matching = context
        .namespaces
        .iter()
        .filter(|candidate| candidate.name == namespace);
    let mut labels: Labels = matching
        .flat_map(|matched| matched.labels.clone())
        .collect();
    labels.insert(NAMESPACE_NAME.to_owned(), namespace.to_owned());
    let named = NamedPod {
        cluster: ClusterName::new(&request.cluster).ok()?,
        namespace: Namespace::new(namespace).ok()?,
        name: PodName::new(name).ok()?,
        namespace_labels: Arc::new(labels),
        fact: Arc::new(PodFact {
            labels: Arc::new(fact.labels.into_iter().collect()),
            template: Arc::new(PodTemplate {
                annotations: annotations::normalize(fact.annotations),
                owner: fact.owner,
                ..PodTemplate::default()
            }),
            ..PodFact::default()
        }),
    };
    let pod = Pod {
        named,
        has_labels: true,
        first_ordinal: None,
    };
    Some(Needs::of(ledger, None, &pod))
}

/// Adds a conflict to the plan for each pod that could not start again under Berth, and a note for
/// each pod that would get a different vSwitch or different security groups.
pub(super) fn check(
    plan: &mut Plan,
    request: &v1::ImportEnisRequest,
    enis: &[Eni],
    types: &InstanceTypes,
) {
    let ledger = &plan.trial.ledger;
    let pods = request.context.iter().flat_map(|context| &context.pods);
    let mut names = BTreeSet::from_iter(pods.map(|pod| (&pod.namespace, &pod.name)));
    names.extend(
        request
            .fixed
            .iter()
            .map(|fixed| (&fixed.namespace, &fixed.pod)),
    );
    let pods = names.into_iter().filter_map(|(namespace, name)| {
        Some((
            format!("{namespace}/{name}"),
            needs(ledger, request, namespace, name)?,
        ))
    });
    let Some(imported) = &request.node else {
        plan.response.conflicts.extend(pods.filter_map(|(pod, needs)| {
            let why = never_served(ledger, types, &Default::default(), &needs)?;
            Some(format!("pod {pod} could not start again on any node: {why}. To give its address up, delete its PodENI"))
        }));
        return;
    };
    // Simulate starting all pods on the empty node, because they must all fit together, as after a
    // reboot.
    let Some(mut node) = empty_node(ledger, &imported.name, enis, types) else {
        return;
    };
    let mut pods = Vec::from_iter(pods);
    // Place the pods with static addresses first. They are harder to place, because unlike the
    // other pods they cannot use an ENI's primary address.
    pods.sort_by_key(|(_, needs)| needs.requirements().address);
    for (pod, needs) in pods {
        let need = needs
            .need_on_node(&node.spec, ledger)
            .map_err(|why| why.to_string());
        let served = need.and_then(|need| {
            node.admit(&need)
                .map(|_| need)
                .map_err(|why| why.to_string())
        });
        match served {
            Err(why) => plan.response.conflicts.push(format!(
                "pod {pod} could not start again on this node: {why}"
            )),
            Ok(need) => {
                let has_pod = |eni: &&Eni| {
                    eni.addresses()
                        .any(|at| imported.pods.get(&at.to_string()) == Some(&pod))
                };
                let loss = enis
                    .iter()
                    .find(has_pod)
                    .and_then(|eni| lost_settings(ledger, &node.spec, &need, eni));
                plan.response.notes.extend(loss.map(|loss| {
                    format!("pod {pod} would start again without {loss}; to keep that, select it with a PodNetworking")
                }));
            }
        }
    }
}

fn empty_node(
    ledger: &Ledger,
    name: &str,
    enis: &[Eni],
    types: &InstanceTypes,
) -> Option<NodeEnis> {
    let node = ledger.node_named(&NodeName::parse_lenient(name).ok()?)?;
    let mut spec = NodeSpec::of(node, ledger.pool_of(node)?, types);
    // If the pool names no security groups, use those of the primary ENI. The ledger only records
    // them after the first comparison with the cloud.
    if spec.pool_groups.is_empty() {
        let groups = enis
            .iter()
            .filter(|eni| eni.kind == EniKind::Primary)
            .flat_map(groups_of);
        spec.pool_groups = groups
            .filter_map(|id| SecurityGroup::new(&id).ok())
            .collect();
    }
    Some(NodeEnis::new(spec))
}

/// Checks whether the pod would get the same vSwitch and security groups after a restart as it has
/// on this ENI. Returns a description of what it would lose, or `None` if it keeps both.
fn lost_settings(ledger: &Ledger, node: &NodeSpec, need: &Need, eni: &Eni) -> Option<String> {
    let mut lost = Vec::new();
    let mut ids = need
        .vswitches
        .iter()
        .filter_map(|id| ledger.vswitch(*id)?.cloud.as_ref());
    if !ids.any(|id| id.as_str() == eni.vswitch.as_str()) {
        lost.push(format!("its vSwitch {}", eni.vswitch));
    }
    let groups = Vec::from_iter(groups_of(eni));
    if !node
        .groups_or_pools(&need.groups)
        .iter()
        .map(SecurityGroup::as_str)
        .eq(&groups)
    {
        lost.push(format!("its security groups {}", groups.join(", ")));
    }
    (!lost.is_empty()).then(|| lost.join(" and "))
}
