//! Pods come and go, and static ones move, on one replica and on three.

use berth_testkit_core::measurement::Section;

use super::reports::{Latency, Run};
use super::systems::Step;
use super::{Bench, berth};
use crate::error::Result;

pub(super) fn measure(bench: &Bench<'_>) -> Result<Section> {
    let run = bench.load.churn(berth::start(bench, 1, None)?.0)?;
    let three = bench.load.churn(berth::start(bench, 3, None)?.0)?;
    let step = Step([
        run.rounds.iter().collect(),
        three.rounds.iter().collect(),
        Vec::new(),
    ]);
    let mut rows = Vec::new();
    for request in run.rounds.iter().flat_map(|round| round.latency.keys()) {
        let quantile = |name, read: fn(&Latency) -> f64| {
            step.row(&format!("{request} {name}"), "ms", |round| {
                round.latency.get(request).map_or(f64::NAN, read) / 1e3
            })
        };
        rows.extend([
            step.row(request, "1/s", |round| {
                round
                    .latency
                    .get(request)
                    .map_or(0.0, |latency| latency.count / round.seconds)
            }),
            quantile("p50", |latency| latency.p50_us),
            quantile("p99", |latency| latency.p99_us),
            quantile("p99.9", |latency| latency.p999_us),
        ]);
    }
    rows.extend(step.costs());
    Ok(Section::new("Churn", rows)
        .note(format!("One replica: {}.", counts(&run)))
        .note(format!("Three replicas: {}.", counts(&three)))
        .with_faults([run.faults(), three.faults()].concat()))
}

fn counts(run: &Run) -> String {
    let Some(counts) = &run.correctness else {
        return "nothing was counted".to_owned();
    };
    format!(
        "{} allocations, {} releases, duplicates {}, statics kept {}/{}, lost {}, left over {}",
        counts.allocations,
        counts.releases,
        counts.duplicates + counts.audit.listed_twice,
        counts.statics_kept,
        counts.statics_recreated,
        counts.audit.lost,
        counts.audit.left_over,
    )
}
