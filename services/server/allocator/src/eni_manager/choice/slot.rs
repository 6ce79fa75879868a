//! Decides the ADD of a pod whose workload has a claim template. A template has a fixed number of
//! claims, called slots. The pod gets its own slot if it has one, and otherwise a free slot.

use super::claim::{self, holder, judge, supersedes, unconfirmed_release, verdict};
use super::other_zone::check_zone;
use super::{
    Allocations, Decision, Move, Plan, PodInfo, await_fact, has_waited, room, with_shared_claim,
};
use crate::eni_manager::pod_networking;
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::eni_model::{ClaimRequirements, Requirements};
use crate::holder::Verdict;
use crate::request::slots::{last_slot, ordinal_slot, own_slot, pod_of_slot, reserved_for};
use crate::term::Promised;
use berth_domain::command::{BindClaim, CreateClaim};
use berth_domain::id::ClaimName;
use berth_domain::outcome::Refusal;
use berth_domain::row::{Claim, ClaimState, ClaimTemplate, Node, Overflow};
use berth_domain::workload::{renames_pods, stateful_set_of};
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// How long a template's slot (numbered claim) stays reserved for an ADD after the allocation is
/// proposed. By then the ledger has accepted or rejected the proposal, so the slot is either taken
/// or free again.
const PROMISE_MS: u64 = 1_000;
/// The maximum number of pods that an error message names, to keep the message readable.
const NAMED_MAX: usize = 3;

/// The availability of one slot (a numbered claim of a template) for an ADD.
enum Slot {
    /// The ADD may take the slot now. The first field ranks the free slots: the pod's own slot
    /// comes first, followed by a slot that is reserved for this ADD. The second field is the
    /// slot's claim, or `None` if the claim was deleted and must be created again.
    Free(Promised, Option<Arc<Claim>>),
    /// The slot is expected to become free at this monotonic time.
    Soon(u64),
    Taken(String),
}

/// An ADD that is choosing a slot, with the data needed for that.
#[derive(Clone, Copy)]
struct SlotChooser<'a> {
    add: &'a Add,
    node: &'a Node,
    allocations: &'a Allocations,
    world: &'a World<'a>,
}

/// Decides the ADD if a claim template applies to this interface. Returns `None` if none applies,
/// or if no slot is free and the template allows a dynamic address instead.
pub(super) fn decide(
    add: &Add,
    node: &Node,
    known: &PodInfo,
    allocations: &Allocations,
    world: &World<'_>,
) -> Option<Decision> {
    let template = add.pod_request.request.template()?;
    let asked = SlotChooser {
        add,
        node,
        allocations,
        world,
    };
    let owner = known.fact.as_ref().map_or("", |fact| &fact.owner);
    let pod = &add.request.pod.name;
    let ordinal = ordinal_slot(world.facts, &template.name, pod, owner);
    let is_renamed = known
        .fact
        .as_ref()
        .is_some_and(|fact| renames_pods(&fact.qualified_owner()));
    if !is_renamed {
        if ordinal.is_some()
            && last_slot(template, pod, world.view).is_none()
            && let Some(wait) = asked.await_ordinals(owner)
        {
            return Some(wait);
        }
        match own_slot(template, pod, owner, world.view, world.facts) {
            Some(number) if number < template.slots => {
                return Some(asked.take(template, number, known));
            }
            Some(number) => return beyond_the_slots(template, number, world),
            None => {}
        }
    }
    let slots: Vec<Slot> = (0..template.slots)
        .map(|number| asked.state_of(template, number))
        .collect();
    // Prefer the slot that matches the ordinal in the pod's name, even if the pod has no owner. The
    // pod may belong to a StatefulSet that has not been restored from a backup yet.
    let restored = stateful_set_of(pod).filter(|_| owner.is_empty());
    let preferred = ordinal.or(restored.map(|(_, ordinal)| ordinal));
    let free = (0..).zip(&slots).filter_map(|(number, slot)| match slot {
        // If the template lists its addresses, prefer slots whose claims still exist. The list may
        // have no address left for a deleted claim.
        Slot::Free(promised, claim) => Some((
            *promised,
            claim.is_none() && !template.ranges.is_empty(),
            // Avoid slots that a previous pod has used, because that pod may come back.
            claim
                .as_ref()
                .is_some_and(|row| matches!(row.state, ClaimState::Held { .. }))
                && pod_of_slot(template, number, world.view).is_some(),
            preferred != Some(number),
            number,
        )),
        _ => None,
    });
    match free.min() {
        Some((.., number)) => Some(asked.take(template, number, known)),
        None => none_free(template, slots, world),
    }
}

