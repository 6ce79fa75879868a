//! The state machine (conductor) that runs one cloud job. It decides which API call or query comes
//! next, and what progress to report to the ledger.
//!
//! This code does no I/O. It takes the time, the cloud's answers and the ledger's rows as input,
//! and returns a [`Next`] action. It runs on the leader. A new leader rebuilds it from the job's
//! row, so safety never depends on what is in memory.
//!
//! The ledger decides what follows from a report. This module decides what may be reported, by
//! these rules:
//!
//! * A call is normally preceded by a query, in case it was already made. The query is skipped only
//!   on a step's first attempt, by the leader that advanced the job to that step. Any other leader
//!   first reports that an earlier call's outcome is unknown, and then queries the cloud.
//! * If a query shows that something exists, that is reported at once.
//! * Query results can lag. So if a query shows that something is missing, it is trusted only if it
//!   began at least [`SETTLE_MS`] after the step.
//! * There is one exception, for an address that a claim is waiting for. Once the cloud has
//!   confirmed its unassignment, its absence is trusted at once, because even a stale result is
//!   then correct.
//! * If a call is rejected, but an earlier call had an unknown outcome, the cloud is queried before
//!   the rejection is reported.

mod answer;
mod detach;
mod look;
mod naming;
mod order;
mod refusal;
mod seen;
mod setting;

pub use detach::STUCK_MS;
pub use look::EniQuery;
pub use naming::{TAG_CLUSTER, TAG_ENI, TAG_JOB, tags_of_cluster};
pub use setting::{Setting, UNKNOWN_INSTANCE};

use crate::call::Call;
use crate::error::Error;
use crate::id::{EniId, InstanceId};
use berth_domain::command::Report;
use berth_domain::row::{self, Step};
use std::net::IpAddr;
use std::sync::Arc;

/// The longest time by which the cloud's query results are assumed to lag behind reality. The cloud
/// documents no bound. For comparison, Terway (Alibaba Cloud's own CNI plugin) waits for at most 5
/// s.
pub const SETTLE_MS: u64 = 10_000;
/// The delay before an attach or detach is first checked. These operations take 2 to 5 s. Terway
/// (Alibaba Cloud's own CNI plugin) uses the same delay.
const FIRST_POLL_MS: u64 = 3_000;
/// The interval at which an operation in progress is polled. For comparison, an attach takes 2 to 5
/// s.
pub const POLL_EVERY_MS: u64 = 1_000;
/// The delay before the first check of an operation that a pod's static address depends on. It is
/// short, because the pod has no address until the operation ends.
const URGENT_FIRST_POLL_MS: u64 = 500;
/// The shortest interval between two checks of an operation that a pod is waiting for. The interval
/// grows with the time waited.
pub const URGENT_POLL_EVERY_MS: u64 = 250;
/// How long to wait for an asynchronous operation to finish before it is started again.
pub const PATIENCE_MS: u64 = 120_000;
/// The pause after a job's first failure. It doubles with each consecutive failure.
const REST_FIRST_MS: u64 = 500;
/// The longest pause between two attempts, before jitter is added.
const REST_MAX_MS: u64 = 30_000;

/// The state machine that runs one cloud job, such as creating an ENI or assigning addresses.
#[derive(Debug)]
pub struct Conductor {
    setting: Setting,
    job: Arc<row::Job>,
    eni: Arc<row::Eni>,
    /// True if the call for the current step and attempt may already have been made.
    may_have_been_made: bool,
    stage: Stage,
    /// True if only some of the step's addresses were assigned. The call cannot be repeated for
    /// just the remaining addresses, because its idempotency token is tied to the full list.
    is_partly_assigned: bool,
    /// The number of consecutive failures in the current step.
    failures: u32,
    /// How often this leader has had to retry a step of the job, or go back to an earlier one.
    setbacks: u32,
    step_since_ms: u64,
    /// The time at which the conductor last requested a call.
    called_at_ms: u64,
    /// The instance that the ENI was attached to in the last query. `None` if it was detached, or
    /// has not been queried.
    on: Option<InstanceId>,
    /// The trunk ENI that the ENI was a member of in the last query, if any.
    on_trunk: Option<EniId>,
    /// The time since which every query has shown the ENI as detaching.
    detaching_since_ms: Option<u64>,
    /// The step's addresses that were on the ENI in the last query, or `None` if this step has not
    /// queried the ENI yet.
    left: Option<Vec<IpAddr>>,
    /// For an ENI that is moving between nodes, the instance that it came from, if known.
    came_from: Option<InstanceId>,
    /// The addresses whose unassignment the cloud has confirmed in its response to a call.
    confirmed_unassigned: Vec<IpAddr>,
    /// True if the caller has reported that a pod's static address depends on this job. See
    /// [`Self::hasten`].
    is_hastened: bool,
    trouble: Option<Error>,
}

