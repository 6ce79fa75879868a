//! Old rules for what the log, snapshots and the history store. They affect the hashes.

use crate::version::{ClusterVersion, V1, V5};

old_rules! {
    /// The wall time never decreased. If a leader's clock was briefly ahead, the wall time stayed
    /// wrong until real time caught up.
    never_sets_wall_time_back before V5;
    /// A snapshot had separate records for an allocation and each of its addresses.
    never_merges_records before V5;
    /// A snapshot had one record for a vSwitch, however large its row was.
    never_splits_vswitch_records before V6;
    /// An event stored the whole egress claim, even if only its port blocks had changed.
    stores_whole_egress_claims before V12;
    /// An event stored all reservations of a vSwitch, even the unchanged ones.
    stores_unchanged_reservations before V12;
}

/// Returns true for the first cluster version, which neither log entries nor snapshots record.
pub(crate) fn omits_version(version: ClusterVersion) -> bool {
    version <= V1
}

/// Returns the snapshot format of a cluster version up to 5. Each of those versions had a format of
/// its own, with the same number.
pub(crate) fn state_version(version: ClusterVersion) -> Option<u32> {
    (V1..=V5).contains(&version).then_some(version.0)
}
