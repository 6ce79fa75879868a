//! Converts the rows of a ledger whose cluster version rises from below 12. A cluster that was
//! founded at version 12 or later needs none of this.

mod mapped;

use crate::apply::Context;
use crate::apply::create_vswitch::exclusions_with_cloud_reserved;
use crate::row::{Change, Cluster, VSwitch};
use crate::version::{ClusterVersion, V5, V8, V10};
use std::sync::Arc;

/// Returns true if a cluster that is founded at this version does not record when that happened.
pub(super) fn omits_founding_time(version: ClusterVersion) -> bool {
    version < V8
}

/// Stores in the cluster's new row that it has taken over its ENIs. Before cluster version 10, that
/// was inferred.
pub(super) fn store_inferred_take_over(context: &Context, after: &mut Cluster) {
    if after.version >= V10 && context.ledger.has_taken_over() {
        after.took_over_in = context.ledger.recovery().map(|row| row.began);
    }
}

/// Adds the changes that correct the addresses which versions 1 to 4 should not have accepted.
pub(super) fn repair_addresses(context: &Context, to: ClusterVersion, changes: &mut Vec<Change>) {
    if context.ledger.version() < V5 && to >= V5 {
        mapped::repair_mapped_addresses(context, changes);
        exclude_cloud_reserved(context, changes);
    }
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
