//! The state of the `CloudActor`. It consists of:
//! - a state machine for each cloud job, called a conductor,
//! - the rate limiter, called the budget, and
//! - the API calls that are queued or in flight.
//!
//! This code does no I/O. Its methods take the time and the cloud's answers as arguments, and
//! return the actions to perform as [`Effect`]s.

mod answers;
mod audit;
mod departures;
mod failing;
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

pub use failing::FailingList;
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
use failing::FailingLists;
use inventory::Inventories;
use machines::Machines;
use repairs::Repairs;
use request::CloudRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use survey::Surveys;
use types::Types;

/// The rate limiter tracks which node each call is made for. This placeholder is used for calls
/// that belong to no single node, such as batched queries.
const NO_OWNER: u64 = 0;

/// An action that [`CloudState`] needs the actor to perform.
#[derive(Debug)]
pub enum Effect {
    /// Sends a call to the cloud API. The result must be passed to [`CloudState::on_answer`].
    Send {
        /// Identifies the call when its result is passed back.
        ticket: Ticket,
        call: Box<Call>,
    },
    /// Proposes a command to the ledger. The result must be passed to [`CloudState::on_committed`].
    Propose {
        /// The command to propose, usually a progress report of a cloud job.
        proposal: Proposal,
        /// The job that the report is for, which is passed back with the result. It is 0 for other
        /// commands.
        job: JobId,
    },
    /// Compares this listing of the cloud's ENIs with the ledger. The outcome must be passed to
    /// [`CloudState::on_judged`].
    Judge(Box<Audit>),
    /// Compares the addresses that other cloud resources use in a vSwitch with the ledger, and
    /// records the changes.
    ForeignAddresses(ForeignAddresses),
    /// Reports that the scan of this vSwitch has failed, so that the address requests that were
    /// waiting for it can proceed.
    SurveyFailed(VSwitchId),
    /// Makes these nodes recalculate which ENIs and addresses they need. This is necessary, for
    /// example, when some of their ENIs have become unusable, or after a cloud outage during which
    /// they kept surplus addresses.
    Replan(BTreeSet<NodeId>),
    /// Answers the requests that are waiting for the limits of these instance types.
    InstanceTypesAnswered {
        /// The instance types that were queried.
        asked: BTreeSet<InstanceTypeName>,
        /// The reason why the query failed, or `None` if it succeeded.
        why: Option<String>,
    },
    /// Calls [`CloudState::on_wake`] at this monotonic time.
    WakeAt(u64),
}

/// Maps each API action to two numbers: the calls sent since this server became the leader, and the
/// calls allowed per minute.
pub type Calls = BTreeMap<&'static str, (u64, u32)>;

/// A summary of the cloud actor's state, for status output and metrics.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// How strictly Berth currently limits its own calls in response to failures of the cloud API.
    pub level: Level,
    /// The reason for the last change of `level`.
    pub why: String,
    /// The number of calls that are waiting for the rate limiter, by priority lane.
    pub waiting: BTreeMap<Lane, usize>,
    /// The number of calls in flight.
    pub out: usize,
    /// The number of cloud jobs in progress.
    pub jobs: usize,
    /// The number of calls sent and the rate limit, for each API action.
    pub calls: Calls,
    /// The requests that the cloud has rejected. The actor fills this in from the term's
    /// [`CloudErrors`].
    pub troubles: Vec<Trouble>,
    /// The running pods that the last audit found to be affected by changes in the cloud.
    pub harms: Vec<Harm>,
    pub slow_jobs: Vec<SlowJob>,
    /// The periodic lists that the cloud keeps failing to deliver.
    pub failing_lists: Vec<FailingList>,
    /// The instances whose agents have not reported since this cluster was recovered. They prevent
    /// the cluster from taking control of all its ENIs. `None` if the [`CloudGate`] is already
    /// open, or if no audit has finished yet.
    pub gate_blockers: Option<Vec<InstanceId>>,
    /// Maps each private address on Berth's ENIs that has an elastic IP (EIP) to that EIP.
    pub eips: BTreeMap<IpAddr, String>,
}

/// The settings from which a new leader creates its [`CloudState`].
#[derive(Clone, Debug, Default)]
pub struct Provided {
    /// The rate limits of the cloud API.
    pub limits: Limits,
    /// True if pod addresses are on cloud ENIs, and false on a routed network.
    pub makes_enis: bool,
    /// The delay before an unused ENI that is missing from the ledger is deleted. See
    /// [`super::Provision::orphan_after_ms`].
    pub orphan_after_ms: Option<u64>,
    /// The shared cache of instance type limits, to which the cloud's answers are added.
    pub instance_types: InstanceTypes,
}

