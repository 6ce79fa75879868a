//! Caches who held each address and when, within a memory budget. Also determines which lookups a
//! batch of log records still needs.
//!
//! One lookup returns the whole period for which a pod held an address, so later log lines rarely
//! need another lookup.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use berth_proto::v1;

use super::calendar::AHEAD_MS;
use super::holder::Holder;
use super::parser::{Mention, Record};
use super::session::LAG_MS_MAX;
use super::stamp::Period;

/// The approximate memory overhead of one cache entry, for its hash table slot and the allocator's
/// bookkeeping.
const ENTRY_BYTES: usize = 100;
/// The approximate memory use of one cached holder of an address, not counting its text.
const HOLDER_BYTES: usize = 72;

/// A pod, node, claim or reservation that may have had an address at the time of a log line.
pub struct Candidate<'a> {
    pub holder: &'a Holder,
    /// True if the candidate definitely had the address at that time. It is false in five cases:
    /// - the line's date or time zone was assumed, and the assumption matters,
    /// - the line has several times, which lead to different holders,
    /// - the candidate only had the address shortly before or after,
    /// - the history of that time was lost, or
    /// - a server's clock was wrong.
    pub is_certain: bool,
    /// True if the candidate is a pod whose traffic was masqueraded to its node's address.
    pub is_masqueraded: bool,
    /// True if the candidate's node has recorded a connection that matches the log line.
    pub has_called: bool,
}

/// A pending lookup of who held one address during a period, together with the results received so
/// far.
pub struct Lookup {
    pub address: IpAddr,
    pub period: Period,
    /// The parts of `period` that the log records refer to, widened by the margin for clock
    /// differences. They are sorted and disjoint.
    needed: Vec<Period>,
    answer: Vec<Holder>,
    /// True if holders outside the `needed` periods were dropped from `answer` to save memory.
    is_truncated: bool,
}

struct Entry {
    /// The period for which `holders` is complete and can no longer change.
    complete_period: Period,
    /// The address's holders, sorted by start time. Each holder is paired with the latest end time
    /// among itself and all earlier holders. Those times never decrease, so we can use a binary
    /// search on them.
    holders: Box<[(Holder, u64)]>,
}

pub struct HolderCache {
    entries: HashMap<IpAddr, Entry>,
    /// The addresses that have belonged to a node at some time.
    nodes: HashSet<IpAddr>,
    /// The addresses that have belonged to an egress claim (a shared source address for outgoing
    /// traffic) at some time.
    egress: HashSet<IpAddr>,
    gaps: Vec<v1::HistoryGap>,
    margin_ms: u64,
    used_bytes: usize,
    budget_bytes: usize,
}

impl HolderCache {
    pub fn new(margin_ms: u64, budget_bytes: usize) -> Self {
        Self {
            entries: HashMap::new(),
            nodes: HashSet::new(),
            egress: HashSet::new(),
            gaps: Vec::new(),
            margin_ms,
            used_bytes: 0,
            budget_bytes,
        }
    }

    /// Returns the lookups that are needed to annotate `records`, sorted by address. Lookups that
    /// the cache can already answer are left out. The caller must store the results before it calls
    /// `candidates` for these records.
    pub fn pending_lookups(&mut self, records: &[Record]) -> Vec<Lookup> {
        if self.used_bytes > self.budget_bytes {
            self.evict();
        }
        let mut needs =
            Vec::with_capacity(records.iter().map(|record| record.mentions.len()).sum());
        for mention in records.iter().flat_map(|record| &record.mentions) {
            if let Some(period) = &mention.period {
                let periods = mention.other_periods.iter().chain([period]);
                needs.extend(periods.map(|period| (mention.address, self.search_period(*period))));
            }
        }
        needs.sort_unstable();
        let groups = needs.chunk_by(|left, right| left.0 == right.0);
        let mut questions = Vec::with_capacity(groups.clone().count());
        for group in groups {
            let (address, first) = group[0];
            let periods = group.iter().map(|(_, period)| *period);
            let whole = periods.clone().fold(first, Period::hull);
            if let Some(entry) = self.entries.get(&address) {
                if entry.complete_period.hull(whole) == entry.complete_period {
                    continue;
                }
                self.used_bytes -= entry.bytes();
                self.entries.remove(&address);
            }
            let mut needed: Vec<Period> = periods.collect();
            needed.dedup_by(|next, kept| {
                let overlaps = kept.overlaps(*next);
                if overlaps {
                    *kept = kept.hull(*next);
                }
                overlaps
            });
            questions.push(Lookup {
                address,
                period: whole,
                needed,
                answer: Vec::new(),
                is_truncated: false,
            });
        }
        questions
    }

