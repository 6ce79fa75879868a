//! Which holdings are asked for.

use super::names::stems;
use super::{Holder, Holding, Pattern};
use crate::history::Corrections;
use crate::history::posting::{self, Key};
use berth_domain::address::{AddressRange, address, merge, number};
use berth_domain::id::{VSwitchId, VSwitchName};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Ranges with up to so many addresses are looked up in the index, and so are lists of any length.
const INDEXED_ADDRESSES_MAX: usize = 10_000;
/// So many are read on the raft thread, in less time than a copy of the ledger takes.
const FEW_ADDRESSES: usize = 256;

/// Both ends are included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    pub from_wall_ms: u64,
    pub until_wall_ms: u64,
}

impl Period {
    pub const ALWAYS: Self = Self {
        from_wall_ms: 0,
        until_wall_ms: u64::MAX,
    };

    pub fn at(wall_ms: u64) -> Self {
        Self {
            from_wall_ms: wall_ms,
            until_wall_ms: wall_ms,
        }
    }

    pub(crate) fn spanning(self, other: Self) -> Self {
        Self {
            from_wall_ms: self.from_wall_ms.min(other.from_wall_ms),
            until_wall_ms: self.until_wall_ms.max(other.until_wall_ms),
        }
    }

    pub(super) fn overlaps(self, holding: &Holding) -> bool {
        let possible = holding.possible;
        possible.from_wall_ms <= self.until_wall_ms && possible.until_wall_ms > self.from_wall_ms
    }
}

/// The numbers of consecutive addresses, and the period that is asked of them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub first: u128,
    pub last: u128,
    pub period: Period,
}

/// Addresses with their periods.
#[derive(Clone, Debug)]
pub struct Addresses {
    /// Sorted and disjoint.
    pub(super) spans: Vec<Span>,
    /// Each span is one address, which is looked up in the index.
    pub(super) is_indexed: bool,
}

impl Default for Addresses {
    fn default() -> Self {
        Self::all(Period::ALWAYS)
    }
}

impl Addresses {
    pub fn all(period: Period) -> Self {
        let span = Span {
            first: 0,
            last: u128::MAX,
            period,
        };
        Self {
            spans: vec![span],
            is_indexed: false,
        }
    }

    pub fn ranges(ranges: Vec<AddressRange>, period: Period) -> Self {
        let indexed_max = INDEXED_ADDRESSES_MAX.max(ranges.len());
        let ipv4_first = number([0; 4].into());
        let ipv4_last = number([255; 4].into());
        let mut spans = Vec::new();
        for range in merge(ranges) {
            let mut first = number(range.first);
            let last = number(range.last);
            // The numbers of IPv4 lie within ::/0, below all IPv6 subnets.
            if range.first.is_ipv6() && first < ipv4_first {
                first = ipv4_last + 1;
            }
            spans.extend((first <= last).then_some(Span {
                first,
                last,
                period,
            }));
        }
        let numbers = || spans.iter().flat_map(|span| span.first..=span.last);
        if numbers().nth(indexed_max).is_none() {
            return Self::listed(numbers().map(|at| (address(at), period)).collect());
        }
        Self {
            spans,
            is_indexed: false,
        }
    }

    pub fn listed(addresses: Vec<(IpAddr, Period)>) -> Self {
        let spans = addresses.into_iter().map(|(at, period)| Span {
            first: number(at),
            last: number(at),
            period,
        });
        let mut spans: Vec<Span> = spans.collect();
        spans.sort_unstable_by_key(|span| span.first);
        spans.dedup_by(|next, kept| {
            if next.first == kept.first {
                kept.period = kept.period.spanning(next.period);
            }
            next.first == kept.first
        });
        Self {
            spans,
            is_indexed: true,
        }
    }

    /// The place of the span that has an address.
    pub(super) fn position(&self, address: IpAddr) -> Option<usize> {
        let at = number(address);
        let place = self.spans.partition_point(|span| span.last < at);
        (self.spans.get(place)?.first <= at).then_some(place)
    }

