//! Records the packets that NetworkPolicies deny. The kernel keeps a total count, and small
//! nftables sets that count the packets by address and port.

use std::collections::BTreeMap;
use std::io;

use super::{Direction, id};
use crate::features::counter::{CountedFlow, FlowCounter, FlowSets};
use crate::kernel::nftables::{Nftables, RECENT_FOR_MS, RECENT_MAX, Rule, Step};

/// The packets that NetworkPolicies have denied since the last reading.
#[derive(Debug, Default)]
pub struct Denials {
    /// The packets denied by the destination pod's ingress policies.
    pub ingress: DeniedPackets,
    /// The packets denied by the source pod's egress policies.
    pub egress: DeniedPackets,
    /// True if the node is in audit mode, so the packets were counted but not dropped.
    pub is_audited: bool,
}

/// The denied packets of one direction.
#[derive(Debug, Default)]
pub struct DeniedPackets {
    pub total: u64,
    pub flows: Vec<CountedFlow>,
    /// The number of denied packets that are missing from `flows` because an nftables set was full.
    pub missed: u64,
}

/// The values that one policy table's denial counters had at the last reading.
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

/// Builds the rules that record denied packets. The first rule counts all packets, and the others
/// count them by address and port.
pub fn rules(direction: Direction) -> Vec<Rule> {
    let steps = [vec![Step::Count]]
        .into_iter()
        .chain(sets(direction).rules());
    steps.map(Rule::from).collect()
}

impl DeniedPackets {
    /// Adds the counts and flows of `other` to `self`, and resets `other`.
    pub(crate) fn append(&mut self, other: &mut Self) {
        let other = std::mem::take(other);
        self.total = self.total.saturating_add(other.total);
        self.missed = self.missed.saturating_add(other.missed);
        self.flows.extend(other.flows);
    }
}

impl Counters {
    /// Reads the table's counters, and adds the packets that were denied since the last call to
    /// `into`.
    pub fn read(&mut self, nftables: &mut Nftables, into: &mut Denials) -> io::Result<()> {
        for direction in Direction::BOTH {
            let rules = nftables.rules(&id(), Some(&chain(direction)))?;
            // The chain has one rule with a counter, or two if the table is split by IP family.
            let total: u64 = rules.iter().filter_map(|rule| rule.packets()).sum();
            let (last_total, counter) = self.0.entry(direction).or_default();
            // If the counter is lower than at the last reading, it has been recreated, so its whole
            // value is new.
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
