//! Finds the pod or node that had an address at a moment. Pure.

use super::{CLOCKS_DIFFER_MS, Record};
use berth_domain::address::octets;
use berth_proto::v1::{AddressChange, Holding};
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

/// The holdings of pods and nodes, by their addresses.
#[derive(Debug, Default)]
pub struct Holders(HashMap<IpAddr, Vec<Holding>>);

/// How long before or after the period, whose ends are included, the holding was. 0 = they overlap.
pub(super) fn distance_ms(holding: &Holding, from_wall_ms: u64, until_wall_ms: u64) -> u64 {
    let last_wall_ms = holding.until_wall_ms.checked_sub(1).unwrap_or(u64::MAX);
    let later_ms = holding.from_wall_ms.saturating_sub(until_wall_ms);
    later_ms.max(from_wall_ms.saturating_sub(last_wall_ms))
}

impl FromIterator<Holding> for Holders {
    fn from_iter<I: IntoIterator<Item = Holding>>(holdings: I) -> Self {
        let mut all = Self::default();
        for holding in holdings {
            if let ("pod" | "node", Ok(address)) = (holding.kind.as_str(), holding.address.parse())
            {
                all.0.entry(address).or_default().push(holding);
            }
        }
        all
    }
}

impl Holders {
    pub fn of(&self, address: IpAddr) -> &[Holding] {
        self.0.get(&address).map_or(&[], Vec::as_slice)
    }

    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.0.keys().copied()
    }

    pub fn all(&self) -> impl Iterator<Item = &Holding> {
        self.0.values().flatten()
    }

    /// The nearest holder, since a node's clock may differ a little from the history's.
    pub(super) fn at(&self, address: IpAddr, wall_ms: u64) -> Option<&Holding> {
        let distance = |holding: &&Holding| distance_ms(holding, wall_ms, wall_ms);
        let nearest = self.of(address).iter().min_by_key(distance);
        nearest.filter(|holding| distance(holding) <= CLOCKS_DIFFER_MS)
    }

    /// The moments at which these sums must be split, because one of their ends got another holder. Empty = each has one name.
    pub fn changes(&self, records: &[Record]) -> Vec<AddressChange> {
        let mut changes = BTreeSet::new();
        for record in records {
            for address in [record.source, record.destination] {
                let moments = self
                    .of(address)
                    .iter()
                    .flat_map(|one| [one.from_wall_ms, one.until_wall_ms]);
                let inside = moments.filter(|moment| {
                    record.first_wall_ms < *moment && *moment <= record.last_wall_ms
                });
                changes.extend(inside.map(|moment| (address, moment)));
            }
        }
        let change = |(address, wall_ms)| AddressChange {
            address: octets(address).into(),
            wall_ms,
        };
        changes.into_iter().map(change).collect()
    }
}
