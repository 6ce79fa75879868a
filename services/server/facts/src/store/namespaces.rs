//! Looks up namespace UIDs, which distinguish a namespace from a deleted one with the same name.

use super::{Facts, OPERATOR_EPOCH_MIN};
use berth_domain::id::{ClusterName, Namespace, NamespaceUid};

/// The result of looking up a namespace by its name in the reports from Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NamespaceLookup {
    /// There is no usable report, or the report has no UID.
    Unknown,
    Gone,
    Present(NamespaceUid),
}

impl Facts {
    /// Looks up a namespace's UID. A namespace counts as gone only if the operator's list lacks it,
    /// because other sources need not report namespaces.
    pub fn namespace_uid(&self, cluster: &ClusterName, namespace: &Namespace) -> NamespaceLookup {
        let found = self.read_list(cluster, |list| {
            match list.namespaces.get(namespace.as_str()) {
                Some(fact) => NamespaceUid::new(&fact.uid)
                    .ok()
                    .map(NamespaceLookup::Present),
                None => (list.epoch >= OPERATOR_EPOCH_MIN).then_some(NamespaceLookup::Gone),
            }
        });
        found.unwrap_or(NamespaceLookup::Unknown)
    }
}
