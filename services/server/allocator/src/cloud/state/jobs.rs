//! Advances a cloud job. The job's state machine, the `Conductor`, decides the next action. This
//! module then queues the API call, or proposes the progress report to the ledger.

use super::{CloudRequest, CloudState, Effect, RunningJob};
use crate::cloud::describe_batch::Urgency;
use crate::term::CloudErrors;
use berth_cloud::budget::Lane;
use berth_cloud::conductor::Next;
use berth_cloud::error::Cause as CloudCause;
use berth_cloud::error::{Cause, Error};
use berth_domain::command::{AdvanceJob, Command, Report};
use berth_domain::id::JobId;
use berth_domain::row::{self, Job, Step, Work};
use std::sync::Arc;

/// Returns true if the cloud rejected an address as already in use, although no listed ENI has that
/// address.
fn has_hidden_holder(report: &Report) -> bool {
    matches!(report, Report::Refused { cause: row::Cause::AddressTaken, foreign, .. } if foreign.is_empty())
}

// === impl CloudState ===

impl CloudState {
    /// Performs the next action of a cloud job: an API call, an ENI query, a wait, or a progress
    /// report to the ledger.
    pub(super) fn drive(
        &mut self,
        id: JobId,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let moment = self.moment(now_ms);
        let Some(conducting) = self.conducting.get_mut(&id) else {
            return;
        };
        let next = conducting.conductor.next(moment);
        let job = Arc::clone(conducting.conductor.job());
        let lane = conducting.lane;
        let at = conducting.step_and_attempt();
        let trouble = conducting.stall_message(now_ms);
        match next {
            None => {}
            // A required tag was removed from the ENI, so Berth must not change it. Fail the call
            // without sending it.
            Some(Next::Call(call)) if troubles.is_left_alone(job.eni) => {
                let why = "the ENI lacks a tag that Berth requires; restore the tag, or delete the ENI yourself";
                let error = Error::of(call.action().name(), Cause::NotSent, why);
                conducting.conductor.on_call_result(Err(error), moment);
                return self.drive(id, now_ms, troubles, out);
            }
            Some(Next::Call(call)) => {
                self.enqueue(CloudRequest::Step { job: id, at, call }, lane, job.node.0);
            }
            Some(Next::Look(look)) => {
                let urgency = match lane {
                    _ if conducting.conductor.is_urgent() => Urgency::StaticPod,
                    Lane::WaitingPod => Urgency::Pod,
                    _ => Urgency::Background,
                };
                self.describe_batch.add_query(look, id, urgency, now_ms);
            }
            Some(Next::Wait(at_ms)) => out.push(Effect::WakeAt(at_ms.max(now_ms + 1))),
            Some(Next::Report(report)) => {
                if job.claim.is_none() && has_hidden_holder(&report) {
                    *troubles.hidden_conflicts.entry(job.vswitch).or_default() += 1;
                }
                out.push(conducting.report(report, now_ms));
            }
        }
        troubles.set_job_delay(&job, trouble);
    }
}

// === impl RunningJob ===

impl RunningJob {
    /// Returns the job's default priority, which applies until a notice arrives that pods are
    /// waiting for the job. A job that adds or removes a static address has a high priority,
    /// because a pod may be waiting for that address. Other jobs that release resources have a low
    /// priority.
    pub(super) fn lane(job: &Job) -> Lane {
        match job.work {
            _ if job.claim.is_some() => Lane::StaticMove,
            _ if job.only_detaches() => Lane::Reclaim,
            Work::MoveEni => Lane::StaticMove,
            Work::CreateEni | Work::Assign => Lane::Refill,
            Work::Unassign | Work::DeleteEni => Lane::Reclaim,
        }
    }

    /// Returns the priority of a job that pods are waiting for. A pod waits for a job that removes
    /// an ENI or an address only if a static address is moving. Such a job therefore gets the
    /// priority of a static move.
    pub(super) fn urgent_lane(job: &Job) -> Lane {
        match job.work {
            Work::CreateEni | Work::Assign if job.claim.is_none() => Lane::WaitingPod,
            _ => Lane::StaticMove,
        }
    }

    /// Returns the job's current step and attempt number.
    pub(super) fn step_and_attempt(&self) -> (Step, u32) {
        let job = self.conductor.job();
        (job.step, job.attempt)
    }

    /// Returns a message that explains why the job is not making progress, with a remedy if one is
    /// known.
    pub(super) fn stall_message(&self, now_ms: u64) -> Option<String> {
        if let Some((_, message)) = self.conductor.stuck_detach(now_ms) {
            return Some(message);
        }
        let error = self.conductor.trouble()?;
        let remedy = match error.cause {
            CloudCause::NoSuchInstance => {
                "; if the instance was released, run `berthctl node remove NODE --confirmed-dead` for its node"
            }
            CloudCause::VSwitchFull => {
                "; add a vSwitch to the node's pool (spec.vSwitchOptions of its NodePool object, or, if there is none, `berthctl pool set POOL \
                 --vswitch NAME`, naming all its vSwitches)"
            }
            CloudCause::EniQuota => {
                "; Berth deletes its unused ENIs to make room; if there are none, raise the account's ENI quota"
            }
            _ => "",
        };
        Some(format!("{error}{remedy}"))
    }

    fn report(&mut self, report: Report, now_ms: u64) -> Effect {
        let job: &Job = self.conductor.job();
        let id = job.id;
        let step = job.step;
        let attempt = job.attempt;
        self.reporting = Some((step, attempt));
        self.refused = match &report {
            Report::Refused { cause, .. } => {
                let message = self
                    .stall_message(now_ms)
                    .unwrap_or_else(|| cause.to_string());
                let at_quota = self
                    .conductor
                    .trouble()
                    .is_some_and(|error| error.cause == CloudCause::EniQuota);
                Some((*cause, message, at_quota))
            }
            _ => None,
        };
        let command = Command::AdvanceJob(AdvanceJob {
            job: id,
            step,
            attempt,
            report,
        });
        Effect::propose(command, id)
    }
}
