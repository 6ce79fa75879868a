//! What hosts outside the cluster see when an announced address moves or its agent restarts.

use serde_json::Value;

use super::figures::{Figure, at_most};
use super::page::Section;

pub const SECONDS: u32 = 110;
const REACHED_MAX_MS: f64 = 100.0;
const GROWTH_MAX_MB: f64 = 10.0;

fn ways(report: &Value) -> impl Iterator<Item = (&str, [f64; 3])> {
    report["ways"].as_array().into_iter().flatten().map(|way| {
        let numbers =
            ["p50_ms", "p99_ms", "lost_packets"].map(|key| way[key].as_f64().unwrap_or(f64::NAN));
        (way["name"].as_str().unwrap_or_default(), numbers)
    })
}

pub fn figures(report: &Value) -> Vec<Figure> {
    let of_ways = ways(report).flat_map(|(name, [_, p99_ms, lost])| {
        [
            at_most(
                format!("announced {name}: a moved address is reached, p99 ms"),
                p99_ms,
                REACHED_MAX_MS,
            ),
            at_most(
                format!("announced {name}: packets lost in the agent's restarts"),
                lost,
                0.0,
            ),
        ]
    });
    let what = "the agent's growth while a BGP peer sends a million routes, MB";
    let growth = report["growth_mb"]
        .as_f64()
        .map(|mb| at_most(what, mb, GROWTH_MAX_MB));
    of_ways.chain(growth).collect()
}

pub fn section(report: &Value) -> Section {
    let rows = ways(report).map(|(name, [p50_ms, p99_ms, lost])| {
        vec![
            name.to_owned(),
            format!("{p50_ms:.1}"),
            format!("{p99_ms:.1}"),
            format!("{lost:.0}"),
        ]
    });
    let note = match report["missing"].as_str() {
        Some(reason) => format!("Not measured: {reason}."),
        None => format!(
            "{} moves each, timed from the ADD's answer until a host behind the router has the pod's answer in both families. \
             The old node forwards nothing. While a peer sent a million routes, the agent grew by {:.1} MB.",
            report["moves"],
            report["growth_mb"].as_f64().unwrap_or(f64::NAN)
        ),
    };
    let head = [
        "announced",
        "p50 ms",
        "p99 ms",
        "packets lost in two restarts",
    ];
    Section::table("Addresses outside the cluster", &head, rows.collect()).note(note)
}
