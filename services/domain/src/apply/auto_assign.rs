//! Sets the default of [`crate::row::Notes::auto_assign`], which decides whether a vSwitch serves
//! pods that do not request it.
//!
//! A command can show that a vSwitch is meant only for some pods, for example by announcing its
//! addresses. If another vSwitch is the main pod network, auto-assignment is then turned off. This
//! decision is stored, so that it does not change when another vSwitch is later restricted or
//! deleted.

use super::Context;
use crate::address::NetworkKind;
use crate::command::Command;
use crate::id::VSwitchId;
use crate::ledger::Ledger;
use crate::legacy;
use crate::row::{Change, PodNetworking, VSwitch};
use std::sync::Arc;

/// Appends changes that turn off auto-assignment for a routed vSwitch that this command dedicates
/// to particular pods. This happens only if the vSwitch has no explicit setting, and its nodes have
/// another vSwitch that looks more like the main pod network.
pub(super) fn set_defaults(context: &Context, command: &Command, changes: &mut Vec<Change>) {
    let ledger = context.ledger;
    let may_dedicate = matches!(
        command,
        Command::CreateVSwitch(_) | Command::SetVSwitch(_) | Command::SetPodNetworking(_)
    ) && !legacy::infers_auto_assign(ledger.version());
    let is_upgrade = legacy::stores_inferred_auto_assign(ledger, command);
    if !may_dedicate && !is_upgrade {
        return;
    }
    let rows = rows_after(ledger, changes);
    let mut closed = Vec::new();
    for row in &rows {
        if row.auto_assign().is_some() || row.kind != NetworkKind::Routed {
            continue;
        }
        // Skip unaffected vSwitches early. Comparing every pair of vSwitches would slow down the
        // application of the log.
        if !is_upgrade && !may_become_special_purpose(row, changes) {
            continue;
        }
        let neighbours = auto_assigning_neighbours(ledger, row, &rows, &closed);
        let is_special = |other: &&Arc<VSwitch>| {
            is_more_likely_main_network(other, row)
                && becomes_special_purpose(ledger, row, other, changes)
        };
        let was_opt_in = is_upgrade && legacy::is_inferred_opt_in(row, neighbours.clone());
        if was_opt_in || neighbours.iter().any(is_special) {
            closed.push(row.id);
            disable_auto_assign(row, changes);
        }
    }
}

fn rows_after(ledger: &Ledger, changes: &[Change]) -> Vec<Arc<VSwitch>> {
    let mut rows = Vec::from_iter(ledger.vswitches().cloned());
    for change in changes {
        if let Change::VSwitch { id, after, .. } = change {
            rows.retain(|row| row.id != *id);
            rows.extend(after.clone());
        }
    }
    rows
}

/// Returns the other vSwitches that are available to the same nodes as `row`, and that still have
/// auto-assignment turned on.
fn auto_assigning_neighbours<'a>(
    ledger: &Ledger,
    row: &VSwitch,
    rows: &'a [Arc<VSwitch>],
    closed: &[VSwitchId],
) -> Vec<&'a Arc<VSwitch>> {
    let users = ledger.nodes().filter(|node| node.is_in_zone_of(row));
    let user = users.max_by_key(|node| node.zone == row.zone);
    let is_open_neighbour = |other: &&Arc<VSwitch>| {
        other.id != row.id
            && other.auto_assign() != Some(false)
            && !closed.contains(&other.id)
            && user.map_or(other.zone == row.zone, |node| node.is_in_zone_of(other))
    };
    rows.iter().filter(is_open_neighbour).collect()
}

/// Returns true if `other` looks more like the main pod network than `row`. A larger vSwitch counts
/// even if it is restricted to some namespaces.
fn is_more_likely_main_network(other: &VSwitch, row: &VSwitch) -> bool {
    let is_larger = other.kind == NetworkKind::Routed && other.size() > row.size();
    row.is_outranked_by(other) || is_larger && !other.is_managed()
}

/// A cheap pre-check that returns false if [`becomes_special_purpose`] cannot be true for this
/// vSwitch.
fn may_become_special_purpose(row: &VSwitch, changes: &[Change]) -> bool {
    let concerns_it = |change: &Change| match change {
        Change::VSwitch { id, .. } => *id == row.id,
        Change::PodNetworking { after, .. } => {
            let mut rules = after.iter();
            rules.any(|rule| rule.spec.vswitches.contains(&row.id))
        }
        _ => false,
    };
    row.outside.is_announced() || changes.iter().any(concerns_it)
}

/// Returns true if the changes show that the vSwitch `row` is meant only for some pods. Examples
/// are that its addresses are now announced, or that a PodNetworking rule now lists it. If the
/// vSwitch already has pods, only the first of these counts.
fn becomes_special_purpose(
    ledger: &Ledger,
    row: &VSwitch,
    other: &VSwitch,
    changes: &[Change],
) -> bool {
    let before = ledger.vswitch(row.id);
    let was_announced = before.is_some_and(|before| before.outside.is_announced());
    if row.outside.is_announced() && !was_announced {
        return true;
    }
    let counts = ledger.counts(row.id);
    if counts.is_some_and(|counts| counts.families().any(|(_, family)| family.bound > 0)) {
        return false;
    }
    let is_unmasked = |row: &VSwitch| row.outside.masquerade == Some(false);
    let becomes_unmasked = is_unmasked(row) && !before.is_some_and(|before| is_unmasked(before));
    let stands_out = becomes_unmasked && !is_unmasked(other) && !other.outside.is_announced();
    let is_consequence = |change: &Change| match change {
        Change::Cluster { .. } | Change::VSwitch { before: None, .. } => was_announced,
        Change::PodNetworking { before, after, .. } => {
            let names = |rule: &Option<Arc<PodNetworking>>, id| {
                rule.iter().any(|rule| rule.spec.vswitches.contains(&id))
            };
            // A rule may list the main pod network too, so being listed is not enough. `other` must
            // also clearly be the main pod network. A larger vSwitch that is restricted to some
            // namespaces does not qualify here.
            names(after, row.id)
                && !names(before, row.id)
                && !names(after, other.id)
                && row.is_outranked_by(other)
        }
        _ => false,
    };
    stands_out || changes.iter().any(is_consequence)
}

fn disable_auto_assign(row: &Arc<VSwitch>, changes: &mut Vec<Change>) {
    let mut closed = VSwitch::clone(row);
    closed.notes.get_or_insert_default().auto_assign = Some(false);
    let closed = Some(Arc::new(closed));
    for change in changes.iter_mut().rev() {
        if let Change::VSwitch { id, after, .. } = change
            && *id == row.id
        {
            *after = closed;
            return;
        }
    }
    changes.push(Change::VSwitch {
        id: row.id,
        before: Some(Arc::clone(row)),
        after: closed,
    });
}

#[cfg(test)]
mod tests;
