//! Handles the nodes whose NetworkPolicy rules cannot be kept up to date: those that are still
//! waiting for a snapshot, and those that do not read their stream.

use super::Hub;
use crate::network_policy::addresses::binding;
use crate::network_policy::revocation::{ended, released, revoked};
use crate::network_policy::stale_peers::Reuse;
use berth_domain::Ledger;
use berth_domain::event::EventGroup;
use berth_domain::id::ClusterName;
use berth_policy::peer_addresses;
use berth_proto::v1::{HeldPeers, PolicyUpdate};
use std::collections::BTreeSet;
use std::net::IpAddr;
use tokio::time::Instant;

/// A node must restart its stream once this many revoked addresses are waiting to be sent to it,
/// because it is reading too slowly.
const UNSENT_MAX: usize = 10_000;
/// The maximum number of nodes whose rules are compared with the ledger in one go. Each comparison
/// looks up every pod address in the node's rules, and blocks the other streams meanwhile.
const CHECKS_AT_ONCE: usize = 32;

/// The state of a stream that is still waiting for its first snapshot. Its node keeps its old rules
/// meanwhile. The stream only tells the node which of the addresses that those rules allow (its
/// "peers") have been released.
pub(super) enum Revocations {
    /// The peer addresses that the node has in its rules. They have not been compared with the
    /// ledger yet.
    Unchecked(HeldPeers),
    Following {
        /// The released addresses that still have to be sent, or `None` if no update is due. The
        /// first update is sent even if it is empty, so that the node acknowledges it.
        unsent: Option<Vec<IpAddr>>,
    },
}

impl Revocations {
    /// Takes the pending update with the revoked addresses, if there is one. Returns `None` if the
    /// node's peers have not been compared with the ledger yet.
    pub fn take(&mut self) -> Option<Vec<PolicyUpdate>> {
        let Self::Following { unsent } = self else {
            return None;
        };
        let update = unsent.take().map(|addresses| PolicyUpdate {
            synced: true,
            revoked: Some(peer_addresses::encode(addresses)),
            ..PolicyUpdate::default()
        });
        Some(Vec::from_iter(update))
    }
}

impl Hub {
    /// Returns true if [`Self::check_held_peers`] has work to do. That is the case if a node is
    /// waiting for its first snapshot, and the addresses in its old rules have not been compared
    /// with the ledger yet.
    pub(crate) fn has_unchecked(&self) -> bool {
        let mut waiting = self.waiting.keys().filter_map(|id| self.streams.get(id));
        !self.addresses.is_recovering()
            && waiting.any(|stream| matches!(stream.revocations, Some(Revocations::Unchecked(_))))
    }

    /// Finds released addresses in the old rules of nodes that are waiting for a snapshot, and
    /// queues an update that removes them. `ledger` must include every event group that the hub has
    /// already processed.
    pub(crate) fn check_held_peers(&mut self, ledger: &Ledger) {
        let mut checks = 0;
        for (id, opened_at) in &self.waiting {
            if checks < CHECKS_AT_ONCE
                // Wait until the hub has caught up to the revision at which the stream was opened.
                // Otherwise the hub could still process an old release of an address. It would then
                // revoke the address, although the node's rules already allow it for a newer pod.
                && self.addresses.revision() >= *opened_at
                && let Some(stream) = self.streams.get_mut(id)
                && let Some(Revocations::Unchecked(held)) = &stream.revocations
                && let Some(revoked) = revoked(ledger, held)
            {
                checks += 1;
                stream.revocations = Some(Revocations::Following {
                    unsent: Some(revoked),
                });
                stream.has_news.notify_one();
            }
        }
    }

    pub(super) fn follow_releases(&mut self, group: &EventGroup, now: Instant) {
        for row in ended(group) {
            for address in &row.addresses {
                self.stale_peers.released(*address, binding(row, ""), now);
            }
        }
        for address in released(group) {
            for id in self.waiting.keys() {
                if let Some(stream) = self
                    .streams
                    .get_mut(id)
                    .filter(|waiting| !waiting.must_restart)
                    && let Some(Revocations::Following { unsent }) = &mut stream.revocations
                    && self.stale_peers.may_hold(&stream.node, address)
                {
                    let unsent = unsent.get_or_insert_default();
                    unsent.push(address);
                    stream.must_restart = unsent.len() == UNSENT_MAX;
                    stream.has_news.notify_one();
                }
            }
        }
    }

    pub(crate) fn note_removals(&mut self, now: Instant) {
        for (cluster, model) in &mut self.models.by_cluster {
            for removal in model.take_removals() {
                self.stale_peers.removed(cluster, removal, now);
            }
        }
    }

    /// Works out which peer sets (the sets of addresses that policies allow) a node must have, if
    /// that node has not connected to this leader. They follow from the policies of the node's
    /// pods, so this needs the operator's data for its cluster.
    pub(crate) fn infer_sets(&mut self, cluster_of: impl Fn(&str) -> Option<ClusterName>) {
        for node in Vec::from_iter(self.stale_peers.nodes_without_stream().cloned()) {
            if let Some(cluster) = cluster_of(&node)
                && self.models.with_facts.contains(&cluster)
            {
                let ids = self.models.of(&cluster).track_sets_of(&node);
                self.stale_peers.infer_sets(&node, &cluster, ids);
            }
        }
    }

    /// Forgets each disconnected node that no longer enforces policies. Also forgets the sets of
    /// allowed addresses that no node uses any more.
    pub fn prune(&mut self) {
        self.stale_peers.retain_nodes(|node, cluster| {
            let is_off = cluster.is_some_and(|name| self.switched_off.contains(name));
            !is_off && self.addresses.has_node(node) && !self.addresses.is_exempt(node)
        });
        for (cluster, model) in &mut self.models.by_cluster {
            model.retain_unwatched_sets(|id| self.stale_peers.has_set(cluster, id));
        }
    }

    pub(crate) fn reuses(&self, now: Instant) -> BTreeSet<Reuse> {
        let models = &self.models.by_cluster;
        let holder_of = |address| models.values().find_map(|model| model.holder(address));
        self.stale_peers.reuses(holder_of, now).collect()
    }
}
