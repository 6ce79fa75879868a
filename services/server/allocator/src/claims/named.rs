//! Finds the addresses that pods and pod templates name, but that no claim of their
//! namespace holds. The leader creates provisional claims for them, and `check` reports
//! those that it cannot hold.

use super::awaited::awaited_by;
use crate::request::{Pod, static_forbidden_message};
use crate::{out_of_range, release_policy};
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::choose::complete_sets;
use berth_domain::command::CreateClaim;
use berth_domain::id::{ClaimIdentity, ClaimKey, ClaimName, PodName};
use berth_domain::outcome::Refusal;
use berth_domain::row::{AddressState, AllocationType, VSwitch};
use berth_domain::version::V13;
use berthd_facts::annotations::ADDRESS_ANNOTATION;
use berthd_facts::{Facts, NamedList, Namer, NamespaceNamers};
use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

/// How many entries of an annotation's address list are held in advance. A StatefulSet with more
/// replicas gets one entry for each replica. Without a limit, a list that covers a whole subnet
/// would leave no address for other pods.
const HELD_ENTRIES: u32 = 256;
/// The upper limit for the held entries of one address list, whatever the number of replicas.
const HELD_ENTRIES_MAX: u32 = 4_096;

/// The addresses that an annotation names for one pod, and that no claim of the namespace holds.
#[derive(Debug)]
pub struct Unheld {
    pub namer: Arc<Namer>,
    /// The name of the claim that should hold the addresses.
    pub name: ClaimName,
    /// The named addresses: one, or one of each IP family with IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// The reason why no claim can be created, or `None` if it is worth trying.
    pub obstacle: Option<Obstacle>,
}

/// The reason why a named address cannot be held. The messages appear in the namespace's events,
/// so they name no other namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// A pod has this address as a dynamic one. The address is earmarked until that pod has ended.
    DynamicPod(IpAddr),
    /// Any other reason. The message includes the remedy.
    Other(String),
}

/// Returns the addresses that a namespace's pods and pod templates name, but that none of its
/// claims holds yet. Addresses that a replica needs now come first, so that they have priority
/// under the namespace's quota.
///
/// `honours_peers` is true if a network honours the annotations of other IP address managers.
pub fn unheld(
    ledger: &Ledger,
    facts: &Facts,
    namespace: &NamespaceNamers,
    honours_peers: bool,
) -> Vec<Unheld> {
    if ledger.version() < V13 || ledger.is_recovering() {
        return Vec::new();
    }
    let mut search = Search {
        ledger,
        facts,
        namespace,
        seen: HashSet::new(),
        found: Vec::new(),
    };
    // Read each list only once, although every pod of a StatefulSet repeats it.
    let mut seen_lists = HashSet::new();
    for namer in &namespace.namers {
        for list in &namer.lists {
            let ranges = list.addresses.ranges();
            // Another manager's annotation may be meant for that manager's own subnet.
            let counts = !list.is_from_peer
                || honours_peers && ledger.vswitch_containing(ranges[0].first).is_some();
            let ends = Vec::from_iter(ranges.iter().map(|range| (range.first, range.last)));
            if counts && seen_lists.insert((ends, namer.pod.owner.as_str())) {
                search.add_list(namer, list);
            }
        }
    }
    search.found.sort_by_key(|(is_spare, _)| *is_spare);
    let mut found = Vec::from_iter(search.found.into_iter().map(|(_, unheld)| unheld));
    apply_quota(ledger, namespace, &mut found);
    found
}

/// Builds the provisional claim for the `named` addresses. In a dual-stack vSwitch, this adds a
/// free address of the other IP family. A cooling address is accepted here, because the same claim
/// may have been its last user, and may then take it back early.
pub fn provisional_claim(
    ledger: &Ledger,
    name: &ClaimName,
    named: &[IpAddr],
) -> Result<CreateClaim, String> {
    let vswitches = Vec::from_iter(ledger.vswitches());
    out_of_range::check(ADDRESS_ANNOTATION, named, vswitches.into_iter())
        .map_err(|failure| failure.to_string())?;
    let vswitch = ledger.vswitch_containing(named[0]);
    let Some(vswitch) = vswitch.filter(|row| named.iter().all(|at| row.contains(*at))) else {
        return Err("the two addresses are in different vSwitches; correct the annotation".into());
    };
    vswitch
        .check_namespace(&name.namespace)
        .map_err(|refusal| refusal.to_string())?;
    let cooling = named.iter().copied().collect();
    let ranges = allowed_ranges(vswitch, named);
    let addresses = complete_sets(ledger, vswitch, &ranges, &cooling, vec![Vec::new()]);
    Ok(CreateClaim {
        name: name.clone(),
        vswitch: vswitch.id,
        addresses: addresses.map_err(|_| {
            format!(
                "it is unavailable, or vSwitch {} has no free address of the other IP family; see `berthctl whohas {}`",
                vswitch.name, named[0]
            )
        })?,
        policy: release_policy::OF_NAMED_ADDRESS,
        security_groups: Vec::new(),
    })
}

/// Returns the named addresses as ranges, plus the networks' ranges for the other IP family.
fn allowed_ranges(vswitch: &VSwitch, named: &[IpAddr]) -> Vec<AddressRange> {
    let single = |at: &IpAddr| AddressRange {
        first: *at,
        last: *at,
    };
    let of_networks = vswitch.networks().iter().flat_map(|row| &row.ranges);
    let of_other_family =
        of_networks.filter(|range| named.iter().all(|at| at.is_ipv4() != range.first.is_ipv4()));
    let singles = named.iter().map(single);
    singles.chain(of_other_family.copied()).collect()
}

