//! Finds the pod or node that had an address at a given time. This module does no I/O.

use super::{CLOCKS_DIFFER_MS, Record};
use berth_domain::address::octets;
use berth_proto::v1::{AddressChange, Holding, HoldingKind, is_egress_claim};
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

/// Maps each address to its holdings: the periods in which a pod, node or egress claim had it.
#[derive(Debug, Default)]
pub struct Holders(HashMap<IpAddr, Vec<Holding>>);

/// Returns how far apart in time a holding and a given period are, or 0 if they overlap. A holding
/// is the time during which a pod, node or claim had an address. Both ends of the given period are
/// inclusive.
pub(super) fn distance_ms(holding: &Holding, from_wall_ms: u64, until_wall_ms: u64) -> u64 {
    let last_wall_ms = holding.until_wall_ms.checked_sub(1).unwrap_or(u64::MAX);
    let later_ms = holding.from_wall_ms.saturating_sub(until_wall_ms);
    later_ms.max(from_wall_ms.saturating_sub(last_wall_ms))
}

impl FromIterator<Holding> for Holders {
    fn from_iter<I: IntoIterator<Item = Holding>>(holdings: I) -> Self {
        let mut all = Self::default();
        for holding in holdings {
            let sends = matches!(holding.kind(), HoldingKind::Pod | HoldingKind::Node)
                || is_egress_claim(&holding.claim);
            if sends && let Ok(address) = holding.address.parse() {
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

    /// Returns the pods, nodes or claims that had the address at the time of a flow record. The
    /// record's period is extended a little, because its node's clock may differ from the clock of
    /// the history.
    pub fn during(
        &self,
        address: IpAddr,
        record: &Record,
    ) -> impl Iterator<Item = &Holding> + use<'_> {
        let Record {
            first_wall_ms,
            last_wall_ms,
            ..
        } = *record;
        let all = self.of(address).iter();
        all.filter(move |holding| {
            distance_ms(holding, first_wall_ms, last_wall_ms) <= CLOCKS_DIFFER_MS
        })
    }

    /// Returns true if we cannot tell which pod or node a flow record means by this address. That
    /// is the case if the record is coarse (aggregated over a long time), and the address changed
    /// hands during that time.
    pub(super) fn is_ambiguous(&self, address: IpAddr, record: &Record) -> bool {
        let mut names = self
            .during(address, record)
            .map(|holding| [&holding.namespace, &holding.pod, &holding.node]);
        record.is_coarse
            && names
                .next()
                .is_some_and(|first| names.any(|other| other != first))
    }

    /// Returns the times at which these aggregated records must be split, because their source or
    /// destination address passed to another pod or node. Empty if no record spans such a change.
    pub fn changes(&self, records: &[Record]) -> Vec<AddressChange> {
        let mut changes = BTreeSet::new();
        for record in records {
            for address in [record.source, record.destination] {
                let moments = self
                    .of(address)
                    .iter()
                    .flat_map(|holding| [holding.from_wall_ms, holding.until_wall_ms]);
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
