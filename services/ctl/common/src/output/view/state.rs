//! Lists the states that an address can be in, with the names and the order used for display.

use berth_proto::v1;

/// Returns the name of every address state with its count, including the states whose count is
/// zero.
pub fn named_counts(counts: &v1::StateCounts) -> [(&'static str, &str); 11] {
    [
        ("free", &counts.free),
        ("reserved", &counts.reserved),
        ("idle", &counts.idle),
        ("bound", &counts.bound),
        ("cooling", &counts.cooling),
        ("releasing", &counts.releasing),
        ("held", &counts.held),
        ("disputed", &counts.disputed),
        ("quarantined", &counts.quarantined),
        ("foreign", &counts.foreign),
        ("excluded", &counts.excluded),
    ]
}