/// Handles a StatefulSet pod whose ordinal is too high to have a slot (numbered claim) in the
/// template. The pod never takes another pod's slot, even a free one. It gets a dynamic address if
/// the template allows that, and otherwise waits.
fn beyond_the_slots(template: &ClaimTemplate, number: u32, world: &World<'_>) -> Option<Decision> {
    let ClaimTemplate { name, slots, .. } = template;
    let reason = format!(
        "the pod's ordinal needs {} slots, but claim template {name} has {slots}; raise its slots, or scale the StatefulSet down",
        number.saturating_add(1)
    );
    (template.overflow == Overflow::Wait).then_some(Decision::Park {
        until_ms: Some(world.now_ms + PROMISE_MS),
        claim: None,
        failure: Failure::Refused(Refusal::Invalid {
            field: "claim",
            reason,
        }),
    })
}

/// Reserves the slot that was chosen for this ADD, so that other ADDs skip it. The reservation
/// lasts until the ledger has decided, or the ADD times out.
pub(in crate::eni_manager) fn promise(add: &Add, decision: &Decision, world: &World<'_>) {
    let (slot, until_ms) = match decision {
        Decision::Bind(choice) => (slot_of(add, &choice.claim), world.now_ms + PROMISE_MS),
        Decision::Find(plan) => (slot_of(add, &plan.claim), add.give_up_at_ms),
        Decision::Move(Move { claim, .. }) => {
            let slot = claim.name.template().map(|_| claim.name.clone());
            (slot, add.give_up_at_ms)
        }
        _ => return,
    };
    if let Some(slot) = slot {
        let promises = world.view.slot_promises();
        promises.promise(slot, &add.key, until_ms);
    }
}

fn slot_of(add: &Add, claim: &BindClaim) -> Option<ClaimName> {
    let BindClaim::Slot {
        template, number, ..
    } = claim
    else {
        return None;
    };
    let template = template.clone();
    let number = *number;
    Some(ClaimName {
        cluster: add.key.cluster.clone(),
        namespace: add.request.pod.namespace.clone(),
        identity: berth_domain::id::ClaimIdentity::Slot { template, number },
    })
}

fn none_free(template: &ClaimTemplate, slots: Vec<Slot>, world: &World<'_>) -> Option<Decision> {
    let soon = slots.iter().filter_map(|slot| match slot {
        Slot::Soon(at_ms) => Some(*at_ms),
        _ => None,
    });
    let until_ms = soon.min();
    if until_ms.is_none() && template.overflow == Overflow::Dynamic {
        return None;
    }
    let taken = slots.into_iter().filter_map(|slot| match slot {
        Slot::Taken(by) => Some(by),
        _ => None,
    });
    let mut holders: Vec<String> = taken.collect();
    if holders.len() > NAMED_MAX {
        let more = holders.len() - NAMED_MAX;
        holders.truncate(NAMED_MAX);
        holders.push(format!("{more} more"));
    }
    if until_ms.is_some() {
        holders.push("a pod that is just starting or was just deleted".into());
    }
    let judge = judge(world);
    let names = (0..template.slots).map(|number| template.name.slot(number));
    let obstacle = names
        .filter(|name| judge.is_in_doubt(name))
        .find_map(|name| Some(format!(" (Slot {name}: {})", judge.obstacle(&name)?)));
    Some(Decision::AwaitSlot {
        until_ms,
        slots: (0..template.slots)
            .map(|number| template.name.slot(number))
            .collect(),
        failure: Failure::SlotsTaken {
            template: template.name.to_string(),
            slots: template.slots,
            holders: holders.join(", ") + &obstacle.unwrap_or_default(),
            rollout: String::new(),
            retry_after_ms: until_ms.map(|at_ms| at_ms.saturating_sub(world.now_ms).max(1)),
        },
    })
}

// === impl Asked ===

