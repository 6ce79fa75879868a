//! The model's types for pods, and for the addresses that the ledger has bound to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::v1::{IpProtocol, NamedPort};

/// The labels of a namespace.
pub type Labels = BTreeMap<String, String>;

/// One label's key and value. All pods that have the same label can share one copy of it.
pub type Label = Arc<(String, String)>;

/// The labels of a pod, sorted by key.
///
/// This is a list of shared labels instead of a map, to save memory. Pods could share a whole map
/// only if all their labels were equal, but every pod of a StatefulSet has a unique label. Each
/// such pod would need its own map of about a kilobyte. In this list, each shared label costs only
/// one pointer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PodLabels(Box<[Label]>);

/// A pod's namespace and name.
pub type PodKey = (String, String);

/// A pod that needs an address, which means that it does not use host networking and has not
/// terminated.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Pod {
    /// The pod's namespace. Only policies in this namespace can select the pod.
    pub namespace: String,
    /// The pod's name. A later pod may reuse it.
    pub name: String,
    /// The pod's UID, or an empty string if it is unknown.
    pub uid: String,
    /// The name of the pod's node, or an empty string if the pod is not scheduled yet.
    pub node: String,
    /// The pod's labels. They are shared with the server's copy of the Kubernetes state.
    pub labels: Arc<PodLabels>,
    /// The named ports of the pod's containers.
    pub ports: Vec<NamedPort>,
    /// If the pod could bypass a packet filter in its own network namespace, this says why.
    /// Otherwise it is empty.
    pub unconfined: String,
}

/// Identifies the pod to which the ledger has bound an address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Binding {
    pub namespace: String,
    /// The name of the pod within its namespace.
    pub name: String,
    /// The pod's UID, or an empty string if the container runtime did not provide it.
    pub uid: String,
    /// The name of the node on which the pod's sandbox runs.
    pub node: String,
    /// A number that distinguishes successive allocations of the same address.
    pub generation: u64,
}

impl PodLabels {
    /// Returns the value of the label `key`, or `None` if the pod does not have that label.
    pub fn get(&self, key: &str) -> Option<&String> {
        let found = self.0.binary_search_by(|label| label.0.as_str().cmp(key));
        Some(&self.0[found.ok()?].1)
    }

    /// Returns true if the pod has no labels.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the keys and values, in the order of the keys.
    pub fn iter(&self) -> impl Iterator<Item = &(String, String)> {
        self.0.iter().map(|label| &**label)
    }
}

/// Builds the sorted list from labels in any order. The caller must not pass a key twice.
impl<L: Into<Label>> FromIterator<L> for PodLabels {
    fn from_iter<I: IntoIterator<Item = L>>(labels: I) -> Self {
        let mut labels: Box<[Label]> = labels.into_iter().map(Into::into).collect();
        labels.sort();
        Self(labels)
    }
}

impl Pod {
    /// Returns true if `binding` is for exactly this pod, and not for an earlier or later pod with
    /// the same name. If either UID is unknown, the nodes are compared instead.
    pub fn owns(&self, binding: &Binding) -> bool {
        let is_same = if self.uid.is_empty() || binding.uid.is_empty() {
            self.node == binding.node
        } else {
            self.uid == binding.uid
        };
        is_same && self.name == binding.name && self.namespace == binding.namespace
    }

    /// Returns the port numbers that have this name and protocol. There can be several, because
    /// different containers of a pod may use the same name.
    pub fn port_numbers(&self, protocol: IpProtocol, name: &str) -> impl Iterator<Item = u16> {
        let ports = self.ports.iter();
        let named = ports.filter(move |port| port.protocol() == protocol && port.name == name);
        named.filter_map(|port| {
            u16::try_from(port.number)
                .ok()
                .filter(|number| *number != 0)
        })
    }

    pub(crate) fn key(&self) -> PodKey {
        (self.namespace.clone(), self.name.clone())
    }
}
