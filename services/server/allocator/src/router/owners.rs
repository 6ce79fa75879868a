//! Records a pod's owners in its allocation, if the allocation was made before the operator
//! reported the pod. That happens when the ADD is faster than the operator, during an outage, or in
//! a recovery.

use berth_domain::command::NoteOwners;
use berth_domain::row::Allocation;
use berth_domain::workload::WorkloadKind;
use berthd_facts::Facts;
use berthd_replica::history::holdings::is_misleading;

/// The maximum number of owner updates that one scan proposes. After an upgrade, every pod may need
/// such an update, and without a limit these would delay ADDs.
pub(super) const NOTES_PER_SCAN: usize = 128;

/// Returns the command that records a pod's owners in its allocation, or `None` if that is not
/// needed. Each command costs a log entry. So a pod with a dynamic address is skipped if its owners
/// can be inferred from its name.
pub(super) fn late_note(row: &Allocation, facts: &Facts) -> Option<NoteOwners> {
    // If owners are already recorded, check them again in only two cases:
    // - The pod belongs to a Job. The Job's CronJob may be reported after the pod.
    // - The pod has a static address. An earlier release may have recorded its owner without the
    //   API group.
    if row.claim.is_none()
        && row
            .owners
            .as_ref()
            .is_some_and(|known| WorkloadKind::of(known.as_str()) != Some(WorkloadKind::Job))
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
