//! berth-cni and host-local as whole processes, from an empty range to a full one.

use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section};
use serde::Deserialize;

use super::reports::{Failures, Latency};
use super::{Bench, berth, machine};
use crate::build::PLUGIN;
use crate::error::Result;

/// The p50 of a full vSwitch to that of an empty one. Less than this is noise.
const FLAT_MAX: f64 = 1.5;

#[derive(Deserialize)]
struct Report {
    addresses: u64,
    levels: Vec<Level>,
    missing: Vec<String>,
}

#[derive(Deserialize)]
struct Level {
    level: String,
    plugins: Vec<Plugin>,
}

#[derive(Default, Deserialize)]
struct Plugin {
    name: String,
    add: Latency,
    del: Latency,
    failed: Failures,
    resident_bytes: f64,
    cpu_us: f64,
}

pub(super) fn measure(bench: &Bench<'_>) -> Result<Section> {
    let (servers, _) = berth::start(bench, 1, None)?;
    let report: Report = bench.load.plugins(servers, bench.data)?;
    let package = ["-W", "-f", "${Version}", "containernetworking-plugins"];
    let mut section = summarise(&report.levels).note(format!(
        "From exec to exit, one call at a time, in a vSwitch or range of {} addresses; the plugins take turns. Berth's server is one \
         replica, and each ADD and DEL of berth-cni is durable when it ends; host-local {} writes a file and does not sync it. Processor \
         time and peak memory are those of the plugin's own process.",
        report.addresses, machine::said("dpkg-query", &package)
    ));
    section.notes.extend(
        report
            .missing
            .iter()
            .map(|what| format!("Missing: {what}.")),
    );
    Ok(section)
}

fn summarise(levels: &[Level]) -> Section {
    let names = levels.iter().take(1).flat_map(|level| &level.plugins);
    let mut section = Section::new(
        "CNI plugins, whole process",
        names.flat_map(|plugin| rows(levels, &plugin.name)),
    );
    for Level { level, plugins } in levels {
        for Plugin { name, failed, .. } in plugins {
            section.faults.extend(
                failed
                    .iter()
                    .map(|(why, count)| format!("{name}, {level} in use: {count} failed: {why}")),
            );
        }
    }
    section
}

fn rows(levels: &[Level], name: &str) -> [Row; 7] {
    let cases = Vec::from_iter(levels.iter().map(|level| format!("{} in use", level.level)));
    let row = |what, unit, read: fn(&Plugin) -> f64| {
        let values = levels.iter().map(|level| {
            level
                .plugins
                .iter()
                .find(|plugin| plugin.name == name)
                .map_or(f64::NAN, read)
        });
        Row::new(format!("{name} {what}"), unit, &cases, values)
    };
    let mut add = row("ADD p50", "ms", |plugin| plugin.add.p50_us / 1e3);
    let mut memory = row("memory", "MB", |plugin| plugin.resident_bytes / 1e6);
    if name == PLUGIN {
        add = add
            .target(AtMost(5.0))
            .ratio(&cases[cases.len() - 1], &cases[0], AtMost(FLAT_MAX));
        memory = memory.target(AtMost(6.0));
    }
    [
        row("ADDs", "", |plugin| plugin.add.count),
        add,
        row("ADD p99", "ms", |plugin| plugin.add.p99_us / 1e3),
        row("DEL p50", "ms", |plugin| plugin.del.p50_us / 1e3),
        row("DEL p99", "ms", |plugin| plugin.del.p99_us / 1e3),
        row("processor time", "ms", |plugin| plugin.cpu_us / 1e3),
        memory,
    ]
}

#[cfg(test)]
mod tests {
    use super::{Level, Plugin, summarise};

    /// Promise: a refused call is a fault; without one there is none (negative control).
    #[test]
    fn a_refused_call_is_seen() {
        let mut levels = [Level {
            level: "0".into(),
            plugins: vec![Plugin::default()],
        }];
        assert!(summarise(&levels).faults.is_empty());
        levels[0].plugins[0].failed.insert("no".into(), 2);
        assert_eq!(summarise(&levels).faults.len(), 1);
    }
}
