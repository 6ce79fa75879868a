//! Decides the ADD of a pod that has a claim (a reserved static address). The pod gets the address
//! under two conditions: no other sandbox can still use it, and it has been moved to the pod's
//! node.

use super::{
    Allocations, Choice, Decision, FACTS_LAG_MS, Found, REQUESTED, added_family, other_zone,
    pod_info_for_decision,
};
use crate::eni_manager::pod_networking;
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::eni_model::{Class, Need, Requirements};
use crate::hand_over;
use crate::holder::{Judge, Verdict};
use crate::request::Pod;
use crate::sessions::UnconfirmedRelease;
use crate::term::ClaimLocation;
use berth_domain::command::BindClaim;
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::{Claim, ClaimState, Node, OnEni};
use berthd_facts::Lookup;
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// How long a new pod waits before its static address is forcibly removed from the ENI of the
/// deleted pod. If the old node is still reachable, it sends its DEL within this time, so no force
/// is needed.
const TAKE_OVER_AFTER_MS: u64 = 2_000;

/// Describes a static address that must be moved between ENIs before its pod can start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub claim: Arc<Claim>,
    pub from: Source,
    /// The requirements for the ENI that the address moves to. `None` if the address only has to
    /// leave its old ENI. That is the case if the node is in no pool, or if the pod gets a new
    /// address.
    pub need: Option<Need>,
}

/// The current location of a static address in the cloud.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Nowhere,
    Parked(OnEni),
    Job(JobId),
    /// The address is still allocated to a deleted pod, whose node has not reported that the
    /// sandbox is gone.
    Holder(NodeId, Generation),
}

/// Decides the next step for an ADD whose pod should get this claim's address: allocate it, move it
/// between ENIs first, wait for its previous pod, or fail.
pub(super) fn decide(
    add: &Add,
    node: &Node,
    claim: &Arc<Claim>,
    allocations: &Allocations,
    world: &World<'_>,
) -> Decision {
    try_decide(add, node, claim, allocations, world).unwrap_or_else(|decision| *decision)
}

fn try_decide(
    add: &Add,
    node: &Node,
    claim: &Arc<Claim>,
    allocations: &Allocations,
    world: &World<'_>,
) -> Result<Decision, Box<Decision>> {
    if let Some(decision) = super::next_address::decide(add, node, claim, world) {
        return Ok(decision);
    }
    check_request_matches_claim(add, claim, world).map_err(refuse)?;
    super::definition::check_claim(add, claim, world)
        .map_err(|failure| Box::new(Decision::Refuse(failure)))?;
    let (need, elsewhere) = match other_zone::check_zone(&claim.name, claim.vswitch, node, world) {
        Ok(()) if is_restart(add, claim, allocations) => (None, None),
        Ok(()) => (need(add, node, claim, world)?, None),
        Err(pinned) => (
            None,
            Some(other_zone::decide(
                add,
                node,
                claim,
                pinned,
                allocations,
                world,
            )?),
        ),
    };
    let is_near = elsewhere.is_none();
    let bind = |eni| {
        elsewhere.map_or_else(
            || Decision::Bind(existing_claim(claim, eni)),
            Decision::Find,
        )
    };
    let move_from = |from| {
        Decision::Move(Move {
            claim: Arc::clone(claim),
            from,
            need: need.clone(),
        })
    };
    // Check whether an ENI meets this pod's requirements. The claim's previous pod may have had
    // another PodNetworking rule, or the rule's security groups may have changed.
    let suits = |eni: &EniId| {
        let row = || world.view.enis().find(|row| row.id.as_ref() == Some(eni));
        let wanted = need.as_ref().zip(world.spec_of(node));
        wanted.is_none_or(|(need, spec)| {
            row().is_none_or(|row| spec.fits(need, row.kind, &Class::of(row)))
        })
    };
    Ok(match &claim.state {
        // No pod holds the claim. `settled_at_ms` is the end of a safety delay after the previous
        // pod was deleted. If the address has to move to another ENI, skip that delay, because the
        // move itself cuts off the previous pod.
        ClaimState::Held {
            since_ms,
            settled_at_ms,
            ..
        } => match world.view.location_of(claim) {
            ClaimLocation::Moves(_) if !is_near => bind(None),
            ClaimLocation::Moves(job) => move_from(Source::Job(job)),
            ClaimLocation::Nowhere if need.is_some() => move_from(Source::Nowhere),
            ClaimLocation::On(on) if is_near && (on.node != node.id || !suits(&on.eni)) => {
                move_from(Source::Parked(on))
            }
            _ if let Some(doubt) = unconfirmed_release(claim, node, world) => {
                await_block_confirmation(claim, doubt, world)
            }
            _ if world.ledger_ms() < *settled_at_ms => await_settling(claim, *settled_at_ms, world),
            ClaimLocation::On(on) => bind(Some(on.eni)),
            ClaimLocation::Nowhere if is_near => {
                added_family::decide(add, claim, *since_ms, world).unwrap_or_else(|| bind(None))
            }
            ClaimLocation::Nowhere => bind(None),
        },
        ClaimState::Bound {
            key,
            generation,
            node: at,
        } => {
            let eni = allocations.get(key).and_then(|held| held.eni.clone());
            if (supersedes(add, node, claim, allocations) || **key == *add.key)
                && eni.as_ref().is_none_or(suits)
            {
                bind(eni)
            } else if verdict(key, world) == Verdict::Silenced {
                bind(None)
            } else {
                let ready = move_from(Source::Holder(*at, *generation));
                take_over(add, node, claim, *at, ready, world)
                    .unwrap_or_else(|| await_holder(claim, key, *at, world))
            }
        }
    })
}

