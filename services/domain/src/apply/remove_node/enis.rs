//! The ENIs of a node that is removed: each is detached, and the leader deletes those that no claim needs.
//! Before cluster version 10, and while it is not attached, an ENI goes with everything on it.

use super::kept;
use crate::apply::Context;
use crate::apply::begin_job::{detach_job, ended, take_off_node};
use crate::id::JobId;
use crate::planted::{self, Planted};
use crate::row::{AddressState, Change, Eni, EniState, Job, Node, Step, Work};
use crate::version::{INTEGRITY, STATIC};
use std::net::IpAddr;
use std::sync::Arc;

/// An ENI of the node with the job that takes it away.
pub(super) struct Goes<'a> {
    pub(super) eni: &'a Arc<Eni>,
    pub(super) job: JobId,
    /// What is on it now, or on its way.
    pub(super) addresses: Vec<IpAddr>,
}

/// Takes the node's ENIs away. What its allocations and warm addresses become is in `changes` already; what is on an ENI does not
/// rest nowhere, as it says there, but leaves with it.
pub(super) fn leave(context: &Context, changes: &mut Vec<Change>, node: &Node) {
    let enis: Vec<_> = context.ledger.enis_of(node.id).collect();
    for (place, eni) in enis.into_iter().enumerate() {
        // A node has far fewer ENIs than this.
        let fresh = JobId::of(context.revision, place as u8);
        let stays = eni.state == EniState::InUse && context.ledger.version() >= INTEGRITY;
        if stays && is_outdated(context, eni) {
            // The audit finds out where it is. A job would keep its addresses from the nodes' reports.
            take_off_node(context, changes, eni);
            continue;
        }
        if kept::outlives(context, changes, (eni, node), fresh) {
            continue;
        }
        if stays && !(planted::has(Planted::OldRowsTrusted) && context.ledger.is_recovering()) {
            take_off_node(context, changes, eni);
            let job = Job {
                id: fresh,
                ..detach_job(context, eni)
            };
            changes.push(Change::Job {
                id: fresh,
                before: None,
                after: Some(Arc::new(job)),
            });
            continue;
        }
        let goes = goes(context, eni, fresh);
        let jobs: Vec<_> = context.ledger.jobs_of(node.id).collect();
        let of_this = jobs.into_iter().filter(|job| job.eni == eni.number);
        let released = release(context, changes, &goes);
        let after = Eni {
            state: EniState::Leaving,
            last_instance: (context.ledger.version() >= INTEGRITY).then(|| node.identity.clone()),
            ..(**eni).clone()
        };
        if after != **eni {
            changes.push(Change::Eni {
                number: eni.number,
                before: Some(eni.clone()),
                after: Some(Arc::new(after)),
            });
        }
        changes.extend(of_this.filter(|job| job.id != goes.job).map(ended));
        if goes.job == fresh {
            changes.push(begun(context, &goes, released));
        }
    }
}

/// Whether the row is from before a recovery, and its node has not vouched for it, or other nodes may still report its addresses.
fn is_outdated(context: &Context, eni: &Eni) -> bool {
    let ledger = context.ledger;
    ledger
        .recovery()
        .is_some_and(|row| row.inherits(eni.number))
        && (ledger.is_recovering() || !ledger.has_reported(eni.node))
        && !planted::has(Planted::OldRowsTrusted)
}

/// One that is not made yet keeps its job: only that one knows whether it is made meanwhile.
fn goes<'a>(context: &Context, eni: &'a Arc<Eni>, fresh: JobId) -> Goes<'a> {
    let creating = context.ledger.jobs_of(eni.node).find(|job| {
        job.eni == eni.number && (job.step == Step::Create || job.work == Work::DeleteEni)
    });
    Goes {
        eni,
        job: creating.map_or(fresh, |job| job.id),
        addresses: context.ledger.addresses_on(eni),
    }
}

/// Those that leave with the ENI; a claim has its own back when that is gone. What a stray uses stays what it is.
pub(super) fn release(context: &Context, changes: &mut Vec<Change>, goes: &Goes) -> Vec<IpAddr> {
    let after = AddressState::Releasing {
        node: None,
        job: goes.job,
    };
    let mut released = Vec::with_capacity(goes.addresses.len());
    for at in &goes.addresses {
        let said = changes.iter_mut().find_map(|change| match change {
            Change::Address { address, after, .. } if address == at => Some(after),
            _ => None,
        });
        match said {
            Some(said @ Some(AddressState::Cooling { .. } | AddressState::Free { .. })) => {
                *said = Some(after.clone());
            }
            // Older versions know no claims on ENIs.
            Some(said @ Some(AddressState::Held { .. })) if context.ledger.version() >= STATIC => {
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

fn begun(context: &Context, goes: &Goes, addresses: Vec<IpAddr>) -> Change {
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
