//! The CloudActor's state: a conductor for each job, the budget, and the reads and calls in flight.
//!
//! Pure: time and answers come in with each call, and what is to be done goes out through [`Effect`].

mod answers;
mod audit;
mod departures;
mod gate;
mod groups;
mod inventory;
mod jobs;
mod machines;
mod merge;
mod notices;
mod owner;
mod reconcile;
mod repairs;
mod request;
mod rows;
mod survey;
mod types;
mod withheld;

pub use notices::SlowJob;

use super::compare::{Audit, Harm};
use super::describe_batch::{DescribeBatch, DescribeInFlight};
use super::foreign_addresses::ForeignAddresses;
use crate::capacity::InstanceTypes;
use crate::term::message::Urgent;
use crate::term::{CloudErrors, LedgerView, Trouble};
use audit::Audits;
use berth_cloud::Call;
use berth_cloud::budget::{self, Budget, Lane, Level, Limits, Ticket};
use berth_cloud::call::Action;
use berth_cloud::conductor::{Conductor, Moment, SETTLE_MS};
use berth_cloud::error::{self, Error};
use berth_cloud::id::{CloudVSwitchId, InstanceId, InstanceTypeName};
use berth_domain::command::{Command, NoteCloud, Proposal};
use berth_domain::id::*;
use berth_domain::ledger::CloudGate;
use berth_domain::row::{Cause, Cluster, Eni, Node, NodePool, Step};
use berthd_replica::journal::LedgerClock;
use departures::Departures;
use inventory::Inventories;
use machines::Machines;
use repairs::Repairs;
use request::CloudRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use survey::Surveys;
use types::Types;

/// Whose budget a look of many is.
const NOBODY: u64 = 0;

#[derive(Debug)]
pub enum Effect {
    /// Make this call and bring back how it ended.
    Send {
        /// Comes back with the answer.
        ticket: Ticket,
        call: Box<Call>,
    },
    /// Give this to the journal and bring back what came of it.
    Propose {
        /// The report.
        proposal: Proposal,
        /// Comes back with the answer.
        job: JobId,
    },
    /// Hold this against the ledger and bring back what it shows.
    Judge(Box<Audit>),
    /// Hold this against the ledger, and note what is new.
    ForeignAddresses(ForeignAddresses),
    /// This vSwitch's requests need not wait any longer.
    SurveyFailed(VSwitchId),
    /// These nodes plan anew: they have ENIs that are of no use any more, or kept what they did not need while the cloud failed.
    Look(BTreeSet<NodeId>),
    /// What the cloud says of these types is known, or why it has said nothing.
    Told {
        /// Which were asked about.
        asked: BTreeSet<InstanceTypeName>,
        /// None = it has answered.
        why: Option<String>,
    },
    /// Call [`CloudState::on_wake`] at that monotonic time.
    WakeAt(u64),
}

/// Calls that went out in this term and those that may go out in a minute, by action.
pub type Calls = BTreeMap<&'static str, (u64, u32)>;

#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// What is done in the cloud.
    pub level: Level,
    /// Why it is not everything.
    pub why: String,
    /// Calls that wait for the budget, by lane.
    pub waiting: BTreeMap<Lane, usize>,
    /// Calls that are out.
    pub out: usize,
    /// Jobs that are conducted.
    pub jobs: usize,
    /// See [`Calls`].
    pub calls: Calls,
    /// What the cloud would not do; whoever has the term's troubles puts them here.
    pub troubles: Vec<Trouble>,
    /// The running pods that the last audit found affected.
    pub harms: Vec<Harm>,
    pub slow_jobs: Vec<SlowJob>,
    /// While the [`CloudGate`] is closed, the unreported instances that keep it so.
    pub gate_blockers: Option<Vec<InstanceId>>,
    /// The EIPs on Berth's ENIs, by private address.
    pub eips: BTreeMap<IpAddr, String>,
}

/// What a term's state is made with.
#[derive(Clone, Debug, Default)]
pub struct Provided {
    /// How many calls the cloud takes.
    pub limits: Limits,
    /// False on a routed network.
    pub makes_enis: bool,
    /// See [`super::Provision::orphan_after_ms`].
    pub orphan_after_ms: Option<u64>,
    /// What is known of them, and where what the cloud says of them goes.
    pub instance_types: InstanceTypes,
}

