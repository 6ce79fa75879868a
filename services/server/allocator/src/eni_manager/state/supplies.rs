//! Serves a node in a pool: its ADDs wait for addresses on ENIs, and the actor begins the jobs that bring them.

use super::supply_input::STUCK_MS;
use super::{Asked, CloudWorld, Effect, EniManagerState, Tag, World, chosen};
use crate::eni_manager::choice::{Found, Plan};
use crate::eni_manager::supply::{self, Beginning, Intent};
use crate::eni_manager::work::*;
use crate::term::message::{Grant, Purpose, Urgent};
use berth_domain::choose::{Barred, Families};
use berth_domain::command::{self, BeginJob, BindClaim, Command};
use berth_domain::id::*;
use berth_domain::outcome::{Answer, Outcome};
use berth_domain::row::{Eni, EniKind};
use berthd_replica::failure::Failure;
use berthd_replica::journal::Committed;
use berthd_replica::request;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use tracing::Span;

/// A job waits so long for others' warm addresses: longer than a vSwitch waits for those that are on their way back.
const SCARCE_WAIT_MS: u64 = 35_000;

// === impl EniManagerState ===

impl EniManagerState {
    /// Warm addresses on ENIs, or it waits for some until its deadline.
    pub(super) fn find_on_enis(
        &mut self,
        mut add: Box<Add>,
        plan: Plan,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Option<Box<Add>> {
        let is_static = plan.claim != BindClaim::None;
        let (enis, firsts) = self.barred_for(plan.own.as_deref(), is_static, world);
        let barred = Barred {
            enis: &enis,
            addresses: &firsts,
        };
        for vswitch in &plan.candidates {
            let families = Families::of(vswitch);
            if let Some((eni, set)) = self.warm.take(vswitch.id, families, barred, world.facts) {
                let choice = chosen(&plan, vswitch, eni, set.clone(), Found::Warm(set));
                return Some(self.propose_bind(add, choice, out));
            }
        }
        if let Some(full) = self.no_more_members(world).filter(|_| plan.own.is_some()) {
            add.answer(Err(full));
            return None;
        }
        let failure = match (&plan.own, world.cloud, world.members_of(&self.node)) {
            (Some(_), Some(_), None) => self.missing_facts(),
            _ => self.why_none(&plan, world),
        };
        world
            .facts
            .note_wait(&add.key.cluster, &add.request.pod, &failure);
        if world.now_ms >= add.give_up_at_ms {
            add.answer(Err(failure));
            return None;
        }
        // Who looks again is looked after by whoever made it look: asking for another look each time would never end.
        if self.supply.waiting.is_empty() && matches!(add.phase, Phase::New) {
            out.push(Effect::Gather);
        }
        self.supply.wait(&add.key, &plan);
        out.push(Effect::WakeAt(add.give_up_at_ms.max(world.now_ms + 1)));
        add.phase = Phase::Parked(failure);
        Some(add)
    }

    /// What an ADD does not get; see [`Plan::own`].
    fn barred_for(
        &self,
        own: Option<&[SecurityGroup]>,
        is_static: bool,
        world: World<'_>,
    ) -> (Vec<EniId>, Vec<IpAddr>) {
        let mut enis = self.barred(world);
        enis.extend(self.unfit(own));
        let mut addresses = self.firsts(is_static && own.is_none());
        addresses.extend(self.missing_addresses(world));
        (enis, addresses)
    }

    /// A static address must be able to leave its ENI: these cannot, unless they are an ENI's only ones.
    pub(super) fn firsts(&self, is_static: bool) -> Vec<IpAddr> {
        let enis = self.supply.enis.values();
        match is_static && self.node.addresses_per_eni != 1 {
            true => enis.map(|eni| eni.primary).collect(),
            false => Vec::new(),
        }
    }

    /// ENIs that nothing new comes onto: those that the pool blocks, that have lost their tags or have a defect, or that the node misses.
    pub(super) fn barred(&self, world: World<'_>) -> Vec<EniId> {
        let pool = world.view.pool_of(&self.node);
        let blocked = pool
            .into_iter()
            .flat_map(|pool| pool.blocked.iter().cloned());
        let is_alone = |eni: &&Arc<Eni>| {
            world
                .cloud
                .is_some_and(|cloud| cloud.troubles.is_left_alone(eni.number))
                || self.defect(eni, world).is_some()
        };
        let alone = self.supply.enis.values().filter(is_alone);
        blocked
            .chain(alone.filter_map(|eni| eni.id.clone()))
            .chain(world.sessions.missing_enis(&self.node.name).into_keys())
            .collect()
    }

    /// Why there is no address, in the cloud's words if it said something.
    fn why_none(&self, plan: &Plan, world: World<'_>) -> Failure {
        let name = &self.node.name;
        let Some(cloud) = world.cloud else {
            return Failure::Unavailable {
                reason: format!(
                    "node {name} is in a pool and needs ENIs, but this server has no cloud configured; set the Helm value \
                     server.config.cloud, or start berthd with --cloud alibaba"
                ),
            };
        };
        let ids: Vec<VSwitchId> = plan.candidates.iter().map(|row| row.id).collect();
        let mut whys = ids
            .iter()
            .filter_map(|id| cloud.troubles.why(self.node.id, *id));
        if let Some(why) = whys.next() {
            return Failure::Unavailable {
                reason: format!("node {name} is waiting for addresses on its ENIs: {why}"),
            };
        }
        if self.lacks_groups(world) {
            return Failure::Unavailable {
                reason: format!(
                    "the pool of node {name} names no security groups, and the cloud has not reported those of instance {} yet; if this \
                     persists, allow ecs:DescribeInstances in Berth's RAM policy, or give the pool security groups",
                    self.node.identity
                ),
            };
        }
        if let Some(dry) = self.supply.why_dry(&ids, world.now_ms) {
            let mut dry = dry.clone();
            if let Failure::Exhausted { pool, .. } = &mut dry {
                *pool = world.view.pool_of(&self.node).map(|row| row.name.clone());
            }
            return dry;
        }
        if let Some(defect) = self.obstacle(world) {
            let reason = format!("node {name} has no usable address yet: {defect}");
            return Failure::Unavailable { reason };
        }
        if plan.own.is_none() && self.has_no_room() {
            let unused = match self.warm.stock().lent_sets() {
                0 => "still cooling after release",
                _ => "with its agent, which was asked to return them",
            };
            return Failure::Unavailable {
                reason: format!(
                    "the ENIs of node {name} are full, and their unused addresses are {unused}; the pod gets the first \
                     one that becomes free"
                ),
            };
        }
        Failure::Unavailable {
            reason: format!(
                "node {name} is waiting for the cloud to assign addresses to its ENIs; if this persists, see `berthctl job \
                list`"
            ),
        }
    }

    /// No ENI can be created for it yet.
    fn lacks_groups(&self, world: World<'_>) -> bool {
        let pool = world.view.pool_of(&self.node);
        pool.is_some_and(|pool| pool.groups_of(&self.node).is_empty())
    }

    /// Whether every place on its ENIs has an address, none of them is warm, and no job changes that.
    fn has_no_room(&self) -> bool {
        let stock = self.warm.stock();
        let shared = self
            .supply
            .enis
            .values()
            .filter(|row| row.kind != EniKind::Member);
        let is_full = |id: &&EniId| {
            stock.load_of(id)[0] >= self.node.usable_addresses_per_eni()
                && stock.warm_on(id).is_empty()
        };
        self.supply.jobs.is_empty()
            && shared
                .filter_map(|row| row.id.as_ref())
                .filter(is_full)
                .count()
                >= self.node.usable_eni_slots() as usize
    }

    /// Gives what has come to those who wait, and begins jobs for what is needed.
    pub(super) fn supply(&mut self, world: World<'_>, out: &mut Vec<Effect>) {
        let Some(pool) = world.view.pool_of(&self.node).cloned() else {
            return;
        };
        self.serve_waiting(world, out);
        for key in std::mem::take(&mut self.supply.hosting) {
            self.run(&key, world, out);
        }
        let Some(cloud) = world.cloud else { return };
        let now_ms = world.now_ms;
        self.supply.know(now_ms, world.ledger_ms());
        self.recall_unfit(world);
        if !self.supply.rests(now_ms) {
            self.discard(cloud, world, out);
        }
        if !self.supply.rests(now_ms) && self.released(world).is_none() {
            let scene = self.scene(&pool, cloud, world);
            for step in supply::plan(&scene) {
                if !matches!(step, supply::Step::Bring { .. }) {
                    self.supply.idle.reclaimed(now_ms);
                }
                self.take_step(step, world, out);
            }
            self.supply_members(cloud, world, out);
            self.ask_for_room(cloud, world, out);
            self.hurry(out);
            self.recall_for_waiting(world);
        }
        self.look_again(cloud, now_ms, out);
    }

    /// When there may be something to begin though nothing has changed.
    fn look_again(&self, cloud: CloudWorld<'_>, now_ms: u64, out: &mut Vec<Effect>) {
        out.extend(self.supply.next_try_ms(now_ms).map(Effect::WakeAt));
        if self.supply.waiting.is_empty() {
            return;
        }
        // After a refusal no job is left whose end would wake anybody.
        let rest_ends_ms = cloud.troubles.next_end_ms(self.node.id, now_ms);
        out.extend(rest_ends_ms.map(Effect::WakeAt));
        if !self.supply.jobs.is_empty() {
            out.push(Effect::WakeAt(now_ms + STUCK_MS));
        }
    }

    /// Those who wait look again, in the order in which they came, as long as there is something.
    fn serve_waiting(&mut self, world: World<'_>, out: &mut Vec<Effect>) {
        if self.supply.waiting.is_empty() {
            return;
        }
        let shared = [false, true].map(|is_static| self.barred_for(None, is_static, world));
        let came = |key: &Arc<AttachmentKey>| match self.lanes.get(key).and_then(VecDeque::front) {
            Some(Work::Add(add)) if matches!(add.phase, Phase::Parked(_)) => Some(add.came_at_ms),
            _ => None,
        };
        let waiting = std::mem::take(&mut self.supply.waiting);
        let alive = waiting.into_iter();
        let mut alive: Vec<_> = alive
            .filter_map(|(key, waits)| Some((came(&key)?, key, waits)))
            .collect();
        alive.sort();
        for (_, key, waits) in alive {
            let own = waits.own.as_deref();
            let own = own.map(|groups| self.barred_for(Some(groups), waits.is_static, world));
            let (enis, firsts) = { own.as_ref() }.unwrap_or(&shared[usize::from(waits.is_static)]);
            let barred = Barred {
                enis,
                addresses: firsts,
            };
            let has_some = |id: &VSwitchId| {
                let row = world.view.vswitch_by_id(*id);
                let stock = self.warm.stock();
                row.is_some_and(|row| stock.has_beside(*id, Families::of(row), barred))
            };
            // It was planned before the instance's security groups were known.
            let is_outdated =
                waits.own.as_ref().is_some_and(Vec::is_empty) && !self.lacks_groups(world);
            let may_have = is_outdated || waits.vswitches.iter().any(has_some);
            self.supply.waiting.insert(Arc::clone(&key), waits);
            if may_have {
                self.run(&key, world, out);
            }
        }
    }

    pub(super) fn take_step(
        &mut self,
        step: supply::Step,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        match step {
            supply::Step::Bring {
                intent,
                sets,
                scarce,
            } => {
                if self.lacks_groups(world) {
                    return;
                }
                let Some(vswitch) = world.view.vswitch_by_id(intent.vswitch()) else {
                    return;
                };
                let asked = Asked {
                    ranges: None,
                    vswitch: vswitch.id,
                    families: Families::of(vswitch),
                    count: sets,
                    keys: VecDeque::new(),
                    give_up_at_ms: world.now_ms + SCARCE_WAIT_MS,
                    dry: None,
                    for_job: true,
                };
                let purpose = match scarce {
                    true => Purpose::Pods,
                    false => Purpose::Later,
                };
                let number = self.ask(asked, purpose, out);
                let beginning = Beginning::Bring {
                    intent,
                    sets,
                    scarce,
                };
                self.supply.beginning.insert(number, beginning);
            }
            supply::Step::TakeOff { eni, addresses } => {
                self.go(eni, command::Plan::Unassign { eni, addresses }, out)
            }
            supply::Step::Keep { eni } => self.go(eni, command::Plan::KeepEni { eni }, out),
            supply::Step::Delete { eni } if self.guards_claim(eni, world) => {
                self.go(eni, command::Plan::KeepEni { eni }, out)
            }
            supply::Step::Delete { eni } => {
                let troubles = world.cloud.map(|cloud| cloud.troubles);
                let trunk_too = self.released(world).is_some()
                    || troubles.is_some_and(|troubles| {
                        troubles.drift.is_broken(eni)
                            || troubles.drift.missing_on(eni).next().is_some()
                    });
                self.go(eni, command::Plan::DeleteEni { eni, trunk_too }, out);
            }
        }
    }

    fn go(&mut self, eni: EniNumber, plan: command::Plan, out: &mut Vec<Effect>) {
        let number = self.next_number();
        self.supply.beginning.insert(number, Beginning::Go { eni });
        let tag = Tag::Begin {
            number,
            vswitch: VSwitchId(0),
            addresses: Vec::new(),
        };
        self.propose_begin(self.node.id, plan, tag, out);
    }

    /// The vSwitch has promised addresses for a job, or has none.
    pub(super) fn begin(
        &mut self,
        (number, asked): (u64, &Asked),
        grant: Grant,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        let vswitch = asked.vswitch;
        let addresses: Vec<IpAddr> = grant.sets.iter().flatten().copied().collect();
        let Some(Beginning::Bring {
            intent,
            sets,
            scarce,
            ..
        }) = self.supply.beginning.get_mut(&number)
        else {
            return out.push(Effect::GiveBack { vswitch, addresses });
        };
        if addresses.is_empty() {
            let why = grant.dry.unwrap_or_else(super::lane_full);
            let scarce = *scarce;
            self.supply.beginning.remove(&number);
            self.supply.dried(vswitch, scarce, why, world.now_ms);
            return self.supply(world, out);
        }
        *sets = grant.sets.len() as u32;
        let intent = intent.clone();
        self.supply.flows(vswitch);
        let Some(plan) = self.job_of(&intent, addresses.clone(), world) else {
            self.supply.beginning.remove(&number);
            return out.push(Effect::GiveBack { vswitch, addresses });
        };
        let tag = Tag::Begin {
            number,
            vswitch,
            addresses,
        };
        self.propose_begin(self.node.id, plan, tag, out);
    }

    fn job_of(
        &self,
        intent: &Intent,
        addresses: Vec<IpAddr>,
        world: World<'_>,
    ) -> Option<command::Plan> {
        let pool = world.view.pool_of(&self.node)?;
        Some(match intent {
            Intent::Create { vswitch, kind } => command::Plan::CreateEni {
                vswitch: *vswitch,
                kind: *kind,
                security_groups: pool.groups_of(&self.node).to_vec(),
                addresses,
                has_own_groups: false,
            },
            Intent::Member {
                vswitch,
                security_groups,
            } => command::Plan::CreateEni {
                vswitch: *vswitch,
                kind: EniKind::Member,
                security_groups: security_groups.clone(),
                addresses,
                has_own_groups: false,
            },
            Intent::Assign { eni, .. } => command::Plan::Assign {
                eni: *eni,
                addresses,
            },
        })
    }

    pub(super) fn propose_begin(
        &self,
        node: NodeId,
        plan: command::Plan,
        tag: Tag,
        out: &mut Vec<Effect>,
    ) {
        let principal = Principal::new("berthd/node").expect("plain"); // fixed text within the limit
        let command = Command::BeginJob(BeginJob { node, plan });
        out.push(Effect::Propose {
            proposal: request::proposal(&principal, None, None, command),
            span: Span::none(),
            until_ms: None,
            tag,
        });
    }

    /// What became of a job's begin.
    pub(super) fn on_begun(
        &mut self,
        (number, vswitch, addresses): (u64, VSwitchId, Vec<IpAddr>),
        committed: Committed,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        let begun = self.supply.beginning.remove(&number);
        match committed {
            Ok(Answer {
                result: Ok(Outcome::Job(job)),
                ..
            }) => {
                // A claim's ENI is deleted by a job that knows of no claim, and its pod waits for that.
                let is_move = matches!(begun, Some(Beginning::Move { .. }));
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
                out.push(Effect::WakeAt(self.supply.rest(world.now_ms)));
            }
        }
        self.supply(world, out);
    }

    /// Pods wait for what was begun when none did.
    fn hurry(&mut self, out: &mut Vec<Effect>) {
        let is_static = !self.supply.hosting.is_empty();
        if is_static || !self.supply.waiting.is_empty() {
            let urgent = self.supply.hurry(is_static);
            out.extend(urgent.into_iter().map(Effect::Urgent));
        }
    }

    /// So many pods elsewhere need what is warm here more, and a few more sets would do. Whether some of it goes.
    pub(crate) fn on_yield(
        &mut self,
        vswitch: VSwitchId,
        (sets, pods): (u32, u32),
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> bool {
        let (Some(pool), Some(cloud)) = (world.view.pool_of(&self.node).cloned(), world.cloud)
        else {
            return false;
        };
        let scene = self.scene(&pool, cloud, world);
        if scene.keeps_all {
            return false;
        }
        let mut steps = supply::yielded(&scene, vswitch, sets, pods);
        if steps.is_empty() {
            let members = self.members(cloud, world);
            steps = supply::members::yielded(&members, vswitch, pods, scene.expected);
        }
        let some = !steps.is_empty();
        for step in steps {
            self.take_step(step, world, out);
        }
        some
    }
}
