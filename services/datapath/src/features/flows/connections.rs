//! Supplements the counts of new connections with data from conntrack: how long the connections
//! lasted, and which older connections were still open.

use std::collections::HashMap;
use std::io;
use std::time::{Duration, Instant};

use crate::CountedFlow;
use crate::kernel::conntrack::TCP;
use crate::kernel::conntrack::activity::{self, Pair, Timeouts};

/// The maximum number of distinct source, destination and port combinations in one reading of
/// conntrack. It bounds the agent's memory use.
const PAIRS_MAX: usize = 16_384;
/// The resolution of the times that conntrack reports.
const SECOND: Duration = Duration::from_secs(1);

/// A snapshot of the conntrack entries in one network namespace, aggregated by source, destination
/// and port.
#[derive(Default)]
pub struct Reading {
    pairs: HashMap<Pair, Usage>,
    /// True if some connections were left out because the limit `PAIRS_MAX` was reached.
    pub is_partial: bool,
    /// True if less time has passed since the previous reading than the shortest conntrack timeout.
    /// In that case, every connection that ended in between still has its conntrack entry.
    has_all_ends: bool,
}

#[derive(Clone, Copy, Default)]
struct Usage {
    open: u64,
    is_answered: bool,
    /// An upper bound for the time of the last packet, or `None` if the last packet came before the
    /// period began.
    used_at: Option<Instant>,
    /// The latest expiry time among the conntrack entries that are still usable. Until then, more
    /// packets can pass without being counted as a new connection.
    expires_at: Option<Instant>,
}

impl Reading {
    /// Reads the conntrack entries of the calling thread's network namespace, for the period that
    /// began at `from`.
    pub fn take(from: Instant, mut is_counted: impl FnMut(&Pair) -> bool) -> io::Result<Self> {
        let timeouts = Timeouts::read();
        let mut reading = Self::default();
        activity::visit(&timeouts, |entry| {
            let now = Instant::now();
            let used_at = now
                .checked_sub(Duration::from_secs(entry.idle_seconds.into()))
                .filter(|at| *at >= from);
            let may_go_on = entry.is_open || entry.is_answered && entry.protocol != TCP;
            if used_at.is_none() && !may_go_on {
                return;
            }
            let Some(pair) = entry.pair() else { return };
            let is_full = reading.pairs.len() >= PAIRS_MAX;
            let usage = match reading.pairs.get_mut(&pair) {
                Some(usage) => usage,
                None if !is_counted(&pair) => return,
                None if is_full => {
                    reading.is_partial = true;
                    return;
                }
                None => reading.pairs.entry(pair).or_default(),
            };
            usage.open += u64::from(entry.is_open && used_at.is_some());
            usage.is_answered |= entry.is_answered;
            usage.used_at = usage.used_at.max(used_at);
            if may_go_on {
                let remainder = Duration::from_secs(entry.expires_in_seconds.into());
                usage.expires_at = usage.expires_at.max(now.checked_add(remainder));
            }
        })?;
        reading.has_all_ends = from.elapsed() < SECOND * timeouts.shortest_seconds();
        Ok(reading)
    }

