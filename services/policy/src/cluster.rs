//! Stores one cluster's namespaces, pods, NetworkPolicies and pod addresses, with the indexes that
//! the model needs.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use crate::label_index::LabelIndex;
use crate::pod::{Binding, Labels, Pod, PodKey};
use crate::policy::{Direction, Policy};

#[derive(Debug, Default)]
pub struct Cluster {
    /// The namespaces, by name. A namespace is removed when it has no labels, policies, pods or
    /// addresses left.
    pub namespaces: BTreeMap<String, Namespace>,
    pub bindings: HashMap<IpAddr, Binding>,
    /// Maps each node's name to the pods that are scheduled on it.
    scheduled: HashMap<String, BTreeSet<PodKey>>,
}

#[derive(Debug, Default)]
pub struct Namespace {
    /// The namespace's labels, or `None` if they are unknown.
    pub labels: Option<Labels>,
    pub policies: BTreeMap<String, Policy>,
    pub pods: BTreeMap<String, Arc<Pod>>,
    pub by_label: LabelIndex,
    /// Maps each pod name to the addresses that are assigned to a pod with that name. That pod is
    /// not necessarily the one in `pods`. It may be an earlier or a later pod with the same name.
    pub addresses: HashMap<String, Vec<IpAddr>>,
}

impl Cluster {
    pub fn pod(&self, namespace: &str, name: &str) -> Option<&Arc<Pod>> {
        self.namespaces.get(namespace)?.pods.get(name)
    }

    pub fn labels(&self, namespace: &str) -> Option<&Labels> {
        self.namespaces.get(namespace)?.labels.as_ref()
    }

    pub fn policies(&self, namespace: &str) -> impl Iterator<Item = &Policy> {
        let namespace = self.namespaces.get(namespace).into_iter();
        namespace.flat_map(|entry| entry.policies.values())
    }

    pub fn restricts(&self, namespace: &str, direction: Direction) -> bool {
        self.policies(namespace)
            .any(|policy| policy.restricts(direction))
    }

    pub fn pods_on(&self, node: &str) -> impl Iterator<Item = &PodKey> {
        self.scheduled.get(node).into_iter().flatten()
    }

    /// Returns the addresses of all of the pod's interfaces.
    pub fn addresses(&self, pod: &Pod) -> Vec<IpAddr> {
        let namespace = self.namespaces.get(&pod.namespace);
        let named = namespace.and_then(|entry| entry.addresses.get(&pod.name));
        let is_own = |address: &IpAddr| {
            self.bindings
                .get(address)
                .is_some_and(|binding| pod.owns(binding))
        };
        named
            .into_iter()
            .flatten()
            .copied()
            .filter(is_own)
            .collect()
    }

    /// Runs `edit` on a namespace, creating the namespace if necessary. The namespace is removed if
    /// it is empty afterwards.
    pub fn edit<R>(&mut self, name: &str, edit: impl FnOnce(&mut Namespace) -> R) -> R {
        let namespace = self.namespaces.entry(name.to_owned()).or_default();
        let result = edit(namespace);
        let Namespace {
            labels,
            policies,
            pods,
            addresses,
            ..
        } = namespace;
        if labels.is_none() && policies.is_empty() && pods.is_empty() && addresses.is_empty() {
            self.namespaces.remove(name);
        }
        result
    }

    pub fn set_pod(&mut self, key: &PodKey, pod: Option<Pod>) {
        let node = pod.as_ref().map(|pod| pod.node.clone());
        let before = self.edit(&key.0, |namespace| {
            let pod = pod.map(Arc::new);
            let before = match pod.clone() {
                Some(pod) => namespace.pods.insert(key.1.clone(), pod),
                None => namespace.pods.remove(&key.1),
            };
            namespace.by_label.replace(before.as_ref(), pod.as_ref());
            before
        });
        if let Some(before) = before
            && let Some(pods) = self.scheduled.get_mut(&before.node)
            && pods.remove(key)
            && pods.is_empty()
        {
            self.scheduled.remove(&before.node);
        }
        if let Some(node) = node.filter(|node| !node.is_empty()) {
            self.scheduled.entry(node).or_default().insert(key.clone());
        }
    }

    /// Records that `address` is bound to a pod. The address must not be bound already.
    pub fn bind(&mut self, address: IpAddr, binding: Binding) {
        self.edit(&binding.namespace, |namespace| {
            namespace
                .addresses
                .entry(binding.name.clone())
                .or_default()
                .push(address);
        });
        self.bindings.insert(address, binding);
    }

    pub fn unbind(&mut self, address: IpAddr) {
        let Some(binding) = self.bindings.remove(&address) else {
            return;
        };
        self.edit(&binding.namespace, |namespace| {
            let mut left = namespace
                .addresses
                .remove(&binding.name)
                .unwrap_or_default();
            left.retain(|other| *other != address);
            if !left.is_empty() {
                namespace.addresses.insert(binding.name, left);
            }
        });
    }
}
