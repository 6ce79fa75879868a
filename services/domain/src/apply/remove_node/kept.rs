//! Keeps a claim's dedicated ENI when its node is removed. The ENI is detached, and waits for the
//! claim's next pod.

use super::enis::{DepartingEni, release};
use crate::apply::Context;
use crate::apply::begin_job::origin;
use crate::id::JobId;
use crate::legacy;
use crate::row::{Change, Eni, EniState, Job, NO_NODE, Node, Step, Work};
use std::sync::Arc;

/// If the ENI is dedicated to one claim, adds the changes that detach and keep it, and returns
/// true. `new_job_id` is the ID to use if a new job is needed.
pub(super) fn keep_if_dedicated(
    context: &Context,
    changes: &mut Vec<Change>,
    eni: &Arc<Eni>,
    node: &Node,
    new_job_id: JobId,
) -> bool {
    if !is_dedicated_to_claim(context, eni) {
        return false;
    }
    let mut jobs = context.ledger.jobs_of(eni.node);
    let before = jobs.find(|job| job.eni == eni.number);
    let job = match before {
        Some(job) if job.work != Work::MoveEni => return false,
        Some(job) => redirect_move_job(context, job, node),
        None => new_detach_job(context, eni, node, new_job_id),
    };
    let goes = DepartingEni {
        eni,
        job: job.id,
        addresses: context.ledger.addresses_on(eni),
    };
    release(context, changes, &goes);
    changes.push(Change::Eni {
        number: eni.number,
        before: Some(eni.clone()),
        after: Some(Arc::new(Eni {
            node: NO_NODE,
            state: EniState::Available,
            vlan: None,
            ..(**eni).clone()
        })),
    });
    changes.push(Change::Job {
        id: job.id,
        before: before.cloned(),
        after: Some(Arc::new(job)),
    });
    true
}

/// Returns true if the ENI exists and carries exactly the addresses of one claim. Returns false if
/// a node reported another pod with one of these addresses after a restore.
fn is_dedicated_to_claim(context: &Context, eni: &Eni) -> bool {
    let claim = context.ledger.claim_with(eni.primary);
    let is_whole = claim.is_some_and(|claim| {
        let contested = |at: &std::net::IpAddr| context.ledger.is_contested(*at);
        context.ledger.addresses_on(eni) == claim.addresses
            && !claim.addresses.iter().any(contested)
    });
    let stays = eni.id.is_some() && eni.state != EniState::Leaving;
    is_whole && stays && !legacy::keeps_claims_off_enis(context.ledger)
}

fn new_detach_job(context: &Context, eni: &Eni, node: &Node, id: JobId) -> Job {
    Job {
        id,
        node: NO_NODE,
        vswitch: eni.vswitch,
        eni: eni.number,
        work: Work::MoveEni,
        addresses: context.ledger.addresses_on(eni),
        step: Step::Detach,
        attempt: 0,
        began_ms: context.now_ms,
        step_since_ms: context.now_ms,
        doubt_until_ms: None,
        trouble: None,
        claim: context.ledger.claim_with(eni.primary).map(|claim| claim.id),
        left: Vec::new(),
        from: Some(origin(node)),
        nonce: context.nonce(),
    }
}

/// Redirects a job that was moving the ENI to the removed node. If the job had reached the attach
/// step, the ENI may already be on that node, so it is detached again.
fn redirect_move_job(context: &Context, job: &Job, node: &Node) -> Job {
    let job = Job {
        node: NO_NODE,
        ..job.clone()
    };
    match job.step {
        Step::Attach | Step::AwaitAttached => Job {
            step: Step::Detach,
            attempt: 0,
            step_since_ms: context.now_ms,
            trouble: None,
            from: Some(origin(node)),
            ..job
        },
        _ => job,
    }
}
