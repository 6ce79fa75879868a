//! Keeps new pods away from ENIs and addresses that are missing or misconfigured in the cloud. It
//! also decides which ENIs must be removed for that reason.

use super::{Effect, EniManagerState, World};
use crate::capacity::why_reduced;
use crate::eni_manager::choice::{Choice, Decision};
use crate::eni_manager::supply::{Action, EniDetail, Inventory};
use crate::eni_manager::work::{Add, Phase, Work};
use crate::eni_model::{EniUsage, Status};
use crate::sessions::Lent;
use crate::term::{CloudErrors, Flaw};
use berth_domain::id::{EniId, EniNumber};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Eni, EniKind};
use berthd_replica::failure::Failure;
use std::net::IpAddr;

/// The interval at which an ADD rechecks a static address whose ENI is being repaired.
const UNUSABLE_POLL_MS: u64 = 500;

// === impl EniManagerState ===

impl EniManagerState {
    /// Returns true if the ENI should have its pool's security groups, but still has older ones.
    /// This uses only the ledger, so it is true as soon as the pool changes.
    fn has_old_groups(&self, eni: &Eni, world: World<'_>) -> bool {
        let wanted = world
            .view
            .pool_of(&self.node)
            .map(|pool| pool.groups_of(&self.node));
        eni.follows_pool()
            && wanted.is_some_and(|wanted| !wanted.is_empty() && wanted != eni.security_groups)
    }

    /// Returns the reason why no new pod may use this ENI, or `None` if the ENI is usable.
    pub(super) fn defect(&self, eni: &Eni, world: World<'_>) -> Option<String> {
        let troubles = world.cloud?.troubles;
        let id = eni.id.as_ref()?;
        let gate = world.view.cloud_gate();
        let is_unchecked = gate.is_older_eni(eni.number)
            && gate.may_be_behind(world.ledger_ms())
            && !troubles.is_audited(eni.number);
        let what = match (
            troubles.drift.enis.get(&eni.number),
            troubles.outdated.get(&eni.number),
        ) {
            (Some(flaw), _) => flaw.description().to_owned(),
            _ if is_unchecked => {
                "has not been compared with the cloud since the recovery".to_owned()
            }
            _ if !self.has_old_groups(eni, world) => {
                return troubles.bad_vswitch(eni.vswitch).map(str::to_owned);
            }
            (_, Some(why)) => format!("cannot get its pool's security groups: {why}"),
            (_, None) => "does not have its pool's security groups yet".to_owned(),
        };
        Some(format!("ENI {id} {what}; see `berthctl check --cloud`"))
    }

    /// Returns this node's addresses that the last audit did not find on their ENIs in the cloud.
    pub(super) fn missing_addresses(&self, world: World<'_>) -> Vec<IpAddr> {
        let all = world
            .cloud
            .into_iter()
            .flat_map(|cloud| &cloud.troubles.drift.missing);
        all.filter(|(_, eni)| self.supply.enis.contains_key(*eni))
            .map(|(at, _)| *at)
            .collect()
    }

    /// Returns the addresses that have an elastic IP (EIP). New pods must not get them, because
    /// they would receive the EIP's traffic.
    pub(super) fn addresses_with_eips(&self, world: World<'_>) -> Vec<IpAddr> {
        let all = world
            .cloud
            .into_iter()
            .flat_map(|cloud| cloud.troubles.eips.keys());
        all.copied().collect()
    }

    /// Adjusts an ADD's decision for problems that audits have found in the cloud. If the chosen
    /// address is unusable, the ADD waits. If the node is full because its capacity was reduced,
    /// the error explains that.
    pub(super) fn with_drift(&self, add: &Add, decision: Decision, world: World<'_>) -> Decision {
        match &decision {
            Decision::Bind(choice) if let Some(failure) = self.unusable(add, choice, world) => {
                Decision::Park {
                    until_ms: Some(world.now_ms + UNUSABLE_POLL_MS),
                    claim: None,
                    failure,
                }
            }
            Decision::Refuse(Failure::Refused(Refusal::NodeFull { .. }))
                if let Some(reason) = why_reduced(&self.node) =>
            {
                Decision::Refuse(Failure::Unavailable { reason })
            }
            _ => decision,
        }
    }

    /// Checks whether a static address that is already on this node can be used yet. If not,
    /// returns the reason why the pod must wait. A repeated ADD never waits, because it just gets
    /// its existing allocation.
    fn unusable(&self, add: &Add, choice: &Choice, world: World<'_>) -> Option<Failure> {
        let id = choice
            .eni
            .as_ref()
            .filter(|_| self.allocations.get(&add.key).is_none())?;
        let eni = self
            .supply
            .enis
            .values()
            .find(|row| row.id.as_ref() == Some(id))?;
        let missing = self
            .missing_addresses(world)
            .into_iter()
            .find(|at| choice.addresses.contains(at))
            .map(|at| format!("{at} was unassigned in the cloud, and Berth is assigning it again"));
        let why = self.defect(eni, world).or(missing)?;
        let reason = format!("the pod's address cannot be used yet: {why}");
        Some(Failure::Unavailable { reason })
    }

    /// Returns the error for all ADDs on this node if `berthctl cloud release` has given up the
    /// cluster's ENIs, and `None` otherwise.
    pub(super) fn released_error(&self, world: World<'_>) -> Option<Failure> {
        let reason = "`berthctl cloud release` has returned this cluster's ENIs; to start pods again, run `berthctl cloud release --undo`";
        let is_released = self.node.pool.is_some() && world.view.cluster_row().is_released;
        is_released.then(|| Failure::Unavailable {
            reason: reason.into(),
        })
    }

