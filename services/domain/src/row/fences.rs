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
    /// The fencing state in a node's row. It is stored in the ledger because the node may fail at
    /// the same time as the leader.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Fences {
        /// The sandboxes that the node must block, oldest first. Each entry outlives its allocation
        /// until the node's agent has blocked the sandbox.
        pub binds: Vec<FencedBind> = 1,
        /// The networks in which other nodes could block this node's pods (fencing mode `overlay`),
        /// as last reported by the agent.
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
    /// A CNI network and subnet in which a node's pods send packets from their own addresses only
    /// through VXLAN.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct TunnelledNetwork {
        pub network: NetworkName = 1,
        pub subnet: IpNet = 2,
    }
}

impl Fences {
    /// Returns the fence for the allocation with this generation, if any.
    pub fn of(&self, generation: Generation) -> Option<&FencedBind> {
        self.binds.iter().find(|bind| bind.generation == generation)
    }

    /// Returns the fenced sandboxes whose packets the other nodes drop.
    pub fn by_overlay(&self) -> impl Iterator<Item = &FencedBind> {
        self.binds.iter().filter(|bind| bind.by_overlay)
    }

    /// Returns true if packets from all of the allocation's addresses leave the node only through
    /// VXLAN.
    pub fn is_tunnelled(&self, row: &Allocation) -> bool {
        row.addresses.iter().all(|address| {
            let mut networks = self.tunnelled.iter();
            networks.any(|one| one.network == row.key.network && one.subnet.contains(address))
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