    /// Completes the counted `flows` with information from conntrack. `before` is the previous
    /// reading.
    ///
    /// Sets how long each flow stayed in use, and appends older connections that were still open.
    /// If a connection's end time is unknown, it is assumed to have lasted until `until`.
    pub fn complete(
        &self,
        flows: &mut Vec<CountedFlow>,
        before: &Self,
        from: Instant,
        until: Instant,
    ) {
        let end = |used_at: Option<Instant>| {
            used_at
                .filter(|_| self.has_all_ends)
                .map_or(until, |at| at.min(until))
        };
        let mut called_at = HashMap::new();
        for flow in flows.iter_mut() {
            let pair = pair(flow);
            let used_at = self.pairs.get(&pair).and_then(|usage| usage.used_at);
            flow.linger = end(used_at).duration_since(flow.last_at);
            called_at.insert(pair, flow.first_at);
        }
        for (pair, usage) in &self.pairs {
            let Some(used_at) = usage.used_at else {
                continue;
            };
            let earlier = before
                .pairs
                .get(pair)
                .filter(|usage| usage.expires_at.is_some());
            let called_at = called_at.get(pair).copied();
            let begun_at = called_at.filter(|at| earlier.is_none() || *at <= from + SECOND);
            let open = match usage.open {
                0 => earlier.map_or(0, |usage| usage.open),
                open => open,
            };
            if open > 0 {
                let last_at = used_at.min(until);
                let first_at = begun_at.filter(|_| earlier.is_none()).unwrap_or(from);
                flows.push(CountedFlow {
                    open,
                    first_at: first_at.min(last_at),
                    ..lingering(pair, last_at, end(Some(used_at)))
                });
            } else if usage.is_answered && begun_at.is_none() {
                flows.push(lingering(pair, from, end(Some(used_at))));
            }
        }
        // Handle conntrack entries that vanished before their expiry time, for example through a
        // pod's DEL or a conntrack flush. We do not know when their connections ended, so report
        // them as in use for the whole period.
        for (pair, usage) in &before.pairs {
            let is_early = |at| !self.has_all_ends || at > until + SECOND;
            if usage.expires_at.is_some_and(is_early) && !self.pairs.contains_key(pair) {
                flows.push(lingering(pair, from, until));
            }
        }
    }
}

fn pair(flow: &CountedFlow) -> Pair {
    Pair {
        source: flow.source,
        seen_as: flow.seen_as.unwrap_or(flow.source),
        destination: flow.destination,
        protocol: flow.protocol,
        port: flow.port,
    }
}

/// Creates a flow without any packets. It only records that the connection may have been in use
/// between `from` and `until`.
fn lingering(pair: &Pair, from: Instant, until: Instant) -> CountedFlow {
    CountedFlow {
        source: pair.source,
        seen_as: Some(pair.seen_as).filter(|seen| *seen != pair.source),
        destination: pair.destination,
        protocol: pair.protocol,
        port: pair.port,
        packets: 0,
        open: 0,
        first_at: from,
        last_at: from,
        linger: until.duration_since(from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a connection counts until its end, and to the period's end if that is unknown. An idle entry does not (control).
    #[test]
    fn a_connection_counts_until_its_end() {
        let from = Instant::now();
        let at = |second: u32| from + SECOND * second;
        let pair = Pair {
            source: [10, 0, 0, 7].into(),
            seen_as: [10, 0, 0, 7].into(),
            destination: [192, 0, 2, 1].into(),
            protocol: TCP,
            port: 80,
        };
        let reading = |open, used: Option<u32>| {
            let usage = Usage {
                open,
                is_answered: true,
                used_at: used.map(at),
                expires_at: Some(at(100)),
            };
            Reading {
                pairs: [(pair, usage)].into(),
                is_partial: false,
                has_all_ends: true,
            }
        };
        let covered = |before: &Reading, now: &Reading, call: Option<u32>| {
            let mut flows = Vec::from_iter(call.map(|call| lingering(&pair, at(call), at(call))));
            now.complete(&mut flows, before, from, at(5));
            let first = flows.iter().map(|flow| flow.first_at).min()?;
            let last = flows.iter().map(|flow| flow.last_at + flow.linger).max()?;
            Some((first - from).as_secs()..(last - from).as_secs())
        };
        let none = Reading::default();
        let open = reading(1, Some(5));
        let closed = reading(0, Some(3));
        let idle = reading(0, None);
        assert_eq!(covered(&none, &closed, Some(2)), Some(2..3));
        assert_eq!(covered(&none, &none, Some(2)), Some(2..5));
        assert_eq!(covered(&none, &open, Some(2)), Some(2..5));
        assert_eq!(covered(&none, &open, None), Some(0..5));
        assert_eq!(covered(&open, &closed, None), Some(0..3));
        assert_eq!(covered(&idle, &closed, Some(2)), Some(0..3));
        assert_eq!(covered(&idle, &none, None), Some(0..5));
        assert_eq!(covered(&idle, &idle, None), None);
    }
}
