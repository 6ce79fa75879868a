//! Remembers the Kubernetes Node object and the IP addresses of each machine that has pods but no
//! running agent.
//!
//! When another machine's kubelet takes over the Node, it overwrites the Node's addresses. We need
//! the old addresses to tell a re-imaged machine from a second machine with the same name. For a
//! node with an agent, the ledger stores these details instead.

use super::Sessions;
use berth_domain::id::{BootId, NodeId, NodeUid};
use berth_domain::row::Node;
use berthd_facts::Facts;
use std::net::IpAddr;

/// Identifies a machine by its boot ID, its Kubernetes Node object and its IP addresses.
#[derive(Clone, Debug)]
pub(crate) struct Home {
    boot: BootId,
    /// The UID of the machine's Node object. This leader may never have seen a Node with the
    /// machine's boot ID. In that case, the field holds the first UID that the leader knew for the
    /// node. That is enough to notice if the Node is deleted later.
    pub uid: Option<NodeUid>,
    /// The machine's IP addresses. The list is empty if they are unknown.
    pub addresses: Vec<IpAddr>,
}

impl Sessions {
    /// Records the Kubernetes Node's UID and IP addresses as belonging to the machine with the boot
    /// ID `boot`. If the Node already shows another boot ID, the earlier record is kept.
    pub(crate) fn record_home(&self, node: &Node, boot: &BootId, facts: &Facts) {
        let name = node.name.to_lowercase();
        // Read the addresses before the boot ID, because an update of the Node can arrive between
        // the two reads. In the other order, we could pair the old boot ID with the new machine's
        // addresses.
        let addresses = facts.node_addresses(&name);
        let Some(shown) = facts.node_registration_details(&name) else {
            return;
        };
        let homes = &mut self.state().homes;
        let (uid, addresses) = if shown.boot.as_ref() == Some(boot) {
            (shown.uid, addresses)
        } else if homes.get(&node.id).is_none_or(|home| home.boot != *boot) {
            let stored = node.endpoint.iter().flat_map(|own| &own.addresses);
            (node.uid.clone().or(shown.uid), stored.copied().collect())
        } else {
            return;
        };
        let home = Home {
            boot: boot.clone(),
            uid,
            addresses,
        };
        homes.insert(node.id, home);
    }

    /// Returns what [`Self::record_home`] last recorded for the node.
    pub(crate) fn home(&self, node: NodeId) -> Option<Home> {
        self.state().homes.get(&node).cloned()
    }
}
