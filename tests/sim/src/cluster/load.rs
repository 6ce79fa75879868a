//! Calls on their way: from whoever wants something to a server and back.

use super::{Cluster, Owner};
use crate::admin::trial;
use crate::answer::Answer;
use crate::call::{Body, Call, CallId};
use crate::desk::Ended;
use crate::fleet::Stage;
use crate::fleet::{Purpose, Wish};
use crate::guarded::{Header, Reply};
use crate::server::Visit;
use crate::wire::Packet;
use crate::world::{Moment, Violation};
use berth_proto::v1::LedgerPosition;

/// How long an administrator's call goes on, in moments.
const ERRAND_MOMENTS: u64 = 400;
/// Both sides are compared in every so manyth moment.
const CLOUD_CHECKED_EVERY: u64 = 4;
/// How long a read goes on.
const READ_MOMENTS: u64 = 80;

/// In moments: how often the cloud's owner acts, and how often a copy of the ledger gets commands of every kind.
const CONSOLE_EVERY: u64 = 20;
const TRIAL_EVERY: u64 = 200;

// === impl Cluster ===

impl Cluster {
    /// All is healed: what is wanted now must come about.
    pub(super) fn heal(&mut self) {
        self.is_healed = true;
        self.wire.heal();
        self.fleet.is_calm = true;
        if let Some(cloud) = &mut self.cloud {
            cloud.heal();
        }
    }

    /// Calls to the cloud, and what has to be so there.
    pub(super) fn cloud_moment(&mut self) -> Result<(), Violation> {
        let Some(cloud) = &mut self.cloud else {
            return Ok(());
        };
        // Who hears of an answer may set timers.
        let _runtime = self.runtime.enter();
        cloud.moment(self.now);
        if !self.is_scripted && self.now.is_multiple_of(CONSOLE_EVERY) {
            let ledger = self.oracle.ledger();
            cloud.retire_instances(&self.fleet, ledger);
            if !self.is_healed {
                cloud.fail_zones();
            }
        }
        if self.is_healed
            && self.now.is_multiple_of(CONSOLE_EVERY)
            && !cloud.undecided(self.oracle.ledger()).is_empty()
        {
            for server in self.servers.values_mut() {
                let queries = server.backend().cloud.clone();
                let last = self.cloud_audit.clone();
                server.local().spawn_local(async move {
                    if let Ok(Some((audit, _))) = queries.last_audit().await {
                        last.replace(audit);
                    }
                });
            }
        }
        let wired = cloud.wired();
        // E9: Berth takes no address and no ENI from a pod that is meant to run.
        for pod in self.fleet.sandboxes.values().filter(|sandbox| {
            sandbox.stage == Stage::Live
                && !sandbox.may_end
                && self.fleet.pods[sandbox.pod].uid == Some(sandbox.uid)
        }) {
            if let Some(at) = pod
                .addresses
                .iter()
                .find(|at| wired.get(at) != Some(&pod.node))
            {
                return Err(Violation::new(
                    "E9",
                    format!("{at} of the running {} has left its machine", pod.key),
                ));
            }
        }
        self.fleet.wired = Some(wired);
        if self.now.is_multiple_of(CLOUD_CHECKED_EVERY) {
            cloud.check(self.oracle.ledger())
        } else {
            Ok(())
        }
    }

    /// Whoever wants something says so.
    pub(super) fn callers(&mut self, moment: &Moment<'_>) -> Result<(), Violation> {
        let now = self.now;
        let members: Vec<u64> = moment.running.iter().map(|(member, _)| *member).collect();
        self.facts(moment);
        let mut wishes = self.fleet.moment(now, &mut self.random);
        wishes.extend(self.words());
        for machine in std::mem::take(&mut self.fleet.stopped) {
            self.wire.stopped(machine);
            for id in self.desk.stopped(machine) {
                self.owners.remove(&id);
            }
        }
        self.wish(wishes);
        self.errands();
        if self.plan.sends_every_command && !self.is_healed && now.is_multiple_of(TRIAL_EVERY) {
            trial::on_copy(
                self.oracle.ledger(),
                &mut self.admin.random,
                &mut self.admin.sent,
            )?;
        }
        self.read();
        for id in std::mem::take(&mut self.fleet.orphaned) {
            self.owners.remove(&id);
            self.desk
                .drop_call(id, now, &mut self.wire, &mut self.random);
        }
        let places = self.fleet.machines.len();
        self.wire.moment(now, places, &members, &mut self.random);
        if self.plan.sessions.is_some() && !self.is_healed && !self.is_scripted {
            self.wire.leave_one(now, places, &members, &mut self.random);
        }
        if self.plan.has_overlay && !self.is_healed && !self.is_scripted {
            self.fleet
                .draw_outage(self.oracle.ledger(), &mut self.random);
        }
        for machine in (0..places).filter(|machine| self.fleet.is_cut_off(*machine)) {
            self.wire.isolate(now, machine, &members);
        }
        let over = self
            .desk
            .moment(now, &members, &mut self.wire, &mut self.random);
        for (id, call) in over {
            self.ended(id, &call, &Ended::GivenUp);
        }
        Ok(())
    }