/// The state of all cloud jobs, periodic checks and API calls during one leader term.
#[derive(Debug)]
pub struct CloudState {
    cluster: ClusterId,
    /// The IDs that this cluster had before it was restored from backups. ENIs that are tagged with
    /// these IDs belong to it too.
    formers: Vec<ClusterId>,
    cluster_row: Cluster,
    gate: CloudGate,
    /// The requests that `objection` has forbidden, each with an error. The next call of `send`
    /// delivers that error as the request's result.
    stopped: Vec<(CloudRequest, Error)>,
    nodes: BTreeMap<NodeId, Arc<Node>>,
    clock: LedgerClock,
    /// Maps each node to its cloud instance. Removed nodes stay in the map, because their ENIs may
    /// still be attached.
    ///
    /// This map and the next four are updated from the same messages as the jobs, so they are
    /// always consistent with the jobs. The leader's shared view of the ledger cannot replace them,
    /// because it may already include changes that are still in this actor's mailbox.
    instances: BTreeMap<NodeId, InstanceId>,
    vswitches: BTreeMap<VSwitchId, CloudVSwitchId>,
    enis: BTreeMap<EniNumber, Arc<Eni>>,
    pools: BTreeMap<NodePoolId, Arc<NodePool>>,
    pool_of: BTreeMap<NodeId, NodePoolId>,
    conducting: BTreeMap<JobId, RunningJob>,
    /// Notices that pods are waiting for a cloud job. A notice can arrive before this actor has
    /// learned of the job, and is kept here until then.
    early: BTreeMap<JobId, Urgent>,
    budget: Budget,
    describe_batch: DescribeBatch,
    /// The requests that are waiting for the rate limiter.
    queued: BTreeMap<Ticket, CloudRequest>,
    /// The requests that have been sent and not yet answered.
    sent: BTreeMap<Ticket, CloudRequest>,
    audits: Audits,
    withheld: withheld::Withheld,
    inventories: Inventories,
    failing_lists: FailingLists,
    repairs: Repairs,
    types: Types,
    /// The time of the next query for the security groups of nodes whose groups are not yet in the
    /// ledger. `None` if there are no such nodes.
    groups_due_ms: Option<u64>,
    surveys: Surveys,
    machines: Machines,
    departures: Departures,
    /// The delay before an unused ENI that is missing from the ledger is deleted. See
    /// [`super::Provision::orphan_after_ms`].
    orphan_after_ms: Option<u64>,
    /// A counter that provides unique numbers for tickets and vSwitch scans.
    number: u64,
    level_why: String,
    /// The number of calls sent so far, by API action.
    calls: BTreeMap<Action, u64>,
}

