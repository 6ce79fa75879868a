//! How long a user waits when a static pod goes to another node.

use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section, median};

use crate::moves::{Moved, Way, moved};

const AFTER_PROOF: &str = "after the proof";
const PHASES: [&str; 7] = [
    "outage",
    "proof",
    "cloud",
    "the cloud's own",
    "bind",
    "announce",
    AFTER_PROOF,
];
/// The median of fewer moves says too little.
const TIMES_JUDGED: u32 = 3;

pub fn measure(ways: &[Way], times: u32) -> Section {
    let mut all = Vec::new();
    for way in ways {
        for time in 1..=times {
            eprintln!("  {}, {time} of {times}", name(*way));
            all.push(moved(*way));
        }
    }
    summarise(&all).judged_if(times >= TIMES_JUDGED).note(format!(
        "From the old pod's last answer to the new one's first; a host outside asks every 10 ms. Medians of {times}. Real berthd, \
         berth-agent and berth-cni under Debian's bridge plugin, in network namespaces on one link. Proof: until the servers knew that \
         the old pod was gone; that includes an administrator's own time, or the silent last quarter of a shortened session. Cloud: \
         until the address stood on the new node. The cloud's own is what the simulator takes to detach and attach, and is not counted \
         after the proof. Bind: until the address was the new pod's. Announce: until the host reached it there."
    ))
}

fn summarise(all: &[Moved]) -> Section {
    let rows = all
        .chunk_by(|moved, other| moved.way == other.way)
        .map(|moves| {
            let values =
                (0..PHASES.len()).map(|at| median(moves.iter().map(|moved| phases_ms(moved)[at])));
            Row::new(name(moves[0].way), "ms", PHASES, values).target_of(AFTER_PROOF, AtMost(300.0))
        });
    let faults = all
        .iter()
        .filter(|moved| !moved.holds())
        .map(|moved| format!("a move went wrong: {moved:?}"));
    Section::new("A static pod goes to another node", rows).with_faults(faults)
}

fn phases_ms(moved: &Moved) -> [f64; 7] {
    let split = moved.split;
    let own_ms = moved.clouds_own_ms as f64;
    [
        split.outage_ms,
        split.proof_ms,
        split.cloud_ms,
        own_ms,
        split.bind_ms,
        split.announce_ms,
        split.outage_ms - split.proof_ms - own_ms,
    ]
}

fn name(way: Way) -> &'static str {
    match way {
        Way::Deleted => "manual: deleted by its node",
        Way::Confirmed => "manual: node confirmed dead",
        Way::Lease => "lease: agent dead",
        Way::SharedEni => "cloud, shared ENIs: deleted",
        Way::ExclusiveEni => "cloud, own ENIs: deleted",
    }
}

#[cfg(test)]
mod tests {
    use super::{AFTER_PROOF, Moved, Way, summarise};
    use crate::moves::Split;

    /// Promise: the time after the proof is judged without the cloud's own, and only a doubled address is a fault (negative control).
    #[test]
    fn the_time_after_the_proof_is_judged() {
        let mut moves = [2_400.0, 2_200.0, 2_300.0].map(|outage_ms| Moved {
            way: Way::ExclusiveEni,
            split: Split {
                outage_ms,
                proof_ms: 100.0,
                cloud_ms: 2_050.0,
                bind_ms: 5.0,
                announce_ms: 20.0,
            },
            clouds_own_ms: 2_000,
            is_kept: true,
            doubled: 0,
        });
        let good = summarise(&moves);
        assert_eq!(good.rows[0].value(AFTER_PROOF), Some(200.0));
        assert!(good.faults.is_empty());
        moves[1].doubled = 1;
        assert_eq!(summarise(&moves).faults.len(), 1);
    }
}
