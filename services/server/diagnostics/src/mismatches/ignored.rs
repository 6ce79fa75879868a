//! Finds annotations that have no effect on a pod. Each message is text that follows the pod's
//! name.

use berth_conventions::annotations::{TERWAY_NETWORKS, TERWAY_REQUEST};
use berth_domain::Ledger;
use berth_domain::row::{Allocation, BOUND_AHEAD};
use berthd_facts::PodFact;
use berthd_facts::annotations::{INTERFACES_ANNOTATION, peers, suffix};
use std::sync::Arc;

/// How long an interface that was allocated in advance may wait for its own ADD. A container
/// runtime sets up all interfaces of a sandbox within its timeout of two minutes.
const ASKED_WITHIN_MS: u64 = 120_000;

/// Reports an interface whose address was allocated in advance because an annotation lists it, but
/// for which no ADD has arrived.
///
/// Most interfaces get some time for their ADD. `eth0` gets none, because a runtime always sets it
/// up first.
pub(super) fn never_asked_for(ledger: &Ledger, row: &Allocation) -> Option<String> {
    let is_late = ledger.ledger_time_ms() > row.bound_at_ms + ASKED_WITHIN_MS;
    let is_unused = row.parameters == BOUND_AHEAD && (is_late || row.key.is_of_cluster_network());
    is_unused.then(|| format!(
        "lists {} in {INTERFACES_ANNOTATION}, but no network has requested an address from Berth for that interface: remove it from the list",
        row.key.interface
    ))
}

pub(super) fn of_pod(ledger: &Ledger, fact: &PodFact, rows: &[Arc<Allocation>]) -> Vec<String> {
    let is_there = |end: &str| {
        let mut keys = rows.iter().map(|row| &row.key);
        keys.any(|key| key.interface.as_str() == end || key.network.as_str() == end)
    };
    let wrong = |name: &String| match suffix(name) {
        _ if name == TERWAY_REQUEST => Some(format!(
            "has the annotation {name}, which Berth does not honour: give the PodNetworking a selector that matches the pod, and remove the annotation"
        )),
        _ if name == TERWAY_NETWORKS => of_terway(ledger, &fact.annotations[name], rows),
        Some(end) if !is_there(end) => Some(format!(
            "has the annotation {name}, but no interface or network {end} of this pod has an address from Berth: correct the annotation's suffix"
        )),
        _ => None,
    };
    fact.annotations.keys().filter_map(wrong).collect()
}

fn of_terway(ledger: &Ledger, text: &str, rows: &[Arc<Allocation>]) -> Option<String> {
    let cloud_ids = |interface: &str| {
        let row = rows
            .iter()
            .find(|row| row.key.interface.as_str() == interface)?;
        let eni = row
            .eni
            .as_ref()
            .and_then(|id| ledger.eni_named(row.node, id));
        Some(eni.map_or_else(peers::CloudIds::default, |eni| {
            peers::CloudIds {
                vswitch: ledger
                    .vswitch(eni.vswitch)
                    .and_then(|row| row.cloud.as_ref())
                    .map(|id| id.as_str()),
                groups: eni.security_groups.iter().map(|id| id.as_str()).collect(),
            }
        }))
    };
    let fields = peers::ignored_terway_fields(text, cloud_ids).join(", ");
    (!fields.is_empty()).then(|| format!(
        "has the annotation {TERWAY_NETWORKS}, in which Berth ignores {fields}: put vSwitches and security groups into a PodNetworking \
         that selects the pod, and remove these fields"
    ))
}
