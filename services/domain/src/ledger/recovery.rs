//! Stores the most recent recovery and the strays, with indexes by interface and address. A stray
//! is a running sandbox that a node reported after a recovery, and that does not fit the ledger.

use crate::address::number;
use crate::id::{AttachmentKey, NodeId};
use crate::row::{Recovery, Stray};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

type StrayKey = (Arc<AttachmentKey>, NodeId);

/// The most recent recovery, and the reported sandboxes that do not fit the ledger. Such sandboxes
/// are few and rarely change, so they are stored in plain maps. A write copies a whole map if a
/// snapshot shares it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recoveries {
    pub(crate) last: Option<Arc<Recovery>>,
    strays: Arc<BTreeMap<StrayKey, Arc<Stray>>>,
    by_address: Arc<BTreeMap<u128, BTreeSet<StrayKey>>>,
}

// === impl Recoveries ===

impl Recoveries {
    pub(crate) fn open(&self) -> Option<&Arc<Recovery>> {
        self.last.as_ref().filter(|row| row.is_open())
    }

    pub(crate) fn set_report_pending(&mut self, node: NodeId, after: bool) {
        if let Some(row) = self.last.as_mut().map(Arc::make_mut) {
            row.set_report_pending(node, after);
        }
    }

    pub(crate) fn set_stray(
        &mut self,
        node: NodeId,
        key: &Arc<AttachmentKey>,
        after: Option<Arc<Stray>>,
    ) {
        let place = (key.clone(), node);
        let by_address = Arc::make_mut(&mut self.by_address);
        let strays = Arc::make_mut(&mut self.strays);
        if let Some(before) = strays.remove(&place) {
            for address in &before.addresses {
                let at = number(*address);
                let left = by_address.get_mut(&at);
                if left.is_some_and(|left| left.remove(&place) && left.is_empty()) {
                    by_address.remove(&at);
                }
            }
        }
        if let Some(after) = after {
            for address in &after.addresses {
                let here = by_address.entry(number(*address)).or_default();
                here.insert(place.clone());
            }
            strays.insert(place, after);
        }
    }

    /// Returns all strays (reported sandboxes that do not fit the ledger), ordered by interface and
    /// node.
    pub(crate) fn strays(&self) -> impl Iterator<Item = &Arc<Stray>> {
        self.strays.values()
    }

    pub(crate) fn strays_len(&self) -> usize {
        self.strays.len()
    }

    /// Returns the strays (reported sandboxes that do not fit the ledger) with this interface key,
    /// ordered by node.
    pub(crate) fn of_key(&self, key: &AttachmentKey) -> impl Iterator<Item = &Arc<Stray>> {
        // Avoid cloning the key if the map is empty, which is the usual case. Every DEL calls this.
        let first = (!self.strays.is_empty()).then(|| (Arc::new(key.clone()), NodeId(0)));
        let rows = first
            .into_iter()
            .flat_map(|first| self.strays.range(first..));
        rows.map(|(_, row)| row)
            .take_while(move |row| *row.key == *key)
    }

    /// Returns the strays (reported sandboxes that do not fit the ledger) that use this address,
    /// ordered by interface and node.
    pub(crate) fn at(&self, address: IpAddr) -> impl Iterator<Item = &Arc<Stray>> {
        let places = self.by_address.get(&number(address)).into_iter().flatten();
        places.filter_map(|place| self.strays.get(place))
    }

    pub(crate) fn is_contested(&self, address: IpAddr) -> bool {
        !self.by_address.is_empty() && self.by_address.contains_key(&number(address))
    }
}
