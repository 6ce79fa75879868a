//! Describes egress claims, which give selected pods a shared source address, for
//! `berthctl explain`.

use super::coverage::{NodeClaims, addresses, describe, family_of, intersect};
use super::subject;
use berth_domain::Ledger;
use berth_domain::id::{ClaimIdentity, ClaimName, NodeId};
use berth_domain::row::{Claim, Egress, PortBlock};
use berth_proto::v1::EgressPod;
use berthd_leader::Backend;
use berthd_leader::egress::ClaimStatus;

/// Returns true if `asked` names the IPClaim object of an egress claim. The caller has parsed
/// `asked` as a pod's name, but an IPClaim in that namespace can have the same name.
pub fn names_a_claim(ledger: &Ledger, asked: &ClaimName) -> bool {
    asked.pod().is_some_and(|object| {
        let name = ClaimName {
            identity: ClaimIdentity::Egress(object.clone()),
            ..asked.clone()
        };
        ledger.claim_named(&name).is_some()
    })
}

/// Returns sentences that describe egress claims. If `asked` names a pod, they describe the claims
/// that the pod uses. If `asked` names an egress claim's IPClaim object, they describe that claim
/// and all its pods.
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
            let pods = Vec::from_iter(pods.iter().filter(|pod| is_claim || pod.name == wanted));
            if pods.is_empty() {
                continue;
            }
            let on_node = backend
                .egress
                .read(|plan| NodeClaims::from_report(ledger, plan.node_networks.report(*node)?))
                .unwrap_or_default();
            for pod in pods {
                if !on_node.applies(&name.to_string(), &pod.container_id) {
                    sentences.push(format!(
                        "Claim {name} selects pod {}, but node {} has not reported that it applies the claim; if that lasts, see \
                         `berthctl check` and the agent's log.",
                        pod.name, pod.node
                    ));
                    continue;
                }
                match describe_calls(&on_node, claim, pod) {
                    Some(calls) => sentences.push(format!(
                        "Pod {} calls {calls} (claim {name}), through {} of node {}.",
                        pod.name,
                        ports(egress, *node),
                        pod.node
                    )),
                    None if is_claim => sentences.push(format!(
                        "Claim {name} selects pod {}, but none of its calls get the claim's address; `berthctl explain {}/{}` shows what \
                         they get instead.",
                        pod.name, name.namespace, pod.name
                    )),
                    None => {}
                }
            }
        }
        if is_claim || sentences.len() > before {
            sentences.push(announcement(name, status));
        }
    }
    sentences
}

/// Describes which hosts the pod connects to through the egress claim, and which source address it
/// uses. For example, "outside hosts from 192.0.2.7" means that connections to outside hosts come
/// from 192.0.2.7. Returns `None` if there are no such hosts.
fn describe_calls(on_node: &NodeClaims, claim: &Claim, pod: &EgressPod) -> Option<String> {
    let name = claim.name.to_string();
    let own_families = Vec::from_iter(addresses(&pod.addresses).into_iter().map(family_of));
    let shares = on_node.coverage(&pod.container_id, &own_families).shares;
    let share = shares.iter().find(|share| share.claim.claim == name)?;
    let mut used = claim.addresses.to_vec();
    used.retain(|address| !intersect(&share.hosts, &[family_of(*address)]).is_empty());
    let families = Vec::from_iter(used.iter().copied().map(family_of));
    let hosts = describe(&intersect(&share.hosts, &families), &families);
    (!used.is_empty()).then(|| format!("{hosts} from {}", listed(&used)))
}

/// Describes the source ports of an egress claim that are granted to the node. Adjacent blocks of
/// ports are shown as one range.
fn ports(egress: &Egress, node: NodeId) -> String {
    let own = PortBlock::merge_adjacent(egress.granted().filter(|block| block.node == node));
    let ranges = Vec::from_iter(own.iter().map(|block| block.ports));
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