#[derive(Debug)]
pub struct CloudState {
    cluster: ClusterId,
    /// Its ids before restores: ENIs of those times are its own too.
    formers: Vec<ClusterId>,
    cluster_row: Cluster,
    gate: CloudGate,
    /// The requests that the gate has stopped, until they get its answer.
    stopped: Vec<(CloudRequest, Error)>,
    nodes: BTreeMap<NodeId, Arc<Node>>,
    clock: LedgerClock,
    /// This and the next four maps come by the mailbox, in step with the jobs; the term's view may be a turn ahead.
    /// Also of nodes that are gone: their ENIs are still on them.
    instances: BTreeMap<NodeId, InstanceId>,
    vswitches: BTreeMap<VSwitchId, CloudVSwitchId>,
    enis: BTreeMap<EniNumber, Arc<Eni>>,
    pools: BTreeMap<NodePoolId, Arc<NodePool>>,
    pool_of: BTreeMap<NodeId, NodePoolId>,
    conducting: BTreeMap<JobId, RunningJob>,
    /// Pods wait for these, of which nobody has told it yet.
    early: BTreeMap<JobId, Urgent>,
    budget: Budget,
    describe_batch: DescribeBatch,
    /// What waits for the budget.
    asked: BTreeMap<Ticket, CloudRequest>,
    /// What is out.
    sent: BTreeMap<Ticket, CloudRequest>,
    audits: Audits,
    withheld: withheld::Withheld,
    inventories: Inventories,
    repairs: Repairs,
    types: Types,
    /// When to ask for the security groups that nodes lack; none = no node does.
    groups_due_ms: Option<u64>,
    surveys: Surveys,
    machines: Machines,
    departures: Departures,
    /// See [`super::Provision::orphan_after_ms`].
    orphan_after_ms: Option<u64>,
    /// Numbers tickets.
    number: u64,
    level_why: String,
    /// Calls that went out.
    calls: BTreeMap<Action, u64>,
}

#[derive(Debug)]
struct RunningJob {
    conductor: Conductor,
    lane: Lane,
    /// Its ENI's security groups, if they or its vSwitch are not the pool's.
    own_class: Option<Vec<SecurityGroup>>,
    /// The step and attempt whose report is in the journal.
    reporting: Option<(Step, u32)>,
    /// The last report was a refusal.
    /// True = because of the account's ENI quota.
    refused: Option<(Cause, String, bool)>,
}

// === impl Effect ===

impl Effect {
    fn propose(command: Command, job: JobId) -> Self {
        let proposal = super::proposal(command);
        Self::Propose { proposal, job }
    }
}

// === impl CloudState ===

impl CloudState {
    /// Goes on with every job that there is: an earlier leader may have made its call. Without ENIs in the cloud nothing is audited.
    pub fn new(
        cluster: ClusterId,
        clock: LedgerClock,
        view: &LedgerView,
        provided: Provided,
        now_ms: u64,
    ) -> Self {
        let Provided {
            limits,
            makes_enis,
            orphan_after_ms,
            instance_types,
        } = provided;
        let from_ms = makes_enis.then_some(now_ms);
        let mut state = Self {
            cluster,
            formers: view.formers().to_vec(),
            cluster_row: view.cluster_row(),
            gate: view.cloud_gate().clone(),
            stopped: Vec::new(),
            nodes: BTreeMap::new(),
            clock,
            instances: BTreeMap::new(),
            vswitches: BTreeMap::new(),
            enis: BTreeMap::new(),
            pools: BTreeMap::new(),
            pool_of: BTreeMap::new(),
            conducting: BTreeMap::new(),
            early: BTreeMap::new(),
            budget: Budget::new(limits),
            describe_batch: DescribeBatch::default(),
            asked: BTreeMap::new(),
            sent: BTreeMap::new(),
            audits: Audits::new(from_ms),
            withheld: Default::default(),
            inventories: Inventories::new(from_ms, instance_types.clone()),
            repairs: Repairs::default(),
            types: Types::new(makes_enis.then_some(instance_types)),
            groups_due_ms: None,
            surveys: Surveys::new(from_ms),
            machines: Machines::default(),
            departures: Departures::default(),
            orphan_after_ms,
            number: 0,
            level_why: String::new(),
            calls: BTreeMap::new(),
        };
        state.resume(view, now_ms);
        if state.gate.may_be_behind(clock.ledger_ms(now_ms)) {
            // Pods wait for this audit, but an earlier list might lack the last leader's changes.
            state.audits.hasten(now_ms + SETTLE_MS);
        }
        state
    }

    /// A time has come.
    pub(crate) fn on_wake(
        &mut self,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let jobs: Vec<JobId> = self.conducting.keys().copied().collect();
        for job in jobs {
            self.drive(job, now_ms, troubles, out);
        }
        self.send(now_ms, troubles, out);
    }

    /// Pods wait for a job, which may not be known yet.
    pub(crate) fn on_urgent(
        &mut self,
        urgent: Urgent,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        self.early.insert(urgent.job, urgent);
        self.hasten(urgent.job);
        self.drive(urgent.job, now_ms, troubles, out);
        self.send(now_ms, troubles, out);
    }

    /// If pods wait for it. What it has asked for already comes first too.
    fn hasten(&mut self, job: JobId) {
        let Some(conducting) = self.conducting.get_mut(&job) else {
            return;
        };
        let urgent = self.early.remove(&job);
        // Jobs come in the order of their numbers: the others' that are left have ended.
        self.early = self.early.split_off(&job);
        let Some(urgent) = urgent else { return };
        if urgent.is_static {
            conducting.conductor.hasten();
        }
        let lane = RunningJob::urgent_lane(conducting.conductor.job());
        conducting.lane = conducting.lane.min(lane);
        for (ticket, request) in &self.asked {
            if request.is_for(job) {
                self.budget.hasten(*ticket, lane);
            }
        }
    }