fn refuse(refusal: Refusal) -> Box<Decision> {
    Box::new(Decision::Refuse(Failure::Refused(refusal)))
}

/// Returns true if the same pod (by UID) already holds the claim on this node, so that only its
/// sandbox is being restarted. The pod then keeps its ENI, even if its PodNetworking rule has
/// changed.
fn is_restart(add: &Add, claim: &Claim, allocations: &Allocations) -> bool {
    let uid = &add.request.pod.uid;
    let ClaimState::Bound { key, .. } = &claim.state else {
        return false;
    };
    !uid.as_str().is_empty()
        && allocations
            .get(key)
            .is_some_and(|held| held.pod.uid == *uid)
}

/// Returns the ENI requirements of a pod that has a claim, or `None` if the node is in no pool.
/// Normally this does not wait for the operator to report the pod. It waits only if a PodNetworking
/// rule might require a separate ENI for the pod.
pub(super) fn need(
    add: &Add,
    node: &Node,
    claim: &Claim,
    world: &World<'_>,
) -> Result<Option<Need>, Box<Decision>> {
    if node.pool.is_none() && claim.security_groups.is_empty() {
        return Ok(None);
    }
    let rule = match &add.pod_request.lookup {
        _ if pod_networking::isolating_rule(add, node, world).is_some() => {
            pod_info_for_decision(add, node, world)?.rule
        }
        // The operator has only reported an earlier pod with this name. Use that pod's
        // PodNetworking rule, which is probably the same.
        Some(Lookup::Known(fact, _)) if !add.pod_request.is_reported => {
            let pod = &add.request.pod;
            Pod::with_fact(
                &add.key.cluster,
                &pod.namespace,
                &pod.name,
                Arc::clone(fact),
                world.facts,
            )
            .rule(world.view)
        }
        _ => add.pod_request.request.rule.clone(),
    };
    let pod = Requirements::of_claim(claim, rule.as_deref());
    let mut need = pod_networking::need(&pod, node, world).map_err(refuse)?;
    if let (Some(need), Some(spec)) = (&mut need, world.spec_of(node))
        && let Some(eni) = world
            .view
            .enis()
            .find(|row| claim.addresses.contains(&row.primary))
    {
        spec.keep_member(need, eni, world.view);
    }
    Ok(need)
}

fn await_settling(claim: &Claim, settled_at_ms: u64, world: &World<'_>) -> Decision {
    let refusal = Refusal::HeldByLiveHolder {
        claim: claim.name.clone(),
        holder: "a pod that was just deleted".into(),
        settled_at_ms: Some(settled_at_ms),
    };
    Decision::Park {
        until_ms: Some(world.clock.monotonic_ms(settled_at_ms)),
        claim: Some(claim.name.clone()),
        failure: failure_from_refusal(refusal, world),
    }
}

/// Checks whether the claim's address may still be active on its previous node. That is possible if
/// someone other than that node's agent reported the old pod as gone, and the agent has not
/// confirmed it yet. Returns that unconfirmed release, unless the previous node is the ADD's own
/// node.
pub(super) fn unconfirmed_release(
    claim: &Claim,
    node: &Node,
    world: &World<'_>,
) -> Option<UnconfirmedRelease> {
    let own = world.view.session(node.id).map(|session| session.epoch);
    let doubt = world.sessions.unconfirmed_release(claim.generation);
    doubt.filter(|doubt| Some(doubt.session) != own)
}

