//! Finds the pods behind the node addresses in a log. A node masquerades its pods' outgoing
//! traffic, so a log outside the cluster shows only the node's address.
//!
//! This module determines which lookups a batch of log records needs, and keeps the results until
//! the batch has been written.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::rc::Rc;

use berth_proto::v1;

use super::cache::{Candidate, HolderCache};
use super::connection::{OtherEnd, other_end, own_port};
use super::holder::Holder;
use super::input::Batch;
use super::parser::{Mention, Record, content};
use super::stamp::Period;
use berthctl_common::options::peer::Peer;

/// For one batch of log records, the pods that may have made the connections from shared addresses.
/// A shared address is a node's address, or an egress address that several pods use for outgoing
/// traffic.
#[derive(Default)]
pub struct Callers {
    /// The logged connections from shared addresses, which must be looked up on the servers. They
    /// are sorted by address and time, so that each request covers few nodes and a short period.
    pub sightings: Vec<v1::Sighting>,
    /// Maps each occurrence of an address in the log to its index in `sightings`. The key is the
    /// record's line number and the address's index within the record.
    places: HashMap<(u64, usize), usize>,
    answers: Vec<Answer>,
    /// The candidate pods, keyed by their address and the time at which they got it. They are
    /// reference-counted, because many lines refer to the same pods.
    holders: HashMap<(String, u64), Rc<Holder>>,
}

struct Answer {
    candidates: Vec<Caller>,
    count: usize,
}

struct Caller {
    holder: Rc<Holder>,
    is_certain: bool,
    has_called: bool,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Sighting {
    address: IpAddr,
    period: Period,
    is_start: bool,
    other_end: OtherEnd,
    /// The connection's source port. It is set only if the source is an egress claim's address,
    /// where the port helps to identify the pod. For a node's address it does not help, and would
    /// make every line need its own lookup.
    source_port: Option<u16>,
}

impl Callers {
    /// Collects the lookups that `batch` needs for node and egress addresses. `peer` is the
    /// connections' destination as given with `--peer`. `cache` must already contain the holders of
    /// the batch's addresses.
    pub fn questions(batch: &Batch, cache: &HolderCache, peer: Peer) -> Self {
        let mut mentions: BTreeMap<Sighting, Vec<(u64, usize)>> = BTreeMap::new();
        let mut start = 0;
        for record in &batch.records {
            let bytes = &batch.bytes[start..start + record.length];
            start += record.length;
            for (place, mention) in record.mentions.iter().enumerate() {
                let is_egress = cache.is_egress(mention.address);
                if (is_egress || cache.is_node(mention.address))
                    && let Some(sighting) =
                        sighting(content(bytes), record, mention, peer, is_egress)
                {
                    mentions
                        .entry(sighting)
                        .or_default()
                        .push((record.line, place));
                }
            }
        }
        let mut callers = Self::default();
        for (sighting, places) in mentions {
            let number = callers.sightings.len();
            callers
                .places
                .extend(places.into_iter().map(|place| (place, number)));
            callers.sightings.push(v1::Sighting {
                address: sighting.address.to_string(),
                from_wall_ms: sighting.period.from_ms,
                until_wall_ms: sighting.period.until_ms,
                is_start: sighting.is_start,
                source_port: sighting.source_port.map_or(0, u32::from),
                peers: sighting
                    .other_end
                    .addresses
                    .iter()
                    .map(ToString::to_string)
                    .collect(),
                ports: sighting
                    .other_end
                    .ports
                    .into_iter()
                    .map(u32::from)
                    .collect(),
            });
        }
        callers
    }

    /// Stores the server's result for the next lookup. Results must be added in the order of
    /// `sightings`.
    pub fn add(&mut self, answer: v1::Callers) {
        let candidates = answer
            .candidates
            .into_iter()
            .filter_map(|candidate| {
                let holding = candidate.holding?;
                let holder = self
                    .holders
                    .entry((holding.address.clone(), holding.from_wall_ms));
                Some(Caller {
                    holder: Rc::clone(
                        holder.or_insert_with(|| Rc::new(Holder::from_holding(&holding))),
                    ),
                    is_certain: candidate.certain,
                    has_called: candidate.called,
                })
            })
            .collect();
        self.answers.push(Answer {
            candidates,
            count: answer.count as usize,
        });
    }

    /// If the address at index `place` in `record` is a node's address, replaces the node in
    /// `candidates` with the pods that may have made the connection. Returns the number of further
    /// pods, which the servers counted but did not list.
    pub fn resolve<'a>(
        &'a self,
        record: &Record,
        place: usize,
        candidates: &mut Vec<Candidate<'a>>,
    ) -> usize {
        let answer = self
            .places
            .get(&(record.line, place))
            .and_then(|number| self.answers.get(*number));
        let Some(answer) = answer.filter(|answer| answer.count > 0) else {
            return 0;
        };
        // Keep only pods. This drops the node itself. It also drops any reservation of the node's
        // address, because a reservation never sends traffic.
        candidates.retain(|candidate| candidate.holder.is_pod());
        candidates.extend(answer.candidates.iter().map(|caller| Candidate {
            holder: &caller.holder,
            is_certain: caller.is_certain,
            is_masqueraded: caller.holder.is_pod(),
            has_called: caller.has_called,
        }));
        answer.count.saturating_sub(answer.candidates.len())
    }
}

fn sighting(
    text: &[u8],
    record: &Record,
    mention: &Mention,
    peer: Peer,
    is_egress: bool,
) -> Option<Sighting> {
    let event = &text[mention.event.clone()];
    let columns = record
        .table
        .as_ref()
        .map(|table| table.fields(event))
        .unwrap_or_default();
    // If the log event has several timestamps, search for the connection in the whole period from
    // the earliest to the latest.
    let other_periods = mention.other_periods.iter().copied();
    let period = other_periods.fold(mention.period?, Period::hull);
    let start = mention.start.filter(|_| mention.other_periods.is_empty());
    let other_end = other_end(event, &columns, mention.address, peer);
    Some(Sighting {
        address: mention.address,
        period: start.map_or(period, |start| start.period),
        is_start: start.is_some_and(|start| start.is_handshake),
        // An egress claim's address is only used for outgoing connections. So look it up even if
        // the log line makes it look like the server side.
        other_end: other_end.or_else(|| is_egress.then(OtherEnd::default))?,
        source_port: is_egress
            .then(|| own_port(event, &columns, mention.address))
            .flatten(),
    })
}