    fn errands(&mut self) {
        let acts = !self.is_healed && self.random.chance(self.plan.fleet.admin_per_mille);
        let mut errands =
            self.admin
                .moment(&mut self.fleet, &mut self.oracle, acts, &mut self.random);
        errands.extend(self.last_word());
        if self.plan.sends_every_command && !self.is_healed {
            errands.extend(self.admin.change_annex(self.oracle.ledger()));
        }
        for errand in errands {
            let begins = self.now + errand.after;
            let times = (begins, begins + ERRAND_MOMENTS);
            let id = self.desk.call(errand.body, None, times, self.oracle.floor);
            self.owners.insert(id, Owner::Admin(errand.task));
        }
    }

    fn facts(&mut self, moment: &Moment<'_>) {
        let lag = &self.plan.lag;
        if !lag.has_facts {
            return;
        }
        if !self.is_healed && self.random.chance(lag.facts_die_per_mille) {
            self.source.die(self.now + self.random.between(10, 600));
        }
        let outage = self.plan.fleet.operator_outage.as_ref();
        if !self.is_healed && outage.is_some_and(|moments| moments.contains(&self.now)) {
            self.source.die(self.now + 1);
        }
        let awake = |member: &u64| moment.running.contains(&(*member, false));
        let leader = self
            .servers
            .iter()
            .find(|(member, server)| server.backend().reads.role().ready && awake(member));
        let leader = leader.map(|(member, server)| (*member, server.backend()));
        // The servers' clock is the runtime's.
        let _runtime = self.runtime.enter();
        self.source
            .moment(self.now, leader, &self.fleet, &mut self.random);
    }

    pub(super) fn wish(&mut self, wishes: Vec<Wish>) {
        for wish in wishes {
            let times = (self.now, self.now + wish.moments);
            let id = self
                .desk
                .call(wish.body, Some(wish.node), times, self.oracle.floor);
            self.fleet.called(&wish.purpose, id);
            self.owners.insert(id, Owner::Fleet(wish.purpose));
        }
    }

    /// Somebody looks at an attachment.
    fn read(&mut self) {
        if !self.random.chance(self.plan.fleet.read_per_mille) {
            return;
        }
        let keys = &self.fleet.by_key;
        let nth = self.random.below(keys.len() as u64) as usize;
        let Some(key) = keys.keys().nth(nth).cloned() else {
            return;
        };
        let body = if self.random.chance(700) {
            Body::Read(key)
        } else {
            Body::ReadStale(key)
        };
        let times = (self.now, self.now + READ_MOMENTS);
        let id = self.desk.call(body, None, times, self.oracle.floor);
        self.owners.insert(id, Owner::Reader);
    }

    /// What has arrived, at servers and at callers.
    pub(super) fn arrivals(&mut self, moment: &Moment<'_>) -> Result<(), Violation> {
        let now = self.now;
        let members: Vec<u64> = moment.running.iter().map(|(member, _)| *member).collect();
        for packet in self.wire.arrivals(now) {
            match packet {
                Packet::Request { member, .. } | Packet::Cancel { member, .. }
                    if moment.running.contains(&(member, true)) =>
                {
                    self.wire.put(now + 1, packet);
                }
                Packet::Request { body, .. } if self.holds_back(&body) => {}
                Packet::Request {
                    from: place,
                    delivery,
                    call,
                    member,
                    body,
                } => {
                    self.note(delivery << 8 | member);
                    self.say(|| format!("{} reaches member {member} as {delivery}", short(&body)));
                    self.counts.requests += 1;
                    let header = place.map(|machine| self.header(machine));
                    if let Some(server) = self.servers.get_mut(&member) {
                        server.serve(delivery, Visit { call, place, body }, header);
                    }
                }
                Packet::Cancel { delivery, member } => {
                    if let Some(server) = self.servers.get_mut(&member) {
                        server.cancel(delivery);
                    }
                }
                Packet::Answer {
                    delivery,
                    call,
                    member,
                    answer,
                    position,
                } => {
                    if let Some(position) = position {
                        self.take_position(call, *position);
                    }
                    self.note(delivery << 8 | 0xff);
                    self.counts.answers += 1;
                    self.answer(call, member, answer, &members)?;
                }
            }
        }
        Ok(())
    }

    fn header(&self, machine: usize) -> Header {
        let position = self.positions[machine].clone();
        Header {
            machine,
            has_forked: self.oracle.has_forked(position.revision, position.chain),
            position,
        }
    }

    fn take_position(&mut self, id: CallId, position: LedgerPosition) {
        if let Some(machine) = self.desk.get(id).and_then(|call| call.node) {
            berth_agent::advance(&mut self.positions[machine], position);
            self.ahead.remove(&machine);
        }
    }

