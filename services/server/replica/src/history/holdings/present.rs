//! What one page needs of the ledger. It is copied out first, so that no ledger is kept while the disk is read.

use super::cursor::{Cursor, Stage};
use super::{Holder, Query};
use berth_domain::Ledger;
use berth_domain::address::address;
use berth_domain::id::{NodeId, NodeName, Revision, VSwitchId};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Node, VSwitch};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

/// Addresses between two looks at the clock.
const CLOCK_EVERY: usize = 1_024;

#[derive(Debug)]
pub struct Present {
    pub(super) revision: Revision,
    pub(super) cursor: Cursor,
    pub(super) vswitches: BTreeMap<VSwitchId, Arc<VSwitch>>,
    /// Empty unless the query is about nodes.
    pub(super) nodes: BTreeMap<NodeId, Arc<Node>>,
    /// Nodes' addresses that Kubernetes reports, and the ledger lacks.
    pub(super) reported_addresses: BTreeSet<(IpAddr, NodeId)>,
    /// The holders that may be wanted, by their addresses' numbers.
    pub(super) standing: BTreeMap<u128, Holder>,
    /// The first number that was not looked at.
    pub(super) rest: Option<u128>,
}

impl Present {
    pub fn of(ledger: &Ledger, query: &Query, cursor: Option<Cursor>) -> Result<Self, Refusal> {
        let revision = ledger.revision();
        let stage = Stage::Timeline(0);
        let cursor = cursor.unwrap_or(Cursor { revision, stage });
        if cursor.revision > revision {
            return Err(Refusal::Invalid {
                field: "page_token",
                reason: "is from another cluster, or from a server that is ahead of this one; restart the listing without it".into(),
            });
        }
        let mut present = Self {
            revision,
            cursor,
            vswitches: ledger
                .vswitches()
                .map(|row| (row.id, Arc::clone(row)))
                .collect(),
            nodes: BTreeMap::new(),
            reported_addresses: BTreeSet::new(),
            standing: BTreeMap::new(),
            rest: None,
        };
        if query.with_nodes || !query.node.is_empty() {
            present.nodes = ledger
                .nodes()
                .map(|row| (row.id, Arc::clone(row)))
                .collect();
        }
        match present.cursor.stage {
            Stage::Timeline(_) => present.read_standing(ledger, query, 0),
            Stage::Standing(first) => present.read_standing(ledger, query, first),
            Stage::Ended { .. } => {}
        }
        Ok(present)
    }

    /// The ledger has a node's addresses only if other nodes route to it, and never its external ones.
    pub fn add_reported_addresses(&mut self, addresses_of: impl Fn(&NodeName) -> Vec<IpAddr>) {
        for row in self.nodes.values() {
            for address in addresses_of(&row.name) {
                let endpoint = row.endpoint.as_ref();
                if !endpoint.is_some_and(|endpoint| endpoint.addresses.contains(&address)) {
                    self.reported_addresses.insert((address, row.id));
                }
            }
        }
    }

    fn read_standing(&mut self, ledger: &Ledger, query: &Query, first: u128) {
        let begun = Instant::now();
        let phases = (!query.addresses.is_indexed).then(|| ledger.phases());
        let mut examined = 0;
        for span in query
            .addresses
            .spans
            .iter()
            .filter(|span| span.last >= first)
        {
            let bounds = (span.first.max(first), span.last);
            let used = phases.iter().flat_map(|phases| phases.span(bounds));
            let listed = phases.is_none().then_some(span.first);
            let until_wall_ms = query.corrections.widen(span.period).until_wall_ms;
            for at in used.map(|(at, _)| at).chain(listed) {
                examined += 1;
                let is_late = examined % CLOCK_EVERY == 0 && begun.elapsed() > query.page_time / 4;
                if is_late || self.standing.len() > query.page_size {
                    self.rest = Some(at);
                    return;
                }
                if let Some(holder) = Holder::of(ledger, address(at))
                    && holder.bound_wall_ms() <= Some(until_wall_ms)
                    && self.is_relevant(query, &holder)
                {
                    self.standing.insert(at, holder);
                }
            }
        }
    }

    /// A claim that is not wanted may lead to one that is: see `Listing::add`.
    pub(super) fn is_relevant(&self, query: &Query, holder: &Holder) -> bool {
        query.addresses.is_indexed && matches!(holder, Holder::Claim(_))
            || self.admits(query, holder)
    }

    /// Nodes and vSwitches that are gone pass.
    pub(super) fn admits(&self, query: &Query, holder: &Holder) -> bool {
        let node = holder.node().and_then(|id| self.nodes.get(&id));
        let vswitch = holder.vswitch().and_then(|id| self.vswitches.get(&id));
        query.admits(holder)
            && node.is_none_or(|row| query.node.admits(row.name.as_str()))
            && vswitch.is_none_or(|row| query.vswitch.admits(row.name.as_str()))
    }
}