#[derive(Debug)]
struct RunningJob {
    conductor: Conductor,
    lane: Lane,
    /// The security groups of the job's ENI. Set only if the ENI differs from its node pool's
    /// settings, in either its groups or its vSwitch.
    own_class: Option<Vec<SecurityGroup>>,
    /// The step and attempt for which a progress report has been proposed, but not yet applied.
    reporting: Option<(Step, u32)>,
    /// Set if the job's last progress report said that the cloud rejected a call. Holds the cause,
    /// the message, and whether the account's ENI quota was the reason.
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
    /// Creates the state for a new leader. All cloud jobs in the ledger are treated as resumed,
    /// because an earlier leader may already have made their calls. Periodic checks of the cloud
    /// are scheduled only if the cluster uses ENIs.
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
            queued: BTreeMap::new(),
            sent: BTreeMap::new(),
            audits: Audits::new(from_ms),
            withheld: Default::default(),
            inventories: Inventories::new(from_ms, instance_types.clone()),
            failing_lists: FailingLists::default(),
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
            // After a recent recovery, pods wait for the first audit, so run it early. However,
            // wait at least `SETTLE_MS`. Before that, the cloud's listing might not show the
            // previous leader's changes.
            state.audits.schedule_by(now_ms + SETTLE_MS);
        }
        state
    }

    /// Handles a timer: advances all cloud jobs, and sends the calls that are due.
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

    /// Handles the notice that pods are waiting for a cloud job, by raising the job's priority. The
    /// notice may arrive before the job itself.
    pub(crate) fn on_urgent(
        &mut self,
        urgent: Urgent,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        self.early.insert(urgent.job, urgent);
        self.prioritize_if_urgent(urgent.job);
        self.drive(urgent.job, now_ms, troubles, out);
        self.send(now_ms, troubles, out);
    }

    /// Raises the priority of a job and of its queued calls, if a notice has arrived that pods are
    /// waiting for the job.
    fn prioritize_if_urgent(&mut self, job: JobId) {
        let Some(conducting) = self.conducting.get_mut(&job) else {
            return;
        };
        let urgent = self.early.remove(&job);
        // Drop the notices for jobs with lower IDs. Jobs arrive in the order of their IDs, so those
        // jobs have already ended.
        self.early = self.early.split_off(&job);
        let Some(urgent) = urgent else { return };
        if urgent.is_static {
            conducting.conductor.hasten();
        }
        let lane = RunningJob::urgent_lane(conducting.conductor.job());
        conducting.lane = conducting.lane.min(lane);
        for (ticket, request) in &self.queued {
            if request.is_for(job) {
                self.budget.raise_priority(*ticket, lane);
            }
        }
    }

    /// Cancels the queued requests that no other job needs. The job will receive no result for
    /// them, so call this only after the job has ended or moved on to another step.
    fn withdraw(&mut self, job: JobId) {
        self.queued.retain(|ticket, request| {
            let is_wanted = request.is_wanted_without(job);
            if !is_wanted {
                self.budget.withdraw(*ticket);
            }
            is_wanted
        });
    }

    /// Queues the periodic checks that are due, sends the calls that the rate limiter allows, and
    /// schedules the next wake-up.
    fn send(&mut self, now_ms: u64, troubles: &mut CloudErrors, out: &mut Vec<Effect>) {
        self.failing_lists.forget_expired(now_ms);
        self.audit(now_ms, troubles);
        self.take_inventory(now_ms);
        self.repair(now_ms, troubles);
        self.ask_types(now_ms);
        self.ask_groups(now_ms);
        self.survey(now_ms);
        self.check_machines(now_ms, troubles);
        for (request, error) in std::mem::take(&mut self.stopped) {
            self.deliver(request, Err(error), now_ms, troubles, out);
        }
        for looking in self.describe_batch.take(now_ms) {
            self.queue_eni_query(looking);
        }
        for ticket in self.budget.grant(now_ms) {
            let Some(request) = self.queued.remove(&ticket) else {
                continue;
            };
            let request = self.merged(request);
            let call = request.call();
            *self.calls.entry(call.action()).or_default() += 1;
            self.sent.insert(ticket, request);
            out.push(Effect::Send { ticket, call });
        }
        self.publish_level(troubles, out);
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
        // Wake up at least 1 ms from now, so that the clock has advanced however the time was
        // rounded.
        out.extend(
            due.into_iter()
                .flatten()
                .map(|at_ms| Effect::WakeAt(at_ms.max(now_ms + 1))),
        );
    }

    /// Tells the nodes' actors how strictly cloud calls are currently limited. This level can also
    /// change just because time passes.
    ///
    /// While calls are limited, nodes keep their surplus addresses. So when the level returns to
    /// normal, all nodes are told to recalculate their needs.
    fn publish_level(&self, troubles: &mut CloudErrors, out: &mut Vec<Effect>) {
        let before = troubles.level();
        let now = self.budget.level();
        troubles.set_level(now);
        if before != now && now == Level::Normal {
            tracing::info!("the cloud API has recovered; Berth no longer restricts its calls");
            out.push(Effect::Replan(self.pool_of.keys().copied().collect()));
        }
    }

    fn queue_eni_query(&mut self, query: DescribeInFlight) {
        let lane_of = |job: &JobId| self.conducting.get(job).map(|conducting| conducting.lane);
        // Give the query the priority of the most urgent job that is waiting for it. Drop the query
        // if all of those jobs have ended.
        if let Some(lane) = query.jobs.iter().filter_map(lane_of).min() {
            self.enqueue(CloudRequest::Look(query), lane, NO_OWNER);
        }
    }

    /// Queues a request for the rate limiter. If the request is forbidden, it is put in `stopped`
    /// instead, and fails with an error later.
    fn enqueue(&mut self, request: CloudRequest, lane: Lane, owner: u64) {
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
        self.queued.insert(ticket, request);
    }

    /// Proposes a command that records an observation about the cloud in the ledger. If the
    /// proposal is lost, the next audit repeats it.
    fn propose_note(&self, note: NoteCloud, out: &mut Vec<Effect>) {
        out.push(Effect::propose(Command::NoteCloud(note), JobId(0)));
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

    /// Returns the summary from `observe` with more details. It adds the call counts, the pods
    /// affected by changes in the cloud, and the instances that prevent a recovered cluster from
    /// taking control of its ENIs.
    pub fn observe_in_detail(&mut self) -> Observation {
        let mut observed = self.observe();
        observed.gate_blockers = self.gate_blockers();
        observed.failing_lists = self.failing_lists.lasting().cloned().collect();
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
