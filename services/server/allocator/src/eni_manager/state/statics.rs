//! Moves a static address to its pod's node: first off its old ENI, then onto one here.
//!
//! Two jobs, one after the other, each begun by whoever wants the address now. So a move goes on with the next ADD, whoever leads.
//! Where each pod has an ENI of its own it is one job: the ENI comes with the address.

use super::{CloudWorld, Effect, EniManagerState, Tag, World};
use crate::eni_manager::pod_networking;
use crate::eni_manager::supply::{Beginning, Host, SupplyInput, host};
use crate::eni_manager::work::*;
use crate::term::Flaw;
use berth_domain::capacity::NodeMode;
use berth_domain::command;
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::{Claim, Eni, EniKind, EniState, LateDetach, NodePool, OnEni};
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// What the cloud refused rests for two seconds at least, and nobody says when it is over.
const LOOK_EVERY_MS: u64 = 2_000;

/// With which ENI a static address comes.
pub(super) enum With {
    /// One that is here, or that is made as the pool's are.
    Any,
    /// The one that it has for itself; from that bind, if a pod has it still.
    Own(Arc<Eni>, Option<Generation>),
    /// A new one on the trunk, with these security groups.
    Member(Vec<SecurityGroup>),
}

// === impl With ===

impl With {
    fn is_member(&self) -> bool {
        match self {
            Self::Any => false,
            Self::Own(eni, _) => eni.kind == EniKind::Member,
            Self::Member(_) => true,
        }
    }
}

// === impl EniManagerState ===

