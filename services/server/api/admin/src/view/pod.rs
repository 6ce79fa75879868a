//! Builds the ledger's part of `berthctl explain`: which addresses a pod has and why, or what it is
//! waiting for.

use super::allocation::allocation;
use super::claim::{claim as of, describe_wait};
use berth_domain::Ledger;
use berth_domain::id::ClaimName;
use berth_domain::row::{Allocation, Claim, ClaimState, EniKind};
use berth_proto::v1;
use berthd_api::grpc::encode;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) fn pod(ledger: &Ledger, pod: &ClaimName) -> v1::ExplainPodResponse {
    let rows = pod.pod().map_or_else(Vec::new, |name| {
        ledger.pod_allocations(&pod.cluster, &pod.namespace, name)
    });
    // Some claims, such as a claim template's, are not named after a pod. They can only be found
    // through the pod's current allocation.
    let current_claim = || rows.iter().find_map(|row| ledger.claim(row.claim?));
    let pod_claims: Vec<&Arc<Claim>> = { ledger.claims_of(&pod.cluster, &pod.namespace) }
        .filter(|claim| pod.pod().is_some() && claim.name.pod() == pod.pod())
        .collect();
    let named = ledger
        .claim_named(pod)
        .or_else(|| pod_claims.first().copied());
    let claim = named.or_else(current_claim);
    let mut findings: Vec<String> = rows
        .iter()
        .map(|row| {
            let addresses = encode::addresses(&row.addresses);
            let node = ledger.node(row.node).map(|node| node.name.to_string());
            let node = node.unwrap_or_else(|| format!("removed node {}", row.node));
            format!(
                "The pod has {} on {node}, assigned at revision {}.",
                addresses.join(" and "),
                row.generation
            )
        })
        .collect();
    if rows.is_empty() {
        findings.push("The pod has no address now.".into());
    }
    findings.push(claim.map_or_else(
        // If the pod is still waiting, do not call its addresses dynamic. Its rule or annotations
        // may yet give it a static one.
        || {
            if rows.is_empty() {
                "No claim keeps a static address for the pod.".into()
            } else {
                "No claim keeps a static address for the pod, so its addresses are dynamic.".into()
            }
        },
        |claim| describe_claim(ledger, claim),
    ));
    let others = pod_claims
        .iter()
        .filter(|other| Some(other.id) != claim.map(|claim| claim.id));
    findings
        .extend(others.map(|other| format!("{}: {}", other.name, describe_claim(ledger, other))));
    findings.extend(rows.iter().filter_map(|row| on_eni(ledger, row)));
    let enis = rows
        .iter()
        .filter_map(|row| ledger.eni_named(row.node, row.eni.as_ref()?));
    let groups = BTreeSet::from_iter(enis.flat_map(|eni| &eni.security_groups));
    v1::ExplainPodResponse {
        security_groups: groups.into_iter().map(ToString::to_string).collect(),
        allocations: rows.iter().map(|row| allocation(ledger, row)).collect(),
        claim: claim.map(|row| of(ledger, row)),
        findings,
        waits_for: None,
        ingress_policies: Vec::new(),
        egress_policies: Vec::new(),
        outside: Vec::new(),
        fencing_mode: fencing(ledger, &rows, claim).map_or_else(String::new, Into::into),
        revision: ledger.revision().0,
        holder_session: claim.map_or(0, |claim| holder_session(ledger, claim)),
    }
}

fn on_eni(ledger: &Ledger, row: &Allocation) -> Option<String> {
    let id = row.eni.as_ref()?;
    let eni = ledger.eni_named(row.node, id)?;
    let (kind, limit) = if eni.kind == EniKind::Member {
        ("trunk member", "")
    } else if ledger.pool_of(ledger.node(row.node)?)?.mode.shares_enis() {
        (
            "shared",
            " Security groups do not judge traffic between shared pods of one node; use a NetworkPolicy for that.",
        )
    } else {
        ("exclusive", "")
    };
    let groups = Vec::from_iter(eni.security_groups.iter().map(|group| group.as_str()));
    Some(format!(
        "The pod's {} is on the {kind} ENI {id} in vSwitch {}, with the security groups {}.{limit}",
        row.key.interface,
        ledger.vswitch(eni.vswitch)?.name,
        groups.join(", ")
    ))
}

fn holder_session(ledger: &Ledger, claim: &Claim) -> u64 {
    let open = match &claim.state {
        ClaimState::Bound { node, .. } => ledger.open_session(*node),
        ClaimState::Held { .. } => None,
    };
    open.map_or(0, |session| session.epoch.0)
}

/// Returns the fencing mode of the vSwitch that the pod's claim belongs to, or else of its first
/// allocation's vSwitch.
fn fencing(
    ledger: &Ledger,
    rows: &[Arc<Allocation>],
    claim: Option<&Arc<Claim>>,
) -> Option<&'static str> {
    let vswitch = claim
        .map(|claim| claim.vswitch)
        .or_else(|| rows.first().map(|row| row.vswitch));
    Some(ledger.vswitch(vswitch?)?.fencing().name())
}

fn describe_claim(ledger: &Ledger, claim: &Claim) -> String {
    let now_ms = ledger.ledger_time_ms();
    match &claim.state {
        ClaimState::Bound { node, .. } => {
            let node = ledger
                .node(*node)
                .map(|node| node.name.to_string())
                .unwrap_or_else(|| "a removed node".into());
            match describe_wait(ledger, claim) {
                Some(_) => format!("The pod's static address is in use on {node}."),
                None => format!(
                    "The pod's static address is assigned on {node}, but that node's session has ended, so a replacement pod gets the address at once."
                ),
            }
        }
        ClaimState::Held { settled_at_ms, .. } if *settled_at_ms > now_ms => {
            let left_ms = settled_at_ms - now_ms;
            format!(
                "The pod's static address was just released; a new pod waits another {left_ms} ms for the old network interface to be removed."
            )
        }
        ClaimState::Held {
            release_at_ms: Some(at_ms),
            ..
        } => {
            let left_s = at_ms.saturating_sub(now_ms) / 1000;
            format!(
                "The pod's static address is ready to be used; its claim expires in {left_s} s unless a pod uses it."
            )
        }
        ClaimState::Held { .. } => {
            "The pod's static address is ready to be used on any node in its vSwitch's zone.".into()
        }
    }
}
