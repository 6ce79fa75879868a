//! Finds annotations that mean nothing for this pod. Each finding is the rest of a sentence about it.

use berth_client::annotations::TERWAY_REQUEST;
use berth_domain::Ledger;
use berth_domain::row::{Allocation, BOUND_AHEAD};
use berthd_facts::PodFact;
use berthd_facts::annotations::{INTERFACES_ANNOTATION, suffix};
use std::sync::Arc;

/// A runtime asks for all interfaces of a sandbox within its two minutes.
const ASKED_WITHIN_MS: u64 = 120_000;

/// A runtime asks for eth0 first, so nobody will ask for an eth0 that was bound ahead.
pub(super) fn never_asked_for(ledger: &Ledger, row: &Allocation) -> Option<String> {
    let is_late = ledger.ledger_time_ms() > row.bound_at_ms + ASKED_WITHIN_MS;
    let is_unused = row.parameters == BOUND_AHEAD && (is_late || row.key.is_of_cluster_network());
    is_unused.then(|| format!(
        "lists {} in {INTERFACES_ANNOTATION}, but no network has requested an address from Berth for that interface: remove it from the list",
        row.key.interface
    ))
}

pub(super) fn of_pod(fact: &PodFact, rows: &[Arc<Allocation>]) -> Vec<String> {
    let is_there = |end: &str| {
        let mut keys = rows.iter().map(|row| &row.key);
        keys.any(|key| key.interface.as_str() == end || key.network.as_str() == end)
    };
    let wrong = |name: &String| match suffix(name) {
        _ if name == TERWAY_REQUEST => Some(format!(
            "has the annotation {name}, which Berth does not honour: give the PodNetworking a selector that matches the pod, and remove the annotation"
        )),
        Some(end) if !is_there(end) => Some(format!(
            "has the annotation {name}, but no interface or network {end} of this pod has an address from Berth: correct the annotation's suffix"
        )),
        _ => None,
    };
    fact.annotations.keys().filter_map(wrong).collect()
}
