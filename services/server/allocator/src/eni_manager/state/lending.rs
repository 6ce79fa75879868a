//! Lends addresses to the node's agent, so that it can start pods while no leader is available. In
//! normal operation, the agent offers these addresses with its ADDs.

use super::waiting::Unfit;
use super::{Effect, EniManagerState, Tag, World, build_choice};
use crate::eni_manager::choice::{Choice, Found, Plan, default_vswitch};
use crate::eni_manager::work::Add;
use crate::eni_model::Requirements;
use crate::sessions::Lent;
use berth_domain::choose::Families;
use berth_domain::command::{Command, Lend};
use berth_domain::id::{Principal, VSwitchId};
use berth_domain::lending::LENT_SETS_MAX;
use berth_domain::row::VSwitch;
use berthd_replica::journal::Committed;
use berthd_replica::request;
use std::net::IpAddr;
use std::sync::Arc;
use tracing::Span;

/// The pause before retrying after the ledger has refused to lend addresses to the agent. The
/// ledger refuses if the addresses were taken in the meantime, or if the agent's session has ended.
const REST_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct Lending {
    /// True while a proposal to lend addresses to the agent is in progress.
    is_under_way: bool,
    /// The monotonic time before which no addresses are lent.
    rest_until_ms: u64,
}

// === impl EniManagerState ===

impl EniManagerState {
    /// The agent may offer addresses with an ADD, from those that were lent to it. Returns a choice
    /// that uses these addresses if they suit the plan. The offer is ignored once the ledger has
    /// rejected a choice for this ADD.
    pub(super) fn offered(&self, add: &Add, plan: &Plan, world: World<'_>) -> Option<Choice> {
        let offered = &add.request.offered;
        if offered.is_empty() || add.refused > 0 || !plan.requested.is_empty() {
            return None;
        }
        let (id, eni) = self.warm.stock().lent_at(offered)?;
        let place = plan.candidates.iter().position(|row| row.id == *id)?;
        let vswitch = &plan.candidates[place];
        let is_whole = Families::of(vswitch).iter().count() == offered.len();
        // If a PodNetworking rule orders the vSwitches, accept only addresses from the first one,
        // because it must be tried first.
        let is_in_order = place == 0 || !plan.is_ordered;
        let unfit = self.unfit(&plan.need(), world);
        let is_usable = !offered.iter().any(|at| unfit.addresses.contains(at));
        let is_open = eni.as_ref().is_none_or(|eni| !unfit.enis.contains(eni));
        let is_in_range = offered.iter().all(|at| add.may_have(*at));
        let fits = is_whole && is_in_order && is_usable && is_open && is_in_range;
        fits.then(|| build_choice(plan, vswitch, eni.clone(), offered.clone(), Found::Lent))
    }

    /// Lends warm (pre-allocated) addresses to the agent, up to the number that the node keeps warm
    /// anyway. Nothing is lent while pods on this node are waiting for addresses. A vSwitch that is
    /// short of addresses is skipped.
    pub(super) fn lend(&mut self, world: World<'_>, out: &mut Vec<Effect>) {
        let waits = self.supply.needs().next().is_some() || !self.wanted.is_empty();
        if self.lending.is_under_way || waits || world.now_ms < self.lending.rest_until_ms {
            return;
        }
        let session = world.view.session(self.node.id);
        let Some(session) = session.filter(|row| row.expired.is_none()) else {
            return;
        };
        let pool = world.view.pool_of(&self.node);
        let kept = pool.map_or(self.node.warm_target, |pool| pool.idle.min);
        let missing = kept
            .min(LENT_SETS_MAX)
            .saturating_sub(self.warm.stock().lent_sets());
        if missing == 0 || self.released_error(world).is_some() {
            return;
        }
        let has_more = |vswitch: &&Arc<VSwitch>| {
            let is_dry = world.free.get(&vswitch.id) == Some(&0);
            let is_wanted = world.sessions.is_recalled(&self.node.name, vswitch.id);
            // Lend only from vSwitches that all namespaces may use, because the agent does not
            // check namespaces.
            let is_for_all = vswitch.namespaces().is_empty()
                && default_vswitch::is_kept_warm(vswitch, &self.node, world.view);
            is_for_all
                && !is_dry
                && !is_wanted
                && pool.is_none_or(|pool| pool.takes_from(vswitch.id))
        };
        let vswitches = world
            .view
            .vswitches()
            .filter(has_more)
            .map(|row| (row.id, Families::of(row)))
            .collect();
        // Lend only addresses that suit an ordinary pod, because the agent gives them to pods that
        // have no PodNetworking rule.
        let ordinary = world
            .spec_of(&self.node)
            .and_then(|spec| spec.need(&Requirements::default(), world.view).ok());
        let unfit = self.unfit(&ordinary.unwrap_or_default(), world);
        let addresses = self.take_warm(missing, vswitches, &unfit, world);
        if addresses.is_empty() {
            return;
        }
        let lend = Lend {
            node: self.node.id,
            session: session.epoch,
            addresses: addresses.clone(),
            returned: None,
        };
        self.lending.is_under_way = true;
        // The name is a short constant, so it is always valid.
        let principal = Principal::new("berthd/node").expect("plain");
        out.push(Effect::Propose {
            proposal: request::proposal(&principal, None, None, Command::Lend(lend)),
            span: Span::none(),
            until_ms: None,
            tag: Tag::Lend { addresses },
        });
    }

    /// Asks the agent to return the addresses lent to it, if an ADD is waiting and no cloud job
    /// will supply an address. The agent offers a lent address only at the start of an ADD. An ADD
    /// that is already waiting has no other way to get one.
    ///
    /// An ADD that waits for its static address needs a free place on an ENI instead. It causes a
    /// recall only if `is_awaited` is true, which means that a lent or recently released address
    /// occupies the place that it needs.
    pub(super) fn recall_for_waiting(&self, is_awaited: bool, world: World<'_>) {
        let supply = &self.supply;
        let is_stuck = world
            .spec_of(&self.node)
            .is_some_and(|spec| supply.needs().any(|need| spec.takes_warm(need)))
            && supply.jobs.is_empty()
            && supply.proposed.is_empty()
            && (!supply.waiting.is_empty() || is_awaited);
        if is_stuck && self.warm.stock().lent_sets() > 0 {
            world.sessions.recall(Lent::To(self.node.name.clone()));
        }
    }

    fn take_warm(
        &mut self,
        mut missing: u32,
        vswitches: Vec<(VSwitchId, Families)>,
        unfit: &Unfit,
        world: World<'_>,
    ) -> Vec<IpAddr> {
        let barred = unfit.barred(world);
        let mut addresses = Vec::new();
        for (vswitch, families) in vswitches {
            while missing > 0
                && let Some((_, set)) =
                    self.warm
                        .take_unless_stale(vswitch, families, barred, world.facts)
            {
                addresses.extend(set);
                missing -= 1;
            }
        }
        addresses
    }

    pub(super) fn on_lent(
        &mut self,
        addresses: &[IpAddr],
        committed: &Committed,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        self.lending.is_under_way = false;
        if !matches!(committed, Ok(answer) if answer.result.is_ok()) {
            self.warm.give_back(addresses);
            self.lending.rest_until_ms = world.now_ms + REST_MS;
            out.push(Effect::WakeAt(self.lending.rest_until_ms));
        }
    }
}
