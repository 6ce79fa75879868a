//! Tracks stale peers: addresses that were removed from a policy's peer sets, but that some node
//! still admits because it is cut off or its agent is not running. This module does no I/O.
//!
//! Removals and updates get their serial numbers from the same counter. A node is assumed to admit
//! a removed address until it acknowledges an update with a higher serial number.

mod takeover;
mod view;

use berth_domain::id::ClusterName;
use berth_policy::{Binding, Removal, WatcherId};
use berth_proto::v1::{HeldPeers, PolicyUpdate};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;
use view::View;

/// How long a connected node gets to acknowledge an update before it counts as late. An agent
/// reports every two seconds if something has changed.
const ACKNOWLEDGED_WITHIN: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct StalePeers {
    /// The most recent serial number given to a removal or an update. It is 0 until
    /// [`Self::take_over`] is called.
    serial: u64,
    nodes: BTreeMap<String, View>,
    /// The nodes whose Kubernetes cluster is not known yet.
    unplaced: BTreeSet<String>,
    entries: Vec<Entry>,
    is_changed: bool,
}

struct Entry {
    address: IpAddr,
    /// The cluster and ID of the peer set that the address was removed from. `None` stands for any
    /// set that an earlier leader sent.
    set: Option<(ClusterName, u64)>,
    /// The pod that had the address, and whose policy rights it may still carry. The default value
    /// means that the pod is unknown.
    holder: Binding,
    serial: u64,
    removed_at: Instant,
    /// A node that still admitted the address at the last review. It is checked first next time,
    /// which usually avoids searching all nodes.
    node: String,
}

/// Describes an address that a new pod has got, while a node still admits it with the policy rights
/// of its previous pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reuse {
    pub node: String,
    pub address: IpAddr,
    /// The pod that has the address now, as "NAMESPACE/NAME".
    pub pod: String,
}

impl StalePeers {
    /// Records that a node has opened a stream, which replaces any earlier one. `held` lists the
    /// peer addresses that the node already has, and `revision` is the ledger's current revision.
    pub fn opened(&mut self, node: &str, id: WatcherId, held: Option<&HeldPeers>, revision: u64) {
        let view = self.view(node);
        view.stream = Some(id);
        if let Some(held) = held {
            view.set_held(held, revision);
        }
    }

    pub fn closed(&mut self, node: &str, id: WatcherId) {
        if let Some(view) = self.nodes.get_mut(node) {
            view.stream.take_if(|stream| *stream == id);
        }
    }

    /// Records that these updates, which include all removals so far, were sent to a node. Returns
    /// the serial number that the node must acknowledge, or 0 if none is needed.
    pub(crate) fn sent(
        &mut self,
        node: &str,
        id: WatcherId,
        updates: &[PolicyUpdate],
        now: Instant,
    ) -> u64 {
        let view = self.nodes.get_mut(node).filter(|_| self.serial > 0);
        let Some(view) = view.filter(|view| view.stream == Some(id)) else {
            return 0;
        };
        self.serial += 1;
        view.sent(self.serial, updates, now)
    }

    pub fn acknowledged(&mut self, node: &str, serial: u64, now: Instant) {
        if let Some(view) = self.nodes.get_mut(node) {
            view.acknowledged(serial, now);
        }
    }

    pub(crate) fn set_cluster(&mut self, node: &str, cluster: &ClusterName) {
        self.view(node).cluster = Some(cluster.clone());
        self.unplaced.remove(node);
    }

    pub fn removed(&mut self, cluster: &ClusterName, removal: Removal, now: Instant) {
        let set = Some((cluster.clone(), removal.set));
        self.add(removal.address, set, removal.holder, now);
    }

    /// Records that an address was released. This matters for nodes whose peer sets came from an
    /// earlier leader, because the contents of those sets are unknown.
    pub(crate) fn released(&mut self, address: IpAddr, holder: Binding, now: Instant) {
        self.add(address, None, holder, now);
    }

    /// Returns false if the node certainly did not get this peer address through an earlier stream,
    /// and true if it may have.
    pub(crate) fn may_hold(&self, node: &str, address: IpAddr) -> bool {
        self.nodes
            .get(node)
            .is_none_or(|view| view.may_hold(address))
    }

    pub(crate) fn has_set(&self, cluster: &ClusterName, id: u64) -> bool {
        self.nodes.values().any(|view| view.has_set(cluster, id))
    }

    pub(crate) fn has_nodes(&self) -> bool {
        !self.nodes.is_empty()
    }

    pub(crate) fn entries_len(&self) -> usize {
        self.entries.len()
    }

