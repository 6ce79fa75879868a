//! How the kernel records denied packets: a counter for all, and small sets that count them by addresses and port.

use std::collections::BTreeMap;
use std::io;

use super::{Direction, id};
use crate::features::counter::{CountedFlow, FlowCounter, FlowSets};
use crate::kernel::nftables::{Nftables, RECENT_FOR_MS, RECENT_MAX, Rule, Step};

/// What the kernel has denied since the last reading.
#[derive(Debug, Default)]
pub struct Denials {
    /// What the destinations' policies have denied.
    pub ingress: DeniedPackets,
    /// What the sources' policies have denied.
    pub egress: DeniedPackets,
    /// The node only audits, so the packets have passed.
    pub is_audited: bool,
}

/// The denied packets of one direction.
#[derive(Debug, Default)]
pub struct DeniedPackets {
    pub total: u64,
    pub flows: Vec<CountedFlow>,
    /// The packets that a full set had no room for.
    pub missed: u64,
}

/// One table's counters at the last reading.
#[derive(Debug, Default)]
pub struct Counters(BTreeMap<Direction, (u64, FlowCounter)>);

pub fn chain(direction: Direction) -> String {
    format!("record_{}", direction.name())
}

pub fn sets(direction: Direction) -> FlowSets {
    FlowSets {
        prefix: format!("recent_{}", direction.name()),
        size: RECENT_MAX,
        timeout_ms: RECENT_FOR_MS,
        has_original_source: false,
    }
}

/// The first rule counts all packets.
pub fn rules(direction: Direction) -> Vec<Rule> {
    let steps = [vec![Step::Count]]
        .into_iter()
        .chain(sets(direction).rules());
    steps.map(Rule::from).collect()
}

impl DeniedPackets {
    /// Moves the other's packets here.
    pub(crate) fn append(&mut self, other: &mut Self) {
        let other = std::mem::take(other);
        self.total = self.total.saturating_add(other.total);
        self.missed = self.missed.saturating_add(other.missed);
        self.flows.extend(other.flows);
    }
}

impl Counters {
    /// Adds what the table has counted since the last call.
    pub fn read(&mut self, nftables: &mut Nftables, into: &mut Denials) -> io::Result<()> {
        for direction in Direction::BOTH {
            let rules = nftables.rules(&id(), Some(&chain(direction)))?;
            let total = rules.first().and_then(|rule| rule.packets()).unwrap_or(0);
            let (last_total, counter) = self.0.entry(direction).or_default();
            // A counter that has fallen was made anew.
            let packets = total.checked_sub(*last_total).unwrap_or(total);
            *last_total = total;
            if packets == 0 && counter.is_empty() || rules.is_empty() {
                *counter = FlowCounter::default();
                continue;
            }
            let flows = counter.read(nftables, &id(), &sets(direction))?;
            let sum = match direction {
                Direction::Ingress => &mut into.ingress,
                Direction::Egress => &mut into.egress,
            };
            sum.total = sum.total.saturating_add(packets);
            if counter.is_full {
                let missed = flows
                    .iter()
                    .fold(packets, |left, flow| left.saturating_sub(flow.packets));
                sum.missed = sum.missed.saturating_add(missed);
            }
            sum.flows.extend(flows);
        }
        Ok(())
    }
}
