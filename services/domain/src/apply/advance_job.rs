//! Applies the result of a cloud job's step. The job then moves to its next step, starts to roll
//! back, or ends.
//!
//! An address becomes available to pods only after the cloud has confirmed that it is on the ENI.
//! It becomes free only after the cloud has confirmed that it is not, and no call of the job can
//! still change that.

mod assign;
mod create_eni;
mod delete_eni;
mod move_eni;
mod unassign;
mod work;

use super::{Context, Decided, invalid};
use crate::command::{AdvanceJob, Report};
use crate::outcome::Refusal;
use crate::row::{Cause, Job, Step, Work};
use work::Working;

pub(super) fn decide(context: &Context, command: &AdvanceJob) -> Decided {
    let missing = || Refusal::NotFound {
        what: "job",
        name: command.job.to_string(),
    };
    let job = context.ledger.job(command.job).ok_or_else(missing)?;
    if (job.step, job.attempt) != (command.step, command.attempt) {
        return Err(Refusal::JobMovedOn {
            job: job.id,
            step: job.step.name(),
            attempt: job.attempt,
        });
    }
    let eni = context.ledger.eni(job.eni).ok_or_else(missing)?;
    let mut working = Working::new(context, job, eni);
    if let Report::Refused {
        owner: Some(owner), ..
    } = &command.report
    {
        working.lose(owner);
    }
    let next = match (job.step, &command.report) {
        (_, Report::Unknown) => unknown(working),
        // The ENI was deleted outside Berth, so its addresses are gone and its ID will never be
        // reused. That report is invalid while the ENI is still being created.
        (Step::Create, Report::Deleted) => None,
        (_, Report::Deleted) => Some(delete_eni::gone(working)),
        (_, report) if job.work == Work::MoveEni && !working.is_leaving() => {
            move_eni::advance(working, report)
        }
        (Step::Create, report) => create_eni::create(working, report)?,
        (Step::Attach | Step::AwaitAttached, report) => create_eni::attach(working, report),
        (Step::AssignIpv4 | Step::AssignIpv6, report) => assign::assign(working, report)?,
        (Step::UnassignIpv4 | Step::UnassignIpv6 | Step::AwaitUnassigned, report) => {
            unassign::unassign(working, report)
        }
        (Step::Detach | Step::AwaitDetached, report) => delete_eni::detach(working, report),
        (Step::Delete | Step::AwaitDeleted, report) => delete_eni::delete(working, report),
    };
    let reason = || {
        format!(
            "{} is not a valid result of the cloud job's step {}",
            command.report.name(),
            job.step.name()
        )
    };
    let working = next.ok_or_else(|| invalid("report", reason()))?;
    Ok(working.decision())
}

/// Handles a call whose outcome is unknown. The call may take effect until its signature expires.
/// If that could add or remove an address, the job draws no conclusion before then. Returns `None`
/// for polling steps, where this report is invalid.
fn unknown(mut working: Working) -> Option<Working> {
    if working.job.step.only_looks() {
        return None;
    }
    if matters(&working.job) {
        working.doubt();
    }
    working.trouble(Cause::Unknown);
    Some(working)
}

/// Returns true if a delayed call of the job's current step could do harm. Attaching twice is
/// harmless. So is detaching or deleting an ENI that is being deleted, because its ID is never
/// reused. But a moving ENI may return to the instance that a delayed call detaches it from.
fn matters(job: &Job) -> bool {
    match job.step {
        Step::Detach => job.work == Work::MoveEni,
        Step::Create
        | Step::AssignIpv4
        | Step::AssignIpv6
        | Step::UnassignIpv4
        | Step::UnassignIpv6 => true,
        Step::Attach
        | Step::AwaitAttached
        | Step::AwaitUnassigned
        | Step::AwaitDetached
        | Step::Delete
        | Step::AwaitDeleted => false,
    }
}

#[cfg(test)]
mod tests;
