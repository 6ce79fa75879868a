//! Plans the ENIs and addresses of a node in a pool, and starts the cloud jobs that the plan needs.

use super::{CloudWorld, Effect, EniManagerState, PendingAsk, Tag, World};
use crate::eni_manager::pod_networking;
use crate::eni_manager::supply::{self, Action, Counts, Inventory, Planner, Proposed, STUCK_MS};
use crate::eni_manager::work::Work;
use crate::eni_model::{Need, NodeSpec, Requirements, Status};
use crate::term::message::{Grant, Purpose, Urgent};
use berth_domain::choose::Families;
use berth_domain::command::{BeginJob, Command, Plan};
use berth_domain::id::*;
use berth_domain::outcome::{Answer, Outcome};
use berthd_replica::journal::Committed;
use berthd_replica::request;
use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use tracing::Span;

/// How long a cloud job's request for addresses may wait. An exhausted vSwitch takes back other
/// nodes' warm (pre-allocated) addresses, and waits up to 30 s for them. This timeout is a little
/// longer than that.
const SCARCE_WAIT_MS: u64 = 35_000;

/// The pods that are scheduled to the node, but whose ADD has not arrived yet.
#[derive(Default)]
pub(super) struct Expected {
    /// The number of pods that can use the pool's warm (pre-allocated) addresses.
    pub ordinary: u32,
    /// The requirements of the remaining pods. Each of these needs an ENI whose vSwitch or security
    /// groups differ from the pool's.
    pub others: Vec<Need>,
}

impl EniManagerState {
    /// Retries the waiting ADDs that can now be served, and starts cloud jobs for the ENIs and
    /// addresses that are still needed. Does nothing for a node outside pools.
    pub(super) fn supply(&mut self, world: World<'_>, out: &mut Vec<Effect>) {
        if self.node.pool.is_none() {
            return;
        }
        self.serve_waiting(world, out);
        // Retry the ADDs that are waiting for a static address. An ADD that still has to wait adds
        // itself to `incoming` again.
        for key in Vec::from_iter(self.supply.incoming.keys().cloned()) {
            self.supply.incoming.remove(&key);
            self.run(&key, world, out);
        }
        let Some(cloud) = world.cloud else { return };
        self.supply.note_ages(world.now_ms, world.ledger_ms());
        if !self.supply.is_paused(world.now_ms)
            && let Some(inventory) = self.inventory(world)
        {
            if self.released_error(world).is_some() {
                self.release_enis(&inventory, world, out);
            } else {
                self.plan(&inventory, world, out);
                self.ask_for_room(cloud, world, out);
                self.mark_jobs_urgent(out);
            }
        }
        self.recall_unfit(world);
        self.schedule_retry(cloud, world.now_ms, out);
    }

    /// Plans how to use the node's ENI capacity, and starts the resulting cloud jobs. Capacity goes
    /// first to static addresses, then to waiting pods, then to scheduled pods, and last to warm
    /// (pre-allocated) addresses.
    fn plan(&mut self, inventory: &Inventory, world: World<'_>, out: &mut Vec<Effect>) {
        let spec = &inventory.model.spec;
        let expected = self.expected(spec, world);
        let (wanted, surplus) = self.warm_target(inventory, expected.ordinary, world.now_ms);
        let mut planner = Planner::new(inventory);
        // Ignore the result. If there is no room for a static address, the ADD that needs the
        // address reports the error itself.
        self.plan_incoming(&mut planner);
        let mut waiting: Vec<&Need> = self.supply.waiting.values().collect();
        // Plan the pods with the fewest options first.
        waiting.sort_by_key(|need| (spec.takes_warm(need), need.vswitches.len(), *need));
        for need in waiting {
            let _ = planner.plan_waiting_pod(need);
        }
        for need in &expected.others {
            planner.plan_scheduled_pod(need);
        }
        if let Ok(ordinary) = spec.need(&Requirements::default(), world.view) {
            planner.keep_warm(&ordinary, wanted);
        }
        let vacating = std::mem::take(&mut planner.vacating);
        if !self.supply.vacating.is_subset(&vacating) {
            // An ENI that was being emptied to free its slot is open to pods again. Schedule
            // another pass, because a waiting ADD may now be able to use its addresses.
            out.push(Effect::WakeAt(world.now_ms + 1));
        }
        self.supply.vacating = vacating;
        let is_awaited = planner.awaits_pending;
        for action in planner.finish(surplus) {
            if !matches!(action, Action::Fetch { .. }) {
                self.supply.idle.record_release(world.now_ms);
            }
            self.start_action(action, world, out);
        }
        self.recall_for_waiting(is_awaited, world);
    }

