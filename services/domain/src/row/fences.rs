//! A node's fences: the static pods that it must block, and where other nodes can drop a pod's packets in its place.

use super::Allocation;
use crate::event::Writer;
use crate::id::{AttachmentKey, Generation, NetworkName};
use crate::stored::stored;
use ipnet::IpNet;
use std::net::IpAddr;
use std::sync::Arc;

stored! {
    /// The part of a node's row that fencing needs. It is stored because the node may die together with the leader.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Fences {
        /// The fenced binds, oldest first. Each outlives its allocation until the node's agent has blocked the sandbox.
        pub binds: Vec<FencedBind> = 1,
        /// The agent's last report of where fencing `overlay` would hold.
        pub tunnelled: Vec<TunnelledNetwork> = 2,
    }
}

stored! {
    /// A sandbox that loses its static addresses although it may still run.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct FencedBind {
        pub key: Arc<AttachmentKey> = 1,
        pub generation: Generation = 2,
        pub addresses: Vec<IpAddr> = 3,
        /// Whether the other nodes drop its packets too.
        pub by_overlay: bool = 4,
    }
}

stored! {
    /// A CNI network and subnet whose pods on one node show their addresses only inside VXLAN.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct TunnelledNetwork {
        pub network: NetworkName = 1,
        pub subnet: IpNet = 2,
    }
}

impl Fences {
    /// The fence of the bind with this generation.
    pub fn of(&self, generation: Generation) -> Option<&FencedBind> {
        self.binds.iter().find(|bind| bind.generation == generation)
    }

    /// The binds whose packets the other nodes drop.
    pub fn by_overlay(&self) -> impl Iterator<Item = &FencedBind> {
        self.binds.iter().filter(|bind| bind.by_overlay)
    }

    /// Whether all the allocation's addresses leave the node only inside VXLAN.
    pub fn is_tunnelled(&self, row: &Allocation) -> bool {
        row.addresses.iter().all(|address| {
            let mut networks = self.tunnelled.iter();
            networks.any(|one| one.network == row.key.network && one.subnet.contains(address))
        })
    }

    /// The hash has a mark of its own, so that it cannot be taken for another late field.
    pub(crate) fn hash_if_set(&self, to: &mut Writer<'_>) {
        if *self != Self::default() {
            to.no_text(168);
            to.put(self);
        }
    }
}