    /// Evicts arbitrary entries until the cache uses at most half of its budget. Frequently used
    /// addresses are cached again after the next batch.
    fn evict(&mut self) {
        self.used_bytes = 0;
        // Drain and refill the map instead of calling `retain`, which would leave tombstones that
        // make the hash table double in size.
        let kept: Vec<_> = self
            .entries
            .drain()
            .filter(|(_, entry)| {
                let fits = self.used_bytes + entry.bytes() <= self.budget_bytes / 2;
                if fits {
                    self.used_bytes += entry.bytes();
                }
                fits
            })
            .collect();
        self.entries.extend(kept);
    }

    /// Adds one page of the server's results to the matching `questions`. Once the cache exceeds
    /// its memory budget, only the holders that the current batch needs are kept.
    pub fn add_page(&mut self, questions: &mut [Lookup], page: &v1::ListHoldingsResponse) {
        for gap in &page.gaps {
            // Replace any earlier version of the same gap in the history, because the gap caused by
            // the retention limit keeps growing.
            self.gaps
                .retain(|known| known.cause != gap.cause || known.from_wall_ms != gap.from_wall_ms);
            self.gaps.push(gap.clone());
        }
        for holding in &page.holdings {
            let range = holding.address.as_str();
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let (Ok(first), Ok(last)) = (first.parse::<IpAddr>(), last.parse::<IpAddr>()) else {
                continue;
            };
            let start = questions.partition_point(|question| question.address < first);
            for question in questions[start..]
                .iter_mut()
                .take_while(|question| question.address <= last)
            {
                let holder = Holder::from_holding(holding);
                if holder.is_node() {
                    self.nodes.insert(question.address);
                }
                if holder.is_egress_claim() {
                    self.egress.insert(question.address);
                }
                if self.used_bytes <= self.budget_bytes || question.needs(holder.period) {
                    self.used_bytes += bytes(&holder);
                    question.answer.push(holder);
                } else {
                    question.is_truncated = true;
                }
            }
        }
    }

    /// Moves the results of the completed lookups into the cache.
    ///
    /// An address that nobody held is not cached. A firewall log can contain millions of such
    /// addresses, and they are cheap for the servers to look up.
    pub fn store(&mut self, questions: &mut [Lookup], asked_ms: u64) {
        for question in questions
            .iter_mut()
            .filter(|question| !question.answer.is_empty())
        {
            let mut holders = std::mem::take(&mut question.answer);
            holders.sort_by_key(|holder| holder.period);
            let pods = holders
                .iter()
                .filter(|holder| holder.is_pod())
                // While a pod holds an address, nobody else can, so we normally know all holders
                // for that pod's whole period. Skip the pod if a server's clock was wrong during
                // that period, because another pod's period might then overlap it.
                .filter(|pod| !self.gaps.iter().any(|gap| is_in_doubt(gap, pod.period)))
                .map(|pod| pod.period);
            let mut settled = pods.fold(question.period, Period::hull);
            if question.is_truncated {
                settled = question.needed[0];
            }
            let mut latest_ms = 0;
            let holders = holders.into_iter().map(|holder| {
                latest_ms = holder.period.until_ms.max(latest_ms);
                (holder, latest_ms)
            });
            // Do not treat the most recent minutes as complete, because this machine's clock may be
            // ahead of the servers' clocks.
            settled.until_ms = settled.until_ms.min(asked_ms.saturating_sub(AHEAD_MS));
            self.entries.insert(
                question.address,
                Entry {
                    complete_period: settled,
                    holders: holders.collect(),
                },
            );
            self.used_bytes += ENTRY_BYTES;
        }
    }

    /// Returns the time range in which to search for holders, given the time `period` of a log
    /// line.
    ///
    /// The range is `period` widened by the margin for clock differences. It also reaches
    /// `LAG_MS_MAX` into the past, because we fall back to the previous pod if nobody held the
    /// address.
    fn search_period(&self, period: Period) -> Period {
        let near = period.widened(self.margin_ms);
        Period {
            from_ms: near.from_ms.min(period.from_ms.saturating_sub(LAG_MS_MAX)),
            ..near
        }
    }

