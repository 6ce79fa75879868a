//! Tracks "stale peers". A peer set is the set of addresses that a policy rule allows. A stale peer
//! is an address that was removed from such a set, but that some node still allows. That happens if
//! the node is cut off or its agent is not running. This module does no I/O.
//!
//! Removals and updates get their serial numbers from the same counter. A node is assumed to allow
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
    without_cluster: BTreeSet<String>,
    entries: Vec<Entry>,
    is_changed: bool,
}

struct Entry {
    address: IpAddr,
    /// The cluster and ID of the peer set that the address was removed from. `None` stands for any
    /// set that an earlier leader sent.
    set: Option<(ClusterName, u64)>,
    /// The pod that had the address. A node may still allow the address as if it belonged to this
    /// pod. The default value means that the pod is unknown.
    holder: Binding,
    serial: u64,
    removed_at: Instant,
    /// A node that still allowed the address at the last review. It is checked first next time,
    /// which usually avoids searching all nodes.
    node: String,
}

/// Describes an address that has gone to a new pod, while a node still applies the previous pod's
/// NetworkPolicy permissions to it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reuse {
    pub node: String,
    pub address: IpAddr,
    /// The pod that has the address now, as "NAMESPACE/NAME".
    pub pod: String,
}

impl StalePeers {
    /// Records that a node has opened a stream, which replaces any earlier one. `held` lists the
    /// addresses that the node's current rules allow. `revision` is the ledger's current revision.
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

    /// Records that these updates were sent to a node. They must include all address removals so
    /// far. Returns the serial number that the node must acknowledge, or 0 if no acknowledgement is
    /// needed.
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
        self.without_cluster.remove(node);
    }

    pub fn removed(&mut self, cluster: &ClusterName, removal: Removal, now: Instant) {
        let set = Some((cluster.clone(), removal.set));
        self.add(removal.address, set, removal.holder, now);
    }

    /// Records that an address was released. This matters for nodes that got their rules from an
    /// earlier leader. We don't know which addresses those rules allow, so any released address may
    /// be among them.
    pub(crate) fn released(&mut self, address: IpAddr, holder: Binding, now: Instant) {
        self.add(address, None, holder, now);
    }

    /// Returns true if the rules that the node had before its current stream may allow this
    /// address. Returns false if they certainly do not.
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

    /// Forgets the nodes that need no more tracking. Such a node has no stream, and either its
    /// rules allow no pod addresses, or `filters` says that it no longer enforces policies.
    pub(crate) fn retain_nodes(&mut self, filters: impl Fn(&str, Option<&ClusterName>) -> bool) {
        self.nodes.retain(|node, view| {
            view.stream.is_some() || view.has_peers() && filters(node, view.cluster.as_ref())
        });
        self.without_cluster
            .retain(|node| self.nodes.contains_key(node));
    }

    /// Stops tracking the removed addresses that no node allows any more. Returns the remaining
    /// addresses if they may have changed since the last call.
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

    /// Returns the addresses that have gone to a new pod, although a node still allows them as the
    /// previous pod's. This is based on the last review.
    ///
    /// A connected node first gets some time to acknowledge the removal. A pod that gets its own
    /// address back is not reported. A later pod with the same name is reported, because its labels
    /// may differ.
    pub(crate) fn reuses<'a>(
        &self,
        holder_of: impl Fn(IpAddr) -> Option<&'a Binding>,
        now: Instant,
    ) -> impl Iterator<Item = Reuse> {
        self.entries.iter().filter_map(move |entry| {
            let former = &entry.holder;
            let holder = holder_of(entry.address)?;
            let is_other_pod = holder.uid != former.uid
                || holder.name != former.name
                || holder.namespace != former.namespace;
            let is_cut_off = entry.set.is_some() && self.nodes.get(&entry.node)?.stream.is_none();
            let is_late = is_cut_off || now >= entry.removed_at + ACKNOWLEDGED_WITHIN;
            (is_other_pod && is_late).then(|| Reuse {
                node: entry.node.clone(),
                address: entry.address,
                pod: format!("{}/{}", holder.namespace, holder.name),
            })
        })
    }

    fn view(&mut self, node: &str) -> &mut View {
        let new = || {
            self.without_cluster.insert(node.to_owned());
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