    fn answer(
        &mut self,
        id: CallId,
        member: u64,
        answer: Answer,
        members: &[u64],
    ) -> Result<(), Violation> {
        if let Answer::Read(Ok(sight)) = &answer {
            if let Some(call) = self.desk.get(id) {
                let is_linearizable = matches!(call.body, Body::Read(_));
                let floor = Some(call.floor).filter(|_| is_linearizable);
                self.oracle.saw(sight, floor)?;
            }
        } else {
            self.oracle.acknowledged(&answer);
        }
        let arrived =
            self.desk
                .arrived((id, member), answer, (self.now, members), &mut self.random);
        if let Some((call, ended)) = arrived {
            self.ended(id, &call, &ended);
        }
        Ok(())
    }

    fn ended(&mut self, id: CallId, call: &Call, ended: &Ended) {
        let Some(owner) = self.owners.remove(&id) else {
            return;
        };
        let answer = match ended {
            Ended::Answered(answer) => Some(answer),
            Ended::GivenUp => None,
        };
        self.say(|| match answer {
            Some(answer) => format!("{} -> {}", short(&call.body), brief(answer)),
            None => format!("{} is given up", short(&call.body)),
        });
        match owner {
            Owner::Fleet(purpose) => self.fleet_told(&purpose, call, answer),
            Owner::Admin(task) => self.admin.finished(&task, answer, &mut self.fleet),
            Owner::Reader => {}
        }
    }

    fn fleet_told(&mut self, purpose: &Purpose, call: &Call, answer: Option<&Answer>) {
        let random = &mut self.random;
        let wishes = match (purpose, &call.body) {
            (Purpose::Report(machine), _) => {
                self.fleet.reported(*machine);
                Vec::new()
            }
            (Purpose::Agent { machine, sent }, _) => {
                let times = (*machine, *sent);
                let (wishes, found) = self.fleet.agent_told(times, answer, &self.oracle, random);
                self.found = self.found.take().or(found);
                wishes
            }
            (Purpose::Add(id), _) => {
                let added = self.fleet.added(*id, answer, random);
                if added.is_some() {
                    self.found = self.found.take().or(self.fleet.doubled(*id));
                }
                added.unwrap_or_default()
            }
            (Purpose::Given(id), _) => self.fleet.given_told(*id, answer, random),
            (Purpose::Del(id), Body::Del(release)) => {
                if let Some(Answer::Deleted(Ok(_))) = answer {
                    self.oracle.deleted(release);
                }
                self.fleet
                    .deleted(*id, answer, release.invoked_at_ms, random)
            }
            _ => {
                let is_done = matches!(answer, Some(Answer::Collected(Ok(_))));
                self.fleet.counts.collected += u64::from(is_done);
                Vec::new()
            }
        };
        self.wish(wishes);
    }

    /// What servers have answered goes on its way.
    pub(super) fn leave(&mut self) -> Result<(), Violation> {
        let now = self.now;
        for (member, server) in &mut self.servers {
            for (delivery, visit, Reply { answer, position }) in server.answers() {
                self.counts.answered += 1;
                if self.log && !matches!(answer, Answer::Read(_)) {
                    println!(
                        "{now:>6}  member {member} answers {delivery}: {}",
                        brief(&answer)
                    );
                }
                self.oracle.answered(delivery, &visit.body, &answer)?;
                let packet = Packet::Answer {
                    delivery,
                    call: visit.call,
                    member: *member,
                    answer,
                    position,
                };
                self.wire.answer(now, visit.place, packet, &mut self.random);
            }
        }
        Ok(())
    }
}

fn brief(answer: &Answer) -> String {
    match answer {
        Answer::Added(Ok(added)) => {
            let row = &added.allocation;
            format!(
                "{:?} by bind {}, created: {}",
                row.addresses, row.generation, added.created
            )
        }
        Answer::Deleted(Ok(deleted)) => {
            format!("released: {} at {}", deleted.released, deleted.revision)
        }
        answer => match answer.failure() {
            Some(failure) => failure.to_string(),
            None => format!("{answer:?}"),
        },
    }
}

fn short(body: &Body) -> String {
    match body {
        Body::Add(add) => {
            let (at, boot) = (add.invoked_at_ms, &add.boot);
            format!("ADD {} at {at} of {boot}", add.key.container)
        }
        Body::Del(del) => {
            let (at, boot) = (del.invoked_at_ms, &del.boot);
            format!("DEL {} at {at} of {boot}", del.named.container)
        }
        Body::Collect(collect) => format!("GC of {}", collect.node),
        Body::Propose(proposal) => format!("{:?}", proposal.command),
        Body::Report(report) => format!("report of {}: {:?}", report.node, report.live),
        Body::Open(open) => format!("opening of {} in {}", open.node, open.boot),
        Body::Renew(renewal) => format!("renewal of {} by {}", renewal.epoch, renewal.node),
        Body::Given(given) => format!("{:?} given to {}", given.addresses, given.request.key),
        Body::Read(key) | Body::ReadStale(key) => format!("read {}", key.container),
    }
}
