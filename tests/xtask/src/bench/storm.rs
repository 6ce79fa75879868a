//! Ten of fifty nodes die at once under three replicas, and two hundred static pods start elsewhere.

use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section, median};
use serde::Deserialize;

use super::reports::{Correctness, Failures, Latency};
use super::{Bench, berth};
use crate::error::Result;

/// How the nodes are declared dead.
const WORDS: [&str; 2] = ["removed", "out-of-service"];

#[derive(Debug, Default, Deserialize)]
struct Storm {
    /// All, and those that died.
    nodes: [u32; 2],
    /// All, and those that moved.
    pods: [u64; 2],
    proof_to_bind: Latency,
    failed: Failures,
    correctness: Correctness,
    history_faults: Vec<String>,
}

/// Each word, round by round, on a cluster of its own.
pub(super) fn measure(bench: &Bench<'_>) -> Result<Section> {
    let mut storms: [Vec<Storm>; 2] = Default::default();
    for _ in 0..bench.settings.rounds {
        for (word, storms) in WORDS.into_iter().zip(&mut storms) {
            let (mut servers, _) = berth::start(bench, 3, None)?;
            storms.push(bench.load.storm(&mut servers, word)?);
        }
    }
    let ms = |name, read: fn(&Latency) -> f64| {
        Row::new(
            name,
            "ms",
            WORDS,
            storms
                .iter()
                .map(|storms| median(storms.iter().map(|storm| read(&storm.proof_to_bind) / 1e3))),
        )
    };
    let total = |name, read: fn(&Storm) -> u64| {
        Row::new(
            name,
            "",
            WORDS,
            storms
                .iter()
                .map(|storms| storms.iter().map(read).sum::<u64>() as f64),
        )
    };
    let longest = storms.iter().map(|storms| {
        storms
            .iter()
            .map(|storm| storm.proof_to_bind.max_us / 1e3)
            .fold(0.0, f64::max)
    });
    let rows = [
        ms("p50", |latency| latency.p50_us),
        ms("p99", |latency| latency.p99_us).target(AtMost(200.0)),
        Row::new("longest", "ms", WORDS, longest),
        total("pods moved", |storm| storm.pods[1]),
        total("addresses kept", |storm| storm.correctness.statics_kept),
        total("addresses doubled", |storm| storm.correctness.duplicates),
    ];
    let Storm { nodes, pods, .. } = &storms[0][0];
    let title = format!(
        "Storm: {} of {} nodes die at once, {} of {} static pods go to others",
        nodes[1], nodes[0], pods[1], pods[0]
    );
    let faults = storms.iter().flatten().filter_map(Storm::fault);
    Ok(Section::new(title, rows).with_faults(faults).note(format!(
        "An administrator runs `node remove --confirmed-dead`, or Kubernetes reports the nodes out of service. Three replicas without a \
         cloud; the load tester plays the nodes, each on a connection of its own. All new pods ask beforehand. Timed from that call to \
         each pod's address, which is durable then: medians of {} round(s). Addresses are counted by the clients' records, the ledger's \
         list at the end, and the history.",
        bench.settings.rounds
    )))
}

impl Storm {
    fn fault(&self) -> Option<String> {
        let is_good = self.correctness.holds
            && self.correctness.statics_kept == self.pods[1]
            && self.history_faults.is_empty()
            && self.failed.is_empty();
        (!is_good).then(|| format!("a storm went wrong: {self:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::Storm;

    /// Promise: an address that was not kept, a failed ADD and a wrong history are seen; a good storm has no fault (negative control).
    #[test]
    fn what_went_wrong_is_seen() {
        let is_seen = |spoil: fn(&mut Storm)| {
            let mut storm = Storm::default();
            storm.correctness.holds = true;
            spoil(&mut storm);
            storm.fault().is_some()
        };
        assert!(!is_seen(|_| {}));
        assert!(is_seen(|storm| storm.correctness.holds = false));
        assert!(is_seen(|storm| storm.pods[1] = 1));
        assert!(is_seen(|storm| storm.failed = [("late".into(), 1)].into()));
        assert!(is_seen(|storm| storm.history_faults.push("nobody".into())));
    }
}
