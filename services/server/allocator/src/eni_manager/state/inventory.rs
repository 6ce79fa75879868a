//! Builds the planner's model of the node's ENIs. It uses the actor's state, which also includes
//! proposals that are not in the ledger yet.

use super::{CloudWorld, EniManagerState, World};
use crate::eni_manager::supply::{
    Action, CREATES_MAX, EniDetail, Intent, Inventory, Proposed, is_stuck, sets,
};
use crate::eni_model::{Class, EniUsage, NodeEnis, NodeSpec, Primary, Status};
use crate::term::{Flaw, Scope};
use berth_cloud::budget::Level;
use berth_domain::row::{Eni, EniKind, EniState};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// A large offset that is added to each vSwitch's count of free addresses, so that the planner
/// never considers a vSwitch exhausted. The count can be out of date, so it is used only to rank
/// vSwitches. A vSwitch counts as exhausted only when its `IpAllocator` says so.
const PLENTY: u64 = 1 << 32;

impl EniManagerState {
    /// Builds the planner's input for this node. Returns `None` if the node is in no pool, the
    /// server has no cloud, or no audit has run since a recent recovery.
    pub(super) fn inventory(&self, world: World<'_>) -> Option<Inventory> {
        let spec = world.spec_of(&self.node)?;
        let cloud = world.cloud?;
        // After a recovery, plan nothing until the first audit of the cloud has run. The ledger may
        // not know about addresses that were put on ENIs after the backup. A new job could choose
        // one of those addresses, which would prevent its ENI from being adopted.
        if cloud.troubles.unaudited.is_none()
            && world.view.cloud_gate().may_be_behind(world.ledger_ms())
        {
            return None;
        }
        let rests = |scope| cloud.troubles.pause_of(scope, world.now_ms).is_some();
        let rows = self.supply.enis.values();
        let (mut enis, details): (Vec<_>, Vec<_>) =
            rows.map(|row| self.eni(row, &spec, cloud, world)).unzip();
        enis.extend(self.enis_in_transit(world));
        let mut inventory = Inventory {
            details,
            dry: BTreeSet::new(),
            tight: BTreeSet::new(),
            bulk: BTreeSet::new(),
            member_creates: self.member_creates(&enis, cloud),
            is_blocked: rests(Scope::Node(self.node.id))
                || !world.view.cloud_gate().may_change(self.node.id, None)
                || spec.pool_groups.is_empty()
                || self.released_error(world).is_some(),
            keeps_all: cloud.troubles.level() != Level::Normal,
            model: NodeEnis {
                enis,
                can_create: !rests(Scope::Enis(self.node.id)),
                can_park: !cloud.troubles.is_parking_refused(),
                refused_classes: cloud
                    .troubles
                    .paused_classes(world.now_ms)
                    .into_keys()
                    .collect(),
                bad_groups: cloud.troubles.drift.groups.keys().cloned().collect(),
                ..NodeEnis::new(spec)
            },
        };
        for row in world
            .view
            .vswitches()
            .filter(|row| row.zone == self.node.zone)
        {
            let id = row.id;
            let (is_dry, is_exhausted) = self.supply.is_dry(id, world.now_ms);
            let is_closed = is_exhausted
                || row.cloud.is_none()
                || inventory.model.spec.pool.draining.contains(&id)
                || cloud.refuses(self.node.id, id, world.now_ms);
            let count = cloud.free.get(&id).copied();
            let free = if is_closed {
                0
            } else {
                PLENTY.saturating_add(count.unwrap_or(0))
            };
            inventory.model.free.insert(id, free);
            inventory.dry.extend(is_dry.then_some(id));
            let is_tight = cloud.troubles.is_tight(self.node.id, id);
            inventory.tight.extend(is_tight.then_some(id));
            inventory.bulk.extend(row.ipv6.is_none().then_some(id));
        }
        Some(inventory)
    }

