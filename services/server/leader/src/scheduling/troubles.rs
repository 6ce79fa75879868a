//! Explains why a node can take fewer pods than usual, and why no node can serve a pod or a
//! PodNetworking rule. This module does no I/O.

use super::needs::Needs;
use super::node_load::{self, NodeLoad, reason};
use super::shares::Stock;
use super::{Cluster, resource};
use crate::trouble::{Subject, Trouble};
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::id::{NodeName, PodNetworkingName};
use berth_domain::row::Node;
use berthd_allocator::capacity::InstanceTypes;
use berthd_allocator::eni_model::{NodeEnis, NodeSpec, Shortage};
use berthd_allocator::router::CloudLimits;
use berthd_facts::NamedPod;
use std::collections::HashMap;

const NO_POOL: &str =
    "no node is in a pool, so none has ENIs; add a node to a pool (see `berthctl pool list`)";

/// A pod that cannot get an address: either its node cannot provide one, or it is unscheduled and
/// no node can.
#[derive(Debug)]
pub struct Unserved {
    pub pod: NamedPod,
    pub rule: Option<PodNetworkingName>,
    pub(super) is_restricted: bool,
    /// A message that gives the cause, and what to do about it.
    pub message: String,
}

/// Explains why no node could serve a pod with these needs, even if the nodes had no other pods.
/// Returns `None` if some node could.
pub fn never_served(
    ledger: &Ledger,
    types: &InstanceTypes,
    limits: &CloudLimits,
    needs: &Needs,
) -> Option<String> {
    why_no_node_fits(ledger, needs, |node| {
        let spec = NodeSpec::of(node, ledger.pool_of(node)?, types);
        let mut empty = NodeEnis::new(spec);
        empty.free.extend(limits.broken.iter().map(|id| (*id, 0)));
        match needs
            .need_within_limits(&empty.spec, ledger, limits)
            .map(|need| empty.serve(&need))
        {
            Err(refusal) => Some((false, reason(refusal))),
            Ok(Ok(_) | Err(Shortage::TrunkUnknown)) => None,
            Ok(Err(shortage)) => Some((
                true,
                format!("node {} is not suitable: {shortage}", node.name),
            )),
        }
    })
}

/// Explains why no node can serve the pod, or returns `None` if some node can.
///
/// `obstacle` returns `(only_lacks_capacity, reason)` for a pool node that cannot serve it. The
/// closest match is reported: preferably a node that only lacks capacity, then one in the same zone
/// as the pod's vSwitches.
fn why_no_node_fits(
    ledger: &Ledger,
    needs: &Needs,
    obstacle: impl Fn(&Node) -> Option<(bool, String)>,
) -> Option<String> {
    let is_restricted = needs.is_restricted(ledger);
    let vswitches = needs.vswitches(ledger);
    let mut closest_match = None;
    for node in ledger.nodes() {
        if node.pool.is_some() {
            let (lacks_room, why) = obstacle(node)?;
            let is_in_zone = vswitches.iter().any(|row| row.zone == node.zone);
            closest_match = closest_match.max(Some((lacks_room, is_in_zone, why)));
        } else if !is_restricted {
            return None;
        }
    }
    closest_match
        .map(|(_, _, why)| why)
        .or_else(|| is_restricted.then(|| NO_POOL.to_owned()))
}

