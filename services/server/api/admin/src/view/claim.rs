//! Converts claims to API messages, including their addresses and the pods that currently use them.

use super::pool::texts;
use super::{Page, page};
use berth_domain::Ledger;
use berth_domain::id::{ClaimId, ClaimName, JobId, Namespace, NodeId, SessionEpoch};
use berth_domain::row::{AddressState, Allocation, Claim, ClaimState, Egress, PortBlock};
use berth_proto::v1;
use berthd_allocator::hand_over;
use berthd_allocator::release_policy;
use berthd_api::grpc::encode;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) fn claim_id(ledger: &Ledger, name: &ClaimName) -> Option<ClaimId> {
    ledger.claim_named(name).map(|row| row.id)
}

pub(crate) fn claim_named(ledger: &Ledger, name: &ClaimName) -> Option<v1::Claim> {
    ledger.claim_named(name).map(|row| claim(ledger, row))
}

/// Returns the agent session whose expiry would allow the claim's address to move to another pod.
///
/// Returns `None` unless a pod is using the address, the vSwitch has the fencing mode `lease`, and
/// the node's agent supports that mode.
pub(crate) fn session_of(ledger: &Ledger, name: &ClaimName) -> Option<SessionEpoch> {
    let claim = ledger.claim_named(name)?;
    let ClaimState::Bound { node, .. } = &claim.state else {
        return None;
    };
    let session = ledger.session(*node)?;
    let vswitch = ledger.vswitch(claim.vswitch)?;
    hand_over::is_fenced(vswitch, session).then_some(session.epoch)
}

pub(crate) fn claims(
    ledger: &Ledger,
    namespace: Option<&Namespace>,
    ending_within_ms: u64,
    after: u64,
    size: usize,
) -> Page<v1::Claim> {
    let rows = if namespace.is_none() && ending_within_ms > 0 {
        let until_ms = ledger.ledger_time_ms().saturating_add(ending_within_ms);
        let ending =
            BTreeSet::from_iter(ledger.claims_ending_by(until_ms).filter(|id| id.0 > after));
        Box::new(ending.into_iter().filter_map(|id| ledger.claim(id)))
    } else {
        claims_after(ledger, namespace, after)
    };
    let fits = |row: &Claim| {
        ending_within_ms == 0
            || ends_in_ms(ledger, row).is_some_and(|in_ms| in_ms <= ending_within_ms)
    };
    page(
        ledger,
        rows,
        size,
        |row| row.id.0,
        |row| fits(row).then(|| claim(ledger, row)),
    )
}

/// Returns the claims whose ID is greater than `after`, in order of ID. If a namespace is given,
/// only its claims are read, ignoring the letter case of its name.
pub(crate) fn claims_after<'a>(
    ledger: &'a Ledger,
    namespace: Option<&'a Namespace>,
    after: u64,
) -> Box<dyn Iterator<Item = &'a Arc<Claim>> + 'a> {
    let from = ClaimId(after.saturating_add(1));
    let Some(namespace) = namespace else {
        return Box::new(ledger.claims_from(from));
    };
    Box::new(ledger.search_namespace_claims(namespace.as_str(), from))
}

/// Returns the ledger time left until the claim's release policy deletes it, or `None` if no such
/// timer is running.
fn ends_in_ms(ledger: &Ledger, row: &Claim) -> Option<u64> {
    match row.state {
        ClaimState::Held { release_at_ms, .. } => {
            release_at_ms.map(|at_ms| at_ms.saturating_sub(ledger.ledger_time_ms()))
        }
        ClaimState::Bound { .. } => None,
    }
}

/// Returns a sentence that says how the claim will move or end when its pod is replaced. Returns
/// `None` if no such change is pending.
pub(crate) fn describe_pending_change(ledger: &Ledger, row: &Claim) -> Option<String> {
    let name = &row.name;
    if row.is_ending() {
        return Some(format!(
            "Claim {name} ends with this pod, because its IPClaim was deleted; to keep it, run `berthctl claim extend {name} --policy keep`."
        ));
    }
    let next = row.next.as_ref()?;
    let is_occupied = next.addresses.iter().any(|at| ledger.holder(*at).is_some());
    let condition = if is_occupied {
        ", once the pod that has it now has ended"
    } else {
        ""
    };
    Some(format!(
        "The next address of claim {name} is {} in vSwitch {}. A new pod takes it{condition}, so restart the pod or its workload.",
        encode::addresses(&next.addresses).join(" and "),
        ledger.vswitch(next.vswitch)?.name
    ))
}

