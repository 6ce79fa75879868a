//! A node's fencing state. Fencing blocks the traffic of a pod that may still run, so that its
//! static address can safely go to another pod.

use super::Allocation;
use crate::event::Writer;
use crate::id::{AttachmentKey, Generation, NetworkName};
use crate::stored::stored;
use ipnet::IpNet;
use std::net::IpAddr;
use std::sync::Arc;

stored! {
    /// The part of a node's row that tracks which pods must be cut off from the network, because
    /// their static addresses go to other pods. It is stored in the ledger so that it survives if
    /// the node and the leader fail at the same time.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Fences {
        /// The sandboxes that the node must block, oldest first. An entry remains until the node's
        /// agent has blocked the sandbox, even if the allocation has ended by then.
        pub binds: Vec<FencedBind> = 1,
        /// The networks in which this node's pods send only through VXLAN, as last reported by the
        /// agent. In these networks, the other nodes can block the pods by dropping their packets
        /// (fencing mode `overlay`).
        pub tunnelled: Vec<TunnelledNetwork> = 2,
    }
}

stored! {
    /// A sandbox that loses its static addresses although it may still run, so its traffic must be
    /// blocked.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct FencedBind {
        pub key: Arc<AttachmentKey> = 1,
        pub generation: Generation = 2,
        pub addresses: Vec<IpAddr> = 3,
        /// True if the other nodes also drop the sandbox's packets.
        pub by_overlay: bool = 4,
    }
}

stored! {
    /// A CNI network and subnet in which the pods' addresses leave the node only through the VXLAN
    /// tunnel. Other nodes can therefore block these pods.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct TunnelledNetwork {
        pub network: NetworkName = 1,
        pub subnet: IpNet = 2,
    }
}

impl Fences {
    /// Returns the entry that blocks the allocation with this generation, if any.
    pub fn find(&self, generation: Generation) -> Option<&FencedBind> {
        self.binds.iter().find(|bind| bind.generation == generation)
    }

    /// Returns the blocked sandboxes whose packets the other nodes drop too.
    pub fn by_overlay(&self) -> impl Iterator<Item = &FencedBind> {
        self.binds.iter().filter(|bind| bind.by_overlay)
    }

    /// Returns true if packets from all of the allocation's addresses leave the node only through
    /// VXLAN.
    pub fn is_tunnelled(&self, row: &Allocation) -> bool {
        row.addresses.iter().all(|address| {
            let mut networks = self.tunnelled.iter();
            networks.any(|tunnelled| {
                tunnelled.network == row.key.network && tunnelled.subnet.contains(address)
            })
        })
    }

    /// Hashes the fences unless they are empty, with a marker byte that distinguishes them from the
    /// node's other optional fields.
    pub(crate) fn hash_if_set(&self, to: &mut Writer<'_>) {
        if *self != Self::default() {
            to.no_text(168);
            to.put(self);
        }
    }
}
