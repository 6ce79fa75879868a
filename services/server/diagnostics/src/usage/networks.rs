//! Counts a subnet's usage separately for each range to which a network's CNI configuration limits
//! its pods. Individual addresses only have to be scanned if some network has such a limit.

use super::SubnetUsage;
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, Subnet, address, merge, number, without};
use berth_domain::id::{Generation, InterfaceName, Namespace, NetworkName, NodeId};
use berth_domain::ledger::FamilyCounts;
use berth_domain::row::{NetworkRanges, Phase, VSwitch};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) struct SubnetUse<'a> {
    ledger: &'a Ledger,
    excluded: &'a [AddressRange],
    subnet: Subnet,
    counts: FamilyCounts,
    /// The sets of address ranges that are in use, each with the networks that are limited to it.
    parts: BTreeMap<Vec<AddressRange>, Vec<NetworkName>>,
    /// True if all pods in the subnet belong to networks that are limited to certain ranges.
    is_limited: bool,
}

/// The pods and claims that have addresses in one network's ranges.
struct Occupancy<'a> {
    stored: &'a NetworkRanges,
    /// The network's ranges, clipped to the subnet.
    ranges: Vec<AddressRange>,
    pods: u128,
    has_claims: bool,
    has_other_pods: bool,
    /// The newest allocation generation among the network's pods with dynamic addresses.
    newest: Generation,
    places: BTreeSet<(NodeId, &'a Namespace, &'a InterfaceName)>,
}

fn span(range: &AddressRange) -> (u128, u128) {
    (number(range.first), number(range.last))
}

impl<'a> SubnetUse<'a> {
    pub(super) fn of(ledger: &'a Ledger, row: &'a VSwitch, subnet: &Subnet) -> Option<Self> {
        let counts = *ledger.counts(row.id)?.family(subnet.family())?;
        // Ignore the networks' ranges during a recovery, because no address is free in any of them
        // then.
        let stored = row.networks().iter().filter(|_| !ledger.is_recovering());
        let all: Vec<_> = stored
            .map(|ranges| Occupancy::of(ledger, ranges, subnet))
            .collect();
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for occupancy in all.iter().filter(|occupancy| occupancy.is_in_use(&all)) {
            let networks = parts.entry(occupancy.ranges.clone()).or_default();
            networks.push(occupancy.stored.network.clone());
        }
        let pods: u128 = all.iter().map(|occupancy| occupancy.pods).sum();
        Some(Self {
            ledger,
            excluded: &row.excluded,
            subnet: *subnet,
            counts,
            is_limited: !parts.is_empty() && pods >= counts.bound,
            parts,
        })
    }

    /// Returns the usage of each range to which networks are limited, and of the whole subnet.
    ///
    /// If all pods are limited to such ranges, the whole subnet is of little interest. It is then
    /// only included if it is fuller than each of the ranges.
    pub(super) fn fills(&self, row: &Arc<VSwitch>) -> Vec<SubnetUsage> {
        let usable = self.counts.size.saturating_sub(self.counts.excluded);
        let whole = SubnetUsage {
            vswitch: Arc::clone(row),
            subnet: self.subnet,
            ranges: Vec::new(),
            networks: Vec::new(),
            usable: usable as f64,
            used: usable.saturating_sub(self.counts.free) as f64,
        };
        let parts = self.parts.iter().filter_map(|(ranges, networks)| {
            let (size, used) = self.count(ranges.clone());
            (size < usable).then(|| SubnetUsage {
                ranges: ranges.clone(),
                networks: networks.clone(),
                usable: size as f64,
                used: used as f64,
                ..whole.clone()
            })
        });
        let mut fills: Vec<SubnetUsage> = parts.collect();
        let is_fullest = fills.iter().all(|part| part.percent() < whole.percent());
        if !self.is_limited || is_fullest || fills.len() < self.parts.len() {
            fills.push(whole);
        }
        fills
    }

    /// Returns how many free addresses pods can get. If all networks are limited to ranges, only
    /// addresses in those ranges count.
    pub(super) fn available(&self) -> u128 {
        if !self.is_limited {
            return self.counts.free;
        }
        let (usable, used) = self.count(merge(self.parts.keys().flatten().copied().collect()));
        usable.saturating_sub(used)
    }

    /// Counts the addresses in these ranges, and returns `(usable, used)`.
    fn count(&self, ranges: Vec<AddressRange>) -> (u128, u128) {
        let usable = without(ranges, self.excluded);
        let phases = self.ledger.phases();
        let rows = usable.iter().flat_map(|range| phases.span(span(range)));
        let used = rows.filter(|(_, phase)| *phase != Phase::Free).count();
        (usable.iter().map(AddressRange::size).sum(), used as u128)
    }
}

impl<'a> Occupancy<'a> {
    fn of(ledger: &'a Ledger, stored: &'a NetworkRanges, subnet: &Subnet) -> Self {
        let (start, end) = subnet.span();
        let spans = stored
            .ranges
            .iter()
            .map(span)
            .map(|(first, last)| (first.max(start), last.min(end)))
            .filter(|(first, last)| first <= last);
        let mut found = Self {
            stored,
            ranges: spans
                .clone()
                .map(|(first, last)| AddressRange::from_numbers(first, last))
                .collect(),
            pods: 0,
            has_claims: false,
            has_other_pods: false,
            newest: Generation(0),
            places: BTreeSet::new(),
        };
        let phases = ledger.phases();
        for (at, phase) in spans.flat_map(|span| phases.span(span)) {
            found.has_claims |= phase == Phase::Held;
            let Some(row) = ledger.holder(address(at)) else {
                continue;
            };
            let is_own = row.key.network == stored.network && row.key.cluster == stored.cluster;
            found.has_other_pods |= !is_own;
            found.pods += u128::from(is_own);
            if is_own && row.claim.is_none() {
                found.newest = found.newest.max(row.generation);
                found
                    .places
                    .insert((row.node, &row.pod.namespace, &row.key.interface));
            }
        }
        found
    }

    /// Returns true if this network's ranges still seem to be in use. The servers are not told when
    /// a CNI configuration is deleted or gets other ranges, so this is inferred from its pods.
    fn is_in_use(&self, all: &[Self]) -> bool {
        let is_successor = |other: &Self| {
            other.stored.network == self.stored.network
                && other.newest > self.newest
                && !other.places.is_disjoint(&self.places)
        };
        (self.pods > 0 || self.has_claims && !self.has_other_pods) && !all.iter().any(is_successor)
    }
}
