//! Handles the results of detaching and deleting an ENI. This is never rolled back: failed calls
//! are retried until the ENI no longer exists.

use super::work::JobUpdate;
use crate::command::Report;
use crate::row::{Cause, Step};

pub(super) fn detach<'a>(mut working: JobUpdate<'a>, report: &Report) -> Option<JobUpdate<'a>> {
    match (working.job.step, report) {
        (Step::Detach, Report::Accepted) => working.go_to_step(Step::AwaitDetached),
        (_, Report::Detached) => working.go_to_step(Step::Delete),
        (_, Report::Refused { cause, .. }) => working.retry_from(Step::Detach, *cause),
        _ => return None,
    }
    Some(working)
}

pub(super) fn delete<'a>(mut working: JobUpdate<'a>, report: &Report) -> Option<JobUpdate<'a>> {
    match (working.job.step, report) {
        (Step::Delete, Report::Accepted) => working.go_to_step(Step::AwaitDeleted),
        // The ENI is attached after all, because of a delayed attach call or a failed detach.
        // Detach it again.
        (_, Report::Refused { cause, .. }) if *cause == Cause::WrongState => {
            working.retry_from(Step::Detach, *cause);
        }
        (_, Report::Refused { cause, .. }) => working.retry_from(Step::Delete, *cause),
        _ => return None,
    }
    Some(working)
}

/// Handles a report that the ENI no longer exists in the cloud. Frees the job's addresses and ends
/// the job.
pub(super) fn on_eni_deleted(mut working: JobUpdate) -> JobUpdate {
    if working.job.only_detaches() {
        working.take_whole_eni();
    }
    let addresses = working.job.addresses.clone();
    working.free(&addresses, &[]);
    working.end();
    // If the job only added or removed addresses, the ENI may have other addresses too, so keep the
    // ENI's row. The next comparison of the ledger with the cloud cleans up the row and those
    // addresses.
    if step_covers_whole_eni(working.job.step) {
        working.end_eni();
    }
    working
}

fn step_covers_whole_eni(step: Step) -> bool {
    match step {
        Step::Create
        | Step::Attach
        | Step::AwaitAttached
        | Step::Detach
        | Step::AwaitDetached
        | Step::Delete
        | Step::AwaitDeleted => true,
        Step::AssignIpv4
        | Step::AssignIpv6
        | Step::UnassignIpv4
        | Step::UnassignIpv6
        | Step::AwaitUnassigned => false,
    }
}
