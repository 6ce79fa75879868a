//! Raises the cluster version. The ledger cannot check that every server supports the new version,
//! so the leader has already done that.

mod legacy;

use super::{Context, Decided, Decision};
use crate::command::SetClusterVersion;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Change, Cluster};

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
    if context.ledger.revision().0 == 0 && !legacy::omits_founding_time(to) {
        after.founded_wall_ms = context.wall_ms;
    }
    legacy::store_inferred_take_over(context, &mut after);
    let mut changes = vec![Change::Cluster { before, after }];
    legacy::repair_addresses(context, to, &mut changes);
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

#[cfg(test)]
mod tests;