    fn eni(
        &self,
        row: &Arc<Eni>,
        spec: &NodeSpec,
        cloud: CloudWorld<'_>,
        world: World<'_>,
    ) -> (EniUsage, EniDetail) {
        let stock = self.warm.stock();
        let id = row.id.as_ref();
        let parked = world
            .view
            .idle_claims_on(self.node.id)
            .filter(|(_, on)| Some(*on) == id);
        let mut eni = EniDetail {
            warm: id.map(|id| stock.warm_on(id)).unwrap_or_default(),
            parked: parked.map(|(claim, _)| claim.addresses.clone()).collect(),
            is_old: self.supply.is_old(row.number, world.now_ms),
            ..EniDetail::new(row, cloud.troubles)
        };
        let is_released = world.view.cluster_row().is_released;
        let with_eips = if is_released {
            0
        } else {
            eni.set_eips_aside(cloud.troubles)
        };
        let mut usage = EniUsage {
            number: Some(row.number),
            pods: with_eips,
            warm: sets(&eni.warm),
            parked: eni.parked.len() as u32,
            primary: if !eni.is_ready || eni.warm.contains(&row.primary) {
                Primary::Warm
            } else if cloud.troubles.eips.contains_key(&row.primary) {
                Primary::Taken
            } else {
                Primary::Pending
            },
            ..EniUsage::new(row.kind, Class::of(row))
        };
        for pod in self
            .allocations
            .values()
            .filter(|pod| id.is_some() && pod.eni == row.id)
        {
            usage.pods += 1;
            if pod.addresses.contains(&row.primary) {
                usage.primary = Primary::Taken;
            }
        }
        let [ipv4, ipv6] = id.map(|id| stock.load_of(id)).unwrap_or_default();
        usage.pending = ipv4.max(ipv6).saturating_sub(usage.load());
        let vswitch = world.view.vswitch_by_id(row.vswitch);
        if vswitch.is_some_and(|vswitch| vswitch.ipv6.is_some()) {
            usage.warm -= eni.unpaired();
        }
        if spec.closes(row) || row.state == EniState::Leaving {
            usage.status = Status::Closed;
        }
        self.mark_drift(&mut usage, &mut eni, cloud.troubles, world);
        // No pod gets a warm address that is earmarked, so remove it from the ENI. An ENI's primary
        // address can only be freed by deleting the ENI.
        let is_earmarked = |at: &IpAddr| world.view.earmarks().get(*at).is_some();
        let is_primary_earmarked = eni.warm.contains(&row.primary) && is_earmarked(&row.primary);
        if is_primary_earmarked && usage.status == Status::Open {
            usage.status = Status::Closed;
            eni.is_dispensable = true;
        }
        let is_wanted = |at: &&IpAddr| {
            cloud.troubles.is_wanted(**at) || is_earmarked(at) && !is_primary_earmarked
        };
        eni.missing.extend(eni.warm.iter().filter(is_wanted));
        eni.is_ready &= world
            .view
            .cloud_gate()
            .may_change(row.node, Some(row.number));
        self.count_jobs(&mut usage, &mut eni, world);
        usage.limit = eni.limit(&usage, spec, cloud.troubles, world.now_ms);
        (usage, eni)
    }

    fn count_jobs(&self, usage: &mut EniUsage, eni: &mut EniDetail, world: World<'_>) {
        let number = eni.row.number;
        for job in self.supply.jobs.values().filter(|job| job.eni == number) {
            eni.count_job(usage, job, world.ledger_ms());
        }
        for proposed in self
            .supply
            .proposed
            .values()
            .filter(|proposed| proposed.eni() == Some(number))
        {
            eni.is_ready = false;
            if let Proposed::Action(Action::Fetch { sets, .. }) = proposed {
                usage.warm += sets;
            }
        }
    }

    /// Returns the ENIs that take up a slot on the node, although the ledger does not list them as
    /// the node's. Either their creation has only been proposed so far, or they are moving to
    /// another node.
    fn enis_in_transit(&self, world: World<'_>) -> Vec<EniUsage> {
        let coming = self
            .supply
            .proposed
            .values()
            .filter_map(|proposed| match proposed {
                Proposed::Action(Action::Fetch {
                    intent: Intent::Create { kind, class },
                    sets,
                    ..
                }) => Some(EniUsage {
                    warm: *sets,
                    primary: Primary::Warm,
                    ..EniUsage::new(*kind, class.clone())
                }),
                _ => None,
            });
        let moves = self
            .supply
            .jobs
            .values()
            .filter(|job| job.node != self.node.id);
        let leaving = moves.filter_map(|job| {
            let row = world.view.enis().find(|row| row.number == job.eni)?;
            let status = if is_stuck(job, world.ledger_ms()) {
                Status::Stuck
            } else {
                Status::Closed
            };
            Some(EniUsage {
                status,
                ..EniUsage::new(row.kind, Class::of(row))
            })
        });
        coming.chain(leaving).collect()
    }

    fn member_creates(&self, enis: &[EniUsage], cloud: CloudWorld<'_>) -> usize {
        let rows = &self.supply.enis;
        // Accept a trunk ENI with the wrong security groups, because its member ENIs have their
        // own.
        let has_trunk = rows.values().any(|row| {
            let flaw = cloud.troubles.drift.enis.get(&row.number);
            row.kind == EniKind::Trunk
                && row.state == EniState::InUse
                && matches!(flaw, None | Some(Flaw::Regrouped))
        });
        let coming = enis.iter().filter(|eni| {
            eni.kind == EniKind::Member
                && eni.status == Status::Open
                && eni
                    .number
                    .is_none_or(|number| rows[&number].state != EniState::InUse)
        });
        if has_trunk {
            CREATES_MAX.saturating_sub(coming.count())
        } else {
            0
        }
    }
}
