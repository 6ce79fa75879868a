//! Handles the ENIs of a node that is being removed.
//!
//! Attached ENIs are detached. The leader later deletes those that no claim needs. ENIs that are
//! not attached yet are deleted at once.
//!
//! An ENI that is dedicated to one claim is an exception: `kept.rs` keeps it for the claim's next
//! pod.

use super::kept;
use crate::apply::Context;
use crate::apply::begin_job::{detach_job, job_removal, take_off_node};
use crate::id::JobId;
use crate::legacy;
use crate::planted::{self, Planted};
use crate::row::{AddressState, Change, Eni, EniState, Job, Node, Step, Work};
use std::net::IpAddr;
use std::sync::Arc;

/// An ENI of the removed node, together with the cloud job that detaches or deletes it.
pub(super) struct DepartingEni<'a> {
    pub(super) eni: &'a Arc<Eni>,
    pub(super) job: JobId,
    /// The addresses that are on the ENI, or are being added or removed.
    pub(super) addresses: Vec<IpAddr>,
}

/// Adds the changes that detach or delete the removed node's ENIs.
///
/// The caller has already put new states for the node's addresses into `changes`, without regard to
/// ENIs. This function corrects those entries for addresses that are on an ENI.
pub(super) fn remove_enis(context: &Context, changes: &mut Vec<Change>, node: &Node) {
    let enis: Vec<_> = context.ledger.enis_of(node.id).collect();
    for (place, eni) in enis.into_iter().enumerate() {
        // The index fits into a job ID, because a node has far fewer than 64 ENIs.
        let new_job_id = JobId::of(context.revision, place as u8);
        let is_kept =
            eni.state == EniState::InUse && !legacy::keeps_only_dedicated_enis(context.ledger);
        if is_kept && is_outdated(context, eni) {
            // After a recovery, the ENI's row may be out of date. So start no job, and let the
            // audit find out where the ENI is. A job would also tie up addresses that nodes may
            // still report as used by pods.
            take_off_node(context, changes, eni);
            continue;
        }
        if kept::keep_if_dedicated(context, changes, eni, node, new_job_id) {
            continue;
        }
        if is_kept && !(planted::has(Planted::OldRowsTrusted) && context.ledger.is_recovering()) {
            take_off_node(context, changes, eni);
            let job = Job {
                id: new_job_id,
                ..detach_job(context, eni)
            };
            changes.push(Change::Job {
                id: new_job_id,
                before: None,
                after: Some(Arc::new(job)),
            });
            continue;
        }
        let goes = plan_deletion(context, eni, new_job_id);
        let jobs: Vec<_> = context.ledger.jobs_of(node.id).collect();
        let of_this = jobs.into_iter().filter(|job| job.eni == eni.number);
        let released = release(context, changes, &goes);
        let after = Eni {
            state: EniState::Leaving,
            last_instance: (!legacy::omits_last_instance(context.ledger))
                .then(|| node.identity.clone()),
            ..(**eni).clone()
        };
        if after != **eni {
            changes.push(Change::Eni {
                number: eni.number,
                before: Some(eni.clone()),
                after: Some(Arc::new(after)),
            });
        }
        changes.extend(of_this.filter(|job| job.id != goes.job).map(job_removal));
        if goes.job == new_job_id {
            changes.push(deletion_job_change(context, &goes, released));
        }
    }
}

/// Returns true if the ENI's row cannot be trusted yet. That is the case if it predates the last
/// recovery, and either the recovery is still open or the ENI's node has not reported.
fn is_outdated(context: &Context, eni: &Eni) -> bool {
    let ledger = context.ledger;
    ledger
        .recovery()
        .is_some_and(|row| row.is_older_eni(eni.number))
        && (ledger.is_recovering() || !ledger.has_reported(eni.node))
        && !planted::has(Planted::OldRowsTrusted)
}

/// Chooses the job that deletes the ENI. If a job is already deleting the ENI, it is reused. A job
/// that is still creating the ENI is reused too, because only that job can find out whether the
/// creation succeeded.
fn plan_deletion<'a>(context: &Context, eni: &'a Arc<Eni>, fresh: JobId) -> DepartingEni<'a> {
    let creating = context.ledger.jobs_of(eni.node).find(|job| {
        job.eni == eni.number && (job.step == Step::Create || job.work == Work::DeleteEni)
    });
    DepartingEni {
        eni,
        job: creating.map_or(fresh, |job| job.id),
        addresses: context.ledger.addresses_on(eni),
    }
}

/// Marks the ENI's addresses as being removed by its job, and returns them. Static addresses return
/// to their claim when the job ends. Addresses that a node reported as in use after a restore are
/// left unchanged.
pub(super) fn release(
    context: &Context,
    changes: &mut Vec<Change>,
    goes: &DepartingEni,
) -> Vec<IpAddr> {
    let after = AddressState::Releasing {
        node: None,
        job: goes.job,
    };
    let mut released = Vec::with_capacity(goes.addresses.len());
    for at in &goes.addresses {
        let decided = changes.iter_mut().find_map(|change| match change {
            Change::Address { address, after, .. } if address == at => Some(after),
            _ => None,
        });
        match decided {
            Some(decided @ Some(AddressState::Cooling { .. } | AddressState::Free { .. })) => {
                *decided = Some(after.clone());
            }
            Some(said @ Some(AddressState::Held { .. }))
                if !legacy::keeps_claims_off_enis(context.ledger) =>
            {
                *said = Some(after.clone());
            }
            Some(_) => continue,
            None => {
                let before = context.ledger.address_state(*at);
                changes.push(Change::address(
                    goes.eni.vswitch,
                    *at,
                    before,
                    Some(after.clone()),
                ));
            }
        }
        released.push(*at);
    }
    released
}

fn deletion_job_change(context: &Context, goes: &DepartingEni, addresses: Vec<IpAddr>) -> Change {
    let job = Job {
        id: goes.job,
        node: goes.eni.node,
        vswitch: goes.eni.vswitch,
        eni: goes.eni.number,
        work: Work::DeleteEni,
        addresses,
        step: Step::Detach,
        attempt: 0,
        began_ms: context.now_ms,
        step_since_ms: context.now_ms,
        doubt_until_ms: None,
        trouble: None,
        claim: None,
        left: Vec::new(),
        from: None,
        nonce: context.nonce(),
    };
    Change::Job {
        id: job.id,
        before: None,
        after: Some(Arc::new(job)),
    }
}
