//! Tells frames that only cross one of the node's bridges from packets that the node routes. Pure.
//!
//! With `br_netfilter` both pass the same hooks, under the bridge's name and with the packet type `host`.

use std::collections::BTreeMap;

use crate::Mac;
use crate::kernel::Link;
use crate::kernel::nftables::{Field, Rule, Step};

/// The MAC of each bridge, by its name.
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

    /// Rules that end a chain for bridged frames, at the hooks `prerouting` and `forward`.
    pub fn skip(&self) -> impl Iterator<Item = Rule> {
        self.0.iter().map(|(name, mac)| {
            Rule::from([
                Field::InputName.is_named(name),
                !Field::EtherDestination.is(&mac.0),
                Step::Accept,
            ])
        })
    }
}
