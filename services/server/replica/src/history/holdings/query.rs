//! The filters of a query for holdings (who held which address, and when).

use super::names::stems;
use super::{Holder, Holding, Pattern};
use crate::history::posting::{self, Key};
use crate::history::{Corrections, tags};
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, address, merge, number};
use berth_domain::id::{ClaimIdentity, NodeName, VSwitchId, VSwitchName};
use berth_domain::row::Node;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// If the queried ranges contain at most this many addresses in total, each address is looked up in
/// the history's index. For larger ranges, the history is scanned instead. A list of single
/// addresses always uses the index.
const INDEXED_ADDRESSES_MAX: usize = 10_000;
/// A query for up to this many addresses reads the ledger directly on the raft thread, because that
/// is faster than copying the ledger.
const FEW_ADDRESSES: usize = 256;

/// A period of time in milliseconds since 1970. Both ends are inclusive.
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

/// A range of consecutive addresses, as numeric values, and the period for which they are queried.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub first: u128,
    pub last: u128,
    pub period: Period,
}

/// The addresses that a query asks about, each with its period of interest.
#[derive(Clone, Debug)]
pub struct Addresses {
    /// The address ranges, sorted and without overlaps.
    pub(super) spans: Vec<Span>,
    /// True if each span is a single address, which is looked up in the history's index.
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
            // In our numbering, IPv4 addresses occupy a block of the IPv6 space that lies below all
            // real IPv6 subnets. Start an IPv6 range after that block, so that a range such as ::/0
            // does not match IPv4 addresses.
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
        let mut spans: Vec<Span> = addresses
            .into_iter()
            .map(|(at, period)| Span {
                first: number(at),
                last: number(at),
                period,
            })
            .collect();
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

    /// Returns the position in `spans` of the range that contains `address`, if any.
    pub(super) fn position(&self, address: IpAddr) -> Option<usize> {
        let at = number(address);
        let place = self.spans.partition_point(|span| span.last < at);
        (self.spans.get(place)?.first <= at).then_some(place)
    }

    /// Returns the period for which `address` is queried, or `None` if the query does not include
    /// it.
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
    /// The patterns that a holder's cluster name must match. Several fields of a request can name a
    /// cluster, so there can be several patterns, and all of them must match. The same goes for
    /// `namespaces`.
    pub clusters: Vec<Pattern>,
    pub namespaces: Vec<Pattern>,
    pub pod: Pattern,
    pub workload: Pattern,
    pub claim: Pattern,
    pub node: Pattern,
    pub vswitch: Pattern,
    pub with_nodes: bool,
    pub page_size: usize,
    /// The time limit for building one page. The page ends after this time, provided that it has
    /// made some progress.
    pub page_time: Duration,
    /// The corrections for the times of events that were recorded with a wrong clock. They come
    /// from [`crate::history::Reader::corrections`].
    pub corrections: Arc<Corrections>,
}

impl Query {
    /// Returns the index keys to search if the query names exactly one workload, namespace or
    /// vSwitch, and `None` otherwise. `vswitches` must include the deleted vSwitches.
    pub fn tags<'a>(
        &self,
        vswitches: impl Iterator<Item = (VSwitchId, &'a VSwitchName)>,
    ) -> Option<Vec<Vec<u8>>> {
        if let Some(name) = self.workload.literal() {
            return Some(stems(name).map(posting::workload).collect());
        }
        if let Some(name) = self.namespace() {
            return Some(vec![posting::namespace(name)]);
        }
        self.vswitch.literal()?;
        let named = vswitches.filter(|(_, name)| self.vswitch.matches(name.as_str()));
        Some(named.map(|(id, _)| posting::vswitch_id(id)).collect())
    }

    /// Returns keys to look up in the history's index, in order to narrow down the search. The keys
    /// come from one of the query's filters. In order of preference, that is the pod's name, a
    /// prefix of that name, the address ranges, or the cluster. Returns `None` if the index
    /// supports none of the query's filters.
    ///
    /// Events that were stored by releases up to 0.8.0 do not have these keys.
    pub fn filter_tags(&self) -> Option<Vec<Vec<u8>>> {
        let of_claim = || match self.claim_identity()? {
            ClaimIdentity::Pod(pod) => Some(tags::pod_name(pod.as_str())),
            _ => None,
        };
        let of_pod = self.pod.literal().map(tags::pod_name).or_else(of_claim);
        if let Some(tag) = of_pod.or_else(|| tags::pod_prefix(self.pod.prefix()?)) {
            return Some(vec![tag]);
        }
        let spans = self.addresses.spans.iter();
        let ranges =
            Vec::from_iter(spans.map(|span| AddressRange::from_numbers(span.first, span.last)));
        tags::for_ranges(&ranges).or_else(|| {
            let cluster = self.clusters.iter().find_map(Pattern::literal)?;
            Some(vec![tags::cluster(cluster)])
        })
    }

