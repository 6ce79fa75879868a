//! Finds annotations that had no effect, by comparing them with what the pod has. Each finding is the rest of a sentence about the pod.

use berth_client::annotations::TERWAY_REQUEST;
use berth_domain::Ledger;
use berth_domain::id::ClaimIdentity;
use berth_domain::row::{Allocation, BOUND_AHEAD, Claim};
use berthd_facts::PodFact;
use berthd_facts::annotations::addresses::AddressList;
use berthd_facts::annotations::*;
use std::sync::Arc;

/// A runtime asks for all interfaces of a sandbox within its two minutes.
const ASKED_WITHIN_MS: u64 = 120_000;

/// Whether it is the claim of this key.
pub(super) fn has_key(claim: &Claim, key: &str) -> bool {
    matches!(&claim.name.identity, ClaimIdentity::Key(own) if own.as_str().eq_ignore_ascii_case(key))
}

/// For one interface. The first of the pod's `rows` also gets what is about the whole pod.
pub(super) fn find(
    ledger: &Ledger,
    fact: &PodFact,
    row: &Allocation,
    rows: &[Arc<Allocation>],
) -> Vec<String> {
    let is_first = rows.first().is_some_and(|first| first.key == row.key);
    let (all, interface) = (&fact.annotations, &row.key.interface);
    let mut found = Vec::new();
    for known in [
        ADDRESS_ANNOTATION,
        VSWITCH_ANNOTATION,
        CLAIM_ANNOTATION,
        STATIC_ANNOTATION,
    ] {
        let is_met = |said: &Said| match said.is_exact {
            true => has(ledger, row, known, &said.value),
            false => !is_first || rows.iter().any(|row| has(ledger, row, known, &said.value)),
        };
        // A dynamic address in place of a static one has a warning of its own.
        let is_told = row.claim.is_none() && [CLAIM_ANNOTATION, STATIC_ANNOTATION].contains(&known);
        if let Some(said) =
            of_interface(all, known, &row.key).filter(|said| !is_told && !is_met(said))
        {
            found.push(format!(
                "asks for {} with the annotation {}, but {interface} has {}. The network's configuration and the pod's claim override \
                 annotations, which are read only when a pod starts; resolve any conflict, then re-create the pod",
                said.value, said.name, described(ledger, row)
            ));
        }
        let of_peer = peers::of_interface(all, known, (&row.key, &fact.owner));
        if let Some(said) = of_peer.filter(|said| !is_met(said)) {
            found.push(format!(
                "has the annotation {}, which had no effect on {interface}: use the annotation {known}: {} instead, or set \
                 \"peer_annotations\": true in the ipam section of network {}",
                said.name, said.value, row.key.network
            ));
        }
    }
    found.extend(never_asked_for(ledger, row));
    if is_first {
        found.extend(of_pod(fact, rows));
    }
    found
}

/// Whether the interface has what this value of Berth's annotation `known` asks for.
fn has(ledger: &Ledger, row: &Allocation, known: &str, value: &str) -> bool {
    let claim = row.claim.and_then(|id| ledger.claim(id));
    match known {
        ADDRESS_ANNOTATION => AddressList::parse(value)
            .is_ok_and(|list| row.addresses.iter().any(|at| list.contains(*at))),
        VSWITCH_ANNOTATION => ledger
            .vswitch(row.vswitch)
            .is_some_and(|own| own.name.as_str().eq_ignore_ascii_case(value)),
        CLAIM_ANNOTATION => claim.is_some_and(|claim| has_key(claim, value)),
        _ => claim.is_some(),
    }
}

fn described(ledger: &Ledger, row: &Allocation) -> String {
    let addresses: Vec<String> = row.addresses.iter().map(ToString::to_string).collect();
    let vswitch = ledger.vswitch(row.vswitch).map(|own| own.name.to_string());
    format!(
        "{} of vSwitch {}",
        addresses.join(" and "),
        vswitch.unwrap_or_default()
    )
}

/// A runtime asks for eth0 first, so nobody will ask for an eth0 that was bound ahead.
fn never_asked_for(ledger: &Ledger, row: &Allocation) -> Option<String> {
    let is_late = ledger.ledger_time_ms() > row.bound_at_ms + ASKED_WITHIN_MS;
    let is_unused = row.parameters == BOUND_AHEAD && (is_late || row.key.is_of_cluster_network());
    is_unused.then(|| format!(
        "lists {} in {INTERFACES_ANNOTATION}, but no network has requested an address from Berth for that interface: remove it from the list",
        row.key.interface
    ))
}

fn of_pod(fact: &PodFact, rows: &[Arc<Allocation>]) -> Vec<String> {
    let is_there = |end: &str| {
        let mut keys = rows.iter().map(|row| &row.key);
        keys.any(|key| key.interface.as_str() == end || key.network.as_str() == end)
    };
    let wrong = |(name, value): (&String, &String)| match suffix(name) {
        _ if name == TERWAY_REQUEST => Some(format!(
            "has the annotation {name}, which Berth does not honour: give the PodNetworking a selector that matches the pod, and remove the annotation"
        )),
        Some(end) if !is_there(end) => Some(format!(
            "has the annotation {name}, but no interface or network {end} of this pod has an address from Berth: correct the annotation's suffix"
        )),
        None if name == OTHER_ZONE_ANNOTATION
            && !["wait", "new-address"].contains(&value.as_str()) =>
        {
            Some(format!(
                "has the annotation {name}: {value}, which is not valid; use wait or new-address"
            ))
        }
        _ => None,
    };
    fact.annotations.iter().filter_map(wrong).collect()
}
