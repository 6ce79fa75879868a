//! Finds networks whose pods or vSwitch do not match their CNI configuration, although the network
//! keeps working. Each network's warnings are reported once, on one of its pods.

use super::Mismatch;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::row::{Allocation, Provenance, VSwitch};
use berthd_leader::DefinitionKey;
use berthd_replica::definition::{Definition, describe_ranges};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// A summary of the pods that use one network in one namespace.
struct Pods<'a> {
    definition: &'a Definition,
    /// The pod to report the warnings on: the newest one outside the network's ranges, or else the
    /// newest of all.
    example: &'a Arc<Allocation>,
    outside: usize,
    /// True if some of the pods got their addresses before Berth applied the network's settings, or
    /// were exempted from them.
    is_legacy: bool,
}

pub(super) fn find(
    ledger: &Ledger,
    defined: &BTreeMap<DefinitionKey, Arc<Definition>>,
) -> Vec<Mismatch> {
    let networks = networks(ledger, defined);
    let mut seen = BTreeSet::new();
    let mismatch = |(place, pods): (usize, &Pods<'_>)| {
        let network = &pods.example.key.network;
        let overlap = networks[..place]
            .iter()
            .find_map(|other| overlap(pods, other));
        let warnings: Vec<String> = disagreements(ledger, pods)
            .into_iter()
            .chain(overlap)
            .map(|what| format!("network {network}: {what}"))
            .filter(|warning| seen.insert(warning.clone()))
            .collect();
        (!warnings.is_empty()).then(|| Mismatch {
            allocation: Arc::clone(pods.example),
            warnings,
            is_dynamic: false,
            reason: Reason::NetworkKeysIgnored,
        })
    };
    networks.iter().enumerate().filter_map(mismatch).collect()
}

fn networks<'a>(
    ledger: &'a Ledger,
    defined: &'a BTreeMap<DefinitionKey, Arc<Definition>>,
) -> Vec<Pods<'a>> {
    if defined.is_empty() {
        return Vec::new();
    }
    let mut found: BTreeMap<&DefinitionKey, Pods<'_>> = BTreeMap::new();
    for row in ledger.allocations_unordered() {
        let place = DefinitionKey {
            cluster: row.key.cluster.clone(),
            network: row.key.network.clone(),
            namespace: row.pod.namespace.clone(),
        };
        let Some((place, definition)) = defined.get_key_value(&place) else {
            continue;
        };
        let is_in_subnets = |at: &IpAddr| {
            definition
                .subnets
                .iter()
                .any(|defined| defined.subnet.contains(*at))
        };
        // Skip a pod that got its address under a different configuration. That may be another
        // network with the same name, or this network before its subnet changed.
        if row.provenance() == Provenance::Defined
            && !definition.subnets.is_empty()
            && !row.addresses.iter().any(is_in_subnets)
        {
            continue;
        }
        let is_outside = |row: &Allocation| !row.addresses.iter().all(|at| definition.allows(*at));
        let pods = found.entry(place).or_insert(Pods {
            definition,
            example: row,
            outside: 0,
            is_legacy: false,
        });
        pods.is_legacy |= row.provenance() == Provenance::Legacy;
        pods.outside += usize::from(is_outside(row));
        if (is_outside(row), row.generation) > (is_outside(pods.example), pods.example.generation) {
            pods.example = row;
        }
    }
    found.into_values().collect()
}

fn disagreements(ledger: &Ledger, pods: &Pods<'_>) -> Vec<String> {
    let definition = pods.definition;
    let example = pods.example;
    let mut found = [&definition.refused[..], &definition.unknown].concat();
    if let Some(row) = definition.vswitch(ledger.vswitches()) {
        found.extend(vswitch_disagreement(pods, row));
    }
    if let Some(first) = definition.subnets.first().filter(|_| pods.outside > 0) {
        let advice = if pods.is_legacy {
            "correct or remove these settings. To move the network, name its new vSwitch in ipam.vswitch, and re-create the pods"
        } else {
            "re-create these pods, and delete their claims if they have any"
        };
        found.push(format!(
            "{} and the related settings of this network allow only {}, but {} of its pods have other addresses, such as pod {}/{}; {advice}",
            first.key, describe_ranges(&definition.ranges), pods.outside, example.pod.namespace, example.pod.name
        ));
    }
    found
}

/// Describes a conflict between the network's CNI configuration and its vSwitch, if there is one.
///
/// Two differences are harmless: a configured subnet that is smaller than the vSwitch, and a
/// different gateway if the vSwitch never assigns that address.
fn vswitch_disagreement(pods: &Pods<'_>, row: &VSwitch) -> Option<String> {
    let definition = pods.definition;
    if pods.is_legacy {
        let other = definition
            .subnet_mismatch(row)
            .or_else(|| definition.gateway_mismatch(row));
        return other.or_else(|| implied_gateway(pods, row));
    }
    let mut gateways = definition
        .subnets
        .iter()
        .filter_map(|defined| defined.subnet.gateway);
    let gateway = gateways.find(|at| !row.excludes(*at))?;
    let name = &row.name;
    Some(format!(
        "vSwitch {name} may assign its gateway {gateway} to another network or a claim; run `berthctl vswitch set {name} --add-exclude {gateway}`"
    ))
}

fn implied_gateway(pods: &Pods<'_>, row: &VSwitch) -> Option<String> {
    let mut subnets = pods.definition.subnets.iter();
    let defined =
        subnets.find(|candidate| !candidate.may_create && candidate.subnet.gateway.is_none())?;
    let gateway = row.subnet(defined.subnet.family())?.gateway?;
    (pods.example.provenance() == Provenance::Legacy).then(|| format!(
        "{} has no gateway, so its pods get {gateway} from vSwitch {} only until the network is empty once; add \"gateway\": \"{gateway}\" \
         to keep it",
        defined.key, row.name
    ))
}

/// Returns a warning if the ranges of two different networks overlap. Identical ranges are not
/// reported, because they are shared on purpose.
fn overlap(pods: &Pods<'_>, other: &Pods<'_>) -> Option<String> {
    let definition = pods.definition;
    let other_definition = other.definition;
    let network = &other.example.key.network;
    let is_same = (&definition.ranges, &definition.network_name)
        == (&other_definition.ranges, &other_definition.network_name);
    (*network != pods.example.key.network && !is_same && definition.overlaps(other_definition)).then(|| format!(
        "its ranges ({}) overlap those of network {network} ({}). No address is assigned twice, but each network can use up the other's \
         addresses; make the ranges disjoint, or give both networks the same ranges and network_name",
        describe_ranges(&definition.ranges), describe_ranges(&other_definition.ranges)
    ))
}
