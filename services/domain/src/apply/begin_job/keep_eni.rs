//! Starts a cloud job that detaches an ENI with all its addresses, so that the cloud does not give
//! its static addresses to anything else.
//!
//! The job only detaches the ENI. The addresses keep their state, and other jobs can remove them
//! from the ENI meanwhile.

use super::{as_detached, new_job, origin, start_job};
use crate::apply::{Context, Decided, invalid, recovering};
use crate::outcome::Refusal;
use crate::row::{AddressState, Change, Eni, EniKind, EniState, Job, NO_NODE, OnEni, Work};
use std::sync::Arc;

/// Starts a job that detaches an ENI that no pod uses. The ledger may already list the ENI as being
/// on no node, although the cloud still has it on an instance. The job then detaches it from that
/// instance.
pub(super) fn decide(context: &Context, eni: &Arc<Eni>) -> Decided {
    let ledger = context.ledger;
    recovering::check_node_reported(context, eni.node)?;
    let is_moving = ledger
        .jobs_of(eni.node)
        .any(|job| job.eni == eni.number && job.work == Work::MoveEni);
    let has_members = eni.kind == EniKind::Trunk
        && eni.node != NO_NODE
        && ledger
            .enis_of(eni.node)
            .any(|other| other.kind == EniKind::Member);
    if is_moving || has_members || !matches!(eni.state, EniState::InUse | EniState::Kept) {
        return Err(invalid(
            "eni",
            "is being changed in the cloud, or carries members; Berth retries by itself",
        ));
    }
    for address in ledger.addresses_on(eni) {
        if let Some(AddressState::Bound { .. } | AddressState::Lent { .. }) =
            ledger.address_state(address)
        {
            return Err(Refusal::Taken { address });
        }
    }
    let mut changes = Vec::new();
    if eni.node != NO_NODE {
        take_off_node(context, &mut changes, eni);
    }
    Ok(start_job(detach_job(context, eni), changes))
}

pub(in crate::apply) fn detach_job(context: &Context, eni: &Eni) -> Job {
    Job {
        node: NO_NODE,
        from: context.ledger.node(eni.node).map(|node| origin(node)),
        ..new_job(context, eni, Work::MoveEni, Vec::new())
    }
}

/// Adds the changes that record the ENI, its addresses and its jobs as being on no node. If
/// `changes` already has an entry for one of the addresses, that entry is updated.
pub(in crate::apply) fn take_off_node(
    context: &Context,
    changes: &mut Vec<Change>,
    eni: &Arc<Eni>,
) {
    let ledger = context.ledger;
    for at in ledger.addresses_on(eni) {
        let decided = changes.iter_mut().find_map(|change| match change {
            Change::Address { address, after, .. } if *address == at => after.as_mut(),
            _ => None,
        });
        if let Some(state) = decided {
            *state = without_node(state, eni);
        } else {
            let before = ledger.address_state(at);
            let after = before.as_ref().map(|state| without_node(state, eni));
            changes.push(Change::address(eni.vswitch, at, before, after));
        }
    }
    changes.push(Change::Eni {
        number: eni.number,
        before: Some(eni.clone()),
        after: Some(Arc::new(as_detached(context, eni))),
    });
    for job in ledger.jobs_of(eni.node).filter(|job| job.eni == eni.number) {
        let after = Job {
            node: NO_NODE,
            ..(**job).clone()
        };
        changes.push(Change::Job {
            id: job.id,
            before: Some(job.clone()),
            after: Some(Arc::new(after)),
        });
    }
}

fn without_node(state: &AddressState, row: &Eni) -> AddressState {
    let node = NO_NODE;
    let eni = row.id.clone();
    match *state {
        AddressState::Free { .. } | AddressState::Idle { .. } => AddressState::Idle { node, eni },
        AddressState::Cooling { until_ms, .. } => AddressState::Cooling {
            until_ms,
            node: Some(node),
            eni,
        },
        AddressState::Held { claim, .. } => AddressState::Held {
            claim,
            on: eni.map(|eni| OnEni { node, eni }),
        },
        AddressState::Reserved { job, .. } => AddressState::Reserved { node, job },
        AddressState::Releasing { job, .. } => AddressState::Releasing { node: None, job },
        _ => state.clone(),
    }
}
