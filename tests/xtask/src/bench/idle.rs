//! What three replicas cost while nobody calls.

use std::time::{Duration, Instant};

use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section};

use super::reports::Ready;
use super::{Bench, berth};
use crate::error::Result;

pub const SECONDS: u32 = 5;

/// The highest memory and processor share among the replicas.
pub(super) fn measure(bench: &Bench<'_>) -> Result<Section> {
    let (mut servers, all) = berth::start(bench, 3, None)?;
    for server in &all {
        bench
            .load
            .ready(&server.endpoint())?
            .report::<Ready>(&mut servers)?;
    }
    let (before, begun) = (servers.cpu_ns(), Instant::now());
    let watched = Duration::from_secs(SECONDS.into());
    bench.interrupt.wait_for("idle servers", 2 * watched, || {
        (begun.elapsed() >= watched).then_some(())
    })?;
    let spent = servers
        .cpu_ns()
        .into_iter()
        .zip(before)
        .map(|(now, before)| now.saturating_sub(before));
    let cpu_percent = 100.0 * spent.max().unwrap_or(0) as f64 / begun.elapsed().as_nanos() as f64;
    let rows = [
        Row::single("the largest", "MB", servers.resident_bytes() as f64 / 1e6)
            .target(AtMost(40.0)),
        Row::single("the busiest", "% of a core", cpu_percent).target(AtMost(0.5)),
    ];
    Ok(Section::new("Three idle replicas", rows))
}
