//! Moves a static address to the node where its pod is starting. There are three steps: make room
//! on an ENI of this node, unassign the address from its old ENI, and assign it here. If the pod
//! has a dedicated ENI, a single cloud job moves the ENI together with its address.
//!
//! Room is made first to keep the time short in which the address is on no ENI. During that time,
//! any resource in the VPC could take it.
//!
//! The ledger does not record the progress of the move. The next step always follows from where the
//! address currently is. So any leader can continue the move when the pod's ADD is retried.

use super::{Effect, EniManagerState, World};
use crate::eni_manager::choice::{Move, Source};
use crate::eni_manager::supply::{Incoming, Intent, Inventory, Planner, Proposed, is_stuck};
use crate::eni_manager::work::{Add, Phase};
use crate::eni_model::{Class, Need, NodeSpec, Shortage, Step};
use crate::term::{ClaimLocation, Flaw};
use berth_domain::command::Plan;
use berth_domain::id::{ClaimId, NodeId};
use berth_domain::ledger::CloudGate;
use berth_domain::row::{Claim, ClaimState, Eni, EniKind, EniState, NO_NODE, OnEni};
use berthd_replica::failure::Failure;
use std::collections::BTreeSet;
use std::sync::Arc;

/// How often an ADD is retried while its static address is being moved. After the cloud rejects a
/// call, Berth pauses for at least this long. No event signals the end of that pause, so the ADD
/// must poll.
const RETRY_MS: u64 = 2_000;
/// The maximum number of static addresses that move to one node at the same time. This is as many
/// as one cloud API call accepts.
const IN_TRANSIT_MAX: usize = 10;

type Served = Result<Vec<Step>, Shortage>;