impl SlotChooser<'_> {
    /// Returns a decision to wait briefly if the operator has not reported the pod's StatefulSet
    /// yet. The StatefulSet's first ordinal is needed to find the pod's slot, and the StatefulSet
    /// may be reported just after its pods.
    fn await_ordinals(&self, set: &str) -> Option<Decision> {
        let Self { add, world, .. } = *self;
        let ordinals = world
            .facts
            .ordinals(&add.key.cluster, &add.request.pod.namespace, set);
        (ordinals.is_none() && !has_waited(add, world))
            .then(|| await_fact(add, &format!("do not include {set} yet"), world))
    }

    fn take(&self, template: &ClaimTemplate, number: u32, known: &PodInfo) -> Decision {
        let bind = BindClaim::Slot {
            template: template.name.name.clone(),
            number,
            workload: template.workload.clone(),
        };
        let decision = match self.world.view.claim(&template.name.slot(number)) {
            Some(claim) => claim::decide(self.add, self.node, claim, self.allocations, self.world),
            None => self.create_slot_claim(template, number, &bind, known),
        };
        with_shared_claim(decision, bind, known.version)
    }

    fn state_of(&self, template: &ClaimTemplate, number: u32) -> Slot {
        let name = &template.name.slot(number);
        let Self {
            add,
            node,
            allocations,
            world,
        } = *self;
        let promises = world.view.slot_promises();
        let promised = promises.reservation_of(name, &add.key, world.now_ms);
        let free = |claim: Option<&Arc<Claim>>| match promised {
            Promised::Anothers => Slot::Soon(world.now_ms + PROMISE_MS),
            promised => Slot::Free(promised, claim.cloned()),
        };
        let Some(claim) = world.view.claim(name) else {
            return free(None);
        };
        match &claim.state {
            ClaimState::Held { .. }
                if let Some(pod) = reserved_for(template, number, world.view, world.facts)
                    && *pod != add.request.pod.name =>
            {
                Slot::Taken(format!("the next pod named {pod}"))
            }
            ClaimState::Held { .. }
                if let Some(doubt) = unconfirmed_release(claim, node, world) =>
            {
                Slot::Soon(world.now_ms + doubt.recheck_in_ms())
            }
            ClaimState::Held { settled_at_ms, .. } if *settled_at_ms <= world.ledger_ms() => {
                free(Some(claim))
            }
            ClaimState::Held { settled_at_ms, .. } => {
                Slot::Soon(world.clock.monotonic_ms(*settled_at_ms))
            }
            ClaimState::Bound { key, .. } if self.is_own(key) => {
                Slot::Free(Promised::Own, Some(Arc::clone(claim)))
            }
            ClaimState::Bound { key, .. }
                if supersedes(add, node, claim, allocations)
                    || matches!(verdict(key, world), Verdict::Silenced | Verdict::Detach) =>
            {
                free(Some(claim))
            }
            ClaimState::Bound { key, node, .. } => Slot::Taken(holder(key, *node, world)),
        }
    }

    /// Returns true if the attachment `key` is the same interface of an older sandbox of this pod.
    /// The pod then keeps that address.
    fn is_own(&self, key: &berth_domain::id::AttachmentKey) -> bool {
        let uid = &self.add.request.pod.uid;
        let boot = &self.add.request.boot;
        let held = self.allocations.get(key);
        let held = held.filter(|held| !self.node.may_run_side_by_side(&held.boot, boot));
        let is_alike =
            key.network == self.add.key.network && key.interface == self.add.key.interface;
        is_alike && held.is_some_and(|held| !uid.as_str().is_empty() && held.pod.uid == *uid)
    }

    /// Decides the ADD for a template slot whose claim no longer exists, because the release policy
    /// deleted it. The pod gets a new address, which belongs to the slot from then on.
    fn create_slot_claim(
        &self,
        template: &ClaimTemplate,
        number: u32,
        claim: &BindClaim,
        known: &PodInfo,
    ) -> Decision {
        let node = self.node;
        let world = self.world;
        let name = template.name.slot(number);
        let pod = Requirements {
            rule: known.rule.as_deref(),
            claim: Some(ClaimRequirements {
                name: &name,
                vswitch: Some(template.vswitch),
                groups: &template.security_groups,
                is_explicit: true,
            }),
            ..Requirements::default()
        };
        let near = check_zone(&name, template.vswitch, node, world);
        let need = match near.and_then(|()| pod_networking::need(&pod, node, world)) {
            Ok(need) => need,
            Err(refusal) => return Decision::Refuse(Failure::Refused(refusal)),
        };
        if !template.ranges.is_empty() {
            return Decision::Refuse(Failure::ClaimNeeded(Box::new(CreateClaim {
                name,
                vswitch: template.vswitch,
                addresses: Vec::new(),
                policy: template.policy,
                security_groups: template.security_groups.clone(),
            })));
        }
        let plan = Plan {
            candidates: { world.view.vswitch_by_id(template.vswitch).into_iter() }
                .cloned()
                .collect(),
            is_ordered: false,
            need,
            requested: Vec::new(),
            claim: claim.clone(),
            facts: known.version,
        };
        match room::check(self.add, node, self.allocations, &plan) {
            Ok(()) => Decision::Find(plan),
            Err(refusal) => Decision::Refuse(Failure::Refused(refusal)),
        }
    }
}
