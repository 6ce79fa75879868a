//! Stores the BGP peers by name.

use super::Ledger;
use crate::id::BgpPeerName;
use crate::row::BgpPeer;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) type BgpPeers = Arc<BTreeMap<BgpPeerName, Arc<BgpPeer>>>;

impl Ledger {
    /// Returns all BGP peers, sorted by name.
    pub fn bgp_peers(&self) -> impl Iterator<Item = &Arc<BgpPeer>> {
        self.bgp_peers.values()
    }

    /// Returns the BGP peer with this name.
    pub fn bgp_peer(&self, name: &BgpPeerName) -> Option<&Arc<BgpPeer>> {
        self.bgp_peers.get(name)
    }

    pub(super) fn set_bgp_peer(&mut self, name: &BgpPeerName, after: Option<Arc<BgpPeer>>) {
        let peers = Arc::make_mut(&mut self.bgp_peers);
        match after {
            Some(row) => peers.insert(name.clone(), row),
            None => peers.remove(name),
        };
    }
}