impl EniManagerState {
    /// Starts the next step of moving a static address to this node, and makes the ADD wait.
    /// Returns `None` if the ADD has failed and been answered.
    pub(super) fn move_claim(
        &mut self,
        mut add: Box<Add>,
        wanted: Move,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Option<Box<Add>> {
        let claim = &wanted.claim;
        let moving = match &wanted.need {
            Some(need) => {
                let incoming = Incoming {
                    claim: Arc::clone(claim),
                    need: need.clone(),
                    rank: (
                        matches!(wanted.from, Source::Parked(_) | Source::Holder(..)),
                        add.came_at_ms,
                    ),
                };
                self.supply.incoming.insert(Arc::clone(&add.key), incoming);
                self.move_here(&wanted, need, world, out)
            }
            None => {
                self.begin_removal_from_eni(&wanted, world, out);
                Ok(())
            }
        };
        // Watch the claim only if its address can move here. The router protects unused static
        // addresses by putting them on detached ENIs, but it skips watched claims. Watching an
        // address that cannot move would therefore leave it unprotected.
        out.extend(moving.is_ok().then(|| Effect::Watch(claim.name.clone())));
        let failure = match moving {
            Err(failure) if claim.lost.is_none() => failure,
            _ => self.progress_error(&wanted, world),
        };
        world
            .facts
            .record_wait(&add.key.cluster, &add.request.pod, &failure);
        if matches!(failure, Failure::Refused(_)) || world.now_ms >= add.give_up_at_ms {
            self.supply.incoming.remove(&add.key);
            add.answer(Err(failure));
            return None;
        }
        out.extend(matches!(add.phase, Phase::New).then_some(Effect::PlanSoon));
        out.push(Effect::WakeAt(
            add.give_up_at_ms.min(world.now_ms + RETRY_MS),
        ));
        add.phase = Phase::Parked(failure);
        Some(add)
    }

    /// Reserves room in the plan for the static addresses that waiting pods need. Addresses that a
    /// cloud job is already bringing are skipped. Returns the planned steps for each remaining
    /// claim.
    pub(super) fn plan_incoming(&self, planner: &mut Planner<'_>) -> Vec<(Arc<Claim>, Served)> {
        let jobs = self
            .supply
            .jobs
            .values()
            .filter(|job| job.node == self.node.id && job.work.adds_addresses());
        let coming: BTreeSet<_> = jobs.flat_map(|job| &job.addresses).collect();
        let mut all: Vec<&Incoming> = self.supply.incoming.values().collect();
        all.retain(|incoming| {
            !incoming
                .claim
                .addresses
                .iter()
                .any(|at| coming.contains(at))
        });
        all.sort_by_key(|incoming| incoming.rank);
        let plan = |incoming: &Incoming| {
            (
                Arc::clone(&incoming.claim),
                planner.plan_incoming_static(&incoming.need, &incoming.claim.addresses),
            )
        };
        all.into_iter().map(plan).collect()
    }

    /// Starts the cloud job that moves the claim's address towards this node, once there is room
    /// for it. [`Self::supply`] performs the steps that make room. Returns an error if the address
    /// cannot be moved here at present.
    fn move_here(
        &mut self,
        wanted: &Move,
        need: &Need,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Result<(), Failure> {
        let claim = &wanted.claim;
        let holder = match wanted.from {
            _ if self.supply.is_proposed(claim.id) => return Ok(()),
            Source::Job(_) => return Ok(()),
            Source::Holder(_, generation) => Some(generation),
            Source::Nowhere | Source::Parked(_) => None,
        };
        let Some(inventory) = self.inventory_for(claim, world) else {
            return Err(self.why_waiting(need, &Ok(Vec::new()), world));
        };
        let planned = self.plan_incoming(&mut Planner::new(&inventory));
        let own = planned.iter().find(|(other, _)| other.id == claim.id);
        let steps = own
            .map_or(Ok(Vec::new()), |(_, steps)| steps.clone())
            .map_err(|shortage| self.why_waiting(need, &Err(shortage), world))?;
        let is_dry = self.supply.why_dry(&need.vswitches, world.now_ms).is_some();
        if is_dry && matches!(steps.first(), Some(Step::Create(..))) {
            // The address needs a new ENI, but the vSwitch has no free address for that ENI's
            // primary address.
            return Err(self.why_waiting(need, &Err(Shortage::Addresses), world));
        }
        let plan = arrival_job(claim, &steps, &inventory);
        // The target ENI counts as having room even if another job is busy with it. That job will
        // have ended by the time the address has left its old ENI.
        let has_room = plan.is_some()
            || matches!(steps[..], [Step::Assign(index)] if inventory.details.get(index).is_some_and(|eni| eni.row.state == EniState::InUse));
        match plan {
            Some(Plan::Assign { eni, .. }) if wanted.from == Source::Nowhere => {
                let others = planned.iter().filter(|(other, its_steps)| {
                    its_steps.as_ref() == Ok(&steps)
                        && !self.supply.is_proposed(other.id)
                        && matches!(world.view.location_of(other), ClaimLocation::Nowhere)
                        && world.view.claim_by_id(other.id).is_some_and(|now| {
                            now == other && matches!(now.state, ClaimState::Held { .. })
                        })
                });
                let batch = inventory.batch(claim, others.map(|(other, _)| &**other));
                let addresses = batch
                    .iter()
                    .flat_map(|claim| claim.addresses.clone())
                    .collect();
                let claims = batch.iter().map(|claim| claim.id).collect();
                self.begin_move(
                    claims,
                    self.node.id,
                    Plan::Assign { eni, addresses },
                    world,
                    out,
                );
            }
            Some(plan) if wanted.from == Source::Nowhere => {
                self.begin_move(vec![claim.id], self.node.id, plan, world, out)
            }
            Some(_)
                if let Some(eni) = self.movable_eni(claim, need, &inventory.model.spec, world) =>
            {
                let plan = Plan::MoveEni {
                    eni: eni.number,
                    holder,
                };
                self.begin_move(vec![claim.id], self.node.id, plan, world, out);
            }
            _ if has_room && self.in_transit(world) < IN_TRANSIT_MAX => {
                self.begin_removal_from_eni(wanted, world, out)
            }
            _ => {}
        }
        Ok(())
    }

    /// Counts the static addresses that are currently moving to this node. An address does not
    /// count if another cloud resource has taken it, or if its job is stuck. Such addresses would
    /// otherwise block the other moves.
    fn in_transit(&self, world: World<'_>) -> usize {
        let moves = |claim: &Claim| match world.view.location_of(claim) {
            ClaimLocation::Moves(id) => world
                .view
                .jobs()
                .any(|job| job.id == id && !is_stuck(job, world.ledger_ms())),
            ClaimLocation::Nowhere if matches!(claim.state, ClaimState::Held { .. }) => {
                claim.lost.is_none()
            }
            _ => self.supply.is_proposed(claim.id),
        };
        self.supply
            .incoming
            .values()
            .filter(|incoming| moves(&incoming.claim))
            .count()
    }

    /// Returns the planner's input for moving the claim's address here, or `None` while the cloud
    /// would reject that address on this node.
    fn inventory_for(&self, claim: &Claim, world: World<'_>) -> Option<Inventory> {
        let is_refused = world
            .cloud?
            .refuses(self.node.id, claim.vswitch, world.now_ms);
        self.inventory(world)
            .filter(|inventory| !inventory.is_blocked && !is_refused)
    }

    /// Returns the claim's dedicated ENI if the whole ENI can be moved to this node. That requires
    /// three things:
    /// - The ENI is intact.
    /// - It has the same settings as the ENI that this node would create.
    /// - No delayed detach call could remove it from this node again.
    fn movable_eni<'a>(
        &self,
        claim: &Claim,
        need: &Need,
        spec: &NodeSpec,
        world: World<'a>,
    ) -> Option<&'a Arc<Eni>> {
        let row = world
            .view
            .enis()
            .find(|row| claim.addresses.contains(&row.primary))?;
        let drift = &world.cloud?.troubles.drift;
        let is_intact = matches!(row.state, EniState::InUse | EniState::Kept)
            && !matches!(
                drift.enis.get(&row.number),
                Some(Flaw::Deleted | Flaw::Regrouped)
            )
            && drift.missing_on(row.number).next().is_none();
        // The ENI must have the tags of this node's pool, but the ledger does not record which tags
        // it has. So allow the move only if all pools use the same tags.
        let is_alike = world
            .view
            .pools()
            .all(|pool| pool.eni_tags == spec.pool.eni_tags)
            && spec.is_dedicated(need)
            && spec.fits(need, row.kind, &Class::of(row))
            && row.security_groups == spec.groups_or_pools(&need.groups);
        let late = row.late_detach.as_ref();
        let is_threatened =
            late.is_some_and(|late| late.may_detach_from(&self.node.identity, world.ledger_ms()));
        (is_intact && is_alike && !is_threatened).then_some(row)
    }

