//! Applies one step of merging the operator's copy of the claims and settings into a recovering
//! ledger. Each step leaves the ledger consistent, so DELs and nodes' reports may come in between.

mod claim;
mod draft;

pub(crate) use claim::updated_claim;

use super::create_vswitch::quarantine_reported_addresses;
use super::{Context, Decided, Decision, invalid, recovering, set_vswitch};
use crate::command::MergeCopy;
use crate::id::{ClusterName, NodeId, NodePoolId, PodNetworkingId, Revision, VSwitchId};
use crate::merge::rows::{RowName, find};
use crate::outcome::{Outcome, Refusal};
use crate::reference;
use crate::row::{Change, Phase, Record, Recovery, VSwitch};
use draft::Draft;
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &MergeCopy) -> Decided {
    let Some(recovery) = context.ledger.recoveries.open() else {
        let reason = "no recovery is open; the operator offers its copy again by itself";
        return Err(invalid("copy", reason));
    };
    let changes = match command {
        MergeCopy::Put { row, shared } => put(Draft::new(context, *shared), row)?,
        MergeCopy::Remove { row, shared } => remove(Draft::new(context, *shared), row)?,
        MergeCopy::Finish { cluster, copied } => finish(recovery, cluster, *copied),
    };
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

fn put(mut draft: Draft, row: &Record) -> Result<Vec<Change>, Refusal> {
    match row {
        Record::Claim(copied) => claim::put(&mut draft, copied)?,
        Record::VSwitch(copied) => put_vswitch(&mut draft, copied)?,
        _ => draft.try_step(|context| put_setting(context, row))?,
    }
    Ok(draft.into_changes())
}

fn remove(mut draft: Draft, row: &Record) -> Result<Vec<Change>, Refusal> {
    match find(draft.ledger(), row) {
        None => {}
        Some(Record::Claim(own)) => claim::remove(&mut draft, &own)?,
        Some(Record::VSwitch(own)) => remove_vswitch(&mut draft, own)?,
        Some(Record::Node(_)) => return Err(not_in_a_copy()),
        Some(own) => {
            let creation = Change::of_record(own).ok_or_else(not_in_a_copy)?;
            draft.step(|_| vec![creation.key().following(creation)]);
        }
    }
    Ok(draft.into_changes())
}

fn finish(before: &Arc<Recovery>, cluster: &ClusterName, copied: Option<Revision>) -> Vec<Change> {
    let mut after = (**before).clone();
    // The ledger may have passed the copy's revision on its own branch of history, so record the
    // higher of the two revisions.
    let copied = copied.map(|revision| revision.max(before.follows));
    after.copied = after.copied.max(copied);
    if !after.offered_by.contains(cluster) {
        after.offered_by.push(cluster.clone());
    }
    Vec::from_iter((after != **before).then(|| Change::Recovery {
        before: Some(before.clone()),
        after: Some(Arc::new(after)),
    }))
}

fn put_vswitch(draft: &mut Draft, copied: &VSwitch) -> Result<(), Refusal> {
    let mut row = copied.clone();
    let own = draft.ledger().vswitch_named(&row.name).cloned();
    let own_lease = own.as_ref().map(|own| own.lease).unwrap_or_default();
    if row.lease.is_on == own_lease.is_on {
        row.lease = own_lease;
    } else {
        row.lease.since = draft.revision();
    }
    let Some(own) = own else {
        row.id = VSwitchId(draft.revision().0);
        return draft.try_step(|context| create_vswitch(context, row));
    };
    row.id = own.id;
    draft.vacate(&own, |at| !row.contains(at) || row.excludes(at));
    draft.try_step(|context| Ok(set_vswitch::replace(context, &own, row)?.changes))
}

/// Deletes a vSwitch that no pod or claim uses. The usual command would refuse, because all unused
/// addresses count as quarantined during a recovery.
fn remove_vswitch(draft: &mut Draft, own: Arc<VSwitch>) -> Result<(), Refusal> {
    draft.vacate(&own, |_| true);
    let is_used = |state| !set_vswitch::is_forgettable(Phase::of(Some(&state)));
    let used = draft
        .ledger()
        .addresses(own.id)
        .find_map(|(address, state)| is_used(state).then_some(address));
    if let Some(address) = used {
        return Err(Refusal::InUse {
            what: "vSwitch",
            name: own.name.to_string(),
            by: format!("{address} is in use; delete the vSwitch again when it is unused"),
        });
    }
    let removal = Change::VSwitch {
        id: own.id,
        before: Some(own),
        after: None,
    };
    draft.step(|_| vec![removal]);
    Ok(())
}

fn create_vswitch(context: &Context, row: VSwitch) -> Result<Vec<Change>, Refusal> {
    row.subnets()
        .try_for_each(|subnet| super::create_vswitch::check_overlap(context, subnet))?;
    let quarantined = quarantine_reported_addresses(context, &row);
    let creation = Change::VSwitch {
        id: row.id,
        before: None,
        after: Some(Arc::new(row)),
    };
    Ok(std::iter::once(creation).chain(quarantined).collect())
}

/// Stores a node, or a setting that owns no addresses. A new row gets a new ID, because the ledger
/// may have given the copy's ID to another row.
fn put_setting(context: &Context, copied: &Record) -> Result<Vec<Change>, Refusal> {
    let name = RowName::of(copied).ok_or_else(not_in_a_copy)?;
    let own = find(context.ledger, copied);
    let new_id = context.revision.0;
    let mut row = copied.clone();
    let mut changes = Vec::new();
    match (&mut row, &own) {
        (Record::NodePool(row), Some(Record::NodePool(own))) => Arc::make_mut(row).id = own.id,
        (Record::NodePool(row), _) => Arc::make_mut(row).id = NodePoolId(new_id),
        (Record::PodNetworking(row), Some(Record::PodNetworking(own))) => {
            Arc::make_mut(row).id = own.id;
        }
        (Record::PodNetworking(row), _) => Arc::make_mut(row).id = PodNetworkingId(new_id),
        (Record::Node(row), None) if context.ledger.node_identified(&row.identity).is_none() => {
            Arc::make_mut(row).id = NodeId(new_id);
            recovering::require_report(context, &mut changes, NodeId(new_id));
        }
        // The node has registered again, so the ledger's row is the newer one.
        (Record::Node(_), _) => return Ok(changes),
        _ => {}
    }
    if reference::missing(context.ledger, &row).next().is_some() {
        let reason = format!("{name} refers to a row that the ledger lacks; create both again");
        return Err(invalid("copy", reason));
    }
    if own.as_ref() != Some(&row) {
        let creation = Change::of_record(row).ok_or_else(not_in_a_copy)?;
        let change = match own.and_then(Change::of_record) {
            Some(earlier) => creation.following(earlier),
            None => creation,
        };
        changes.insert(0, change);
    }
    Ok(changes)
}

fn not_in_a_copy() -> Refusal {
    let reason = "cannot change this kind of row; this is a bug in Berth, please report it";
    invalid("copy", reason)
}