/// The current time, on both the monotonic clock and the ledger's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The monotonic time, in ms.
    pub now_ms: u64,
    pub ledger_ms: u64,
}

/// The next action that a cloud job needs its caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Make this API call, and pass its result to [`Conductor::on_call_result`].
    Call(Box<Call>),
    /// Run this query for ENIs, and pass its result to [`Conductor::on_query_result`].
    Look(EniQuery),
    /// Propose this report to the ledger, for the current step and attempt of [`Conductor::job`].
    /// Then call [`Conductor::on_rows_changed`] if it was applied, or else
    /// [`Conductor::not_reported`].
    Report(Report),
    /// Call [`Conductor::next`] again at this monotonic time.
    Wait(u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    /// Nothing is in progress, so the next action must be decided.
    Ready,
    /// The job is paused until this monotonic time.
    Resting(u64),
    /// The step's call is due, because it was never made or a query has shown that it had no
    /// effect.
    ToCall,
    /// A call is in flight.
    Calling,
    /// A query is due, for this reason.
    ToLook(QueryReason),
    /// A query is in flight. It began at the given monotonic time.
    Looking(QueryReason, u64),
    /// A report to the ledger is due.
    ToReport(Report),
    /// A report has been proposed to the ledger, and its result is pending.
    Reporting,
}

/// The reason for querying the cloud.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueryReason {
    /// An earlier call may already have completed the step.
    BeforeACall,
    /// An asynchronous operation has started, and is being polled.
    Waiting,
    /// The cloud rejected the call, but an earlier call may have completed the step.
    Refused(row::Cause),
    /// The cloud reported an address as taken, so the query looks for the resource that has it.
    WhoHasThem,
}

// === impl Conductor ===

impl Conductor {
    /// Creates the conductor for a job that this leader has started.
    pub fn begun(setting: Setting, job: Arc<row::Job>, eni: Arc<row::Eni>, moment: Moment) -> Self {
        Self {
            may_have_been_made: job.attempt > 0,
            setting,
            job,
            eni,
            stage: Stage::Ready,
            is_partly_assigned: false,
            failures: 0,
            setbacks: 0,
            step_since_ms: moment.now_ms,
            called_at_ms: moment.now_ms,
            on: None,
            on_trunk: None,
            detaching_since_ms: None,
            left: None,
            came_from: None,
            confirmed_unassigned: Vec::new(),
            is_hastened: false,
            trouble: None,
        }
    }

    /// Creates the conductor for a job that already existed when this leader's term began. An
    /// earlier leader may have made the current step's call.
    pub fn resumed(
        setting: Setting,
        job: Arc<row::Job>,
        eni: Arc<row::Eni>,
        moment: Moment,
    ) -> Self {
        let stage = if job.step.only_polls() {
            Stage::Ready
        } else {
            Stage::ToReport(Report::Unknown)
        };
        Self {
            may_have_been_made: true,
            stage,
            ..Self::begun(setting, job, eni, moment)
        }
    }

    /// Returns the latest version of the job's row that the conductor has been given.
    pub fn job(&self) -> &Arc<row::Job> {
        &self.job
    }

    /// Returns the instance that the ENI was attached to in the last query, if any.
    pub fn seen_on(&self) -> Option<&InstanceId> {
        self.on.as_ref()
    }

    /// Returns the error that is currently keeping the job from making progress, if any.
    pub fn trouble(&self) -> Option<&Error> {
        self.trouble.as_ref()
    }

    /// Makes the job poll the cloud sooner and more often. Call this if a pod is waiting for its
    /// static address because of this job. The conductor cannot see that by itself if the job
    /// refers to no claim.
    pub fn hasten(&mut self) {
        let is_new = !std::mem::replace(&mut self.is_hastened, true);
        if is_new && self.job.step.only_polls() && matches!(self.stage, Stage::Resting(_)) {
            self.stage = Stage::Ready;
        }
    }

