//! The assumptions that a new leader makes about the peer addresses in the rules of nodes that have
//! not connected to it yet.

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
/// The maximum number of recently released addresses that a new leader treats as possibly still
/// admitted. It limits the cost of a review. Addresses released earlier are assigned before these
/// anyway.
const SUSPECTS_MAX: usize = 20_000;

impl StalePeers {
    pub(crate) fn has_taken_over(&self) -> bool {
        self.serial > 0
    }

    /// Initialises the state for a new leader. Every node with an agent and pods is assumed to
    /// still admit all addresses that were released since it could last have received an update.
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
                self.view(&node.name.small().to_string())
                    .assume_any_peers(ledger.revision().0);
                first_expiry = first_expiry.into_iter().chain(session.expired).min();
            }
        }
        for address in released_since(ledger, surely_heard(ledger, first_expiry)) {
            self.released(address, Binding::default(), now);
        }
    }

    /// Returns the nodes that have no stream and whose cluster is unknown. Their peer sets still
    /// have to be determined with [`Self::infer_sets`].
    pub(crate) fn unheard(&self) -> impl Iterator<Item = &String> {
        let is_absent = |node: &&String| {
            self.nodes
                .get(*node)
                .is_some_and(|view| view.stream.is_none())
        };
        self.unplaced.iter().filter(is_absent)
    }

    /// Records that, according to the operator's data, this node's pods use the peer sets `ids`.
    /// From now on, only removals from those sets affect the node.
    pub(crate) fn infer_sets(&mut self, node: &str, cluster: &ClusterName, ids: Vec<u64>) {
        self.set_cluster(node, cluster);
        let serial = self.serial;
        self.view(node).infer_sets(ids, serial);
    }
}

/// Returns a revision that every node must have received, because it is older than any node's loss
/// of contact. Allocations have both a revision and a time, so they are used to convert between the
/// two.
fn surely_heard(ledger: &Ledger, first_expiry: Option<Revision>) -> u64 {
    let rows = || ledger.allocations_unordered();
    let alive_at_ms = first_expiry.map_or(ledger.ledger_time_ms(), |expiry| {
        let earlier = rows().filter(|row| row.generation.0 <= expiry.0);
        earlier.map(|row| row.bound_at_ms).max().unwrap_or(0)
    });
    let earlier = rows().filter(|row| row.bound_at_ms + SILENCE_MS <= alive_at_ms);
    earlier.map(|row| row.generation.0).max().unwrap_or(0)
}

/// Returns the addresses that were released after `revision` and are now free or cooling, newest
/// first. Warm and lent addresses are left out, because the previous leader avoided pre-allocating
/// addresses that a node still admitted.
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
