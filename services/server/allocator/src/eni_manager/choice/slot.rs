//! Chooses for a pod whose workload has a claim template: the free slot with the lowest number.

use super::claim::{self, doubted, holder, is_silenced, supersedes};
use super::other_zone::check_zone;
use super::{Allocations, Decision, Known, Move, Plan, placement, room, shared};
use crate::eni_manager::pod_networking;
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::eni_model::{ClaimRequirements, Requirements};
use crate::term::Promised;
use berth_domain::command::BindClaim;
use berth_domain::id::ClaimName;
use berth_domain::row::{Claim, ClaimState, ClaimTemplate, Node, Overflow};
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// A bind is decided by then, and its slot taken or free.
const PROMISE_MS: u64 = 1_000;
/// Holders that a refusal names; a sentence of more is not read.
const NAMED_MAX: usize = 3;

/// How a slot stands for an ADD.
enum Slot {
    /// It may have it now. The pod's own comes first, then what it was promised. No claim = it has ended, and is made anew.
    Free(Promised, Option<Arc<Claim>>),
    /// Nobody has it at that monotonic time, as far as is known.
    Soon(u64),
    Taken(String),
}

/// The ADD's side of it.
#[derive(Clone, Copy)]
struct Asked<'a> {
    add: &'a Add,
    node: &'a Node,
    allocations: &'a Allocations,
    world: &'a World<'a>,
}

/// None = the pod's workload has no template for this interface, or none is free and the pod is to have a dynamic address.
pub(super) fn decide(
    add: &Add,
    node: &Node,
    known: &Known,
    allocations: &Allocations,
    world: &World<'_>,
) -> Option<Decision> {
    let template = placement::template(add, known.fact.as_ref()?, allocations, world)?;
    let asked = Asked {
        add,
        node,
        allocations,
        world,
    };
    let slots: Vec<Slot> = (0..template.slots)
        .map(|number| asked.state_of(&template.name.slot(number)))
        .collect();
    let free = (0..).zip(&slots).filter_map(|(number, slot)| match slot {
        Slot::Free(promised, claim) => Some((*promised, number, claim.as_ref())),
        _ => None,
    });
    let Some((_, number, claim)) = free.min_by_key(|(promised, number, _)| (*promised, *number))
    else {
        return none_free(template, slots, world);
    };
    let bind = BindClaim::Slot {
        template: template.name.name.clone(),
        number,
        workload: template.workload.clone(),
    };
    let decision = match claim {
        Some(claim) => claim::decide(add, node, claim, allocations, world),
        None => asked.make(template, (number, &bind), known),
    };
    Some(shared(decision, bind, known.version))
}

/// What was decided for this ADD is passed over by others, until the ledger has decided or the ADD is given up.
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
    let (template, number) = (template.clone(), *number);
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
    Some(Decision::AwaitSlot {
        until_ms,
        slots: (0..template.slots)
            .map(|number| template.name.slot(number))
            .collect(),
        failure: Failure::SlotsTaken {
            template: template.name.to_string(),
            slots: template.slots,
            holders: holders.join(", "),
            retry_after_ms: until_ms.map(|at_ms| at_ms.saturating_sub(world.now_ms).max(1)),
        },
    })
}

// === impl Asked ===

impl Asked<'_> {
    fn state_of(&self, name: &ClaimName) -> Slot {
        let Self {
            add,
            node,
            allocations,
            world,
        } = *self;
        let promises = world.view.slot_promises();
        let promised = promises.look(name, &add.key, world.now_ms);
        let free = |claim: Option<&Arc<Claim>>| match promised {
            Promised::Anothers => Slot::Soon(world.now_ms + PROMISE_MS),
            promised => Slot::Free(promised, claim.cloned()),
        };
        let Some(claim) = world.view.claim(name) else {
            return free(None);
        };
        match &claim.state {
            ClaimState::Held { .. } if let Some(doubt) = doubted(claim, node, world) => {
                Slot::Soon(world.now_ms + doubt.look_again_in_ms())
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
            ClaimState::Bound {
                generation,
                node: at,
                ..
            } if supersedes(add, node, claim, allocations)
                || is_silenced(claim, *generation, *at, world) =>
            {
                free(Some(claim))
            }
            ClaimState::Bound { key, node, .. } => Slot::Taken(holder(key, *node, world)),
        }
    }

    /// Whether an older sandbox of the same pod has it: the pod keeps its address.
    fn is_own(&self, key: &berth_domain::id::AttachmentKey) -> bool {
        let uid = &self.add.request.pod.uid;
        let held = self.allocations.get(key);
        let is_alike =
            key.network == self.add.key.network && key.interface == self.add.key.interface;
        is_alike && held.is_some_and(|held| !uid.as_str().is_empty() && held.pod.uid == *uid)
    }

    /// Its policy has ended the slot's claim: the pod gets another address, which is the slot's from now on.
    fn make(
        &self,
        template: &ClaimTemplate,
        (number, claim): (u32, &BindClaim),
        known: &Known,
    ) -> Decision {
        let (node, world) = (self.node, self.world);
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