    /// Returns the job's next action, or `None` while the result of an earlier action is pending.
    pub fn next(&mut self, moment: Moment) -> Option<Next> {
        match std::mem::replace(&mut self.stage, Stage::Ready) {
            Stage::Ready => {
                self.stage = self.initial_stage(moment);
                self.next(moment)
            }
            Stage::Resting(until_ms) if moment.now_ms < until_ms => {
                self.stage = Stage::Resting(until_ms);
                Some(Next::Wait(until_ms))
            }
            Stage::Resting(_) => self.next(moment),
            Stage::ToCall => {
                self.stage = Stage::Calling;
                self.called_at_ms = moment.now_ms;
                Some(Next::Call(Box::new(self.call_for_step())))
            }
            Stage::ToLook(why) => {
                self.stage = Stage::Looking(why, moment.now_ms);
                Some(Next::Look(self.query_for(why)))
            }
            Stage::ToReport(report) => {
                self.stage = Stage::Reporting;
                Some(Next::Report(report))
            }
            out @ (Stage::Calling | Stage::Looking(..) | Stage::Reporting) => {
                self.stage = out;
                None
            }
        }
    }

    /// Updates the conductor with new ledger rows for the job and its ENI. If the job has ended,
    /// the caller drops the conductor instead.
    pub fn on_rows_changed(&mut self, job: Arc<row::Job>, eni: Arc<row::Eni>, moment: Moment) {
        let same_step = (job.step, job.attempt) == (self.job.step, self.job.attempt);
        let is_withdrawn = eni.state != self.eni.state;
        self.is_partly_assigned = same_step
            && (self.is_partly_assigned || job.addresses.len() < self.job.addresses.len());
        self.came_from = self.origin().or(self.came_from.take());
        self.job = job;
        self.eni = eni;
        if same_step && matches!(self.stage, Stage::Reporting) {
            self.may_have_been_made = true;
            self.back_off(moment);
        } else if !same_step || is_withdrawn && !self.is_in_flight() {
            self.begin_step(moment, same_step);
        }
    }

    /// Handles a report that the ledger rejected, or whose outcome is unknown. After a pause, the
    /// conductor queries the cloud again.
    pub fn not_reported(&mut self, moment: Moment) {
        self.may_have_been_made = true;
        self.back_off(moment);
    }

    fn begin_step(&mut self, moment: Moment, same_step: bool) {
        if !same_step {
            self.may_have_been_made = self.job.attempt > 0;
            self.step_since_ms = moment.now_ms;
        }
        self.failures = 0;
        self.left = None;
        self.trouble = None;
        self.stage = match self.job.attempt {
            // The step is being retried after a rejection or a timeout, so pause first.
            1.. => {
                self.setbacks = self.setbacks.saturating_add(1);
                self.failures = self.setbacks;
                Stage::Resting(moment.now_ms + self.pause_ms())
            }
            0 => Stage::Ready,
        };
    }

    /// Returns true if a call or query is in flight, whose result will be passed to
    /// [`Self::answered`] or [`Self::seen`].
    fn is_in_flight(&self) -> bool {
        matches!(self.stage, Stage::Calling | Stage::Looking(..))
    }

    fn initial_stage(&self, moment: Moment) -> Stage {
        match self.job.step {
            step if step.only_polls() => {
                // An earlier call with an unknown outcome may still take effect, and the unassign
                // job must stay open until that risk has passed. Querying earlier could not end the
                // job, so wait until then. The exception is an address that a claim is waiting for.
                let doubt = match step {
                    Step::AwaitUnassigned if !self.moves_claim_addresses() => {
                        self.doubt_ends_ms(moment)
                    }
                    _ => None,
                };
                let at_ms = doubt.unwrap_or(self.step_since_ms + self.first_query_delay_ms());
                if moment.now_ms < at_ms {
                    Stage::Resting(at_ms)
                } else {
                    Stage::ToLook(QueryReason::Waiting)
                }
            }
            _ if self.may_have_been_made => Stage::ToLook(QueryReason::BeforeACall),
            Step::Detach | Step::UnassignIpv4 | Step::UnassignIpv6 | Step::Delete
                if self.setting.is_inherited =>
            {
                Stage::ToLook(QueryReason::BeforeACall)
            }
            Step::Detach if self.needs_attachment_query() => {
                Stage::ToLook(QueryReason::BeforeACall)
            }
            // The ENI is no longer needed, and it has not been created yet. Report the create call
            // as rejected without making it, so that the job ends.
            Step::Create if self.is_leaving() => {
                Stage::ToReport(refusal::report(row::Cause::Other, Vec::new()))
            }
            _ => Stage::ToCall,
        }
    }