pub(super) fn claim(ledger: &Ledger, row: &Claim) -> v1::Claim {
    let vswitch = ledger
        .vswitch(row.vswitch)
        .map(|vswitch| vswitch.name.to_string());
    let mut claim = v1::Claim {
        id: row.id.0,
        name: row.name.to_string(),
        cluster: row.name.cluster.to_string(),
        namespace: row.name.namespace.to_string(),
        pod: { row.name.pod() }.map_or_else(String::new, ToString::to_string),
        vswitch: vswitch.unwrap_or_default(),
        addresses: encode::addresses(&row.addresses),
        policy: release_policy::text(row.policy),
        description: row
            .description
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        generation: row.generation.0,
        revision: ledger.revision().0,
        ends_in_ms: ends_in_ms(ledger, row),
        security_groups: texts(&row.security_groups),
        is_in_cloud: ledger.is_in_cloud(row),
        is_ending: row.is_ending(),
        egress: row
            .egress
            .as_ref()
            .map(|state| Box::new(egress(ledger, state))),
        ..Default::default()
    };
    if let Some(next) = &row.next {
        let vswitch = ledger.vswitch(next.vswitch);
        claim.next_vswitch = vswitch.map(|row| row.name.to_string()).unwrap_or_default();
        claim.next_addresses = encode::addresses(&next.addresses);
    }
    if let Some(lost) = &row.lost {
        claim.lost_to = lost.owner.to_string();
        claim.lost_since_ms = lost.since_ms;
    }
    match &row.state {
        ClaimState::Held {
            settled_at_ms,
            release_at_ms,
            ..
        } => {
            // The previous pod's interface may still exist for a short time after its DEL. No other
            // pod can get the address until that time has passed.
            let left_ms = settled_at_ms.saturating_sub(ledger.ledger_time_ms());
            let settled = left_ms == 0;
            if let Some(job) = job_of(ledger, row) {
                claim.awaits = format!(
                    "cloud job {job}, which is moving the address (see `berthctl job list`)"
                );
            } else if !settled {
                claim.awaits = "the removal of the previous pod's network interface, which may still have the address".into();
                claim.awaits_ms = Some(left_ms);
            }
            claim.state = match (&row.lost, settled) {
                (Some(_), _) => v1::ClaimState::Lost,
                (None, true) => v1::ClaimState::Held,
                (None, false) => v1::ClaimState::Handover,
            }
            .into();
            claim.release_at_ms = release_at_ms.unwrap_or_default();
        }
        ClaimState::Bound { key, node, .. } => {
            let node = ledger.node(*node).map(|node| node.name.to_string());
            let pod = ledger.allocation(key).map(|row| row.pod.name.to_string());
            claim.state = v1::ClaimState::Bound.into();
            claim.holder_pod = pod.unwrap_or_default();
            claim.holder = format!("{}/{}/{}", key.network, key.container, key.interface);
            claim.node = node.unwrap_or_default();
            claim.awaits = describe_migration(ledger, row)
                .or_else(|| describe_wait(ledger, row))
                .unwrap_or_default();
        }
    }
    claim
}

fn egress(ledger: &Ledger, state: &Egress) -> v1::EgressStatus {
    let name = |node: NodeId| {
        ledger
            .node(node)
            .map_or(node.to_string(), |row| row.name.to_string())
    };
    let message = |block: &PortBlock| v1::PortBlock {
        node: name(block.node),
        first_port: block.ports.first.into(),
        last_port: block.ports.last.into(),
    };
    let draining = state.blocks.iter().filter(|block| block.is_draining());
    v1::EgressStatus {
        spec: Some(v1::EgressSpec {
            pod_selector: state.spec.selector.to_string(),
            destinations: texts(&state.spec.destinations),
            ports_per_node: state.spec.ports_per_node,
            except: texts(&state.spec.except),
        }),
        blocks: state.granted().map(message).collect(),
        draining_blocks: draining.map(message).collect(),
        announcers: state
            .announcers
            .iter()
            .map(|announcer| name(announcer.node))
            .collect(),
        is_ending: state.is_ending,
        is_suspended: state.is_suspended,
        ..Default::default()
    }
}

fn describe_migration(ledger: &Ledger, row: &Claim) -> Option<String> {
    let standby = ledger.allocation(row.standby()?)?;
    let pod = &standby.pod.name;
    let node = &ledger.node(standby.node)?.name;
    Some(format!(
        "the end of a live migration, which shares the address with pod {pod} on node {node}"
    ))
}

/// Returns the cloud job that is currently moving one of the claim's addresses off an ENI or onto
/// one.
fn job_of(ledger: &Ledger, row: &Claim) -> Option<JobId> {
    let mut addresses = row.addresses.iter();
    addresses.find_map(|at| match ledger.address_state(*at) {
        Some(AddressState::Reserved { job, .. } | AddressState::Releasing { job, .. }) => Some(job),
        _ => None,
    })
}

/// Describes what a new sandbox would have to wait for to get the claim's address. Returns `None`
/// if no sandbox has the address, or if that sandbox is already known to be cut off from the
/// network.
pub(super) fn describe_wait(ledger: &Ledger, row: &Claim) -> Option<String> {
    let ClaimState::Bound {
        generation, node, ..
    } = &row.state
    else {
        return None;
    };
    let vswitch = ledger.vswitch(row.vswitch)?;
    let session = ledger.session(*node).map(|session| &**session);
    let mut displaced = ledger.displaced_allocations(*node);
    if let Some(old) = displaced.find(|old| old.generation == *generation) {
        let advice = ledger.node(*node)?.describe_displaced(&old.boot);
        return Some(format!("proof that the old pod is gone: {advice}"));
    }
    if session.is_some_and(|session| session.proves_fenced(*generation, row.id, vswitch)) {
        return None;
    }
    let holder = hand_over::Holder {
        node: ledger.node(*node)?.name.as_str(),
        session,
        left: None,
    };
    Some(hand_over::describe_awaited_proofs(
        &row.name, vswitch, holder,
    ))
}

/// Returns the name of the claim that an address belonged to, given its state and allocation.
/// Returns the claim's ID if it has been deleted, and an empty string if there was no claim.
pub(crate) fn claim_of(
    ledger: &Ledger,
    state: Option<&AddressState>,
    allocation: Option<&Allocation>,
) -> String {
    let id = match state {
        Some(AddressState::Held { claim, .. } | AddressState::Disputed { claim }) => Some(*claim),
        _ => allocation.and_then(|row| row.claim),
    };
    let name = |id: ClaimId| match ledger.claim(id) {
        Some(claim) => claim.name.to_string(),
        None => format!("claim {id} (deleted)"),
    };
    id.map(name).unwrap_or_default()
}
