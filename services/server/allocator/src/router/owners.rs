//! Adds the owners to allocations that were made before the operator reported their pods. That
//! happens if the ADD was faster than the operator, during an outage, or in a recovery.

use berth_domain::command::NoteOwners;
use berth_domain::row::Allocation;
use berthd_facts::Facts;
use berthd_replica::history::holdings::is_misleading;

/// The maximum number of owner updates that one scan proposes. The limit keeps updates for all pods
/// of an upgraded cluster from delaying ADDs.
pub(super) const NOTES_PER_LOOK: usize = 128;

/// Returns the command that records a pod's owners in its allocation, if that is needed. Each
/// command costs a log entry, so a pod with a dynamic address is skipped if its owners can be
/// inferred from its name.
pub(super) fn late_note(row: &Allocation, facts: &Facts) -> Option<NoteOwners> {
    // Recheck recorded owners only for Jobs and static addresses. A Job's CronJob may be reported
    // after its pod, and an earlier release may have recorded a static pod's owner without its API
    // group.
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