    /// Starts the cloud job that removes the claim's address from its current ENI, on whichever
    /// node that is. If the address is the ENI's primary address, the ENI is deleted.
    fn begin_removal_from_eni(&mut self, wanted: &Move, world: World<'_>, out: &mut Vec<Effect>) {
        let claim = &wanted.claim;
        let (node, plan) = match &wanted.from {
            Source::Holder(node, generation) => (
                *node,
                Plan::TakeOver {
                    claim: claim.id,
                    generation: *generation,
                },
            ),
            Source::Parked(on)
                if let Some(row) = world
                    .view
                    .enis()
                    .find(|row| row.id.as_ref() == Some(&on.eni)) =>
            {
                let eni = row.number;
                if claim.addresses.contains(&row.primary) {
                    (
                        on.node,
                        Plan::DeleteEni {
                            eni,
                            trunk_too: false,
                        },
                    )
                } else {
                    let addresses = claim.addresses.clone();
                    (on.node, Plan::Unassign { eni, addresses })
                }
            }
            _ => return,
        };
        self.begin_move(vec![claim.id], node, plan, world, out);
    }

    /// Proposes a cloud job for one step of moving the claims' addresses. Does nothing if a step is
    /// already proposed for any of the claims. It also does nothing for a short time after the
    /// ledger has rejected a job, because immediate retries could loop forever.
    fn begin_move(
        &mut self,
        claims: Vec<ClaimId>,
        node: NodeId,
        plan: Plan,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        if self.supply.is_paused(world.now_ms)
            || claims.iter().any(|id| self.supply.is_proposed(*id))
        {
            return;
        }
        let eni = match plan {
            Plan::Assign { eni, .. } | Plan::Unassign { eni, .. } | Plan::DeleteEni { eni, .. } => {
                Some(eni)
            }
            _ => None,
        };
        self.propose_job(Proposed::Move { claims, eni }, node, plan, out);
    }

