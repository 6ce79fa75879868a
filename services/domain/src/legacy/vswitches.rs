//! Old rules for vSwitches, and for the references between rows.

use crate::command::Command;
use crate::ledger::Ledger;
use crate::outcome::Refusal;
use crate::row::{Reservation, VSwitch};
use crate::version::{ClusterVersion, V6, V11, V12};
use std::sync::Arc;

/// The maximum number of reservations in a vSwitch before cluster version 6.
const RESERVATIONS_MAX: usize = 128;

old_rules! {
    /// An address that was used outside Berth prevented the deletion of its vSwitch.
    keeps_vswitch_for_foreign_addresses before V4;
    /// Warm addresses prevented a vSwitch from shrinking or being deleted.
    keeps_vswitch_for_warm_addresses before V5;
    /// Pods could get the IPv6 addresses that a VPC reserves for itself.
    assigns_cloud_reserved_addresses before V5;
    /// A vSwitch's new CIDR always had to contain the old one, or lie within it.
    never_moves_vswitches before V9;
    /// Only the references of pools, PodNetworking rules, claim templates and nodes were checked,
    /// and the addresses of inconsistent rows were not quarantined.
    checks_only_references_of_settings before V10;
}

/// Returns true if a vSwitch's row does not store whether the vSwitch serves pods that do not
/// request it. [`is_inferred_opt_in`] then gives the answer.
pub(crate) fn infers_auto_assign(version: ClusterVersion) -> bool {
    version < V11
}

/// Returns true if the vSwitch's addresses are announced, and another vSwitch of `zone` is more
/// likely to be the main pod network.
pub(crate) fn is_inferred_opt_in<'a>(
    row: &VSwitch,
    zone: impl IntoIterator<Item = &'a Arc<VSwitch>>,
) -> bool {
    row.outside.is_announced() && zone.into_iter().any(|other| row.is_outranked_by(other))
}

/// Returns true if this command raises the cluster to a version that stores auto-assignment. It
/// must then store the values that were inferred until now.
pub(crate) fn stores_inferred_auto_assign(ledger: &Ledger, command: &Command) -> bool {
    infers_auto_assign(ledger.version())
        && matches!(command, Command::SetClusterVersion(set) if !infers_auto_assign(set.to))
}

/// Before cluster version 6, refuses more than [`RESERVATIONS_MAX`] reservations.
pub(crate) fn check_few_reservations(ledger: &Ledger, all: &[Reservation]) -> Result<(), Refusal> {
    if ledger.version() >= V6 || all.len() <= RESERVATIONS_MAX {
        return Ok(());
    }
    Err(Refusal::Invalid {
        field: "reservations",
        reason: format!(
            "a vSwitch can have at most {RESERVATIONS_MAX} reservations before cluster version 6; upgrade all servers, or remove some"
        ),
    })
}

/// Before cluster version 12, refuses to give a vSwitch a second IP family.
pub(crate) fn check_may_add_family(ledger: &Ledger) -> Result<(), Refusal> {
    let current = ledger.version();
    if current >= V12 {
        return Ok(());
    }
    Err(Refusal::VersionTooLow {
        command: "adding an IP family to a vSwitch",
        needed: V12,
        current,
    })
}