    /// Returns true if the query needs only a little data from the ledger. That data (a
    /// [`super::Present`]) may then be copied directly on the raft thread.
    pub fn is_small(&self) -> bool {
        self.addresses.is_indexed
            && self.addresses.spans.len() <= FEW_ADDRESSES
            && (self.node.is_empty() || self.node.literal().is_some())
    }

    /// Returns the namespace, if the query names one without wildcards.
    pub(super) fn namespace(&self) -> Option<&str> {
        self.namespaces.iter().find_map(Pattern::literal)
    }

    /// Returns the last part of the claim's name, if the query gives it without wildcards.
    pub(super) fn claim_identity(&self) -> Option<ClaimIdentity> {
        ClaimIdentity::parse(self.claim.literal()?).ok()
    }

    /// Returns the nodes that have the name in the query's node filter. Returns `None` if that
    /// filter is empty or has wildcards. Two nodes can match, such as "Node-A" and "node-a",
    /// because older releases did not convert node names to lowercase.
    pub(super) fn named_nodes<'a>(&self, ledger: &'a Ledger) -> Option<Vec<&'a Arc<Node>>> {
        let name = NodeName::new(self.node.literal()?).ok()?;
        let spellings = [name.to_lowercase(), name];
        Some(
            spellings
                .iter()
                .filter_map(|name| ledger.node_named(name))
                .collect(),
        )
    }

    /// Returns true if the query can match addresses that no pod or claim holds: a reserved range,
    /// or the IP address of a node itself.
    pub(super) fn may_match_ranges(&self) -> bool {
        let holder_names = [&self.pod, &self.workload, &self.claim];
        let mut patterns = self
            .clusters
            .iter()
            .chain(&self.namespaces)
            .chain(holder_names);
        patterns.all(Pattern::is_empty) && (self.with_nodes || self.node.is_empty())
    }

    /// Returns true if the holder matches the filters that can be checked from its own ledger row.
    /// That row has no node or vSwitch names, so those filters are not checked here.
    pub fn matches(&self, holder: &Holder) -> bool {
        let [cluster, namespace, pod] = holder.names();
        let has_claim = || {
            let name = holder.claim();
            name.is_some_and(|name| self.claim.matches(&name.identity.to_string()))
        };
        self.clusters.iter().all(|pattern| pattern.matches(cluster))
            && self.matches_pod(namespace, pod)
            && self.workload.matches_owners(pod, holder.owners())
            && (self.claim.is_empty() || has_claim())
            && (self.node.is_empty() || holder.node().is_some())
            && (self.with_nodes || !matches!(holder, Holder::Node(_)))
    }

    pub fn matches_pod(&self, namespace: &str, pod: &str) -> bool {
        self.namespaces
            .iter()
            .all(|pattern| pattern.matches(namespace))
            && self.pod.matches(pod)
    }

    /// Returns true if an event with this index key may be relevant to the query, and so should be
    /// decoded.
    pub(super) fn wants_key(&self, key: &[u8]) -> bool {
        let is_everywhere = matches!(self.addresses.spans[..], [Span { first: 0, .. }]);
        let is_by_pod = is_everywhere
            || !self.namespaces.is_empty()
            || !self.pod.is_empty()
            || !self.workload.is_empty();
        match Key::parse(key) {
            Key::Claim | Key::Digest => true,
            _ if !self.claim.is_empty() => false,
            Key::Pod { namespace, name } => {
                is_by_pod
                    && self.matches_pod(namespace, name)
                    && self.workload.matches_workload_of(name)
            }
            Key::MisleadingName => !self.workload.is_empty(),
            Key::Address(at) => !is_by_pod && self.addresses.position(at).is_some(),
            Key::Other => false,
        }
    }
}