/// Returns a decision to wait until the old node's agent confirms that it has blocked the address.
/// The agent reports that with its next session renewal.
fn await_block_confirmation(
    claim: &Claim,
    doubt: UnconfirmedRelease,
    world: &World<'_>,
) -> Decision {
    let name = claim.name.clone();
    Decision::Park {
        until_ms: Some(world.now_ms + doubt.recheck_in_ms()),
        claim: Some(name.clone()),
        failure: Failure::HandOverPending {
            claim: name,
            holder: "a pod that was reported gone, until its node's agent confirms that the address is blocked there"
                .into(),
            retry_after_ms: doubt.silent_in_ms,
        },
    }
}

/// Converts a ledger refusal into the error for the caller. If the address will become available by
/// itself at a known time, the error includes the remaining delay. Other refusals are passed on
/// unchanged.
pub(in crate::eni_manager) fn failure_from_refusal(refusal: Refusal, world: &World<'_>) -> Failure {
    match refusal {
        Refusal::HeldByLiveHolder {
            claim,
            holder,
            settled_at_ms: Some(settled_at_ms),
        } => {
            let due_ms = world.clock.monotonic_ms(settled_at_ms);
            Failure::HandOverPending {
                claim,
                holder,
                retry_after_ms: due_ms.saturating_sub(world.now_ms).max(1),
            }
        }
        refusal => Failure::Refused(refusal),
    }
}

pub(super) fn judge<'a>(world: &World<'a>) -> Judge<'a> {
    Judge::new(world.view, world.facts, world.sessions)
}

/// Determines whether the sandbox that holds a static address is gone, and so whether the address
/// may be taken from it. An ADD acts on the result only in cases where the ledger or the cloud
/// enforces it too.
pub(super) fn verdict(key: &AttachmentKey, world: &World<'_>) -> Verdict {
    let row = world.view.static_sandbox(key);
    row.map_or(Verdict::Stays, |row| {
        judge(world).verdict_for_awaited(row, false)
    })
}

/// Decides whether to take the claim's address away from the old pod's ENI on node `at`. Doing so
/// guarantees that the old pod can no longer use the address.
///
/// The old pod must be known to be deleted. The proof is that Kubernetes shows the new pod on this
/// node, in a report that is newer than the old pod's allocation. After a short wait, this function
/// then returns `ready`. It returns `None` if the old pod may still be alive, or has no ENI.
fn take_over(
    add: &Add,
    node: &Node,
    claim: &Claim,
    at: NodeId,
    ready: Decision,
    world: &World<'_>,
) -> Option<Decision> {
    let name = &claim.name;
    let has_enis = world.view.node_by_id(at)?.pool.is_some() && world.cloud.is_some();
    // If the claim is named after a pod, a new pod with the same name proves that the old pod is
    // deleted. That proof does not work for a claim that different pods share. For such a claim,
    // `verdict` must explicitly allow the move by returning `Detach`.
    let can_detach = || matches!(&claim.state, ClaimState::Bound { key, .. } if verdict(key, world) == Verdict::Detach);
    if !has_enis || name.pod().is_none() && !can_detach() {
        return None;
    }
    let fact = match world
        .facts
        .pod(&name.cluster, &name.namespace, &add.request.pod.name)
    {
        Lookup::Known(fact, _) => fact,
        _ => return None,
    };
    let uid = add.request.pod.uid.as_str();
    let is_here = !uid.is_empty() && fact.uid == uid && node.name.matches_lenient(&fact.node);
    if !is_here || at == node.id {
        return None;
    }
    // Start the wait only once the operator has reported since the old pod got the address. An
    // older report could describe a pod that existed before the one that now holds the address.
    let bound_at_ms = world.clock.monotonic_ms(world.view.bound_at_ms(claim.id));
    let facts = world.facts;
    let since_ms = if facts.has_reported_since(&name.cluster, bound_at_ms + FACTS_LAG_MS) {
        add.came_at_ms
    } else {
        world.now_ms
    };
    let due_ms = since_ms + TAKE_OVER_AFTER_MS;
    Some(if world.now_ms < due_ms {
        Decision::Park {
            until_ms: Some(due_ms),
            claim: Some(name.clone()),
            failure: Failure::HandOverPending {
                claim: name.clone(),
                holder: format!(
                    "a deleted pod that may still be running on node {}",
                    world.view.node_by_id(at)?.name
                ),
                retry_after_ms: due_ms - world.now_ms,
            },
        }
    } else {
        ready
    })
}

