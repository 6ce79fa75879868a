//! Changes of BGP peers.

use crate::id::BgpPeerName;
use crate::row::BgpPeer;
use crate::stored::stored;
use std::sync::Arc;

stored! {
    /// See [`super::Command::SetBgpPeer`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetBgpPeer {
        pub peer: Arc<BgpPeer> = 1,
        /// Without a new password, a known peer keeps its own.
        pub keep_password: bool = 2,
    }
}

stored! {
    /// See [`super::Command::DeleteBgpPeer`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DeleteBgpPeer {
        pub name: BgpPeerName = 1,
    }
}