    pub fn is_node(&self, address: IpAddr) -> bool {
        self.nodes.contains(&address)
    }

    pub fn is_egress(&self, address: IpAddr) -> bool {
        self.egress.contains(&address)
    }

    /// Returns everything that may have held `address` during `period`, earliest first. If nothing
    /// held it, returns the pod that had it shortly before, because a connection may be logged
    /// after it has ended.
    pub fn candidates(&self, address: IpAddr, period: Period) -> Vec<Candidate<'_>> {
        let Some(entry) = self.entries.get(&address) else {
            return Vec::new();
        };
        let near = period.widened(self.margin_ms);
        let searched = self.search_period(period);
        let start = entry
            .holders
            .partition_point(|(_, latest_ms)| *latest_ms < searched.from_ms);
        let holders = entry.holders[start..]
            .iter()
            .map(|(holder, _)| holder)
            .take_while(|holder| holder.period.from_ms <= near.until_ms);
        let is_used = holders
            .clone()
            .any(|holder| holder.uses_address() && holder.likely.overlaps(period));
        let is_lost = self
            .gap(period)
            .is_some_and(|gap| gap.cause() == v1::HistoryGapCause::Recovery);
        let candidate = |holder| Candidate {
            holder,
            is_certain: !is_lost && holder.likely.overlaps(period),
            is_masqueraded: false,
            has_called: false,
        };
        let mut candidates: Vec<Candidate> = holders
            .clone()
            .filter(|holder| holder.period.overlaps(near))
            .filter(|holder| holder.uses_address() || (!is_used && holder.period.overlaps(period)))
            .map(candidate)
            .collect();
        if candidates.is_empty() {
            let pods = holders.filter(|holder| holder.is_pod() && holder.period.overlaps(searched));
            candidates.extend(pods.last().map(candidate));
        }
        candidates
    }

    /// Extends `candidates`, the pods and nodes that might have had the address in `mention`.
    ///
    /// A log event can have other timestamps besides its main one. This adds each pod or node that
    /// had the address at one of those times. If any was added, all candidates are marked as
    /// uncertain, and the result is true.
    pub fn add_other_candidates<'a>(
        &'a self,
        mention: &Mention,
        candidates: &mut Vec<Candidate<'a>>,
    ) -> bool {
        let count = candidates.len();
        for period in &mention.other_periods {
            for other in self.candidates(mention.address, *period) {
                let is_same = |known: &Candidate| known.holder.name() == other.holder.name();
                if other.holder.uses_address() && !candidates.iter().any(is_same) {
                    candidates.push(other);
                }
            }
        }
        if candidates.len() == count {
            return false;
        }
        candidates.sort_by_key(|candidate| candidate.holder.period);
        for candidate in candidates {
            candidate.is_certain = false;
        }
        true
    }

    /// Returns the gap in the servers' history that overlaps `period`, if any.
    ///
    /// The time before the cluster was created is also listed as a gap, but no events can be
    /// missing from it. So that gap is only returned if all of `period` lies within it.
    pub fn gap(&self, period: Period) -> Option<&v1::HistoryGap> {
        self.gaps.iter().find(|gap| {
            let from_ms = if gap.cause() == v1::HistoryGapCause::Creation {
                period.until_ms
            } else {
                period.from_ms
            };
            gap.from_wall_ms <= period.until_ms && from_ms < gap.until_wall_ms
        })
    }
}

impl Entry {
    fn bytes(&self) -> usize {
        let holders = self.holders.iter().map(|(holder, _)| bytes(holder));
        ENTRY_BYTES + holders.sum::<usize>()
    }
}

impl Lookup {
    fn needs(&self, held: Period) -> bool {
        let next = self
            .needed
            .partition_point(|needed| needed.until_ms < held.from_ms);
        self.needed
            .get(next)
            .is_some_and(|needed| needed.overlaps(held))
    }
}

fn is_in_doubt(gap: &v1::HistoryGap, period: Period) -> bool {
    gap.cause() == v1::HistoryGapCause::Clock
        && gap.from_wall_ms <= period.until_ms
        && period.from_ms <= gap.until_wall_ms
}

fn bytes(holder: &Holder) -> usize {
    HOLDER_BYTES + holder.heap_bytes()
}