/// Returns a decision to wait for proof that the claim's current pod is gone. No timer is needed.
/// Every such proof either changes the claim or ends the old node's session, and both of these
/// events wake the ADD.
fn await_holder(claim: &Claim, key: &AttachmentKey, node: NodeId, world: &World<'_>) -> Decision {
    let session = world.view.session(node);
    let left = session.and_then(|session| world.sessions.time_left(session.epoch));
    let name = world
        .view
        .node_by_id(node)
        .map(|row| row.name.to_string())
        .unwrap_or_default();
    if let Some((row, old)) = world
        .view
        .node_by_id(node)
        .zip(world.view.static_sandbox(key))
        && row.is_displaced(&old.boot, session.map(|session| &**session))
    {
        return Decision::Park {
            until_ms: None,
            claim: Some(claim.name.clone()),
            failure: Failure::HandOverAwaited {
                holder: holder(key, node, world),
                awaited: format!(
                    "proof that it is gone: {}",
                    row.describe_displaced(&old.boot)
                ),
                retry_after_ms: None,
            },
        };
    }
    let vswitch = world.view.vswitch_by_id(claim.vswitch);
    let holder_of = hand_over::Holder {
        node: &name,
        session: session.map(|session| &**session),
        left,
    };
    Decision::Park {
        until_ms: None,
        claim: Some(claim.name.clone()),
        failure: Failure::HandOverAwaited {
            holder: holder(key, node, world),
            awaited: vswitch.map_or_else(String::new, |vswitch| {
                let proofs = hand_over::describe_awaited_proofs(&claim.name, vswitch, holder_of);
                match judge(world).obstacle(&claim.name) {
                    Some(obstacle) => format!("{proofs}. {obstacle}"),
                    None => proofs,
                }
            }),
            retry_after_ms: vswitch
                .and_then(|vswitch| hand_over::time_until_expiry_ms(vswitch, holder_of)),
        },
    }
}

fn existing_claim(claim: &Claim, eni: Option<EniId>) -> Choice {
    Choice {
        vswitch: claim.vswitch,
        eni,
        addresses: claim.addresses.clone(),
        claim: BindClaim::Existing(claim.id),
        facts: None,
        found: Found::Given,
    }
}

/// Returns true if another sandbox on this node holds the claim, but the ADD itself proves that
/// this sandbox is gone. That is the case if the ADD is for a newer sandbox of the same pod, or if
/// the node has rebooted in the meantime. An ADD from a boot at another IP address proves nothing.
pub(super) fn supersedes(add: &Add, node: &Node, claim: &Claim, allocations: &Allocations) -> bool {
    let ClaimState::Bound { key, node: at, .. } = &claim.state else {
        return false;
    };
    let same_interface = key.network == add.key.network && key.interface == add.key.interface;
    let uid = &add.request.pod.uid;
    let held = allocations.get(key).filter(|_| *at == node.id);
    held.is_some_and(|held| {
        let same_pod = !uid.as_str().is_empty() && held.pod.uid == *uid;
        let boots = [&held.boot, &add.request.boot];
        let has_rebooted =
            boots.iter().all(|boot| !boot.as_str().is_empty()) && held.boot != add.request.boot;
        (same_interface && same_pod || has_rebooted)
            && !node.may_run_side_by_side(&held.boot, &add.request.boot)
    })
}

pub(super) fn holder(key: &AttachmentKey, node: NodeId, world: &World<'_>) -> String {
    let node = world
        .view
        .node_by_id(node)
        .map(|node| node.name.to_string());
    format!(
        "sandbox {} on node {}",
        key.container,
        node.as_deref().unwrap_or("unknown")
    )
}

/// Checks that the addresses and the vSwitch that the ADD explicitly requests match the claim.
fn check_request_matches_claim(add: &Add, claim: &Claim, world: &World<'_>) -> Result<(), Refusal> {
    if let Some(other) = add
        .request
        .requested
        .iter()
        .find(|at| !claim.addresses.contains(at) && !added_family::may_gain(claim, **at, world))
    {
        let has: Vec<String> = claim.addresses.iter().map(ToString::to_string).collect();
        return Err(Refusal::Invalid {
            field: REQUESTED,
            reason: format!(
                "the pod requests {other}, but its claim {} has {}; request that address, or change the claim with `berthctl claim move`",
                claim.name,
                has.join(", ")
            ),
        });
    }
    let from = world
        .view
        .vswitch_by_id(claim.vswitch)
        .map(|vswitch| &vswitch.name);
    match (&add.request.vswitch, from) {
        (Some(asked), Some(from)) if asked != from => Err(Refusal::Invalid {
            field: "vswitch",
            reason: format!(
                "vSwitch {asked} was requested, but claim {} is in vSwitch {from}; use a claim in {asked}, or name the interface that this \
                 claim is for",
                claim.name
            ),
        }),
        _ => Ok(()),
    }
}