    /// Returns two numbers of address sets (one set per pod): how many the node should keep warm
    /// (pre-allocated), and how many it should release now. Only ENIs with the pool's default
    /// settings are considered. Addresses that are lent to the agent count as warm.
    fn warm_target(&mut self, inventory: &Inventory, expected: u32, now_ms: u64) -> (u32, u32) {
        let spec = &inventory.model.spec;
        let ordinary = inventory
            .enis()
            .filter(|(usage, _)| spec.is_ordinary(&usage.class));
        let used: u32 = ordinary
            .clone()
            .map(|(usage, _)| usage.load() - usage.warm)
            .sum();
        let open = ordinary.filter(|(usage, _)| usage.status == Status::Open);
        let warm: Vec<IpAddr> = open.flat_map(|(_, eni)| eni.warm_ipv4()).collect();
        let lent = self.warm.stock().lent_sets();
        let counts = Counts {
            idle: warm.len() as u32 + lent,
            others: used.saturating_sub(lent),
            expected,
        };
        let mut wanted = self.supply.idle.wanted(&spec.pool.idle, counts);
        if now_ms < self.supply.spared_until_ms {
            wanted = expected;
        }
        let surplus = self
            .supply
            .idle
            .surplus(&spec.pool.idle, counts, warm.into_iter(), now_ms);
        let is_awaited = self.supply.needs().any(|need| spec.takes_warm(need));
        (
            wanted.saturating_sub(lent),
            if is_awaited { 0 } else { surplus },
        )
    }

    pub(super) fn expected(&self, spec: &NodeSpec, world: World<'_>) -> Expected {
        let mut expected = Expected::default();
        let scheduled = world
            .facts
            .scheduled(self.node.name.to_lowercase().as_str());
        if scheduled.is_empty() {
            return expected;
        }
        let bound = self.allocations.values().map(|row| (&row.key, &row.pod));
        let asking = self.lanes.values().flatten().filter_map(|work| match work {
            Work::Add(add) => Some((&add.key, &add.request.pod)),
            Work::Del(_) => None,
        });
        let here: BTreeSet<_> = bound
            .chain(asking)
            .map(|(key, pod)| (&key.cluster, &pod.namespace, &pod.name))
            .collect();
        for (cluster, namespace, name) in scheduled.iter() {
            if here.contains(&(cluster, namespace, name)) {
                continue;
            }
            match pod_networking::expected_need(cluster, namespace, name, spec, &world) {
                Some(need) if spec.takes_warm(&need) => expected.ordinary += 1,
                Some(need) if !need.is_member => expected.others.push(need),
                _ => {}
            }
        }
        expected
    }

    /// Schedules a wake-up for the next time at which a pause or an age limit expires. A new cloud
    /// job may become possible then, but no other event would wake the actor.
    fn schedule_retry(&self, cloud: CloudWorld<'_>, now_ms: u64, out: &mut Vec<Effect>) {
        out.extend(self.supply.next_try_ms(now_ms).map(Effect::WakeAt));
        if self.supply.waiting.is_empty() {
            return;
        }
        // After the cloud rejects a job, the node pauses. Wake up when that pause ends. The
        // rejected job no longer exists, so there is no job whose completion would wake the actor.
        let rest_ends_ms = cloud.troubles.next_end_ms(self.node.id, now_ms);
        out.extend(rest_ends_ms.map(Effect::WakeAt));
        if !self.supply.jobs.is_empty() {
            out.push(Effect::WakeAt(now_ms + STUCK_MS));
        }
    }

    pub(super) fn start_action(&mut self, action: Action, world: World<'_>, out: &mut Vec<Effect>) {
        let plan = match action.clone() {
            Action::Fetch {
                intent,
                sets,
                scarce,
            } => {
                let Some(vswitch) = world.view.vswitch_by_id(intent.vswitch()) else {
                    return;
                };
                let asked = PendingAsk {
                    ranges: None,
                    vswitch: vswitch.id,
                    families: Families::of(vswitch),
                    count: sets,
                    keys: VecDeque::new(),
                    give_up_at_ms: world.now_ms + SCARCE_WAIT_MS,
                    shortage: None,
                    for_job: true,
                };
                let purpose = if scarce {
                    Purpose::Pods
                } else {
                    Purpose::Later
                };
                let number = self.ask(asked, purpose, out);
                self.supply
                    .proposed
                    .insert(number, Proposed::Action(action));
                return;
            }
            Action::Unassign(eni, addresses) => Plan::Unassign { eni, addresses },
            Action::Delete(eni) if !self.guards_claim(eni, world) => Plan::DeleteEni {
                eni,
                trunk_too: self.must_go(eni, world),
            },
            Action::Delete(eni) | Action::Detach(eni) => Plan::KeepEni { eni },
        };
        self.propose_job(Proposed::Action(action), self.node.id, plan, out);
    }

    /// Proposes a cloud job that needs no free addresses from a vSwitch.
    pub(super) fn propose_job(
        &mut self,
        proposed: Proposed,
        node: NodeId,
        plan: Plan,
        out: &mut Vec<Effect>,
    ) {
        let number = self.next_number();
        self.supply.proposed.insert(number, proposed);
        let tag = Tag::Begin {
            number,
            vswitch: VSwitchId(0),
            addresses: Vec::new(),
        };
        out.push(begin_job(node, plan, tag));
    }

