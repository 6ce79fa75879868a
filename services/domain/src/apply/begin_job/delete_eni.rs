//! Starts a cloud job that deletes an ENI. None of its addresses may be in use.

use super::{
    attached_eni, detached, eni_without_job, job_removal, mark_releasing, new_job, start_job,
};
use crate::apply::{Context, Decided, recovering};
use crate::id::{EniNumber, NodeId};
use crate::legacy;
use crate::outcome::Refusal;
use crate::row::{Change, Eni, EniKind, EniState, NO_NODE, Step, Work};
use std::sync::Arc;

/// Starts the deletion of an ENI of `node`. For a detached ENI, pass [`NO_NODE`].
pub(super) fn decide(
    context: &Context,
    node: NodeId,
    number: EniNumber,
    trunk_too: bool,
) -> Decided {
    recovering::check_node_reported(context, node)?;
    let eni = match node {
        NO_NODE if legacy::deletes_any_eni_as_detached(context.ledger) => {
            eni_without_job(context, number)?
        }
        NO_NODE => detached::detached_eni(context, number)?,
        _ => attached_eni(context, node, number)?,
    };
    if eni.kind == EniKind::Trunk && !trunk_too {
        return Err(in_use_error(eni,
            "it is the node's trunk ENI, which pods need for their member ENIs; it is kept, and no action is needed".into(),
        ));
    }
    delete(context, eni)
}

fn in_use_error(eni: &Eni, by: String) -> Refusal {
    Refusal::InUse {
        what: "ENI",
        name: eni.number.to_string(),
        by,
    }
}

/// Starts the job that deletes the ENI, without checking whether the ENI is attached or detached.
pub(in crate::apply) fn delete(context: &Context, eni: &Arc<Eni>) -> Decided {
    recovering::check_not_recovering(context)?;
    recovering::check_no_unlisted_pod(context, eni)?;
    let mut others = context.ledger.enis_of(eni.node);
    let may_have_members =
        eni.node != NO_NODE || legacy::counts_members_of_detached_trunks(context.ledger);
    if eni.kind == EniKind::Trunk
        && may_have_members
        && others.any(|other| other.kind == EniKind::Member)
    {
        return Err(in_use_error(eni,
            "pods' member ENIs are still attached to this trunk; it can be deleted once those pods are gone".into(),
        ));
    }
    let jobs = || {
        context
            .ledger
            .jobs_of(eni.node)
            .filter(|job| job.eni == eni.number)
    };
    if let Some(other) = jobs().find(|job| {
        !job.is_cancelled_by_eni_deletion() || legacy::waits_for_jobs_in_doubt(context.ledger)
    }) {
        return Err(in_use_error(
            eni,
            format!(
                "cloud job {} ({}) is still working on it; Berth retries by itself",
                other.id,
                other.work.name()
            ),
        ));
    }
    let on_it = context.ledger.addresses_on(eni);
    let mut job = new_job(context, eni, Work::DeleteEni, on_it);
    if eni.state == EniState::Kept {
        job.step = Step::Delete;
    }
    let mut changes = mark_releasing(context, eni, &job)?;
    changes.extend(jobs().map(job_removal));
    changes.push(mark_leaving(eni));
    Ok(start_job(job, changes))
}

/// Returns the change that marks the ENI as being deleted, so that it gets no more addresses.
pub(in crate::apply) fn mark_leaving(eni: &Arc<Eni>) -> Change {
    Change::Eni {
        number: eni.number,
        before: Some(eni.clone()),
        after: Some(Arc::new(Eni {
            state: EniState::Leaving,
            ..(**eni).clone()
        })),
    }
}