impl EniManagerState {
    /// The next step towards its pod's node; the ADD waits for the claim's next change. None if it was answered.
    pub(super) fn bring_claim(
        &mut self,
        add: Box<Add>,
        (claim, from): (Arc<Claim>, Option<OnEni>),
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Option<Box<Add>> {
        let failure = match &from {
            Some(from) => match self.with_its_eni(&claim, from.node, world) {
                Some(eni) => self.take_in(&claim, With::Own(eni, None), world, out),
                None => self.take_off(&claim, from, world, out),
            },
            None => {
                let groups = (&claim.name, claim.security_groups.as_slice());
                match pod_networking::own_groups(&add, groups, &self.node, &world) {
                    Ok(own) => {
                        let with = own.map_or(With::Any, With::Member);
                        self.take_in(&claim, with, world, out)
                    }
                    Err(refusal) => Failure::Refused(refusal),
                }
            }
        };
        self.await_claim(add, (&claim, failure), world, out)
    }

    /// Until the claim changes; none if the ADD was answered.
    fn await_claim(
        &mut self,
        mut add: Box<Add>,
        (claim, failure): (&Claim, Failure),
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Option<Box<Add>> {
        world
            .facts
            .note_wait(&add.key.cluster, &add.request.pod, &failure);
        if matches!(failure, Failure::Refused(_)) || world.now_ms >= add.give_up_at_ms {
            add.answer(Err(failure));
            return None;
        }
        self.supply.hosting.insert(Arc::clone(&add.key));
        out.push(Effect::Watch(claim.name.clone()));
        out.push(Effect::WakeAt(add.give_up_at_ms.max(world.now_ms + 1)));
        add.phase = Phase::Parked(failure);
        Some(add)
    }

    /// Off the ENI of a pod that is deleted, and whose node has not said so.
    pub(super) fn take_over(
        &mut self,
        add: Box<Add>,
        (claim, at, generation): (Arc<Claim>, NodeId, Generation),
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Option<Box<Add>> {
        if let Some(eni) = self.with_its_eni(&claim, at, world) {
            let failure = self.take_in(&claim, With::Own(eni, Some(generation)), world, out);
            return self.await_claim(add, (&claim, failure), world, out);
        }
        if self.may_begin(claim.id, world, out) {
            let plan = command::Plan::TakeOver {
                claim: claim.id,
                generation,
            };
            self.begin_move((claim.id, EniNumber(0)), (at, plan), out);
        }
        let reason = format!(
            "the address of claim {} is being moved from the deleted pod's ENI on node {at}",
            claim.name
        );
        self.await_claim(add, (&claim, Failure::Unavailable { reason }), world, out)
    }

    /// The ENI that the claim has for itself, if it can come here with it: one that this pool would have made the same, and that no late
    /// call may take off this node again.
    fn with_its_eni(&self, claim: &Claim, from: NodeId, world: World<'_>) -> Option<Arc<Eni>> {
        let pool = world.view.pool_of(&self.node)?;
        // An ENI does not leave its zone.
        let vswitch = world.view.vswitch_by_id(claim.vswitch);
        let is_near = vswitch.is_some_and(|row| row.zone == self.node.zone);
        let is_own = |row: &&Arc<Eni>| row.node == from && claim.addresses.contains(&row.primary);
        let row = world.view.enis().find(is_own)?;
        let late = row.late_detach.as_ref();
        let threatens = |late: &LateDetach| late.threatens(&self.node.identity, world.ledger_ms());
        // Nobody knows which pool's tags one has that is on nothing.
        let has_tags = { world.view.pools() }.all(|other| other.eni_tags == pool.eni_tags);
        let is_alike = match row.kind {
            EniKind::Member => {
                pool.mode == NodeMode::SharedTrunk && world.members_of(&self.node) != Some(0)
            }
            EniKind::Secondary | EniKind::Trunk => {
                self.node.addresses_per_eni == 1
                    && row.security_groups == pool.groups_of(&self.node)
            }
        };
        let is_spoilt = world.cloud.is_some_and(|cloud| {
            let drift = &cloud.troubles.drift;
            matches!(
                drift.enis.get(&row.number),
                Some(Flaw::Deleted | Flaw::Regrouped)
            ) || drift.missing_on(row.number).next().is_some()
        });
        let comes = matches!(row.state, EniState::InUse | EniState::Kept)
            && !is_spoilt
            && is_near
            && has_tags
            && is_alike
            && !late.is_some_and(threatens);
        comes.then(|| Arc::clone(row))
    }

    /// Off another ENI, whoever's node it is on. An ENI of its own goes with it.
    fn take_off(
        &mut self,
        claim: &Claim,
        from: &OnEni,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Failure {
        let node = world.view.node_by_id(from.node);
        let name = node.map_or_else(
            || format!("with ID {}", from.node),
            |node| node.name.to_string(),
        );
        let waits = Failure::Unavailable {
            reason: format!(
                "the address of claim {} is being moved from node {name}; the pod gets it when the cloud has finished",
                claim.name
            ),
        };
        let mut enis = world.view.enis();
        let eni = enis.find(|row| row.node == from.node && row.id.as_ref() == Some(&from.eni));
        let Some(eni) = eni.filter(|_| self.may_begin(claim.id, world, out)) else {
            return waits;
        };
        let (number, addresses) = (eni.number, claim.addresses.clone());
        let is_own =
            node.is_none_or(|node| node.addresses_per_eni == 1) || eni.kind == EniKind::Member;
        let plan = match is_own {
            true => command::Plan::DeleteEni {
                eni: number,
                trunk_too: false,
            },
            false => command::Plan::Unassign {
                eni: number,
                addresses,
            },
        };
        self.begin_move((claim.id, number), (from.node, plan), out);
        waits
    }

    /// Onto an ENI of this node, for which room is made first; or with its own one, from the bind that has it.
    pub(super) fn take_in(
        &mut self,
        claim: &Claim,
        with: With,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Failure {
        let waits = Failure::Unavailable {
            reason: format!(
                "the address of claim {} is being assigned to an ENI of node {}; the pod gets it when the cloud has finished",
                claim.name, self.node.name
            ),
        };
        let pool = world.view.pool_of(&self.node).cloned();
        let (Some(pool), Some(cloud)) = (pool, world.cloud) else {
            return waits;
        };
        if with.is_member() && world.members_of(&self.node).is_none() {
            return self.missing_facts();
        }
        if !self.may_begin(claim.id, world, out) {
            return waits;
        }
        let host = match with.is_member() {
            true => self.members(cloud, world).host(claim.vswitch, 0),
            false => host(&self.scene_for(claim, &pool, cloud, world), claim.vswitch),
        };
        let plan = match host {
            Host::Eni(eni) => command::Plan::Assign {
                eni,
                addresses: claim.addresses.clone(),
            },
            Host::Own => match with {
                With::Own(eni, holder) => command::Plan::MoveEni {
                    eni: eni.number,
                    holder,
                },
                With::Any => own_eni(
                    claim,
                    EniKind::Secondary,
                    pool.groups_of(&self.node).to_vec(),
                ),
                With::Member(groups) => own_eni(claim, EniKind::Member, groups),
            },
            Host::First(step) => {
                // What it begins is counted from now on, so that the next look does not begin it once more.
                self.take_step(step, world, out);
                return waits;
            }
            Host::Wait => {
                out.push(Effect::WakeAt(world.now_ms + LOOK_EVERY_MS));
                return lost(claim).unwrap_or(waits);
            }
            Host::Full => {
                let members = self.no_more_members(world).filter(|_| with.is_member());
                return members.unwrap_or_else(|| self.full(world));
            }
        };
        let eni = match &plan {
            command::Plan::Assign { eni, .. } | command::Plan::MoveEni { eni, .. } => *eni,
            _ => EniNumber(0),
        };
        self.begin_move((claim.id, eni), (self.node.id, plan), out);
        match cloud.troubles.why(self.node.id, claim.vswitch) {
            _ if claim.lost.is_some() => lost(claim).unwrap_or(waits),
            Some(why) => Failure::Unavailable {
                reason: format!(
                    "cannot assign the address of claim {} to an ENI of this node: {why}; the pod keeps waiting (see `berthctl cloud \
                     status`)",
                    claim.name
                ),
            },
            None => waits,
        }
    }

    /// Takes a claim in whose pod is not there. For nobody's sake is room made.
    pub(crate) fn shelter(&mut self, claim: ClaimId, world: World<'_>, out: &mut Vec<Effect>) {
        let pool = world.view.pool_of(&self.node).cloned();
        let claim = world.view.claim_by_id(claim).cloned();
        let (Some(pool), Some(cloud), Some(claim)) = (pool, world.cloud, claim) else {
            return;
        };
        // Its pod will have an ENI for itself.
        if !claim.security_groups.is_empty() && claim.security_groups != pool.groups_of(&self.node)
        {
            return;
        }
        let scene = self.scene_for(&claim, &pool, cloud, world);
        if let Host::Eni(eni) = host(&scene, claim.vswitch)
            && self.may_begin(claim.id, world, out)
        {
            let addresses = claim.addresses.clone();
            let plan = command::Plan::Assign { eni, addresses };
            self.begin_move((claim.id, eni), (self.node.id, plan), out);
        }
    }

    /// Without the ENIs that a late call may still take its addresses off.
    fn scene_for(
        &mut self,
        claim: &Claim,
        pool: &NodePool,
        cloud: CloudWorld<'_>,
        world: World<'_>,
    ) -> SupplyInput {
        let mut scene = self.scene(pool, cloud, world);
        for job in self.supply.jobs.values() {
            let has_left = claim.addresses.iter().any(|at| job.left.contains(at));
            let eni = scene
                .enis
                .iter_mut()
                .find(|eni| eni.row.number == job.eni && has_left);
            eni.into_iter().for_each(|eni| eni.is_closed = true);
        }
        scene
    }

    /// Whether a step of its way may be begun: none is on its way to the ledger, and the last one was not refused just now. Whoever
    /// begins anew at once after a refusal may never come to an end.
    fn may_begin(&self, claim: ClaimId, world: World<'_>, out: &mut Vec<Effect>) -> bool {
        let is_of_claim =
            |one: &Beginning| matches!(one, Beginning::Move { claim: of, .. } if *of == claim);
        if self.supply.rests(world.now_ms) {
            out.extend(self.supply.next_try_ms(world.now_ms).map(Effect::WakeAt));
            return false;
        }
        !self.supply.beginning.values().any(is_of_claim)
    }

    fn begin_move(
        &mut self,
        (claim, eni): (ClaimId, EniNumber),
        (node, plan): (NodeId, command::Plan),
        out: &mut Vec<Effect>,
    ) {
        let number = self.next_number();
        let beginning = Beginning::Move { claim, eni };
        self.supply.beginning.insert(number, beginning);
        let tag = Tag::Begin {
            number,
            vswitch: VSwitchId(0),
            addresses: Vec::new(),
        };
        self.propose_begin(node, plan, tag, out);
    }

    fn full(&self, world: World<'_>) -> Failure {
        let capacity = self.node.pod_capacity();
        let on_it = self.allocations.len() as u32; // a node's pods are far fewer than 2^32
        match world.cloud.and_then(|cloud| {
            cloud
                .troubles
                .rests(crate::term::Scope::Enis(self.node.id), world.now_ms)
        }) {
            Some((_, why)) => Failure::Unavailable {
                reason: format!(
                    "node {} cannot get an ENI for a static address: {why}; the pod keeps waiting (see `berthctl cloud status`)",
                    self.node.name
                ),
            },
            None => Failure::Refused(Refusal::NodeFull {
                node: self.node.name.clone(),
                used: on_it,
                capacity,
            }),
        }
    }
}

/// A stranger has its address. It is tried again, and no other is given instead.
fn lost(claim: &Claim) -> Option<Failure> {
    let owner = &claim.lost.as_ref()?.owner;
    let reason = format!(
        "the address of claim {} was taken in the cloud by {owner}; Berth keeps trying to get it back (see `berthctl claim show {0}`)",
        claim.name
    );
    Some(Failure::Unavailable { reason })
}

/// It comes as the first address of an ENI that nobody else is on.
fn own_eni(claim: &Claim, kind: EniKind, security_groups: Vec<SecurityGroup>) -> command::Plan {
    command::Plan::CreateEni {
        vswitch: claim.vswitch,
        kind,
        security_groups,
        addresses: claim.addresses.clone(),
        has_own_groups: false,
    }
}
