//! A server with many live allocations is ended and started again: from exec to serving.

use std::time::Duration;

use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section};
use rustix::process::Signal;
use rustix::time::{ClockId, clock_gettime};

use super::reports::{MIB, Ready};
use super::settings::LIVE_JUDGED;
use super::{Bench, berth};
use crate::error::Result;

/// A server that does not end, or does not come back, within this is broken.
const LIMIT: Duration = Duration::from_secs(5 * 60);
/// The whole process at its peak, per live allocation.
const ALLOCATION_BYTES: f64 = 900.0;
const ENDS: [&str; 2] = ["after an orderly end", "after kill -9"];

#[derive(Default)]
struct Restart {
    end_seconds: f64,
    ready_seconds: f64,
    bound: u64,
    peak_bytes: f64,
}

/// Fills one replica by ADDs, and restarts it each way.
pub(super) fn measure(bench: &Bench<'_>) -> Result<Section> {
    let live = bench.settings.live;
    let (mut servers, all) = berth::start(bench, 1, None)?;
    let server = &all[0];
    let filled = bench.load.fill(&mut servers, live)?;
    let per_allocation =
        |name, bytes: u64| Row::single(name, "bytes per allocation", bytes as f64 / live as f64);
    let footprint = [
        Row::single("filling", "ADDs/s", filled.per_second),
        per_allocation("memory when filled", servers.resident_bytes()),
        per_allocation("peak while filling", servers.resident_peak_bytes())
            .target(AtMost(ALLOCATION_BYTES)),
        per_allocation("history", servers.stored_bytes(&server.name, "events"))
            .target(AtMost(200.0)),
    ];
    let mut restarts = Vec::new();
    for signal in [Signal::TERM, Signal::KILL] {
        let ending = now_ns();
        servers.end(signal, LIMIT, bench.interrupt)?;
        let end_seconds = (now_ns() - ending) as f64 / 1e9;
        // Before the server, so that its own start is not counted.
        let waiting = bench.load.ready(&server.endpoint())?;
        let begun = now_ns();
        berth::launch(bench, &mut servers, server, ["--dev"])?;
        let ready: Ready = waiting.report(&mut servers)?;
        restarts.push(Restart {
            end_seconds,
            ready_seconds: ready.serving_at_ns.saturating_sub(begun) as f64 / 1e9,
            bound: ready.bound,
            peak_bytes: servers.resident_peak_bytes() as f64,
        });
    }
    let mut section = summarise(live, &restarts).note(format!(
        "One replica, filled by ADDs of {} nodes. Ready: from exec until gRPC health of berth.v1.Allocator says SERVING. Its files are \
         in the page cache.",
        filled.nodes
    ));
    section.rows.extend(footprint);
    Ok(section
        .with_faults(filled.fault(live))
        .judged_if(live >= LIVE_JUDGED))
}

fn summarise(live: u64, restarts: &[Restart]) -> Section {
    let row = |name, unit, read: &dyn Fn(&Restart) -> f64| {
        Row::new(name, unit, ENDS, restarts.iter().map(read))
    };
    let rows = [
        row("end", "s", &|restart| restart.end_seconds),
        row("ready", "s", &|restart| restart.ready_seconds).target(AtMost(3.0)),
        row("addresses bound", "", &|restart| restart.bound as f64),
        row("peak", "MiB", &|restart| restart.peak_bytes / MIB),
        row("peak", "bytes per allocation", &|restart| {
            restart.peak_bytes / live as f64
        })
        .target_of(ENDS[0], AtMost(ALLOCATION_BYTES)),
    ];
    let losses = restarts
        .iter()
        .zip(ENDS)
        .filter(|(restart, _)| restart.bound != live)
        .map(|(restart, end)| format!("{end}, {} addresses are bound, not {live}", restart.bound));
    Section::new(format!("Restart with {live} live allocations"), rows).with_faults(losses)
}

/// On the clock that all processes of the machine share.
pub(super) fn now_ns() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    (now.tv_sec as u64) * 1_000_000_000 + now.tv_nsec as u64
}

#[cfg(test)]
mod tests {
    use super::{Restart, summarise};

    /// Promise: an allocation that did not come back is seen; when all did, nothing is (negative control).
    #[test]
    fn a_loss_is_seen() {
        let restarts = [1_000, 999].map(|bound| Restart {
            bound,
            ..Restart::default()
        });
        assert_eq!(
            summarise(1_000, &restarts).faults,
            ["after kill -9, 999 addresses are bound, not 1000"]
        );
    }
}
