//! Describes egress claims, which give selected pods a shared source address, for
//! `berthctl explain`.

use super::subject;
use berth_domain::Ledger;
use berth_domain::id::{ClaimIdentity, ClaimName, NodeId};
use berth_domain::row::Egress;
use berthd_leader::Backend;
use berthd_leader::egress::ClaimStatus;

/// Returns true if the name that the user gave as a pod's name is also the name of an egress
/// claim's IPClaim object in that namespace.
pub fn names_a_claim(ledger: &Ledger, asked: &ClaimName) -> bool {
    asked.pod().is_some_and(|object| {
        let name = ClaimName {
            identity: ClaimIdentity::Egress(object.clone()),
            ..asked.clone()
        };
        ledger.claim_named(&name).is_some()
    })
}

/// Returns sentences that describe the egress claims which select a pod. If `asked` is the name of
/// an egress claim's IPClaim object instead, describes that claim and all its pods.
pub fn explain(ledger: &Ledger, backend: &Backend, asked: &ClaimName) -> Vec<String> {
    let statuses = backend.egress.statuses();
    let wanted = asked.pod().map_or("", |pod| pod.as_str());
    let mut sentences = Vec::new();
    for (claim, egress) in ledger.egress_claims() {
        let name = &claim.name;
        let is_near = name.cluster == asked.cluster && name.namespace == asked.namespace;
        let Some(status) = statuses.get(name).filter(|_| is_near) else {
            continue;
        };
        let is_claim = subject(name).name == wanted;
        let before = sentences.len();
        for (node, pods) in &status.pods {
            for pod in pods.iter().filter(|pod| is_claim || pod.name == wanted) {
                sentences.push(format!(
                    "Pod {} calls {} from {} (claim {name}), through {} of node {}.",
                    pod.name,
                    hosts(egress),
                    listed(&claim.addresses),
                    ports(egress, *node),
                    pod.node
                ));
            }
        }
        if is_claim || sentences.len() > before {
            sentences.push(announcement(name, status));
        }
    }
    sentences
}

fn hosts(egress: &Egress) -> String {
    if egress.spec.destinations.is_empty() {
        return "outside hosts".into();
    }
    listed(&egress.spec.destinations)
}

fn ports(egress: &Egress, node: NodeId) -> String {
    let own = egress.granted().filter(|block| block.node == node);
    let ranges = Vec::from_iter(own.map(|block| block.ports));
    if ranges.is_empty() {
        return "no ports yet".into();
    }
    format!("the ports {}", listed(&ranges))
}

fn announcement(name: &ClaimName, status: &ClaimStatus) -> String {
    match status.fault.as_ref().or(status.pending.as_ref()) {
        Some(why) => format!("Claim {name} is not ready: {why}."),
        None => format!(
            "Node {} announces claim {name}, and passes the answers on.",
            listed(&status.announcing)
        ),
    }
}

fn listed(all: &[impl ToString]) -> String {
    Vec::from_iter(all.iter().map(ToString::to_string)).join(" and ")
}