    /// The period that is asked of an address; none = the address is not asked for.
    pub fn period_of(&self, address: IpAddr) -> Option<Period> {
        Some(self.spans[self.position(address)?].period)
    }

    pub fn periods_in(&self, range: AddressRange) -> impl Iterator<Item = Period> {
        let first = number(range.first);
        let last = number(range.last);
        self.spans[self.spans.partition_point(|span| span.last < first)..]
            .iter()
            .take_while(move |span| span.first <= last)
            .map(|span| span.period)
    }

    pub(super) fn whole_period(&self) -> Period {
        let periods = self.spans.iter().map(|span| span.period);
        periods.reduce(Period::spanning).unwrap_or(Period::ALWAYS)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Query {
    pub addresses: Addresses,
    /// A holder must match all of them, and likewise all namespaces: several fields of a request may name one.
    pub clusters: Vec<Pattern>,
    pub namespaces: Vec<Pattern>,
    pub pod: Pattern,
    pub workload: Pattern,
    pub claim: Pattern,
    pub node: Pattern,
    pub vswitch: Pattern,
    pub with_nodes: bool,
    pub page_size: usize,
    /// A page ends after this time, once it has made progress.
    pub page_time: Duration,
    /// The history's, from [`crate::history::Reader::corrections`].
    pub corrections: Arc<Corrections>,
}

impl Query {
    /// The posting keys of the one workload, namespace or vSwitch that it names. `vswitches` must have the deleted ones too.
    pub fn tags<'a>(
        &self,
        vswitches: impl Iterator<Item = (VSwitchId, &'a VSwitchName)>,
    ) -> Option<Vec<Vec<u8>>> {
        if let Some(name) = self.workload.literal() {
            return Some(stems(name).map(posting::workload).collect());
        }
        if let Some(name) = self.namespaces.iter().find_map(Pattern::literal) {
            return Some(vec![posting::namespace(name)]);
        }
        self.vswitch.literal()?;
        let named = vswitches.filter(|(_, name)| self.vswitch.admits(name.as_str()));
        Some(named.map(|(id, _)| posting::vswitch_id(id)).collect())
    }

    /// Whether its [`super::Present`] may be taken on the raft thread.
    pub fn is_small(&self) -> bool {
        self.addresses.is_indexed
            && self.addresses.spans.len() <= FEW_ADDRESSES
            && self.node.is_empty()
            && !self.with_nodes
    }

    /// By the names that its rows have.
    pub fn admits(&self, holder: &Holder) -> bool {
        let [cluster, namespace, pod] = holder.names();
        let has_claim = || {
            let name = holder.claim();
            name.is_some_and(|name| self.claim.admits(&name.identity.to_string()))
        };
        self.clusters.iter().all(|one| one.admits(cluster))
            && self.admits_pod(namespace, pod)
            && self.workload.admits_owners(pod, holder.owners())
            && (self.claim.is_empty() || has_claim())
            && (self.node.is_empty() || holder.node().is_some())
            && (self.with_nodes || !matches!(holder, Holder::Node(_)))
    }

    pub fn admits_pod(&self, namespace: &str, pod: &str) -> bool {
        self.namespaces.iter().all(|one| one.admits(namespace)) && self.pod.admits(pod)
    }

    /// Whether an event with this posting key is worth decoding.
    pub(super) fn wants_key(&self, key: &[u8]) -> bool {
        let is_everywhere = matches!(self.addresses.spans[..], [Span { first: 0, .. }]);
        let is_by_pod = is_everywhere
            || !self.namespaces.is_empty()
            || !self.pod.is_empty()
            || !self.workload.is_empty();
        match Key::of(key) {
            Key::Claim | Key::Digest => true,
            _ if !self.claim.is_empty() => false,
            Key::Pod { namespace, name } => {
                is_by_pod
                    && self.admits_pod(namespace, name)
                    && self.workload.admits_workload_of(name)
            }
            Key::MisleadingName => !self.workload.is_empty(),
            Key::Address(at) => !is_by_pod && self.addresses.position(at).is_some(),
            Key::Other => false,
        }
    }
}
