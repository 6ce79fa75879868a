//! Finds out whether a pod exists that would get a claim. Keys, slots and machines have no pod's name to look up.

use super::Inputs;
use berth_client::annotations::{CALICO, KUBE_OVN};
use berth_domain::id::{ClaimIdentity, ClaimName, ClusterName, Namespace};
use berth_domain::row::{ClaimState, ClaimTemplate, Overflow};
use berthd_facts::annotations::addresses::AddressList;
use berthd_facts::annotations::{ADDRESS_ANNOTATION, CLAIM_ANNOTATION};
use berthd_facts::{INSTANCE, Lookup, NamedPod};
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

/// A scan reads all pods, so it serves several looks.
const SCAN_EVERY_MS: u64 = 10_000;

/// What a pod asks for in its namespace.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Want {
    /// In lower case.
    Key(String),
    Address(IpAddr),
    Vm(String),
    IpamClaim(String),
    Slot(ClaimIdentity),
}

#[derive(Debug, Default)]
pub(super) struct WaitingPods {
    wants: HashMap<(ClusterName, Namespace), HashSet<Want>>,
    /// Ledger time.
    next_scan_ms: u64,
}

impl WaitingPods {
    /// A pod that has ended does not count.
    pub fn has_pod_for(&mut self, name: &ClaimName, inputs: &Inputs<'_>) -> bool {
        let want = match &name.identity {
            ClaimIdentity::Pod(_) | ClaimIdentity::Interface(_) => {
                return matches!(inputs.facts.of_claim(name), Some(Lookup::Known(fact, _)) if !fact.no_address);
            }
            ClaimIdentity::Key(key) => match key.address() {
                Some(address) => Want::Address(address),
                None => Want::Key(key.as_str().to_lowercase()),
            },
            ClaimIdentity::Vm(of) => Want::Vm(of.vm.to_string()),
            ClaimIdentity::IpamClaim(object) => Want::IpamClaim(object.to_string()),
            slot @ ClaimIdentity::Slot { .. } => Want::Slot(slot.clone()),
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
        let workloads: HashSet<&str> = inputs
            .view
            .claim_templates()
            .map(|row| row.workload.as_str())
            .collect();
        let pods = inputs.facts.asking(|fact| {
            fact.annotations
                .keys()
                .any(|name| is_key(name) || is_address(name))
                || fact.owner.starts_with(INSTANCE)
                || !fact.ipam_claims.is_empty()
                || workloads.contains(fact.owner.as_str())
        });
        let mut namespaces: HashMap<_, Vec<NamedPod>> = HashMap::new();
        for pod in pods {
            // A pod that only its runtime has named may be long gone.
            if let Lookup::Known(..) = inputs.facts.pod(&pod.cluster, &pod.namespace, &pod.name) {
                let namespace = (pod.cluster.clone(), pod.namespace.clone());
                namespaces.entry(namespace).or_default().push(pod);
            }
        }
        self.wants.clear();
        for ((cluster, namespace), pods) in namespaces {
            let mut wants: HashSet<Want> =
                pods.iter().flat_map(|pod| named_by(pod, inputs)).collect();
            for template in inputs.view.claim_templates_of(&cluster, &namespace) {
                wants.extend(next_slots(template, &pods, inputs));
            }
            self.wants.insert((cluster, namespace), wants);
        }
        self.next_scan_ms = inputs.ledger_ms + SCAN_EVERY_MS;
    }
}

fn is_key(annotation: &str) -> bool {
    annotation.starts_with(CLAIM_ANNOTATION)
}

fn is_address(annotation: &str) -> bool {
    annotation.starts_with(ADDRESS_ANNOTATION)
        || CALICO.contains(&annotation)
        || KUBE_OVN.iter().any(|end| annotation.ends_with(end))
}

fn named_by(pod: &NamedPod, inputs: &Inputs<'_>) -> Vec<Want> {
    let fact = &pod.fact;
    let mut wants: Vec<Want> = fact
        .ipam_claims
        .values()
        .cloned()
        .map(Want::IpamClaim)
        .collect();
    wants.extend(
        fact.owner
            .strip_prefix(INSTANCE)
            .map(|vm| Want::Vm(vm.to_owned())),
    );
    for (annotation, value) in &fact.annotations {
        if is_key(annotation) {
            wants.push(Want::Key(value.to_lowercase()));
        } else if is_address(annotation) {
            wants.extend(own_address(value, pod, inputs).map(Want::Address));
        }
    }
    wants
}

/// A StatefulSet's pods take a list's addresses by ordinal.
fn own_address(list: &str, pod: &NamedPod, inputs: &Inputs<'_>) -> Option<IpAddr> {
    let list = AddressList::parse(list).ok()?;
    let place = if list.pods() == 1 {
        0
    } else {
        let ordinal: u32 = pod.name.as_str().rsplit_once('-')?.1.parse().ok()?;
        let ordinals = inputs
            .facts
            .ordinals(&pod.cluster, &pod.namespace, &pod.fact.owner);
        ordinal.checked_sub(ordinals.map_or(0, |(range, _)| range.start))?
    };
    list.nth(place)?.first().copied()
}

/// The lowest free slots, one for each pod of the workload that has none.
fn next_slots(template: &ClaimTemplate, pods: &[NamedPod], inputs: &Inputs<'_>) -> Vec<Want> {
    let mut holders = HashSet::new();
    let mut free = Vec::new();
    for claim in
        (0..template.slots).filter_map(|number| inputs.view.claim(&template.name.slot(number)))
    {
        match &claim.state {
            ClaimState::Bound { key, .. } => {
                holders.extend(inputs.view.static_sandbox(key).map(|row| &row.pod.name))
            }
            ClaimState::Held { .. } => free.push(Want::Slot(claim.name.identity.clone())),
        }
    }
    let waiting = pods.iter().filter(|pod| {
        let has_overflowed = template.overflow != Overflow::Wait && pod.fact.has_address;
        pod.fact.owner == template.workload.as_str()
            && !has_overflowed
            && !holders.contains(&pod.name)
    });
    free.truncate(waiting.count());
    free
}