    /// Returns the delay from the start of the step to its first query. An earlier query would
    /// either show no change yet, or be too stale to trust.
    fn first_query_delay_ms(&self) -> u64 {
        match self.job.step {
            Step::AwaitUnassigned if self.is_unassign_confirmed() => 0,
            Step::AwaitDeleted | Step::AwaitUnassigned => SETTLE_MS,
            // Query at once if the step was resumed, because the usual delay has already passed
            // under the previous leader.
            _ if self.may_have_been_made => 0,
            Step::AwaitDetached if self.is_urgent() => URGENT_FIRST_POLL_MS,
            Step::AwaitAttached if self.is_urgent() && self.is_attach_result_trustworthy() => {
                URGENT_FIRST_POLL_MS
            }
            // Measure the delay from when the attach call was made, because the attach started then
            // and not when its response arrived.
            _ if self.awaits_new_eni() => (self.called_at_ms + FIRST_POLL_MS)
                .saturating_sub(self.step_since_ms)
                .max(FIRST_POLL_MS - POLL_EVERY_MS),
            _ => FIRST_POLL_MS,
        }
    }

    fn awaits_new_eni(&self) -> bool {
        self.job.work == row::Work::CreateEni && self.job.step == Step::AwaitAttached
    }

    /// Returns true if an early query can be trusted when it shows the ENI as attached to the
    /// target instance. That is the case if the ENI is new or comes from another instance, because
    /// even a stale result cannot then show it there by mistake.
    ///
    /// A trunk member that is being moved is excluded. A stale result could show its old VLAN ID,
    /// which another ENI may have by now.
    fn is_attach_result_trustworthy(&self) -> bool {
        let was_elsewhere =
            { self.came_from.as_ref() }.is_some_and(|on| *on != self.setting.instance);
        self.job.work == row::Work::CreateEni || was_elsewhere && !self.is_member()
    }

    /// Returns true if a pod may have to wait for its static address until this job is done.
    pub fn is_urgent(&self) -> bool {
        self.is_hastened || self.moves_claim_addresses()
    }

    /// Returns true if the job assigns or unassigns a claim's addresses.
    fn moves_claim_addresses(&self) -> bool {
        self.job.claim.is_some() && !self.job.addresses.is_empty()
    }

    /// Returns true if the job is for a claim, and the cloud has confirmed the unassignment of all
    /// its addresses.
    fn is_unassign_confirmed(&self) -> bool {
        let mut addresses = self.job.addresses.iter();
        self.moves_claim_addresses() && addresses.all(|at| self.confirmed_unassigned.contains(at))
    }

    /// Returns true if the cloud must be queried before the ENI is detached, because it is unknown
    /// which instance or trunk the ENI is attached to.
    fn needs_attachment_query(&self) -> bool {
        let moves = self.job.work == row::Work::MoveEni && self.origin().is_none();
        moves || self.is_member() && self.on.is_none()
    }

    fn is_member(&self) -> bool {
        self.eni.kind == row::EniKind::Member
    }

    fn is_leaving(&self) -> bool {
        self.eni.state == row::EniState::Leaving
    }

    /// An earlier call with an unknown outcome may still take effect for some time. Returns the
    /// monotonic time at which that risk ends. Returns `None` if there was no such call, or if that
    /// time has passed.
    fn doubt_ends_ms(&self, moment: Moment) -> Option<u64> {
        let until_ms = self.job.doubt_until_ms?;
        let left_ms = until_ms.checked_sub(moment.ledger_ms)?;
        (left_ms > 0).then(|| moment.now_ms + left_ms)
    }

    fn back_off(&mut self, moment: Moment) {
        self.failures = self.failures.saturating_add(1);
        self.stage = Stage::Resting(moment.now_ms + self.pause_ms());
    }

    /// Returns the pause before the next attempt. It doubles with each failure, and has jitter
    /// derived from the job's ID, so that many jobs do not retry at the same moment.
    fn pause_ms(&self) -> u64 {
        let doublings = self.failures.saturating_sub(1).min(10);
        let pause_ms = (REST_FIRST_MS << doublings).min(REST_MAX_MS);
        pause_ms + self.job.id.0.wrapping_mul(0x9e37_79b9) % (pause_ms / 2)
    }
}
