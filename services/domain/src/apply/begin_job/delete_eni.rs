//! Starts a cloud job that deletes an ENI. None of its addresses may be in use.

use super::{at_rest, begun, detached, ended, in_use, job, take_back};
use crate::apply::{Context, Decided, recovering};
use crate::id::{EniNumber, NodeId};
use crate::outcome::Refusal;
use crate::row::{Change, Eni, EniKind, EniState, NO_NODE, Step, Work};
use crate::version::INTEGRITY;
use std::sync::Arc;

/// Starts the deletion of an ENI of `node`. For a detached ENI, pass [`NO_NODE`].
pub(super) fn decide(
    context: &Context,
    node: NodeId,
    number: EniNumber,
    trunk_too: bool,
) -> Decided {
    recovering::has_reported(context, node)?;
    let eni = match node {
        NO_NODE if context.ledger.version() >= INTEGRITY => detached::kept(context, number)?,
        NO_NODE => at_rest(context, number)?,
        _ => in_use(context, node, number)?,
    };
    if eni.kind == EniKind::Trunk && !trunk_too {
        return Err(used(eni,
            "it is the node's trunk ENI, which pods need for their member ENIs; it is kept, and no action is needed".into(),
        ));
    }
    delete(context, eni)
}

fn used(eni: &Eni, by: String) -> Refusal {
    Refusal::InUse {
        what: "ENI",
        name: eni.number.to_string(),
        by,
    }
}

/// Starts the job that deletes the ENI, without checking whether the ENI is attached or detached.
pub(in crate::apply) fn delete(context: &Context, eni: &Arc<Eni>) -> Decided {
    recovering::none_open(context)?;
    recovering::has_no_unlisted_pod(context, eni)?;
    let mut others = context.ledger.enis_of(eni.node);
    let may_have_members = eni.node != NO_NODE || context.ledger.version() < INTEGRITY;
    if eni.kind == EniKind::Trunk
        && may_have_members
        && others.any(|other| other.kind == EniKind::Member)
    {
        return Err(used(eni,
            "pods' member ENIs are still attached to this trunk; it can be deleted once those pods are gone".into(),
        ));
    }
    let jobs = || {
        context
            .ledger
            .jobs_of(eni.node)
            .filter(|job| job.eni == eni.number)
    };
    if let Some(other) =
        jobs().find(|job| !job.yields_to_deletion() || context.ledger.version() < INTEGRITY)
    {
        return Err(used(
            eni,
            format!(
                "cloud job {} ({}) is still working on it; Berth retries by itself",
                other.id,
                other.work.name()
            ),
        ));
    }
    let on_it = context.ledger.addresses_on(eni);
    let mut job = job(context, eni, Work::DeleteEni, on_it);
    if eni.state == EniState::Kept {
        job.step = Step::Delete;
    }
    let mut changes = take_back(context, eni, &job)?;
    changes.extend(jobs().map(ended));
    changes.push(leaving(eni));
    Ok(begun(job, changes))
}

/// Returns the change that marks the ENI as being deleted, so that it gets no more addresses.
pub(in crate::apply) fn leaving(eni: &Arc<Eni>) -> Change {
    Change::Eni {
        number: eni.number,
        before: Some(eni.clone()),
        after: Some(Arc::new(Eni {
            state: EniState::Leaving,
            ..(**eni).clone()
        })),
    }
}
