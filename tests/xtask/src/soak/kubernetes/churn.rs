//! Makes the schedule's changes in Kubernetes, and repeats each until it is accepted.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::cluster::Cluster;
use super::probe;
use super::record::Event;
use super::workload::{Change, Family, Pod, Policy, Role};
use crate::error::Result;

const CORE: &str = "/api/v1/namespaces/default";
const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";

pub struct Churn<'a> {
    cluster: &'a Cluster,
    pending: Vec<Change>,
    /// By slot.
    pods: BTreeMap<u8, Pod>,
}

impl<'a> Churn<'a> {
    pub fn new(cluster: &'a Cluster) -> Self {
        Self {
            cluster,
            pending: Vec::new(),
            pods: BTreeMap::new(),
        }
    }

    /// Drops a change of an object whose last change is still pending.
    pub fn ask(&mut self, changes: Vec<Change>) -> Result<()> {
        for change in changes {
            if !self
                .pending
                .iter()
                .any(|pending| is_same_object(*pending, change))
            {
                self.cluster.record.add(Event::Asked(change))?;
                self.attempt(change)?;
            }
        }
        Ok(())
    }

    pub fn retry(&mut self) -> Result<()> {
        std::mem::take(&mut self.pending)
            .into_iter()
            .try_for_each(|change| self.attempt(change))
    }

    fn attempt(&mut self, change: Change) -> Result<()> {
        match self.store(change) {
            Ok(true) => return Ok(self.cluster.record.add(Event::Stored(change))?),
            Ok(false) => {}
            Err(error) => self.cluster.log(&error.to_string())?,
        }
        self.pending.push(change);
        Ok(())
    }

    /// Whether it is done.
    fn store(&mut self, change: Change) -> Result<bool> {
        let (path, object) = match change {
            Change::Pod(pod) => return self.replace(pod),
            Change::Policy { policy, admits } => (
                format!("{POLICIES}/{policy:?}").to_lowercase(),
                admits.map(|role| policy_object(policy, role)),
            ),
            Change::Service { service, slot } => (
                format!("{CORE}/services/service-{service}"),
                slot.map(|slot| service_object(service, slot)),
            ),
        };
        match object {
            Some(object) => self.cluster.api.apply(&path, object).map(|()| true),
            None => self.cluster.api.delete(&path).map(|_| true),
        }
    }

    fn replace(&mut self, pod: Pod) -> Result<bool> {
        let path = |pod: &Pod| format!("{CORE}/pods/{}", pod.name());
        if let Some(old) = self.pods.get(&pod.slot).filter(|old| **old != pod) {
            // Like a StatefulSet, a static pod waits until its name is free.
            if self.cluster.api.delete(&path(old))? && pod.is_static() {
                return Ok(false);
            }
        }
        self.pods.insert(pod.slot, pod);
        self.cluster.api.apply(&path(&pod), self.pod_object(pod))?;
        Ok(true)
    }

    fn pod_object(&self, pod: Pod) -> Value {
        let annotations = if pod.is_static() {
            json!({"berth.io/static-address": "never"})
        } else {
            json!({})
        };
        let offset_ms = self.cluster.record.clock.offset_ms;
        json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"labels": {"role": pod.role, "slot": pod.slot.to_string()}, "annotations": annotations},
            "spec": {
                "nodeName": pod.node.to_string(),
                "tolerations": [{"operator": "Exists"}],
                "automountServiceAccountToken": false,
                "terminationGracePeriodSeconds": 3,
                "volumes": [{"name": "soak", "hostPath": {"path": self.cluster.folder}}],
                "containers": [{
                    "name": "probe",
                    // For its C library.
                    "image": "localhost/berth:new",
                    "command": [format!("{}/bin/xtask", probe::MOUNT), probe::VERB, pod.id.to_string(), offset_ms.to_string()],
                    "resources": {"requests": {"cpu": "30m"}},
                    "volumeMounts": [{"name": "soak", "mountPath": probe::MOUNT}],
                }],
            },
        })
    }
}

fn is_same_object(change: Change, other: Change) -> bool {
    match (change, other) {
        (Change::Pod(pod), Change::Pod(other)) => pod.slot == other.slot,
        (Change::Policy { policy, .. }, Change::Policy { policy: other, .. }) => policy == other,
        (Change::Service { service, .. }, Change::Service { service: other, .. }) => {
            service == other
        }
        _ => false,
    }
}

fn policy_object(policy: Policy, admits: Role) -> Value {
    let peers = json!([{"podSelector": {"matchLabels": {"role": admits}}}]);
    let mut spec = if policy.is_ingress() {
        json!({"policyTypes": ["Ingress"], "ingress": [{"from": peers}]})
    } else {
        json!({"policyTypes": ["Egress"], "egress": [{"to": peers}]})
    };
    spec["podSelector"] = json!({"matchLabels": {"role": policy.selects()}});
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "spec": spec})
}

fn service_object(service: u8, slot: u8) -> Value {
    let addresses = Family::ALL.map(|family| family.cluster_ip(service));
    json!({
        "apiVersion": "v1", "kind": "Service",
        "spec": {
            "ipFamilyPolicy": "RequireDualStack", "clusterIP": addresses[0], "clusterIPs": addresses,
            "selector": {"slot": slot.to_string()}, "ports": [{"port": probe::PORT}],
        },
    })
}
