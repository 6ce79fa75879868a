//! Finds out whether any existing pod would get a given claim. If the claim is named after a pod, a
//! simple lookup is enough. A claim can also be named after a key, a numbered slot of a claim
//! template, or a virtual machine. In those cases the pods must be scanned.

use super::Inputs;
use crate::request::slots::own_slot;
use crate::request::{AddressRequest, Interface, Pod};
use berth_domain::id::{ClaimIdentity, ClaimName, ClusterName, Namespace};
use berth_domain::row::{ClaimState, ClaimTemplate, Overflow};
use berthd_facts::annotations::{Link, named_links};
use berthd_facts::{INSTANCE, Lookup, NamedPod};
use std::collections::{HashMap, HashSet};

/// The minimum interval between two scans. A scan reads all pods, so its result is reused for
/// several checks.
const SCAN_EVERY_MS: u64 = 10_000;

/// Identifies one or more claims that a pod requests. The claims are in the pod's namespace.
#[derive(Debug, PartialEq, Eq, Hash)]
enum RequestedClaim {
    Claim(ClaimIdentity),
    /// The claims of all interfaces of this virtual machine.
    Vm(String),
}

#[derive(Debug, Default)]
pub(super) struct WaitingPods {
    wants: HashMap<(ClusterName, Namespace), HashSet<RequestedClaim>>,
    /// The ledger time from which the next scan may run.
    next_scan_ms: u64,
}

impl WaitingPods {
    /// Returns true if a pod exists that would get this claim. A pod that has terminated does not
    /// count.
    pub fn has_pod_for(&mut self, name: &ClaimName, inputs: &Inputs<'_>) -> bool {
        let want = match &name.identity {
            ClaimIdentity::Pod(_) | ClaimIdentity::Interface(_) => {
                return matches!(inputs.facts.pod_of_claim(name), Some(Lookup::Known(fact, _)) if !fact.no_address);
            }
            ClaimIdentity::Vm(of) => RequestedClaim::Vm(of.vm.to_string()),
            other => RequestedClaim::Claim(other.clone()),
        };
        if inputs.ledger_ms >= self.next_scan_ms {
            self.scan(inputs);
        }
        let wants = self
            .wants
            .get(&(name.cluster.clone(), name.namespace.clone()));
        wants.is_some_and(|wants| wants.contains(&want))
    }

    fn scan(&mut self, inputs: &Inputs<'_>) {
        let selections: Vec<_> = inputs
            .view
            .claim_templates()
            .map(|row| row.selection())
            .collect();
        let pods = inputs.facts.pods_needing_address(|fact| {
            !fact.annotations.is_empty()
                || fact.owner.starts_with(INSTANCE)
                || !fact.ipam_claims.is_empty()
                || !fact.has_address
                    && selections
                        .iter()
                        .any(|selection| fact.is_selected_by(*selection))
        });
        let mut namespaces: HashMap<_, Vec<NamedPod>> = HashMap::new();
        for pod in pods {
            // Count only pods that the operator has reported. A pod that is known only from its CNI
            // call may be long gone.
            if let Lookup::Known(..) = inputs.facts.pod(&pod.cluster, &pod.namespace, &pod.name) {
                let namespace = (pod.cluster.clone(), pod.namespace.clone());
                namespaces.entry(namespace).or_default().push(pod);
            }
        }
        self.wants.clear();
        for ((cluster, namespace), pods) in namespaces {
            let mut wants: HashSet<RequestedClaim> = pods
                .iter()
                .flat_map(|pod| claims_requested_by(pod, inputs))
                .collect();
            for template in inputs.view.claim_templates_of(&cluster, &namespace) {
                wants.extend(next_slots(template, &pods, inputs));
            }
            self.wants.insert((cluster, namespace), wants);
        }
        self.next_scan_ms = inputs.ledger_ms + SCAN_EVERY_MS;
    }
}

/// Returns the claims that the pod requests. It checks every interface that the pod mentions, plus
/// `eth0` and an unnamed interface. The annotations of other CNI plugins count too, because any
/// network may honour them.
fn claims_requested_by(named: &NamedPod, inputs: &Inputs<'_>) -> Vec<RequestedClaim> {
    let fact = &named.fact;
    let pod = Pod::reported(named.clone(), inputs.facts).or_counted_from_zero();
    let names = named_links(&fact.annotations).chain(fact.ipam_claims.keys().map(String::as_str));
    let claims = names.chain([Link::ETH0.interface, ""]).filter_map(|name| {
        let interface = Interface {
            peer_annotations: true,
            ..Interface::named(Link {
                interface: name,
                network: name,
            })
        };
        let claim = AddressRequest::of(&pod, &interface, inputs.view).existing?;
        Some(RequestedClaim::Claim(claim.name.identity.clone()))
    });
    let vm = fact.owner.strip_prefix(INSTANCE);
    claims
        .chain(vm.map(|vm| RequestedClaim::Vm(vm.to_owned())))
        .collect()
}

/// Predicts which slots of a claim template its waiting pods would get. A slot is one of the
/// template's numbered claims. If a slot is reserved for a pod, the pod gets that slot. Otherwise
/// it gets the lowest free slot.
fn next_slots(
    template: &ClaimTemplate,
    pods: &[NamedPod],
    inputs: &Inputs<'_>,
) -> Vec<RequestedClaim> {
    let mut holders = HashSet::new();
    let mut free = Vec::new();
    for claim in
        (0..template.slots).filter_map(|number| inputs.view.claim(&template.name.slot(number)))
    {
        match &claim.state {
            ClaimState::Bound { key, .. } => {
                holders.extend(inputs.view.static_sandbox(key).map(|row| &row.pod.name))
            }
            ClaimState::Held { .. } => {
                free.push(RequestedClaim::Claim(claim.name.identity.clone()))
            }
        }
    }
    let waiting = pods.iter().filter(|pod| {
        let has_overflowed = template.overflow != Overflow::Wait && pod.fact.has_address;
        pod.fact.is_selected_by(template.selection())
            && !has_overflowed
            && !holders.contains(&pod.name)
    });
    let mut free = free.into_iter();
    let slot = |pod: &NamedPod| match own_slot(
        template,
        &pod.name,
        &pod.fact.owner,
        inputs.view,
        inputs.facts,
    ) {
        Some(number) => Some(RequestedClaim::Claim(template.name.slot(number).identity)),
        None => free.next(),
    };
    waiting.filter_map(slot).collect()
}