    /// Handles the vSwitch's answer to a request for a cloud job's addresses. It proposes the job
    /// if addresses were granted, and otherwise records that the vSwitch is exhausted.
    pub(super) fn on_job_grant(
        &mut self,
        number: u64,
        vswitch: VSwitchId,
        grant: Grant,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        let addresses: Vec<IpAddr> = grant.sets.iter().flatten().copied().collect();
        let proposed = self.supply.proposed.remove(&number);
        let (Some(Proposed::Action(Action::Fetch { intent, scarce, .. })), Some(spec)) =
            (proposed, world.spec_of(&self.node))
        else {
            return out.push(Effect::GiveBack { vswitch, addresses });
        };
        if addresses.is_empty() {
            let why = grant.shortage.unwrap_or_else(super::lane_full);
            self.supply.mark_dry(vswitch, scarce, why, world.now_ms);
            return self.supply(world, out);
        }
        self.supply.clear_dry(vswitch);
        let plan = intent.plan(addresses.clone(), &spec);
        let granted = Action::Fetch {
            intent,
            sets: grant.sets.len() as u32,
            scarce,
        };
        self.supply
            .proposed
            .insert(number, Proposed::Action(granted));
        let tag = Tag::Begin {
            number,
            vswitch,
            addresses,
        };
        out.push(begin_job(self.node.id, plan, tag));
    }

    /// Handles the ledger's result for a proposal to start a cloud job.
    pub(super) fn on_begun(
        &mut self,
        number: u64,
        vswitch: VSwitchId,
        addresses: Vec<IpAddr>,
        committed: Committed,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        let begun = self.supply.proposed.remove(&number);
        match committed {
            Ok(Answer {
                result: Ok(Outcome::Job(job)),
                ..
            }) => {
                // If the job is a step in moving a static address, tell the cloud actor that it is
                // urgent. The cloud actor cannot always see that by itself: a job that deletes a
                // claim's ENI does not mention the claim.
                let is_move = matches!(begun, Some(Proposed::Move { .. }));
                let urgent = Urgent {
                    job,
                    is_static: true,
                };
                out.extend(is_move.then_some(Effect::Urgent(urgent)));
            }
            other => {
                let is_certain = match &other {
                    Ok(_) => true,
                    Err(failure) => failure.is_certain(),
                };
                if is_certain && !addresses.is_empty() {
                    out.push(Effect::GiveBack { vswitch, addresses });
                }
                tracing::debug!(node = %self.node.name, ?other, "a job was not begun");
                out.push(Effect::WakeAt(self.supply.pause(world.now_ms)));
            }
        }
        self.supply(world, out);
    }

    /// Raises the priority of the node's cloud jobs if a pod is waiting. They may have been started
    /// only to pre-allocate addresses.
    fn mark_jobs_urgent(&mut self, out: &mut Vec<Effect>) {
        let is_static = !self.supply.incoming.is_empty();
        if is_static || !self.supply.waiting.is_empty() {
            let urgent = self.supply.new_urgency_notices(is_static);
            out.extend(urgent.into_iter().map(Effect::Urgent));
        }
    }

    /// Gives warm (pre-allocated) addresses back to a vSwitch that has run out of free ones. The
    /// node keeps enough for the pods that are already scheduled to it. Returns false if no
    /// addresses are given back. See [`supply::jobs_to_yield`].
    pub(crate) fn on_yield(
        &mut self,
        vswitch: VSwitchId,
        sets: u32,
        pods: u32,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> bool {
        let Some(inventory) = self
            .inventory(world)
            .filter(|inventory| !inventory.keeps_all)
        else {
            return false;
        };
        let spec = &inventory.model.spec;
        let expected = self.expected(spec, world);
        let open = inventory
            .enis()
            .filter(|(usage, _)| usage.status == Status::Open);
        let warm = open.flat_map(|(_, eni)| eni.warm_ipv4()).count() as u32;
        let spare = match expected
            .ordinary
            .saturating_sub(self.warm.stock().lent_sets())
        {
            kept if kept > 0 && spec.pool.takes_from(vswitch) => warm.saturating_sub(kept),
            _ => u32::MAX,
        };
        let waiting: Vec<&Need> = self.supply.needs().collect();
        let actions = supply::jobs_to_yield(
            &inventory,
            &waiting,
            vswitch,
            sets.min(spare),
            pods.min(spare),
        );
        let has_some = !actions.is_empty();
        for action in actions {
            self.start_action(action, world, out);
        }
        has_some
    }
}

fn begin_job(node: NodeId, plan: Plan, tag: Tag) -> Effect {
    // The name is a short constant, so it is always valid.
    let principal = Principal::new("berthd/node").expect("plain");
    let command = Command::BeginJob(BeginJob { node, plan });
    Effect::Propose {
        proposal: request::proposal(&principal, None, None, command),
        span: Span::none(),
        until_ms: None,
        tag,
    }
}
