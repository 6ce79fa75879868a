//! The default of [`crate::row::Notes::auto_assign`]. A vSwitch that gets a special purpose beside a pod network is closed to pods that
//! name none. That is stored, so no later limit or deletion opens it.

use super::Context;
use crate::address::NetworkKind;
use crate::command::Command;
use crate::id::VSwitchId;
use crate::ledger::Ledger;
use crate::row::{Change, PodNetworking, VSwitch};
use crate::version::LOSSES;
use std::sync::Arc;

/// Adds the defaults that follow from a command's changes.
pub(super) fn set_defaults(context: &Context, command: &Command, changes: &mut Vec<Change>) {
    let ledger = context.ledger;
    let is_stored = ledger.version() >= LOSSES;
    let is_upgrade = match command {
        Command::SetClusterVersion(set) if !is_stored && set.to >= LOSSES => true,
        Command::CreateVSwitch(_) | Command::SetVSwitch(_) | Command::SetPodNetworking(_)
            if is_stored =>
        {
            false
        }
        _ => return,
    };
    let rows = rows_after(ledger, changes);
    let mut closed = Vec::new();
    for row in &rows {
        if row.auto_assign().is_some() || row.kind != NetworkKind::Routed {
            continue;
        }
        // Comparing every pair of vSwitches would hold up the log.
        if !is_upgrade && !may_get_a_purpose(row, changes) {
            continue;
        }
        let neighbours = open_neighbours(ledger, row, &rows, &closed);
        let is_special = |other: &&Arc<VSwitch>| {
            is_pod_network_beside(other, row) && gets_a_purpose(ledger, row, other, changes)
        };
        let was_opt_in = is_upgrade && row.is_opt_in(ledger.version(), neighbours.clone());
        if was_opt_in || neighbours.iter().any(is_special) {
            closed.push(row.id);
            close(row, changes);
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

/// The other open vSwitches that this one's nodes can use.
fn open_neighbours<'a>(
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

/// A larger vSwitch counts even if it is limited to namespaces.
fn is_pod_network_beside(other: &VSwitch, row: &VSwitch) -> bool {
    let is_larger = other.kind == NetworkKind::Routed && other.size() > row.size();
    row.yields_to(other) || is_larger && !other.is_managed()
}

/// Whether [`gets_a_purpose`] can hold beside any other vSwitch.
fn may_get_a_purpose(row: &VSwitch, changes: &[Change]) -> bool {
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

/// Whether the command shows that the row is meant for some pods only. A vSwitch with pods is closed only by announcing it.
fn gets_a_purpose(ledger: &Ledger, row: &VSwitch, other: &VSwitch, changes: &[Change]) -> bool {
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
            // A rule may also name the pod network, so a limited vSwitch does not count here.
            names(after, row.id)
                && !names(before, row.id)
                && !names(after, other.id)
                && row.yields_to(other)
        }
        _ => false,
    };
    stands_out || changes.iter().any(is_consequence)
}

fn close(row: &Arc<VSwitch>, changes: &mut Vec<Change>) {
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