    /// What waits for the budget and is for this job alone does not go out any more. The job has to be gone, or at another step: nobody is
    /// told.
    fn withdraw(&mut self, job: JobId) {
        self.asked.retain(|ticket, request| {
            let is_wanted = request.is_wanted_without(job);
            if !is_wanted {
                self.budget.withdraw(*ticket);
            }
            is_wanted
        });
    }

    /// Sends what the budget grants, and says when to look again.
    fn send(&mut self, now_ms: u64, troubles: &mut CloudErrors, out: &mut Vec<Effect>) {
        self.audit(now_ms, troubles);
        self.take_inventory(now_ms);
        self.repair(now_ms, troubles, out);
        self.ask_types(now_ms);
        self.ask_groups(now_ms);
        self.survey(now_ms);
        self.check_machines(now_ms, troubles);
        for (request, error) in std::mem::take(&mut self.stopped) {
            self.deliver(request, Err(error), now_ms, troubles, out);
        }
        for looking in self.describe_batch.take(now_ms) {
            self.ask_to_look(looking);
        }
        for ticket in self.budget.grant(now_ms) {
            let Some(request) = self.asked.remove(&ticket) else {
                continue;
            };
            let request = self.merged(request);
            let call = request.call();
            *self.calls.entry(call.action()).or_default() += 1;
            self.sent.insert(ticket, request);
            out.push(Effect::Send { ticket, call });
        }
        self.tell_level(troubles, out);
        let due = [
            self.describe_batch.due_ms(),
            self.budget.next_due_ms(now_ms),
            self.audits.due_ms(),
            self.inventories.next_ms,
            self.repairs.due_ms(),
            self.types.due_ms(),
            self.groups_due_ms,
            self.surveys.due_ms(),
            self.machines.due_ms(),
        ];
        // One ms on, so that the time is there whichever way it was rounded.
        out.extend(
            due.into_iter()
                .flatten()
                .map(|at_ms| Effect::WakeAt(at_ms.max(now_ms + 1))),
        );
    }

    /// Nodes go by the level, and it also ends by itself, with time. What they kept at another one may go at the normal one.
    fn tell_level(&self, troubles: &mut CloudErrors, out: &mut Vec<Effect>) {
        let (before, now) = (troubles.level(), self.budget.level());
        troubles.set_level(now);
        if before != now && now == Level::Normal {
            tracing::info!("the cloud API has recovered; Berth no longer restricts its calls");
            out.push(Effect::Look(self.pool_of.keys().copied().collect()));
        }
    }

    fn ask_to_look(&mut self, looking: DescribeInFlight) {
        let of = |job: &JobId| self.conducting.get(job).map(|conducting| conducting.lane);
        // As urgent as the first of those who wait for it; nobody does if their jobs are gone.
        if let Some(lane) = looking.jobs.iter().filter_map(of).min() {
            self.ask(CloudRequest::Look(looking), lane, NOBODY);
        }
    }

    fn ask(&mut self, request: CloudRequest, lane: Lane, owner: u64) {
        if let Some(why) = self.objection(&request) {
            let error = Error::of(request.call().action().name(), error::Cause::NotSent, why);
            return self.stopped.push((request, error));
        }
        self.number += 1;
        let ticket = Ticket(self.number);
        self.budget.ask(budget::Ask {
            ticket,
            action: request.call().action(),
            lane,
            owner,
        });
        self.asked.insert(ticket, request);
    }

    /// If the proposal is lost, the next audit repeats it.
    fn note(&self, note: NoteCloud, out: &mut Vec<Effect>) {
        let command = Command::NoteCloud(note);
        if command.since() <= self.cluster_row.version {
            out.push(Effect::propose(command, JobId(0)));
        }
    }

    fn moment(&self, now_ms: u64) -> Moment {
        Moment {
            now_ms,
            ledger_ms: self.clock.ledger_ms(now_ms),
        }
    }

    pub fn observe(&self) -> Observation {
        Observation {
            level: self.budget.level(),
            why: self.level_why.clone(),
            waiting: self.budget.waiting(),
            out: self.sent.len(),
            jobs: self.conducting.len(),
            ..Observation::default()
        }
    }

    /// The same, with the calls.
    pub fn look(&mut self) -> Observation {
        let mut observed = self.observe();
        observed.gate_blockers = self.gate_blockers();
        observed.harms = self.audits.harms();
        for (action, count) in &self.calls {
            let per_minute = self.budget.per_minute(*action);
            observed.calls.insert(action.name(), (*count, per_minute));
        }
        observed
    }
}

#[cfg(test)]
mod tests;