    /// Forgets the nodes without a stream that either have no peer addresses, or no longer enforce
    /// policies according to `filters`.
    pub(crate) fn retain_nodes(&mut self, filters: impl Fn(&str, Option<&ClusterName>) -> bool) {
        self.nodes.retain(|node, view| {
            view.stream.is_some() || view.has_peers() && filters(node, view.cluster.as_ref())
        });
        self.unplaced.retain(|node| self.nodes.contains_key(node));
    }

    /// Drops the removed addresses that no node admits any more. Returns the remaining addresses if
    /// that set may have changed since the last call.
    pub(crate) fn review(&mut self) -> Option<HashSet<IpAddr>> {
        let with_peers = Vec::from_iter(self.nodes.iter().filter(|(_, view)| view.has_peers()));
        let with_older_sets = with_peers.iter().filter(|(_, view)| view.has_older_sets());
        let with_older_sets = Vec::from_iter(with_older_sets.copied());
        let before = self.entries.len();
        self.entries.retain_mut(|entry| {
            if self
                .nodes
                .get(&entry.node)
                .is_some_and(|view| view.admits(entry))
            {
                return true;
            }
            let candidates = match entry.set {
                Some(_) => &with_peers,
                None => &with_older_sets,
            };
            let Some((node, _)) = candidates.iter().find(|(_, view)| view.admits(entry)) else {
                return false;
            };
            entry.node.clone_from(node);
            true
        });
        let is_changed = std::mem::take(&mut self.is_changed) || self.entries.len() != before;
        is_changed.then(|| self.entries.iter().map(|entry| entry.address).collect())
    }

    /// Returns the addresses that a new pod has although a node still admits them for their
    /// previous pod, as of the last review. A connected node first gets time to acknowledge the
    /// removal. A pod that gets its own address back does not count, but a later pod of the same
    /// name does, because its labels may differ.
    pub(crate) fn reuses<'a>(
        &self,
        holder_of: impl Fn(IpAddr) -> Option<&'a Binding>,
        now: Instant,
    ) -> impl Iterator<Item = Reuse> {
        self.entries.iter().filter_map(move |entry| {
            let (former, holder) = (&entry.holder, holder_of(entry.address)?);
            let is_stranger = holder.uid != former.uid
                || holder.name != former.name
                || holder.namespace != former.namespace;
            let is_cut_off = entry.set.is_some() && self.nodes.get(&entry.node)?.stream.is_none();
            let is_late = is_cut_off || now >= entry.removed_at + ACKNOWLEDGED_WITHIN;
            (is_stranger && is_late).then(|| Reuse {
                node: entry.node.clone(),
                address: entry.address,
                pod: format!("{}/{}", holder.namespace, holder.name),
            })
        })
    }

    fn view(&mut self, node: &str) -> &mut View {
        let new = || {
            self.unplaced.insert(node.to_owned());
            View::new(self.serial)
        };
        self.nodes.entry(node.to_owned()).or_insert_with(new)
    }

    fn add(
        &mut self,
        address: IpAddr,
        set: Option<(ClusterName, u64)>,
        holder: Binding,
        now: Instant,
    ) {
        if !self.has_taken_over() {
            return;
        }
        self.serial += 1;
        self.is_changed = true;
        self.entries.push(Entry {
            address,
            set,
            holder,
            serial: self.serial,
            removed_at: now,
            node: String::new(),
        });
    }
}

impl fmt::Display for Reuse {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, address, pod } = self;
        write!(
            formatter,
            "address {address} went to pod {pod}, but node {node} may still admit it with the NetworkPolicy rights of its former \
             holder, because that node is not taking updates. Reconnect or restart berth-agent there, or remove the node if it is \
             gone; a larger subnet avoids such reuse"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{ACKNOWLEDGED_WITHIN, Binding, Instant, StalePeers};

    /// Promise: a static address that passes to the next pod of its name is reported. A new sandbox of the same pod is not (control).
    #[test]
    fn a_later_pod_of_the_same_name_is_reported() {
        let pod = |uid: &str| Binding {
            name: "db-0".into(),
            uid: uid.into(),
            ..Binding::default()
        };
        let mut peers = StalePeers {
            serial: 1,
            ..StalePeers::default()
        };
        let now = Instant::now();
        peers.released([10, 0, 0, 7].into(), pod("first"), now);
        for (holder, expected) in [(pod("second"), 1), (pod("first"), 0)] {
            let reuses = peers.reuses(|_| Some(&holder), now + ACKNOWLEDGED_WITHIN);
            assert_eq!(reuses.count(), expected);
        }
    }
}
