//! Decides what to ask about the nodes' addresses in a batch of records, and keeps the answers until the batch is written.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::rc::Rc;

use berth_proto::v1;

use super::cache::{Cache, Candidate};
use super::connection::{OtherEnd, other_end, own_port};
use super::holder::Holder;
use super::input::Batch;
use super::parser::{Mention, Record, content};
use super::stamp::Period;
use crate::commands::options::peer::Peer;

/// Who may have been behind the nodes' addresses of one batch.
#[derive(Default)]
pub struct Callers {
    /// The sightings to ask about. They are sorted, so that one request has few nodes and a short period.
    pub sightings: Vec<v1::Sighting>,
    /// The place of each mention's sighting, by its record's line and its place in that.
    places: HashMap<(u64, usize), usize>,
    answers: Vec<Answer>,
    /// The holders by address and beginning. They are shared, because many lines name the same pods.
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
    /// Only an egress claim's port says something, and every other would make each line a question of its own.
    source_port: Option<u16>,
}

impl Callers {
    /// `peer`: what the user says that the clients have called. The cache must have the batch's holders.
    pub fn questions(batch: &Batch, cache: &Cache, peer: Peer) -> Self {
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

    /// Takes the answer to the next sighting.
    pub fn add(&mut self, answer: v1::Callers) {
        let candidates = answer.candidates.into_iter().filter_map(|candidate| {
            let holding = candidate.holding?;
            let holder = self
                .holders
                .entry((holding.address.clone(), holding.from_wall_ms));
            Some(Caller {
                holder: Rc::clone(holder.or_insert_with(|| Rc::new(Holder::of(&holding)))),
                is_certain: candidate.certain,
                has_called: candidate.called,
            })
        });
        let candidates = candidates.collect();
        self.answers.push(Answer {
            candidates,
            count: answer.count as usize,
        });
    }

    /// Replaces the nodes among a mention's candidates with what is behind them. Returns how many the servers have left out.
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
        // A reservation only keeps the node's address from pods.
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
    let columns = record.table.as_ref().map(|table| table.fields(event));
    let columns = columns.unwrap_or_default();
    let period = mention.period?;
    let other_end = other_end(event, &columns, mention.address, peer);
    Some(Sighting {
        address: mention.address,
        period: mention.start.map_or(period, |start| start.period),
        is_start: mention.start.is_some_and(|start| start.is_handshake),
        // An egress claim's address is never the server.
        other_end: other_end.or_else(|| is_egress.then(OtherEnd::default))?,
        source_port: is_egress
            .then(|| own_port(event, &columns, mention.address))
            .flatten(),
    })
}
