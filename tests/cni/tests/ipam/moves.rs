//! A static pod that goes to another node, as a host outside feels it; the bench measures the other ways too.

use berth_cni_tests::moves::{Way, moved};

/// Promise: the new pod has the old one's address, no packet is answered by both, and the time between them is accounted for.
#[test]
fn a_move_has_one_voice_at_a_time() {
    for way in [Way::Deleted, Way::Confirmed] {
        let moved = moved(way);
        assert!(moved.holds(), "{moved:?}");
        let split = moved.split;
        let parts = [
            split.proof_ms,
            split.cloud_ms,
            split.bind_ms,
            split.announce_ms,
        ];
        let sum: f64 = parts.iter().sum();
        assert!((sum - split.outage_ms).abs() < 0.001, "{moved:?}");
        assert!(split.outage_ms > 0.0, "{moved:?}");
    }
}
