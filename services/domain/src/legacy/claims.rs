//! Old rules for claims and claim templates.

use crate::ledger::Ledger;
use crate::outcome::Refusal;
use crate::row::{AddressState, Claim};
use crate::version::{ClusterVersion, V4, V7, V10, V11};

old_rules! {
    /// A new claim could not take over a running pod's addresses.
    refuses_claims_for_running_pods before V5;
    /// Two templates could not select the same pods, even with different vSwitches.
    allows_one_template_per_workload before V6;
    /// A new claim could not take over the imported address of a virtual machine.
    refuses_claims_for_imported_machines before V7;
    /// A claim did not record the network in which its pod had used it.
    omits_last_use before V7;
    /// A claim did not record its life cycle, and a transfer did not restart it.
    omits_life_cycle before V8;
    /// A claim did not record that a person had chosen its address.
    omits_explicit_mark before V8;
    /// A release policy's `delete-claim` was applied even if the policy no longer allowed it.
    trusts_fired_policy before V8;
    /// A claim with security groups could not take over a running pod's addresses.
    refuses_groups_for_running_pods before V8;
    /// A claim did not record the time of the ADD that created it.
    omits_time_of_first_add before V9;
    /// A new claim could not take a warm address while that address stayed on its ENI.
    refuses_claims_for_warm_addresses before V9;
    /// A template's workload could never be changed.
    fixes_template_workload before V9;
}

/// Returns true if all interfaces of a pod map to the same claim name.
pub(crate) fn has_one_claim_per_pod(version: ClusterVersion) -> bool {
    version < V4
}

/// Returns true if a claim such as "db-0@net1" is only for the interface "net1", whichever network
/// that interface belongs to.
pub(crate) fn ties_claims_to_interface_names(version: ClusterVersion) -> bool {
    version < V7
}

/// Returns true if a claim of a template or with a key does not record its last pod's name.
pub(crate) fn omits_last_pod(version: ClusterVersion) -> bool {
    version < V10
}

/// Before cluster version 11, refuses to move a claim to another zone while a cloud job has its old
/// addresses. The old pod may use them until the cloud has removed them from its ENI.
pub(crate) fn check_not_moving(ledger: &Ledger, claim: &Claim) -> Result<(), Refusal> {
    if ledger.version() >= V11 {
        return Ok(());
    }
    let job_of = |at| match ledger.address_state(at) {
        Some(AddressState::Reserved { job, .. } | AddressState::Releasing { job, .. }) => Some(job),
        _ => None,
    };
    match claim.addresses.iter().find_map(|at| job_of(*at)) {
        None => Ok(()),
        Some(job) => Err(Refusal::HeldByLiveHolder {
            claim: claim.name.clone(),
            holder: format!("its previous pod, until cloud job {job} has moved the address"),
            settled_at_ms: None,
        }),
    }
}
