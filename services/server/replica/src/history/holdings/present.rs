//! Copies data out of the ledger for one page of a query for who held which address. The ledger
//! then does not have to stay borrowed while the history is read from disk.

use super::cursor::{Cursor, Stage};
use super::{Holder, Query, candidates};
use berth_domain::Ledger;
use berth_domain::address::address;
use berth_domain::id::{NodeId, NodeName, Revision, VSwitchId};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Node, VSwitch};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

/// How many addresses are examined between two checks of the time limit.
const DEADLINE_CHECK_EVERY: usize = 1_024;

/// The current ledger data that is needed to build one page of holdings (who held which address,
/// and when).
#[derive(Debug)]
pub struct Present {
    pub(super) revision: Revision,
    pub(super) cursor: Cursor,
    pub(super) vswitches: BTreeMap<VSwitchId, Arc<VSwitch>>,
    /// The ledger's nodes that matter to the query, by id. See `relevant_nodes`.
    pub(super) nodes: BTreeMap<NodeId, Arc<Node>>,
    /// The node addresses that Kubernetes reports but the ledger does not store, each with its
    /// node.
    pub(super) reported_addresses: BTreeSet<(IpAddr, NodeId)>,
    /// The current holders that may match the query, keyed by the numeric value of their address.
    pub(super) current_holders: BTreeMap<u128, Holder>,
    /// The numeric value of the first address that was not examined because a page limit was
    /// reached, or `None` if all were.
    pub(super) first_unexamined: Option<u128>,
}

impl Present {
    pub fn from_ledger(
        ledger: &Ledger,
        query: &Query,
        cursor: Option<Cursor>,
    ) -> Result<Self, Refusal> {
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
            current_holders: BTreeMap::new(),
            first_unexamined: None,
        };
        let nodes = relevant_nodes(ledger, query).into_iter();
        present.nodes = nodes.map(|row| (row.id, Arc::clone(row))).collect();
        match present.cursor.stage {
            Stage::Timeline(_) => present.read_current_holders(ledger, query, 0),
            Stage::Current(first) => present.read_current_holders(ledger, query, first),
            Stage::Ended { .. } => {}
        }
        Ok(present)
    }

    /// Adds the node addresses that Kubernetes reports but the ledger does not store. The ledger
    /// stores a node's addresses only if other nodes route to that node. It never stores a node's
    /// external addresses.
    pub fn add_reported_addresses(&mut self, ledger: &Ledger, reported: &[(IpAddr, NodeName)]) {
        for (address, name) in reported {
            if let Some(row) = ledger.node_named(name)
                && !row
                    .endpoint
                    .iter()
                    .any(|endpoint| endpoint.addresses.contains(address))
            {
                self.reported_addresses.insert((*address, row.id));
            }
        }
    }

    fn read_current_holders(&mut self, ledger: &Ledger, query: &Query, first: u128) {
        let begun = Instant::now();
        let phases = (!query.addresses.is_indexed).then(|| ledger.phases());
        let candidates = match &phases {
            Some(phases) => candidates::addresses(ledger, query, phases, first),
            None => {
                let listed = query.addresses.spans.iter().map(|span| span.first);
                Box::new(listed.filter(|at| *at >= first))
            }
        };
        for (examined, at) in (1..).zip(candidates) {
            let is_late =
                examined % DEADLINE_CHECK_EVERY == 0 && begun.elapsed() > query.page_time / 4;
            if is_late || self.current_holders.len() > query.page_size {
                self.first_unexamined = Some(at);
                return;
            }
            if let Some(holder) = Holder::current(ledger, address(at))
                && self.is_relevant(query, &holder)
                && let Some(period) = query.addresses.period_of(address(at))
                && holder.bound_wall_ms() <= Some(query.corrections.widen(period).until_wall_ms)
            {
                self.current_holders.insert(at, holder);
            }
        }
    }

    /// Returns true if the holder matches the query, or must be examined even though it does not
    /// match. In a search by address, every claim must be examined. Its address may have been
    /// transferred from an earlier claim that does match (see `Listing::add`).
    pub(super) fn is_relevant(&self, query: &Query, holder: &Holder) -> bool {
        query.addresses.is_indexed && matches!(holder, Holder::Claim(_))
            || self.matches(query, holder)
    }

    /// Returns true if the holder matches all of the query's filters. If the holder's node is
    /// not in `nodes`, or its vSwitch has been deleted, the filter on that name is skipped.
    pub(super) fn matches(&self, query: &Query, holder: &Holder) -> bool {
        let node = holder.node().and_then(|id| self.nodes.get(&id));
        let vswitch = holder.vswitch().and_then(|id| self.vswitches.get(&id));
        query.matches(holder)
            && node.is_none_or(|row| query.node.matches(row.name.as_str()))
            && vswitch.is_none_or(|row| query.vswitch.matches(row.name.as_str()))
    }
}

/// Returns the nodes that matter to the query:
/// - If the query has an exact node name, the nodes with that name.
/// - If it has a node name with wildcards, all nodes.
/// - Otherwise, if `with_nodes` is set, the nodes that have an IP address in the queried ranges.
fn relevant_nodes<'a>(ledger: &'a Ledger, query: &Query) -> Vec<&'a Arc<Node>> {
    if !query.node.is_empty() {
        return query
            .named_nodes(ledger)
            .unwrap_or_else(|| ledger.nodes().collect());
    }
    let spans = query.addresses.spans.iter().filter(|_| query.with_nodes);
    spans
        .flat_map(|span| ledger.nodes_in_span(span.first, span.last))
        .collect()
}
