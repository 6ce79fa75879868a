//! Defines the audit's entry for a pod, which points to the pod's row in the store.

use super::Source;
use crate::audit::reports::PodKey;
use crate::pod::PodFact;
use berth_domain::id::NodeName;
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::net::IpAddr;
use std::sync::Arc;

/// A pod that runs on a node, and for which Kubernetes shows at least one address.
#[derive(Debug)]
pub(in crate::audit) struct Pod {
    pub key: PodKey,
    pub node: Arc<NodeName>,
    pub fact: Arc<PodFact>,
}

/// A wrapper that orders pods by their keys. A `BTreeSet<ByKey>` works like a map from keys to
/// pods, but does not store a second copy of each key.
#[derive(Debug)]
pub(super) struct ByKey(pub Arc<Pod>);

impl Pod {
    /// Returns `None` if the pod has nothing to compare with the ledger. That is the case if it is
    /// not scheduled, shows no address, has finished, or uses the host network.
    pub(super) fn new(key: PodKey, fact: Arc<PodFact>) -> Option<Self> {
        let node = fact.node.name.clone()?;
        let shows_address = !fact.addresses.is_empty() || !fact.annotated_addresses.is_empty();
        (shows_address && !fact.no_address).then_some(Self { key, node, fact })
    }

    /// Returns each address that Kubernetes shows for the pod, and whether it comes from the pod's
    /// annotation or from its status. The addresses from the status come last. So if an address is
    /// in both places, the status entry replaces the annotation entry in the audit's index.
    pub(super) fn sources(self: &Arc<Self>) -> Vec<(IpAddr, Source)> {
        let annotated = self.fact.annotated_addresses.iter();
        let annotated = annotated.map(|at| (*at, Source::Annotation(Arc::clone(self))));
        let status = self.fact.addresses.iter();
        let status = status.map(|at| (*at, Source::Status(Arc::clone(self))));
        annotated.chain(status).collect()
    }
}

impl Borrow<PodKey> for ByKey {
    fn borrow(&self) -> &PodKey {
        &self.0.key
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.key == other.0.key
    }
}

impl Eq for ByKey {}

impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.key.cmp(&other.0.key)
    }
}
