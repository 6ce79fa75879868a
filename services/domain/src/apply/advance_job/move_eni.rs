//! Handles the results of moving an ENI to another node, together with its claim's addresses. A
//! move is never rolled back. If the ENI cannot be attached to the new node, it stays detached
//! until a pod needs it again.

use super::work::JobUpdate;
use crate::apply::begin_job::origin;
use crate::command::Report;
use crate::row::{Cause, EniState, NO_NODE, Step};

pub(super) fn advance<'a>(mut working: JobUpdate<'a>, report: &Report) -> Option<JobUpdate<'a>> {
    match (working.job.step, report) {
        (Step::Detach, Report::Accepted) => working.go_to_step(Step::AwaitDetached),
        (Step::Detach | Step::AwaitDetached, Report::Detached) => on_detached(&mut working),
        (Step::Detach | Step::AwaitDetached, Report::Refused { cause, .. }) => {
            working.retry_from(Step::Detach, *cause);
        }
        (Step::Attach, Report::Accepted) => working.go_to_step(Step::AwaitAttached),
        (Step::Attach | Step::AwaitAttached, Report::Attached | Report::AttachedToTrunk { .. }) => {
            working.eni.vlan = report.vlan();
            finish(&mut working, EniState::InUse);
        }
        (Step::Attach | Step::AwaitAttached, Report::Refused { cause, .. }) => {
            on_attach_refused(&mut working, *cause);
        }
        _ => return None,
    }
    Some(working)
}

/// Handles confirmation that the ENI is detached, which proves that the old node no longer uses its
/// addresses.
///
/// The next step is to attach the ENI to the target node. That step is skipped if there is no
/// target node, or if a delayed detach call could remove the ENI from that node again.
fn on_detached(working: &mut JobUpdate) {
    working.remember_late_detach();
    working.job.from = None;
    if working.has_late_detach_risk() {
        working.eni.node = NO_NODE;
    }
    if working.eni.node == NO_NODE {
        keep_or_delete(working)
    } else {
        working.go_to_step(Step::Attach)
    }
}

/// Handles the cloud's refusal to attach the ENI to the new node. If the ENI may be fully or partly
/// attached to some instance, the job detaches it again.
fn on_attach_refused(working: &mut JobUpdate, cause: Cause) {
    let step = working.job.step;
    let node = working.eni.node;
    working.eni.node = NO_NODE;
    if step == Step::Attach && cause != Cause::WrongState {
        return keep_or_delete(working);
    }
    working.start_rollback();
    working.job.node = NO_NODE;
    working.job.from = match step {
        Step::AwaitAttached => working.node(node).map(|node| origin(node)),
        // The ENI is already attached to some other instance. A query to the cloud will show which
        // one.
        _ => None,
    };
    working.go_to_step(Step::Detach);
    working.record_failure(cause);
}

/// Handles an ENI that ends up on no node. The ENI is kept if a claim still owns its addresses, or
/// if the job was only meant to detach it. Otherwise it is deleted.
fn keep_or_delete(working: &mut JobUpdate) {
    if working.is_for_a_claim() || working.job.only_detaches() {
        return finish(working, EniState::Kept);
    }
    working.eni.state = EniState::Leaving;
    working.job.node = NO_NODE;
    working.start_rollback();
    working.go_to_step(Step::Delete);
}

/// Ends the job, leaves the ENI in `state`, and makes its addresses usable again.
fn finish(working: &mut JobUpdate, state: EniState) {
    working.eni.state = state;
    let addresses = working.job.addresses.clone();
    working.mark_on_eni(&addresses);
    working.end();
}
