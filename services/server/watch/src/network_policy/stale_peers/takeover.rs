//! Lets a new leader estimate which addresses the nodes' rules allow, for the nodes that have not
//! connected to it yet.

use super::StalePeers;
use berth_domain::Ledger;
use berth_domain::id::{ClusterName, Revision};
use berth_domain::row::AddressState;
use berth_policy::Binding;
use std::cmp::Reverse;
use std::net::IpAddr;
use tokio::time::Instant;

/// An upper bound on how long a session can stay open after its agent's last renewal. The real time
/// is much shorter.
const SILENCE_MS: u64 = 300_000;
/// A new leader assumes that nodes may still allow recently released addresses. It tracks at most
/// this many, to limit the cost of each review. Leaving out the older ones does little harm,
/// because the allocator reuses those first anyway.
const SUSPECTS_MAX: usize = 20_000;

impl StalePeers {
    pub(crate) fn has_taken_over(&self) -> bool {
        self.serial > 0
    }

    /// Initialises the state for a new leader, which does not know what the nodes' rules allow.
    ///
    /// It assumes the worst for every node that has an agent and pods. The node may have missed the
    /// latest updates, and so may still allow every address that was released since.
    ///
    /// `first_serial` must be far from the serial numbers of other leaders, because a node repeats
    /// its last acknowledgement to the next leader.
    pub(crate) fn take_over(&mut self, ledger: &Ledger, first_serial: u64, now: Instant) {
        self.serial = first_serial.max(1);
        let mut first_expiry = None;
        for node in ledger.nodes() {
            if let Some(session) = ledger.session(node.id)
                && ledger.node_allocations(node.id).next().is_some()
            {
                self.view(&node.name.to_lowercase().to_string())
                    .assume_any_peers(ledger.revision().0);
                first_expiry = first_expiry.into_iter().chain(session.expired).min();
            }
        }
        for address in released_since(ledger, revision_known_to_all(ledger, first_expiry)) {
            self.released(address, Binding::default(), now);
        }
    }

    /// Returns the nodes that have no stream and whose cluster is unknown. The sets of addresses
    /// that their rules allow must still be determined with [`Self::infer_sets`].
    pub(crate) fn nodes_without_stream(&self) -> impl Iterator<Item = &String> {
        let is_absent = |node: &&String| {
            self.nodes
                .get(*node)
                .is_some_and(|view| view.stream.is_none())
        };
        self.without_cluster.iter().filter(is_absent)
    }

    /// Records which peer sets (sets of allowed addresses) this node has, as inferred from the
    /// policies of its pods. From now on, only removals from the sets `ids` affect the node.
    pub(crate) fn infer_sets(&mut self, node: &str, cluster: &ClusterName, ids: Vec<u64>) {
        self.set_cluster(node, cluster);
        let serial = self.serial;
        self.view(node).infer_sets(ids, serial);
    }
}

/// Returns a revision that every node must have received, because no node had lost contact with the
/// servers by then.
///
/// This needs a conversion between times and revisions. Allocations record both, so they serve as
/// the lookup table.
fn revision_known_to_all(ledger: &Ledger, first_expiry: Option<Revision>) -> u64 {
    let rows = || ledger.allocations_unordered();
    let alive_at_ms = first_expiry.map_or(ledger.ledger_time_ms(), |expiry| {
        let earlier = rows().filter(|row| row.generation.0 <= expiry.0);
        earlier.map(|row| row.bound_at_ms).max().unwrap_or(0)
    });
    let earlier = rows().filter(|row| row.bound_at_ms + SILENCE_MS <= alive_at_ms);
    earlier.map(|row| row.generation.0).max().unwrap_or(0)
}

/// Returns the addresses that were released after `revision` and are not in use again, newest
/// first.
///
/// Addresses that a node has pre-allocated, or that are lent to an agent, are left out. The
/// previous leader avoided picking those from the addresses that some node's rules still allowed.
fn released_since(ledger: &Ledger, revision: u64) -> Vec<IpAddr> {
    let rows = ledger.vswitches().flat_map(|row| ledger.addresses(row.id));
    let released = rows.filter_map(|(address, state)| match state {
        AddressState::Free { since } if since.0 > revision => Some((Reverse(since.0), address)),
        AddressState::Cooling { .. } => Some((Reverse(u64::MAX), address)),
        _ => None,
    });
    let mut newest_first = Vec::from_iter(released);
    newest_first.sort_unstable();
    newest_first.truncate(SUSPECTS_MAX);
    newest_first
        .into_iter()
        .map(|(_, address)| address)
        .collect()
}
