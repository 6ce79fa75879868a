//! `berth-cni` as the main plugin on a shared ENI, beside `ptp` and `bridge` with `host-local`; and its overlay, beside plain VXLAN.

use serde_json::Value;

use super::figures::{Figure, at_most};
use super::page::{Section, Table};

/// About how long it takes.
pub const SECONDS: u32 = 55;

/// Berth's figure divided by that of ptp (1) or bridge (2).
pub fn ratio(report: &Value, key: &str, peer: usize) -> Option<f64> {
    Some(report[key][0].as_f64()? / report[key][peer].as_f64()?)
}

pub fn section(report: &Value) -> Section {
    let section = Section {
        title: "The main plugin, on a shared ENI".into(),
        table: None,
        notes: Vec::new(),
    };
    if let Some(reason) = report["missing"].as_str() {
        return section.note(format!("Not measured: {reason}."));
    }
    let row = |(key, name): (&str, &str)| {
        let numbers = (0..3).map(|at| {
            report[key][at]
                .as_f64()
                .map(|number| format!("{number:.2}"))
                .unwrap_or_default()
        });
        std::iter::once(name.to_owned()).chain(numbers).collect()
    };
    let rows = [
        ("add_ms", "ADD, whole process, ms"),
        ("gigabits_per_s", "TCP to a host outside, Gbit/s"),
        ("round_trip_us", "round trip to it, µs"),
    ];
    let table = Table {
        head: ["", "berth-cni", "ptp", "bridge"].map(str::to_owned).into(),
        rows: rows.map(row).into(),
    };
    Section {
        table: Some(table),
        ..section
    }
    .note(
        "Medians of alternating rounds over IPv4, with 30 pods on each node of the simulated VPC."
            .to_owned(),
    )
}

/// What the overlay may cost, as a multiple of a plain VXLAN device.
const OVERLAY_COST_MAX: f64 = 1.1;

pub fn overlay_figures(report: &Value) -> Vec<Figure> {
    let figure = |(key, name): (&str, &str)| {
        let what = format!("overlay: {name}, to plain VXLAN");
        Some(at_most(
            what,
            ratio(&report["overlay"], key, 1)?,
            OVERLAY_COST_MAX,
        ))
    };
    let all = [
        ("round_trip_us", "round trip"),
        ("bulk_us", "time per byte"),
    ];
    all.into_iter().filter_map(figure).collect()
}

/// None if the part did not run.
pub fn overlay_section(report: &Value) -> Option<Section> {
    let (overlay, section) = (
        report.get("overlay")?,
        Section {
            title: "The overlay".into(),
            table: None,
            notes: Vec::new(),
        },
    );
    if overlay.is_null() {
        return Some(section.note("Not measured: the kernel has no VXLAN.".to_owned()));
    }
    let row = |(key, name): (&str, &str)| {
        let numbers = (0..3).filter_map(|at| Some(format!("{:.1}", overlay[key][at].as_f64()?)));
        std::iter::once(name.to_owned()).chain(numbers).collect()
    };
    let rows = [
        ("round_trip_us", "round trip, µs"),
        ("bulk_us", "60 kB there and back, µs"),
    ];
    let table = Some(Table {
        head: ["", "Berth", "plain VXLAN", "as Flannel"]
            .map(str::to_owned)
            .into(),
        rows: rows.map(row).into(),
    });
    let note = "Medians of alternating rounds of TCP over IPv4, between pods of two nodes behind a router. One thread has both ends.";
    Some(Section { table, ..section }.note(note.to_owned()))
}
