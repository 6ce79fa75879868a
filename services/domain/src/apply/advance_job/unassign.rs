//! Handles the results of removing addresses from an ENI. The addresses become free once the cloud
//! shows that they are gone. If an earlier API call may still take effect, they stay in the job
//! until that call has expired.

use super::work::JobUpdate;
use crate::command::Report;
use crate::row::Step;
use std::net::IpAddr;

pub(super) fn unassign<'a>(mut working: JobUpdate<'a>, report: &Report) -> Option<JobUpdate<'a>> {
    let has_ipv6 = working.job.addresses.iter().any(IpAddr::is_ipv6);
    match (working.job.step, report) {
        (Step::UnassignIpv4, Report::Accepted) if has_ipv6 => {
            working.go_to_step(Step::UnassignIpv6)
        }
        (Step::UnassignIpv4 | Step::UnassignIpv6, Report::Accepted) => {
            working.go_to_step(Step::AwaitUnassigned);
        }
        // The addresses are gone from the ENI, but an earlier call to remove them may still take
        // effect. If they returned to this ENI for a new pod, that call would remove them again. So
        // keep waiting. Only static addresses are released now, because they can safely move to
        // another ENI.
        (step, Report::Unassigned) if working.is_in_doubt() => {
            working.release_claimed_early();
            if step != Step::AwaitUnassigned {
                working.go_to_step(Step::AwaitUnassigned);
            }
        }
        (_, Report::Unassigned) => {
            let addresses = working.job.addresses.clone();
            working.free(&addresses, &[]);
            working.end();
        }
        // No addresses are left to remove. The job is only waiting for an earlier API call to
        // expire.
        (Step::AwaitUnassigned, Report::Refused { cause, .. })
            if working.job.addresses.is_empty() =>
        {
            working.record_failure(*cause);
        }
        (Step::AwaitUnassigned, Report::Refused { cause, .. }) => {
            let has_ipv4 = working.job.addresses.iter().any(IpAddr::is_ipv4);
            let first = if has_ipv4 {
                Step::UnassignIpv4
            } else {
                Step::UnassignIpv6
            };
            working.retry_from(first, *cause);
        }
        (step, Report::Refused { cause, .. }) => working.retry_from(step, *cause),
        _ => return None,
    }
    Some(working)
}
