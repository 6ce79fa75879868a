//! Finds the owners of pods that were bound before their facts came: ahead of the operator, in an outage, or by a recovery.

use berth_domain::command::NoteOwners;
use berth_domain::row::Allocation;
use berthd_facts::Facts;
use berthd_replica::history::holdings::is_misleading;

/// One look proposes so many, so that the pods of an upgraded cluster delay no ADD.
pub(super) const NOTES_PER_LOOK: usize = 128;

/// A note costs a log entry, so a dynamic pod whose name tells its owners gets none.
pub(super) fn late_note(row: &Allocation, facts: &Facts) -> Option<NoteOwners> {
    // A Job's CronJob may be reported after its pod. A static pod may have been bound by a release that dropped the API group.
    if row.claim.is_none()
        && row
            .owners
            .as_ref()
            .is_some_and(|known| !known.as_str().starts_with("Job/"))
    {
        return None;
    }
    let owners = facts.owners(&row.key.cluster, &row.pod)?;
    let is_needed = match &row.owners {
        Some(known) => *known != owners,
        None => row.claim.is_some() || is_misleading(row.pod.name.as_str(), &owners),
    };
    is_needed.then(|| NoteOwners {
        key: row.key.clone(),
        generation: row.generation,
        owners,
    })
}