    /// Returns an error that describes the progress of the move. The caller receives it if the
    /// ADD's deadline comes first.
    fn progress_error(&self, wanted: &Move, world: World<'_>) -> Failure {
        let claim = &wanted.claim;
        let name = |id| {
            world
                .view
                .node_by_id(id)
                .map_or_else(|| format!("with ID {id}"), |node| node.name.to_string())
        };
        let what = match &wanted.from {
            Source::Job(job)
                if let Some(why) = world.cloud.and_then(|cloud| cloud.troubles.why_slow(*job)) =>
            {
                format!("is being moved in the cloud, but cloud job {job} waits: {why}")
            }
            Source::Job(job) => {
                format!("is being moved in the cloud; see cloud job {job} in `berthctl job list`")
            }
            Source::Parked(OnEni { node, .. }) | Source::Holder(node, _)
                if !world.view.cloud_gate().may_change(*node, None) =>
            {
                format!("cannot leave its ENI: {}", CloudGate::CLOSED)
            }
            _ if let Some(lost) = &claim.lost => format!(
                "was taken in the cloud by {}; Berth keeps trying to get it back (see `berthctl claim show {}`)",
                lost.owner, claim.name
            ),
            _ if let Some(why) = world
                .cloud
                .and_then(|cloud| cloud.troubles.why(self.node.id, claim.vswitch)) =>
            {
                format!(
                    "cannot be assigned to an ENI of this node: {why}; the pod keeps waiting (see `berthctl cloud status`)"
                )
            }
            Source::Holder(node, _) => format!(
                "is being moved from the deleted pod's ENI on node {}",
                name(*node)
            ),
            Source::Parked(on) if on.node == NO_NODE => {
                "is being moved from a detached ENI; the pod gets it when the cloud has finished"
                    .to_owned()
            }
            Source::Parked(on) => format!(
                "is being moved from node {}; the pod gets it when the cloud has finished",
                name(on.node)
            ),
            Source::Nowhere => format!(
                "is being assigned to an ENI of node {}; the pod gets it when the cloud has finished",
                self.node.name
            ),
        };
        let reason = format!("the address of claim {} {what}", claim.name);
        Failure::Unavailable { reason }
    }
}

/// Returns the cloud job that puts the claim's address on this node, if that is the only remaining
/// step and it can start now.
fn arrival_job(claim: &Claim, steps: &[Step], inventory: &Inventory) -> Option<Plan> {
    let addresses = claim.addresses.clone();
    match steps {
        [Step::Assign(index)] => {
            let eni = inventory
                .details
                .get(*index)
                .filter(|eni| eni.is_ready)?
                .row
                .number;
            Some(Plan::Assign { eni, addresses })
        }
        [Step::Attach(kind, class)] if *kind != EniKind::Member || inventory.member_creates > 0 => {
            let create = Intent::Create {
                kind: *kind,
                class: class.clone(),
            };
            Some(create.plan(addresses, &inventory.model.spec))
        }
        _ => None,
    }
}
