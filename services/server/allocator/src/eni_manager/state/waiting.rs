//! Serves ADDs on a node in a pool. An ADD gets a warm (pre-allocated) address on a suitable ENI,
//! or waits until there is one.

use super::{Effect, EniManagerState, World, build_choice};
use crate::eni_manager::choice::{Found, Plan};
use crate::eni_manager::work::{Add, Phase, Work};
use crate::eni_model::{AddressKind, Class, Need, Shortage, Step};
use berth_domain::choose::{Barred, Families};
use berth_domain::id::EniId;
use berth_domain::ledger::CloudGate;
use berth_domain::outcome::Refusal;
use berthd_replica::failure::Failure;
use berthd_replica::request::Carrier;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

/// The ENIs and addresses that a particular pod must not get.
pub(super) struct Unfit {
    pub enis: Vec<EniId>,
    pub addresses: Vec<IpAddr>,
}

impl Unfit {
    pub fn barred<'a>(&'a self, world: World<'a>) -> Barred<'a> {
        Barred {
            enis: &self.enis,
            addresses: &self.addresses,
            earmarks: Some(world.view.earmarks()),
        }
    }
}

impl EniManagerState {
    /// Proposes a warm (pre-allocated) address on a suitable ENI for the ADD, or makes the ADD wait
    /// for one. Returns `None` if the ADD has failed and been answered.
    pub(super) fn find_on_enis(
        &mut self,
        mut add: Box<Add>,
        plan: Plan,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Option<Box<Add>> {
        let need = plan.need();
        let unfit = self.unfit(&need, world);
        for vswitch in &plan.candidates {
            let families = Families::of(vswitch);
            if let Some((eni, set)) =
                self.warm
                    .take(vswitch.id, families, unfit.barred(world), world.facts)
            {
                let choice = build_choice(&plan, vswitch, eni, set.clone(), Found::Warm(set));
                return Some(self.propose_bind(add, choice, out));
            }
        }
        let steps = self
            .inventory(world)
            .map_or(Ok(Vec::new()), |inventory| inventory.model.serve(&need));
        let failure = self.why_waiting(&need, &steps, world);
        world
            .facts
            .record_wait(&add.key.cluster, &add.request.pod, &failure);
        if steps == Err(Shortage::Members) || world.now_ms >= add.give_up_at_ms {
            add.answer(Err(failure));
            return None;
        }
        // Request planning only if the ADD is new. When a waiting ADD is retried, the caller plans
        // afterwards anyway. Planning also retries waiting ADDs, so a request on every retry would
        // loop forever.
        if self.supply.waiting.is_empty() && matches!(add.phase, Phase::New) {
            out.push(Effect::PlanSoon);
        }
        self.supply.waiting.insert(Arc::clone(&add.key), need);
        out.push(Effect::WakeAt(add.give_up_at_ms.max(world.now_ms + 1)));
        add.phase = Phase::Parked(failure);
        Some(add)
    }

    /// Retries the waiting ADDs for which a suitable address is now available, in the order of
    /// their arrival.
    pub(super) fn serve_waiting(&mut self, world: World<'_>, out: &mut Vec<Effect>) {
        let mut waiting = Vec::new();
        for (key, need) in std::mem::take(&mut self.supply.waiting) {
            if let Some(Work::Add(add)) = self.lanes.get(&key).and_then(VecDeque::front)
                && matches!(add.phase, Phase::Parked(_))
            {
                waiting.push((add.came_at_ms, key, need));
            }
        }
        waiting.sort();
        let mut by_need = BTreeMap::new();
        for (_, key, need) in &waiting {
            let unfit = by_need
                .entry(need)
                .or_insert_with(|| self.unfit(need, world));
            let mut rows = need
                .vswitches
                .iter()
                .filter_map(|id| world.view.vswitch_by_id(*id));
            self.supply.waiting.insert(Arc::clone(key), need.clone());
            if rows.any(|row| {
                self.warm
                    .stock()
                    .has_any_except(row.id, Families::of(row), unfit.barred(world))
            }) {
                self.run(key, world, out);
            }
        }
    }

    /// Returns the ENIs and addresses that a pod with these requirements must not get. Every warm
    /// (pre-allocated) or lent address is checked against this before it goes to a pod or to the
    /// agent.
    pub(super) fn unfit(&self, need: &Need, world: World<'_>) -> Unfit {
        let mut unfit = Unfit {
            enis: self.closed_enis(world),
            addresses: self.missing_addresses(world),
        };
        unfit.addresses.extend(world.sessions.recalled_addresses());
        unfit.addresses.extend(self.addresses_with_eips(world));
        let Some(spec) = world.spec_of(&self.node) else {
            return unfit;
        };
        for row in self.supply.enis.values() {
            if !spec.fits(need, row.kind, &Class::of(row)) {
                unfit.enis.extend(row.id.clone());
            } else if need.address != AddressKind::Dynamic && !spec.is_dedicated(need) {
                // Do not use a shared ENI's primary address as a static address, because it could
                // never move to another ENI.
                unfit.addresses.push(row.primary);
            }
        }
        unfit
    }

    /// Returns the ENIs that must not get new pods. An ENI is included if the pool blocks it, the
    /// node's kernel lacks it, it is defective, or it is being emptied to free its slot.
    pub(super) fn closed_enis(&self, world: World<'_>) -> Vec<EniId> {
        let pool = world.view.pool_of(&self.node);
        let blocked = pool
            .into_iter()
            .flat_map(|pool| pool.blocked.iter().cloned());
        let closed = self.supply.enis.values().filter(|eni| {
            self.supply.vacating.contains(&eni.number)
                || world
                    .cloud
                    .is_some_and(|cloud| cloud.troubles.is_left_alone(eni.number))
                || self.defect(eni, world).is_some()
        });
        let missing = world.sessions.missing_enis(&self.node.name).into_keys();
        blocked
            .chain(closed.filter_map(|eni| eni.id.clone()))
            .chain(missing)
            .collect()
    }

    /// Returns the error that explains why a pod has no address yet. It quotes the cloud's error if
    /// the cloud rejected a request, and otherwise describes the planned `steps`.
    pub(super) fn why_waiting(
        &self,
        need: &Need,
        steps: &Result<Vec<Step>, Shortage>,
        world: World<'_>,
    ) -> Failure {
        let name = &self.node.name;
        let (Some(cloud), Some(spec)) = (world.cloud, world.spec_of(&self.node)) else {
            let reason = format!(
                "node {name} is in a pool and needs ENIs, but this server has no cloud configured; set the Helm value \
                 server.config.cloud, or start berthd with --cloud alibaba"
            );
            return Failure::Unavailable { reason };
        };
        let full = |capacity| {
            Failure::Refused(Refusal::NodeFull {
                node: name.clone(),
                used: capacity,
                capacity,
            })
        };
        let refusal = need.vswitches.iter().find_map(|id| {
            let of_class = cloud
                .troubles
                .why_class(*id, spec.groups_or_pools(&need.groups));
            of_class.or_else(|| cloud.troubles.why(self.node.id, *id))
        });
        let reason = match steps.as_deref() {
            Err(Shortage::Members) => return full(spec.member_slots.unwrap_or(0)),
            Err(Shortage::Full) if self.allocations.len() >= self.node.pod_capacity() as usize => {
                return full(self.node.pod_capacity());
            }
            Err(Shortage::TrunkUnknown) => format!(
                "waiting for the cloud to report whether instance type {} of node {name} supports trunk ENIs; see `berthctl cloud status`",
                self.node.instance_type
            ),
            _ if !world.view.cloud_gate().may_change(self.node.id, None) => {
                format!("node {name} gets no new addresses: {}", CloudGate::CLOSED)
            }
            _ if let Some(why) = refusal => {
                format!("node {name} is waiting for addresses on its ENIs: {why}")
            }
            _ if spec.pool_groups.is_empty() => format!(
                "the pool of node {name} names no security groups, and the cloud has not reported those of instance {} yet; if this \
                 persists, allow ecs:DescribeInstances in Berth's RAM policy, or give the pool security groups",
                self.node.identity
            ),
            _ if let Some(dry) = self.supply.why_dry(&need.vswitches, world.now_ms) => {
                if let Failure::Exhausted { vswitch, .. } = dry
                    && need.address == AddressKind::Static
                {
                    return Failure::NoPrimaryAddress {
                        vswitch: vswitch.clone(),
                        node: name.clone(),
                    };
                }
                let mut dry = dry.clone();
                if let Failure::Exhausted { pool, .. } = &mut dry
                    && need.vswitches.iter().all(|id| spec.pool.takes_from(*id))
                {
                    *pool = Some(spec.pool.name.clone());
                }
                return dry;
            }
            _ if let Some(defect) = self
                .supply
                .enis
                .values()
                .find_map(|eni| self.defect(eni, world)) =>
            {
                format!("node {name} has no usable address yet: {defect}")
            }
            Err(shortage) => format!("node {name} cannot serve the pod: {shortage}"),
            Ok([Step::Await(_), ..]) => {
                let unused = match self.warm.stock().lent_sets() {
                    0 => "still cooling after release",
                    _ => "with its agent, which was asked to return them",
                };
                format!(
                    "the ENIs of node {name} are full, and their unused addresses are {unused}; the pod gets the first one that becomes free"
                )
            }
            Ok([Step::Remove(_), ..]) => format!(
                "node {name} is freeing an ENI slot for the pod; if this persists, see `berthctl job list`"
            ),
            Ok(_) => format!(
                "node {name} is waiting for the cloud to assign addresses to its ENIs; if this persists, see `berthctl job list`"
            ),
        };
        Failure::Unavailable { reason }
    }

    /// Describes the given ENI for the node's data path, which needs this information to route a
    /// pod's packets through the ENI.
    pub(super) fn carrier(&self, eni: Option<&EniId>, world: World<'_>) -> Option<Carrier> {
        Carrier::find(
            eni?,
            self.supply.enis.values(),
            world.view.pool_of(&self.node)?,
        )
    }
}
