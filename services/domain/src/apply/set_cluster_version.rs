//! Raises the cluster version. The ledger cannot check that every server supports the new version,
//! so the leader has already done that.

mod mapped;

use super::create_vswitch::exclusions_with_cloud_reserved;
use super::{Context, Decided, Decision};
use crate::command::SetClusterVersion;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Change, Cluster, VSwitch};
use crate::version::{V5, V8, V10};
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &SetClusterVersion) -> Decided {
    let before = context.ledger.cluster_row();
    let current = before.version;
    let to = command.to;
    if to < current {
        return Err(Refusal::VersionLowered { current, to });
    }
    if to == current {
        return Ok(Decision::nothing(Outcome::Done));
    }
    let mut after = Cluster {
        version: to,
        ..before
    };
    if to >= V8 && context.ledger.revision().0 == 0 {
        after.founded_wall_ms = context.wall_ms;
    }
    if to >= V10 && context.ledger.has_taken_over() {
        after.took_over_in = context.ledger.recovery().map(|row| row.began);
    }
    let mut changes = vec![Change::Cluster { before, after }];
    if current < V5 && to >= V5 {
        mapped::repair_mapped_addresses(context, &mut changes);
        exclude_cloud_reserved(context, &mut changes);
    }
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

/// Excludes the IPv6 addresses that a VPC reserves for itself. Before cluster version 5, Berth
/// could assign them to pods. If such an address is in use, it is not excluded.
fn exclude_cloud_reserved(context: &Context, changes: &mut Vec<Change>) {
    for entry in context.ledger.vswitches.iter() {
        // Use the vSwitch's updated row if this command has already changed it.
        let changed = changes.iter().rev().find_map(|change| match change {
            Change::VSwitch { id, after, .. } if *id == entry.row.id => after.clone(),
            _ => None,
        });
        let row = changed.unwrap_or_else(|| entry.row.clone());
        let excluded = exclusions_with_cloud_reserved(context, &row);
        let is_given = |change: &Change| match change {
            Change::Address { address, after, .. } => {
                after.is_some() && excluded.iter().any(|range| range.contains(*address))
            }
            _ => false,
        };
        if excluded == row.excluded || changes.iter().any(is_given) {
            continue;
        }
        let after = VSwitch {
            excluded,
            ..(*row).clone()
        };
        changes.push(Change::VSwitch {
            id: row.id,
            before: Some(row),
            after: Some(Arc::new(after)),
        });
    }
}

#[cfg(test)]
mod tests;
