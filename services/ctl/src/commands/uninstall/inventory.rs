//! Holds the objects that an uninstall has read from Kubernetes, sorted by who made them. This
//! module does no I/O.

use k8s_openapi::api::core::v1::Pod;

use super::names::{CONFIG_MAP, DAEMON_SET, Name, Part};
use super::object::{Body, COMPONENT_LABEL, Id, Object, node_of};
use super::ownership::{self, Classified, deletion_rank};
use crate::kubernetes::node::is_reachable;

pub struct Inventory {
    /// The namespace in which Berth is or was installed.
    pub home: String,
    objects: Classified,
}

/// Objects that Berth has made, in the order in which to delete them. Only an [`Inventory`] can
/// build this list, so no step can delete an object by its name alone.
#[derive(Clone, Debug, PartialEq)]
pub struct Deletion(Vec<Id>);

impl Deletion {
    pub fn ids(&self) -> &[Id] {
        &self.0
    }
}

impl Inventory {
    pub fn new(home: &str, objects: Vec<Object>, names: &[Name]) -> Self {
        Self {
            home: home.to_owned(),
            objects: ownership::classify(objects, names),
        }
    }

    /// Returns Berth's objects in the given parts.
    pub fn own<'a>(&'a self, parts: &'a [Part]) -> impl Iterator<Item = &'a Object> {
        select(&self.objects.own, parts)
    }

    /// Returns the objects of others that have the names of Berth's objects in the given parts.
    pub fn foreign<'a>(&'a self, parts: &'a [Part]) -> impl Iterator<Item = &'a Object> {
        select(&self.objects.foreign, parts)
    }

    /// Selects some of Berth's objects for deletion. Returns `None` if all of them are gone or
    /// terminating.
    pub fn deletion(&self, is_selected: impl Fn(Part, &Object) -> bool) -> Option<Deletion> {
        let mut selected = Vec::from_iter(&self.objects.own);
        selected.retain(|(part, object)| is_selected(*part, object) && !object.is_terminating());
        selected.sort_by_key(|(part, object)| (deletion_rank(*part, object), &object.id));
        let ids = Vec::from_iter(selected.iter().map(|(_, object)| object.id.clone()));
        (!ids.is_empty()).then_some(Deletion(ids))
    }

    /// Returns one of Berth's objects in Berth's namespace.
    pub fn find(&self, kind: &str, name: &str) -> Option<&Object> {
        self.find_in(&self.home, kind, name)
    }

    pub fn find_in(&self, namespace: &str, kind: &str, name: &str) -> Option<&Object> {
        let mut own = self.objects.own.iter().map(|(_, object)| object);
        own.find(|object| {
            object.is_in(namespace) && object.id.kind == kind && object.id.name == name
        })
    }

    pub fn agents(&self) -> Option<&Object> {
        let agents = self.find(DAEMON_SET, "berth-agent");
        agents.filter(|agents| !agents.is_terminating())
    }

    /// Returns a ConfigMap in Berth's namespace, whoever made it. The operator reads and writes
    /// its ConfigMaps by name, so their contents apply even if a restore tool has recreated them.
    pub fn config_map(&self, name: &str) -> Option<&Object> {
        let all = self.objects.own.iter().chain(&self.objects.foreign);
        all.map(|(_, object)| object).find(|object| {
            object.is_in(&self.home) && object.id.kind == CONFIG_MAP && object.id.name == name
        })
    }

    /// Returns Berth's Namespace object.
    pub fn namespace(&self) -> Option<&Object> {
        let mut rest = self.objects.rest.iter();
        rest.find(|object| matches!(object.body, Body::Namespace) && object.id.name == self.home)
    }

    /// Returns true if objects can be created in Berth's namespace.
    pub fn is_namespace_active(&self) -> bool {
        let namespace = self.namespace();
        namespace.is_some_and(|namespace| !namespace.is_terminating())
    }

    /// Returns the pods of one of Berth's components.
    pub fn pods(&self, namespace: &str, component: &str) -> Vec<&Pod> {
        let rest = self.objects.rest.iter();
        rest.filter(|object| object.is_in(namespace))
            .filter(|object| object.label(COMPONENT_LABEL) == Some(component))
            .filter_map(|object| match &object.body {
                Body::Pod(pod) => Some(&**pod),
                _ => None,
            })
            .collect()
    }

    /// Returns true if the kubelet of the pod's node does not report to Kubernetes.
    pub fn is_node_down(&self, pod: &Pod) -> bool {
        self.objects.rest.iter().any(|object| match &object.body {
            Body::Node(node) => object.id.name == node_of(pod) && !is_reachable(node),
            _ => false,
        })
    }

    /// Returns true if, according to the operator's last report, the cloud account still has
    /// network interfaces (ENIs) that belong to Berth.
    pub fn has_enis(&self) -> bool {
        let config_map = self.config_map("berth-cluster");
        config_map.and_then(|found| found.annotation("berth.io/has-enis")) == Some("true")
    }
}

fn select<'a>(all: &'a [(Part, Object)], parts: &'a [Part]) -> impl Iterator<Item = &'a Object> {
    let selected = all.iter().filter(|(part, _)| parts.contains(part));
    selected.map(|(_, object)| object)
}
