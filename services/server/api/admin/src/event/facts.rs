//! Extracts the pod, claim, node and vSwitch that a history event is about, as structured fields
//! for programs.

use super::Names;
use berth_domain::event::EventGroup;
use berth_domain::id::{AttachmentKey, ClaimId, NodeId, PodIdentity, VSwitchId};
use berth_domain::row::{AddressState, Allocation, Change, Claim, ClaimState};
use berth_proto::v1;
use berth_proto::v1::HoldingKind;
use berthd_replica::history::holdings::{Holder, workload_of};
use berthd_replica::history::vswitch_of;
use std::net::IpAddr;
use std::sync::Arc;

/// Converts the user of an address (a pod, claim, reservation or node) to a `Holding` message. The
/// caller must fill in the address and the times.
pub(crate) fn of_holder(holder: &Holder, names: &Names) -> v1::Holding {
    let [cluster, namespace, pod] = holder.names();
    let mut facts = match holder.allocation() {
        Some(row) => of_sandbox(&row.key, &row.pod),
        None => of_names(cluster, namespace, pod),
    };
    if holder.owners().is_some() {
        facts.workload = workload_of(pod, holder.owners()).into();
    }
    facts.kind = String::from(match holder {
        Holder::Pod(..) => HoldingKind::Pod,
        Holder::Claim(_) => HoldingKind::Claim,
        Holder::Reservation { .. } => HoldingKind::Reservation,
        Holder::Node(_) => HoldingKind::Node,
    });
    if let Holder::Reservation { owner, .. } = holder {
        facts.owner = owner.to_string();
    }
    facts.claim = holder.claim().map(ToString::to_string).unwrap_or_default();
    facts.node = node_name(names, holder.node());
    facts.vswitch = vswitch_name(names, holder.vswitch());
    facts
}

fn of_names(cluster: &str, namespace: &str, pod: &str) -> v1::Holding {
    v1::Holding {
        cluster: cluster.into(),
        namespace: namespace.into(),
        pod: pod.into(),
        workload: workload_of(pod, None).into(),
        ..Default::default()
    }
}

fn of_sandbox(key: &AttachmentKey, pod: &PodIdentity) -> v1::Holding {
    v1::Holding {
        pod_uid: pod.uid.as_str().into(),
        interface: key.interface.as_str().into(),
        container_id: key.container.as_str().into(),
        ..of_names(
            key.cluster.as_str(),
            pod.namespace.as_str(),
            pod.name.as_str(),
        )
    }
}

fn node_name(names: &Names, id: Option<NodeId>) -> String {
    id.and_then(|id| names.nodes.get(&id).cloned())
        .unwrap_or_default()
}

fn vswitch_name(names: &Names, id: Option<VSwitchId>) -> String {
    id.and_then(|id| names.vswitches.get(&id).cloned())
        .unwrap_or_default()
}

/// Returns the structured fields of a changed row, such as its address, pod and node. The caller
/// adds the human-readable descriptions.
pub(super) fn of_change(group: &EventGroup, change: &Change, names: &Names) -> v1::RowChange {
    let facts = match holder(group, change) {
        Some(holder) => of_holder(&holder, names),
        None => without_holder(change, names).unwrap_or_default(),
    };
    v1::RowChange {
        address: address(change)
            .map(|at| at.to_canonical().to_string())
            .unwrap_or_default(),
        cluster: facts.cluster,
        namespace: facts.namespace,
        pod: facts.pod,
        pod_uid: facts.pod_uid,
        workload: facts.workload,
        node: facts.node,
        interface: facts.interface,
        vswitch: vswitch_name(names, vswitch_of(change)),
        claim: facts.claim,
        ..Default::default()
    }
}

fn last<'a, T>(before: &'a Option<T>, after: &'a Option<T>) -> Option<&'a T> {
    after.as_ref().or(before.as_ref())
}

fn address(change: &Change) -> Option<&IpAddr> {
    match change {
        Change::Address { address, .. } => Some(address),
        Change::Allocation { before, after, .. } => last(before, after)?.addresses.first(),
        Change::Claim { before, after, .. } => last(before, after)?.addresses.first(),
        Change::PortBlocks(change) => change.addresses.first(),
        Change::Stray { before, after, .. } => last(before, after)?.addresses.first(),
        Change::Eni { before, after, .. } => Some(&last(before, after)?.primary),
        _ => None,
    }
}

/// Returns the pod or claim that a change is about. If there are both, returns the pod, so that the
/// event for releasing a static address names the pod that had it.
pub(crate) fn holder(group: &EventGroup, change: &Change) -> Option<Holder> {
    let pod = |row: &Arc<Allocation>| {
        Holder::Pod(Arc::clone(row), row.claim.and_then(|id| claim(group, id)))
    };
    let bound = |key: &AttachmentKey, generation| {
        group.changes.iter().find_map(|change| match change {
            Change::Allocation {
                key: of,
                before,
                after,
            } if **of == *key => {
                let mut rows = after.iter().chain(before);
                rows.find(|row| row.generation == generation).map(pod)
            }
            _ => None,
        })
    };
    match change {
        Change::Allocation { before, after, .. } => last(before, after).map(pod),
        Change::Address { before, after, .. } => {
            let states = || after.iter().chain(before);
            let pod = states().find_map(|state| match state {
                AddressState::Bound {
                    key, generation, ..
                } => bound(key, *generation),
                _ => None,
            });
            pod.or_else(|| {
                states().find_map(|state| match state {
                    AddressState::Held { claim: id, .. } | AddressState::Disputed { claim: id } => {
                        claim(group, *id).map(Holder::Claim)
                    }
                    _ => None,
                })
            })
        }
        Change::Claim { before, after, .. } => {
            let row = last(before, after)?;
            let pod = match &row.state {
                ClaimState::Bound {
                    key, generation, ..
                } => bound(key, *generation),
                ClaimState::Held { .. } => None,
            };
            pod.or_else(|| Some(Holder::Claim(Arc::clone(row))))
        }
        _ => None,
    }
}

fn claim(group: &EventGroup, wanted: ClaimId) -> Option<Arc<Claim>> {
    group.changes.iter().find_map(|change| match change {
        Change::Claim { id, before, after } if *id == wanted => last(before, after).cloned(),
        _ => None,
    })
}

fn without_holder(change: &Change, names: &Names) -> Option<v1::Holding> {
    let mut facts = match change {
        Change::Stray {
            key, before, after, ..
        } => of_sandbox(key, &last(before, after)?.pod),
        Change::Quota {
            cluster, namespace, ..
        } => of_names(cluster.as_str(), namespace.as_str(), ""),
        Change::ClaimTemplate { name, .. } => {
            of_names(name.cluster.as_str(), name.namespace.as_str(), "")
        }
        Change::PortBlocks(change) => v1::Holding {
            claim: change.name.to_string(),
            ..of_names(
                change.name.cluster.as_str(),
                change.name.namespace.as_str(),
                "",
            )
        },
        _ => v1::Holding::default(),
    };
    facts.node = match change {
        Change::Node { before, after, .. } => last(before, after)?.name.to_string(),
        Change::Address { before, after, .. } => node_name(
            names,
            after.iter().chain(before).find_map(AddressState::node),
        ),
        Change::Eni { before, after, .. } => node_name(names, Some(last(before, after)?.node)),
        Change::Stray { node, .. }
        | Change::Session { node, .. }
        | Change::OwedReport { node, .. } => node_name(names, Some(*node)),
        _ => String::new(),
    };
    Some(facts)
}
