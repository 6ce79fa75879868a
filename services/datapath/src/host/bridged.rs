//! Distinguishes frames that only cross one of the node's bridges from packets that the node
//! routes. This module does no I/O.
//!
//! The two kinds look alike if the kernel module `br_netfilter` is active. Both then pass through
//! the same netfilter hooks, with the bridge as their interface and with the packet type `host`.

use std::collections::BTreeMap;

use crate::Mac;
use crate::kernel::Link;
use crate::kernel::nftables::{Field, Rule, Step};

/// Maps the name of each bridge to its MAC address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bridges(BTreeMap<String, Mac>);

impl Bridges {
    pub fn among<'a>(links: impl IntoIterator<Item = &'a Link>) -> Self {
        let bridges = links.into_iter().filter(|link| link.is_bridge);
        Self(bridges.map(|link| (link.name.clone(), link.mac)).collect())
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Builds nftables rules that accept bridged frames, so that they skip the rest of a chain. A
    /// frame is bridged if its destination MAC is not the bridge's own. The rules work at the
    /// `prerouting` and `forward` hooks.
    pub fn skip_rules(&self) -> impl Iterator<Item = Rule> {
        self.0.iter().map(|(name, mac)| {
            Rule::from([
                Field::InputName.is_named(name),
                !Field::EtherDestination.is(&mac.0),
                Step::Accept,
            ])
        })
    }
}
