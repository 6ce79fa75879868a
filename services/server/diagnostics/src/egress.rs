//! Reports problems with egress claims, which give selected pods a shared source address.

pub(crate) mod coverage;
mod explain;

pub use explain::{explain, names_a_claim};

use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::address::Family;
use berth_domain::address::egress::Scope;
use berth_domain::id::{ClaimIdentity, ClaimName};
use berth_domain::row::{Claim, Egress, EgressSpec};
use berthd_facts::Facts;
use berthd_leader::Backend;
use std::collections::BTreeMap;

pub(crate) fn findings(ledger: &Ledger, backend: &Backend) -> Vec<Finding> {
    let statuses = backend.egress.statuses();
    let mut found = Vec::new();
    // Maps each sandbox's container ID to the egress claims that select it, oldest first.
    let mut selecting = BTreeMap::<&str, Vec<(&Claim, &Egress)>>::new();
    for (claim, egress) in ledger
        .egress_claims()
        .filter(|(_, egress)| !egress.is_ending && !egress.is_suspended)
    {
        let name = &claim.name;
        let Some(status) = statuses.get(name) else {
            continue;
        };
        let fault = status.fault.clone();
        found.extend(
            fault.map(|message| Finding::new(Reason::EgressFailed, subject(name), message)),
        );
        let shortage = status.shortage.clone();
        found.extend(
            shortage.map(|message| Finding::new(Reason::EgressBlocksLow, subject(name), message)),
        );
        found.extend(missing_family(ledger, claim, egress));
        found.extend(not_served(ledger, backend.reads.facts(), name, egress));
        for pod in status.pods.values().flatten() {
            let older = selecting.entry(&pod.container_id).or_default();
            if let Some((first, _)) = older
                .iter()
                .find(|(_, other)| share_a_host(&other.spec, &egress.spec))
            {
                let message = format!(
                    "egress claims {} and {name} both select the pod, and the first wins where their destinations overlap; narrow the \
                     podSelector or the destinations of one, or list the shared destinations in its `except`",
                    first.name
                );
                let subject = Subject::pod(&name.cluster, &name.namespace, &pod.name);
                found.push(
                    Finding::new(Reason::EgressClaimsOverlap, subject, message).with_detail(name),
                );
            }
            older.push((claim, egress));
        }
    }
    for name in backend.egress.read(|plan| plan.lost.clone()) {
        let message = format!(
            "the recovered ledger lacks egress claim {name}, so its pods cannot call outside hosts; apply its IPClaim again, or re-create \
             the pods"
        );
        found.push(Finding::new(
            Reason::EgressFailed,
            Subject::named(Kind::IPClaim, name),
            message,
        ));
    }
    found
}

/// Returns true if the two egress claims have a destination host in common.
fn share_a_host(first: &EgressSpec, second: &EgressSpec) -> bool {
    let hosts = |spec: &EgressSpec| {
        let scope = Scope {
            destinations: &spec.destinations,
            except: &spec.except,
            connected: &[],
        };
        scope.hosts()
    };
    !coverage::intersect(&hosts(first), &hosts(second)).is_empty()
}

fn subject(name: &ClaimName) -> Subject {
    let object = match &name.identity {
        ClaimIdentity::Egress(object) => object.to_string(),
        other => other.to_string(),
    };
    Subject {
        cluster: name.cluster.to_string(),
        namespace: name.namespace.to_string(),
        ..Subject::named(Kind::IPClaim, object)
    }
}

/// Reports an egress claim that is still single-stack although its vSwitch has become dual-stack.
/// Berth leaves the choice of the second address to the user. Outside hosts must put that address
/// on their allow lists, and the address cannot be changed later.
fn missing_family(ledger: &Ledger, claim: &Claim, egress: &Egress) -> Option<Finding> {
    let vswitch = ledger.vswitch(claim.vswitch)?;
    let family = vswitch.added_family()?;
    let name = &claim.name;
    let message = format!(
        "vSwitch {vswitch} has gained {family}, but egress claim {name} has no such address, so its pods cannot call outside hosts over \
         {family}; add an address or a range to spec.addresses of its IPClaim, or run `berthctl claim move {name} --vswitch {vswitch}`",
        vswitch = vswitch.name
    );
    let mut excepted = egress.spec.except.iter();
    let is_excepted = excepted.any(|all| all.prefix_len() == 0 && Family::of(all.addr()) == family);
    (vswitch.is_missing_added_family(&claim.addresses) && !is_excepted)
        .then(|| Finding::new(Reason::EgressFailed, subject(name), message))
}

/// Reports the pods that an egress claim selects but cannot serve, because they use the host
/// network or another network plugin.
fn not_served(ledger: &Ledger, facts: &Facts, name: &ClaimName, egress: &Egress) -> Vec<Finding> {
    let mut found = Vec::new();
    for (pod, fact) in facts.pods_in(&name.cluster, &name.namespace) {
        let allocations = ledger.pod_allocations(&name.cluster, &name.namespace, &pod);
        let is_served = allocations
            .iter()
            .any(|row| row.key.is_of_cluster_network());
        let cause = if fact.host_network {
            "it runs on its host's network; remove hostNetwork"
        } else if fact.has_address && !fact.no_address && !fact.is_terminating && !is_served {
            "another network plugin serves it; move it to Berth's network"
        } else {
            continue;
        };
        if egress.spec.selector.mismatch(&*fact).is_none() {
            let message = format!(
                "egress claim {name} selects the pod, but outside hosts do not see its address, because {cause}, or narrow the podSelector"
            );
            let subject = Subject::pod(&name.cluster, &name.namespace, pod);
            found
                .push(Finding::new(Reason::EgressPodNotServed, subject, message).with_detail(name));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: two claims do not overlap if each excepts the other's IP family. They do if both
    /// except the same family (control).
    #[test]
    fn claims_of_different_families_do_not_overlap() {
        let except = |network: &str| EgressSpec {
            except: vec![network.parse().expect("a CIDR")],
            ..EgressSpec::default()
        };
        assert!(!share_a_host(&except("::/0"), &except("0.0.0.0/0")));
        assert!(share_a_host(&except("::/0"), &except("::/0")));
    }
}