/// Sets an obstacle on each entry of `found` that would exceed the namespace's quota.
fn apply_quota(ledger: &Ledger, namespace: &NamespaceNamers, found: &mut [Unheld]) {
    let Some(usage) = ledger.quota(&namespace.cluster, &namespace.namespace) else {
        return;
    };
    let quota = &usage.quota;
    let limits = [
        (
            "static addresses",
            quota.static_addresses,
            usage.static_addresses,
        ),
        ("addresses", quota.addresses, usage.addresses),
    ];
    for (what, limit, used) in limits {
        let Some(limit) = limit else {
            continue;
        };
        let refusal = Refusal::QuotaExceeded {
            namespace: namespace.namespace.clone(),
            what,
            used,
            limit,
        };
        let possible = found.iter_mut().filter(|unheld| unheld.obstacle.is_none());
        for unheld in possible.skip(limit.saturating_sub(used) as usize) {
            unheld.obstacle = Some(Obstacle::Other(refusal.to_string()));
        }
    }
}

/// The state of the search through one namespace's address lists.
struct Search<'a> {
    ledger: &'a Ledger,
    facts: &'a Facts,
    namespace: &'a NamespaceNamers,
    /// The addresses that an earlier list has already asked for.
    seen: HashSet<IpAddr>,
    /// The results. The flag is true for a list's entry that no replica needs yet.
    found: Vec<(bool, Unheld)>,
}

impl Search<'_> {
    fn add_list(&mut self, namer: &Arc<Namer>, list: &NamedList) {
        let forbidden = self.rule_obstacle(namer);
        let held_entries = namer.replicas.clamp(HELD_ENTRIES, HELD_ENTRIES_MAX);
        let entries =
            (0..=held_entries).map_while(|place| Some((place, list.addresses.nth(place)?)));
        for (place, addresses) in entries {
            let Ok(key) = ClaimKey::of_address(addresses[0]) else {
                continue;
            };
            let name = ClaimName {
                cluster: self.namespace.cluster.clone(),
                namespace: self.namespace.namespace.clone(),
                identity: ClaimIdentity::Key(key),
            };
            let mut claims = addresses.iter().flat_map(|at| self.ledger.claim_with(*at));
            let mut waiting = addresses.iter().flat_map(|at| awaited_by(self.ledger, *at));
            if claims.any(|claim| claim.name.is_in_namespace_of(&name))
                || waiting.any(|other| *other != name && other.is_in_namespace_of(&name))
                || addresses.iter().any(|at| self.seen.contains(at))
            {
                continue;
            }
            let obstacle = if place == held_entries {
                Some(Obstacle::Other(format!(
                    "Berth holds only the first {held_entries} entries of this list before their pods start; shorten the list, or use a claim template"
                )))
            } else if forbidden.is_some() {
                forbidden.clone()
            } else {
                self.seen.extend(&addresses);
                self.obstacle(&name, &addresses)
            };
            let unheld = Unheld {
                namer: Arc::clone(namer),
                name,
                addresses,
                obstacle,
            };
            self.found.push((place >= namer.replicas, unheld));
        }
    }

    /// Checks whether a PodNetworking rule forbids static addresses for the object's pods.
    fn rule_obstacle(&self, namer: &Namer) -> Option<Obstacle> {
        self.ledger.pod_networkings().next()?;
        let NamespaceNamers {
            cluster, namespace, ..
        } = self.namespace;
        // Rules do not select pods by name, so any name will do.
        let name = PodName::new("pod").ok()?;
        let fact = Arc::clone(&namer.pod);
        let rule = Pod::with_fact(cluster, namespace, &name, fact, self.facts).rule(self.ledger)?;
        (rule.spec.allocation == AllocationType::ElasticOnly)
            .then(|| Obstacle::Other(static_forbidden_message(&rule)))
    }

    fn obstacle(&self, name: &ClaimName, addresses: &[IpAddr]) -> Option<Obstacle> {
        let ledger = self.ledger;
        let other = |message: String| Some(Obstacle::Other(message));
        if ledger.claim_named(name).is_some() {
            return other(format!(
                "claim {name} was moved to another address; name that address, or delete the claim"
            ));
        }
        for address in addresses.iter().copied() {
            let vswitch = ledger.vswitch_containing(address);
            if let Some(Err(refusal)) = vswitch.map(|row| row.check_namespace(&name.namespace)) {
                return other(refusal.to_string());
            }
            let whohas = format!("`berthctl whohas {address}` names it");
            if ledger.claim_with(address).is_some() {
                return other(format!(
                    "a claim of another namespace has it ({whohas}); name another address, or have that claim deleted"
                ));
            }
            if awaited_by(ledger, address).is_some_and(|waiting| waiting != name) {
                return other(format!(
                    "a claim of another namespace waits for it ({whohas}); name another address"
                ));
            }
            match ledger.address_state(address) {
                Some(AddressState::Bound { .. }) => return Some(Obstacle::DynamicPod(address)),
                // The address will be available soon.
                Some(
                    AddressState::Cooling { .. }
                    | AddressState::Reserved { .. }
                    | AddressState::Releasing { .. },
                ) => return None,
                // A pod of another IP address manager may have the address. A claim would prevent
                // the import of that pod.
                _ if vswitch.is_some()
                    && self.facts.pod_with_ip(&name.cluster, address).is_some() =>
                {
                    return other(format!(
                        "a pod that Berth has not imported has it ({whohas}); import or delete that pod"
                    ));
                }
                _ => {}
            }
        }
        other(provisional_claim(ledger, name, addresses).err()?)
    }
}
