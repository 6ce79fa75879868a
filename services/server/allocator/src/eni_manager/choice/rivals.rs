//! Improves the error message of an ADD that is waiting for a shared claim, when a running pod
//! holds that claim. The running pod will not go away by itself, so the message explains how to
//! change the workload.

use super::Decision;
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::hand_over::no_surge_command;
use berth_domain::id::ClaimName;
use berth_domain::row::{Allocation, ClaimState};
use berth_domain::workload::WorkloadKind;
use berthd_facts::annotations::addresses::AddressList;
use berthd_facts::{Kubelet, Lookup, PodFact};
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// Adds advice to the decision's error message if a running pod holds the awaited claim. The
/// decision is otherwise unchanged.
pub(super) fn explain(add: &Add, mut decision: Decision, world: &World<'_>) -> Decision {
    match &mut decision {
        Decision::Park {
            claim: Some(claim),
            failure: Failure::HandOverAwaited {
                holder, awaited, ..
            },
            ..
        } if !claim.has_owner() => {
            if let Some((row, fact)) = running_holder(add, claim, world) {
                *holder = format!(
                    "the running pod {}/{} ({holder})",
                    row.pod.namespace, row.pod.name
                );
                let specific_advice =
                    deadlock_advice(add, &fact, listed_count(add).unwrap_or(1), world);
                let advice = specific_advice
                    .as_deref()
                    .unwrap_or("Give one of them another address, or delete one");
                *awaited =
                    format!("that pod to end, because two pods cannot share an address. {advice}");
            }
            if let Some(address) = add.request.requested.first() {
                *holder += &format!(", which requested {address} first");
            }
        }
        Decision::AwaitSlot {
            slots: names,
            failure: Failure::SlotsTaken { slots, rollout, .. },
            ..
        } => {
            // Give advice only if all slots are held by running pods. If any of them is
            // terminating, the rollout continues by itself.
            let holders: Option<Vec<_>> = names
                .iter()
                .map(|name| running_holder(add, name, world))
                .collect();
            if let Some(advice) = holders
                .into_iter()
                .flatten()
                .find_map(|(_, fact)| deadlock_advice(add, &fact, *slots, world))
            {
                *rollout = format!(". {advice}");
            }
        }
        _ => {}
    }
    decision
}

/// Returns how many pods can get an address from the list in the waiting pod's address annotation.
fn listed_count(add: &Add) -> Option<u32> {
    let annotation = add.pod_request.request.asked.addresses.annotation()?;
    let count = AddressList::parse(&annotation.value).ok()?.pods();
    Some(u32::try_from(count).unwrap_or(u32::MAX))
}

/// Returns the pod that holds the claim, if that pod appears to be running. It must be a different
/// pod from the ADD's, and must not have been deleted. Returns `None` if its node is known to be
/// down.
fn running_holder<'a>(
    add: &Add,
    claim: &ClaimName,
    world: &World<'a>,
) -> Option<(&'a Allocation, Arc<PodFact>)> {
    let ClaimState::Bound { key, node, .. } = &world.view.claim(claim)?.state else {
        return None;
    };
    let row = world.view.static_sandbox(key)?;
    let Lookup::Known(fact, _) = world
        .facts
        .pod(&key.cluster, &row.pod.namespace, &row.pod.name)
    else {
        return None;
    };
    let is_holder = fact.uid.is_empty() || ["", &fact.uid].contains(&row.pod.uid.as_str());
    if !is_holder || row.pod.name == add.request.pod.name || fact.is_terminating || fact.no_address
    {
        return None;
    }
    let name = world.view.node_by_id(*node)?.name.to_lowercase();
    let is_up = match world.facts.kubelet(&key.cluster, name.as_str(), |_| false) {
        Kubelet::Unknown | Kubelet::Present { is_ready: true, .. } => true,
        Kubelet::Present { .. } => world
            .view
            .session(*node)
            .is_some_and(|session| world.sessions.is_renewing(session.epoch)),
        Kubelet::Gone => false,
    };
    is_up.then_some((row, fact))
}

/// Returns advice for resolving a deadlock, in which the waiting pod needs an address that another
/// pod of the same workload (`holder`) has. `addresses` is the number of static addresses that the
/// workload has.
fn deadlock_advice(
    add: &Add,
    holder: &PodFact,
    addresses: u32,
    world: &World<'_>,
) -> Option<String> {
    let workload = add.pod_request.fact.as_ref()?.workload();
    let (_, name) = workload
        .split_once('/')
        .filter(|_| workload == holder.workload())?;
    let namespace = &add.request.pod.namespace;
    if let Some((replicas, _)) = world.facts.replicas(&add.key.cluster, namespace, workload)
        && replicas > addresses
    {
        return Some(format!(
            "{workload} has {replicas} replicas, but static addresses for {addresses}: scale it down, or give each replica a slot of a claim template"
        ));
    }
    let remedy = match WorkloadKind::of(workload) {
        Some(WorkloadKind::Deployment) => format!(
            "set maxSurge: 0 with maxUnavailable: 1: `{}`",
            no_surge_command(namespace.as_str(), name)
        ),
        Some(WorkloadKind::CronJob) => {
            return Some(format!(
                "An earlier run of {workload} has not ended: set its concurrencyPolicy to Forbid or Replace"
            ));
        }
        Some(WorkloadKind::Job | WorkloadKind::StatefulSet) => return None,
        _ => "let it end old pods first, with maxSurge: 0".to_owned(),
    };
    Some(format!(
        "The rollout of {workload} waits for its own address, because the old pod stays until the new one is ready; {remedy}"
    ))
}
