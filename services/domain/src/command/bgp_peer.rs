//! Commands that change BGP peers.

use crate::id::BgpPeerName;
use crate::row::BgpPeer;
use crate::stored::stored;
use std::sync::Arc;

stored! {
    /// Creates a BGP peer, or replaces the existing peer with the same name.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetBgpPeer {
        pub peer: Arc<BgpPeer> = 1,
        /// If true and `peer` has no password, an existing peer keeps its current password.
        pub keep_password: bool = 2,
    }
}

stored! {
    /// Deletes the BGP peer with this name.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DeleteBgpPeer {
        pub name: BgpPeerName = 1,
    }
}
