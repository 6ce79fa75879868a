//! Stores the PodNetworking rules by ID. There are few, so a lookup by name is a linear search.

use super::Ledger;
use crate::id::{PodNetworkingId, PodNetworkingName};
use crate::row::PodNetworking;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) type PodNetworkings = Arc<BTreeMap<PodNetworkingId, Arc<PodNetworking>>>;

// === impl Ledger ===

impl Ledger {
    pub fn pod_networking_named(&self, name: &PodNetworkingName) -> Option<&Arc<PodNetworking>> {
        self.pod_networkings().find(|rule| rule.name == *name)
    }

    /// Returns all PodNetworking rules, in order of creation.
    pub fn pod_networkings(&self) -> impl ExactSizeIterator<Item = &Arc<PodNetworking>> {
        self.pod_networkings.values()
    }

    pub(crate) fn set_pod_networking(
        &mut self,
        id: PodNetworkingId,
        after: Option<Arc<PodNetworking>>,
    ) {
        let rules = Arc::make_mut(&mut self.pod_networkings);
        match after {
            Some(rule) => rules.insert(id, rule),
            None => rules.remove(&id),
        };
    }
}