    /// Asks the agent to return the addresses lent to it, if any of them has become unusable. The
    /// agent would otherwise give them to pods while no leader is available.
    pub(super) fn recall_unfit(&self, world: World<'_>) {
        if self.node.pool.is_none() || self.warm.stock().lent().next().is_none() {
            return;
        }
        let enis = self.closed_enis(world);
        let missing = self.missing_addresses(world);
        let public = self.addresses_with_eips(world);
        let is_unfit = |(at, eni): (IpAddr, Option<&EniId>)| {
            missing.contains(&at)
                || public.contains(&at)
                || eni.is_some_and(|eni| enis.contains(eni))
        };
        if self.warm.stock().lent().any(is_unfit) {
            world.sessions.recall(Lent::To(self.node.name.clone()));
        }
    }

    /// Tells the planner to avoid an ENI if an audit found a problem with it, by setting its status
    /// to `Closed` or `Stuck`. An ENI that is only waiting for new security groups stays `Open`,
    /// because that update takes just one call.
    pub(super) fn mark_drift(
        &self,
        usage: &mut EniUsage,
        eni: &mut EniDetail,
        troubles: &CloudErrors,
        world: World<'_>,
    ) {
        let row = &eni.row;
        let drift = &troubles.drift;
        // Check whether the IPv6 address that was paired with the ENI's primary address is missing
        // in the cloud. A primary address cannot be unassigned, so the whole ENI must then be
        // removed.
        let mut removable = eni.warm.iter().filter(|at| **at != row.primary);
        let is_unpaired =
            removable.clone().any(|at| eni.missing.contains(at)) && !removable.any(IpAddr::is_ipv4);
        let is_outdated =
            troubles.outdated.contains_key(&row.number) && self.has_old_groups(row, world);
        let is_open = usage.status == Status::Open;
        if troubles.is_left_alone(row.number) || drift.enis.get(&row.number) == Some(&Flaw::Moved) {
            usage.status = Status::Stuck;
            eni.is_ready = false;
        } else if drift.is_broken(row.number)
            || is_unpaired
            || is_open && is_outdated && self.has_parked_add()
        {
            usage.status = Status::Closed;
            eni.is_dispensable = !self.carries_members(row);
        } else if is_open && (is_outdated || troubles.bad_vswitch(row.vswitch).is_some()) {
            // Keep the ENI if it holds static addresses that no pod is using. While the settings
            // are wrong, there may be no other ENI to move those addresses to.
            usage.status = if usage.parked > 0 {
                Status::Stuck
            } else {
                Status::Closed
            };
        } else if row.id.as_ref().is_some_and(|id| {
            world
                .sessions
                .missing_enis(&self.node.name)
                .contains_key(id)
        }) {
            usage.status = Status::Closed;
        }
    }

    fn has_parked_add(&self) -> bool {
        let mut work = self.lanes.values().flatten();
        work.any(|work| matches!(work, Work::Add(add) if matches!(add.phase, Phase::Parked(_))))
    }

    /// Returns true if an ENI must only be detached, because deleting it could lose a claim's
    /// address. There are two such cases:
    /// - The ENI is broken, but its primary address belongs to a claim. While the ENI exists, no
    ///   other VPC resource can take that address.
    /// - The ENI may have the address of a claim that was lost in a recovery. Until a new leader's
    ///   first audit, that applies to every ENI.
    pub(super) fn guards_claim(&self, eni: EniNumber, world: World<'_>) -> bool {
        let (Some(row), Some(cloud)) = (self.supply.enis.get(&eni), world.cloud) else {
            return false;
        };
        let mut held = world.view.idle_claims_on(self.node.id);
        let drift = &cloud.troubles.drift;
        let has_claim = matches!(drift.enis.get(&eni), Some(Flaw::Detached | Flaw::Regrouped))
            && held.any(|(claim, _)| claim.addresses.contains(&row.primary));
        let is_unaudited = world.view.may_have_lost_claims() && cloud.troubles.unaudited.is_none();
        (has_claim || is_unaudited || drift.has_unknown(row))
            && self.released_error(world).is_none()
    }

    fn carries_members(&self, eni: &Eni) -> bool {
        eni.kind == EniKind::Trunk
            && self
                .supply
                .enis
                .values()
                .any(|row| row.kind == EniKind::Member)
    }

    /// Returns true if the ENI must be removed, because it is broken or `berthctl cloud release` is
    /// in effect.
    pub(super) fn must_go(&self, eni: EniNumber, world: World<'_>) -> bool {
        let drift = world.cloud.map(|cloud| &cloud.troubles.drift);
        world.view.cluster_row().is_released
            || drift
                .is_some_and(|drift| drift.is_broken(eni) || drift.missing_on(eni).next().is_some())
    }

    /// Deletes every ENI of the node that the ledger would allow to be deleted. Used after
    /// `berthctl cloud release`.
    pub(super) fn release_enis(
        &mut self,
        inventory: &Inventory,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        for (usage, eni) in inventory.enis() {
            if eni.is_deletable(usage) && !self.carries_members(&eni.row) {
                self.start_action(Action::Delete(eni.row.number), world, out);
            }
        }
    }
}
