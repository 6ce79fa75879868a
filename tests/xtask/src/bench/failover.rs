//! Three replicas whose leader is killed, and asked to hand over, again and again under a few callers.

use std::time::Duration;

use berth_testkit_core::berthd::member_flags;
use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section, percentile};
use rustix::process::Signal;
use serde::Deserialize;

use super::reports::Failures;
use super::settings::FAILOVERS_JUDGED;
use super::{Bench, berth};
use crate::error::Result;

/// A killed process is gone long before.
const GONE_WITHIN: Duration = Duration::from_secs(10);
const KILLED: &str = "kill -9 of the leader";
const ASKED: &str = "hand-over on request";

#[derive(Debug, Default, Deserialize)]
struct Report {
    cycles: Vec<Cycle>,
    failed: Failures,
    duplicates: u64,
}

#[derive(Debug, Deserialize)]
struct Cycle {
    wait_ms: f64,
}

/// Kills the leader and starts it again, cycle by cycle; then asks for as many hand-overs.
pub(super) fn measure(bench: &Bench<'_>) -> Result<Section> {
    let cycles = bench.settings.failovers;
    let (mut servers, all) = berth::start(bench, 3, None)?;
    let mut killed = Vec::new();
    for cycle in 1..=cycles {
        let victims = servers.processes();
        let report: Report = bench.load.hand_over(&mut servers, 1, &victims)?;
        let wait = report.cycles.first().map(|cycle| cycle.wait_ms);
        bench.progress.say(&format!(
            "  kill -9 {cycle} of {cycles}: next ADD after {:.0} ms",
            wait.unwrap_or(f64::NAN)
        ));
        let gone = servers.forget_ended(GONE_WITHIN, bench.interrupt)?;
        for server in all.iter().filter(|server| gone.contains(&server.name)) {
            berth::launch(bench, &mut servers, server, member_flags(&all))?;
        }
        killed.push(report);
    }
    let asked = bench.load.hand_over(&mut servers, cycles, &[])?;
    servers.end(Signal::TERM, GONE_WITHIN, bench.interrupt)?;
    Ok(summarise(&killed, &[asked]).judged_if(cycles >= FAILOVERS_JUDGED))
}

fn summarise(killed: &[Report], asked: &[Report]) -> Section {
    let waits = [killed, asked].map(|reports| {
        Vec::from_iter(
            reports
                .iter()
                .flat_map(|report| &report.cycles)
                .map(|cycle| cycle.wait_ms),
        )
    });
    let row = |name, percent| {
        Row::new(
            name,
            "ms",
            [KILLED, ASKED],
            waits.clone().map(|waits| percentile(waits, percent)),
        )
    };
    let rows = [
        Row::new(
            "times",
            "",
            [KILLED, ASKED],
            waits.iter().map(|waits| waits.len() as f64),
        ),
        row("p50", 50),
        row("p90", 90),
        row("p99", 99)
            .target_of(KILLED, AtMost(1_500.0))
            .target_of(ASKED, AtMost(200.0)),
        row("longest", 100),
    ];
    let faults = killed
        .iter()
        .chain(asked)
        .filter(|report| !report.failed.is_empty() || report.duplicates > 0)
        .map(|report| format!("a change of the leader went wrong: {report:?}"));
    let section = Section::new("Change of the leader, three replicas", rows);
    section.with_faults(faults).note(
        "Four callers with an ADD each under way, repeated by the client within its deadline. Killed: from the signal \
         to the next ADD that succeeded. On request: the slowest ADD around it. Timers as shipped.",
    )
}

#[cfg(test)]
mod tests {
    use super::{Cycle, Report, summarise};

    /// Promise: each way has its own target. A failed ADD or a doubled address is a fault; without one there is none (negative control).
    #[test]
    fn what_went_wrong_is_seen() {
        let report = || Report {
            cycles: vec![Cycle { wait_ms: 900.0 }],
            ..Report::default()
        };
        let mut killed = [report()];
        let mut asked = [report()];
        assert_eq!(summarise(&killed, &asked).verdicts(), [true, false]);
        assert!(summarise(&killed, &asked).faults.is_empty());
        killed[0].duplicates = 1;
        asked[0].failed.insert("late".into(), 1);
        assert_eq!(summarise(&killed, &asked).faults.len(), 2);
    }
}