pub(super) fn unserved(cluster: &Cluster, pods: Vec<NamedPod>) -> Vec<Unserved> {
    let ledger = &cluster.ledger;
    let loads: HashMap<_, _> = ledger
        .nodes()
        .filter_map(|node| Some((node.name.as_str(), NodeLoad::of(cluster, &node.name, &[])?)))
        .collect();
    let stock = node_load::stock(cluster, &Vec::from_iter(loads.values()));
    let anywhere = |needs: &Needs| {
        why_no_node_fits(ledger, needs, |node| {
            let load = loads.get(node.name.as_str())?;
            let closed = cluster
                .closed
                .get(&node.name)
                .map(|why| format!("node {} takes no new pods: {why}", node.name));
            let why = load.obstacle(needs, &stock).or(closed)?;
            Some((load.shortage(needs, &stock).is_ok(), why))
        })
    };
    let mut known = HashMap::new();
    let found = pods.into_iter().filter_map(|pod| {
        if !ledger
            .pod_allocations(&pod.cluster, &pod.namespace, &pod.name)
            .is_empty()
        {
            return None;
        }
        let needs = cluster.needs(&pod);
        let path = format!("{}/{}", pod.namespace, pod.name);
        let message = if pod.fact.node.is_empty() {
            // Cache the explanation per resource name. Include the pod's claim in the key, because
            // the explanation may name it.
            let key = (
                resource::name(&needs, ledger, false),
                needs
                    .requirements()
                    .claim
                    .map(|claim| claim.name.to_string()),
            );
            let why = known
                .entry(key)
                .or_insert_with(|| anywhere(&needs))
                .as_ref()?;
            format!("no node can serve pod {path}: {why}")
        } else {
            let why = loads
                .get(pod.fact.node.as_str())?
                .obstacle(&needs, &stock)?;
            format!("pod {path} cannot start on its node: {why}")
        };
        let is_restricted = needs.is_restricted(ledger);
        let rule = needs.rule.map(|rule| rule.name.clone());
        Some(Unserved {
            pod,
            rule,
            is_restricted,
            message,
        })
    });
    found.collect()
}

/// Returns the problems of one node: why it takes no or fewer new pods, and which pods scheduled on
/// it cannot get an address.
pub(super) fn of_node(
    cluster: &Cluster,
    name: &NodeName,
    load: Option<&NodeLoad<'_>>,
    stock: &Stock,
) -> Vec<Trouble> {
    let closed = cluster
        .closed
        .get(name)
        .map(|why| (Reason::NoNewPods, format!("takes no new pods: {why}")));
    let of_node = closed
        .or_else(|| limit(load?, stock))
        .map(|(reason, rest)| Trouble {
            reason,
            subject: Subject::node(name),
            message: format!("node {name} {rest}"),
        });
    let waiting = load
        .iter()
        .flat_map(|load| &load.waiting)
        .filter(|(pod, _)| !pod.fact.has_address && !pod.fact.is_terminating);
    let of_pods =
        waiting.filter_map(|(pod, needs)| Some(stuck(pod, &load?.obstacle(needs, stock)?)));
    of_node.into_iter().chain(of_pods).collect()
}

/// If the node accepts fewer ordinary pods than its ENIs could carry, returns the reason.
fn limit(load: &NodeLoad<'_>, stock: &Stock) -> Option<(Reason, String)> {
    let shortage = load
        .shortage(&Needs::default(), stock)
        .unwrap_or(Some(Shortage::Addresses));
    if let Some(why) = load.cloud_refusal(shortage) {
        let rest = format!(
            "takes new pods only for its warm addresses: {why}; see `berthctl cloud status`"
        );
        return Some((Reason::CloudUnavailable, rest));
    }
    match shortage? {
        Shortage::Addresses => Some((Reason::AddressesExhausted, format!(
            "takes only pods that have a static address or a rule's vSwitch: its pool has no usable address in zone {}; add a vSwitch \
             to the pool, or see `berthctl check --cloud`",
            load.node.zone
        ))),
        Shortage::Slots if load.free_pods > 0 => Some((
            Reason::EniSlotsExhausted,
            "takes no more ordinary pods: no ENI slot is free, and its ENIs with room are a rule's, or in an exhausted vSwitch; add a \
             node, or move all pods off one ENI (see `berthctl eni list`)".to_owned(),
        )),
        _ => None,
    }
}

fn stuck(pod: &NamedPod, why: &str) -> Trouble {
    let NamedPod {
        namespace, name, ..
    } = pod;
    let cause = if pod.fact.requests.is_empty() {
        "was created while Berth's admission webhook was unavailable, or with a nodeName"
    } else {
        "was placed before Berth could tell the scheduler"
    };
    Trouble {
        reason: Reason::StuckOnNode,
        subject: Subject::pod(&pod.cluster, namespace, name),
        message: format!(
            "pod {namespace}/{name} cannot start on its node: {why}. The pod {cause}. To have it scheduled again, run `kubectl \
             --namespace {namespace} delete pod {name}`"
        ),
    }
}
