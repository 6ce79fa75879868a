//! A simulated Kubernetes API server. It stores objects, and uses the real operator's code to
//! convert each change into reports for Berth's servers.

use super::resource::{CustomObject, Resource};
use crate::make;
use berth_operator::{KnownObjects, Object};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{CopyLedgerResponse, DeclaredState};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The wall clock at the start of a run, which is 2026-01-01. The servers' clocks start there too.
const START_WALL_MS: u64 = 1_767_225_600_000;

/// A pod's number, from which its UID is derived.
pub type PodId = u64;

pub struct Pod {
    pub namespace: &'static str,
    pub name: String,
    pub node: usize,
    pub annotations: BTreeMap<String, String>,
    /// The pod's place in its workload, or `None` for an ordinary pod.
    pub replica: Option<Replica>,
    pub is_terminating: bool,
}

/// Identifies a pod's place in a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The workload's number.
    pub workload: usize,
    /// The pod's ordinal in a StatefulSet. A Deployment's pods have none.
    pub ordinal: Option<usize>,
}

#[derive(Default)]
pub struct Kubernetes {
    /// The time since the start of the run.
    pub now_ms: u64,
    pub pods: BTreeMap<PodId, Pod>,
    /// Berth's custom resources, by "KIND/NAME".
    pub custom_objects: BTreeMap<String, CustomObject>,
    /// The copy of the claims and settings, as the messages in which the leader sent it.
    pub copy: Vec<CopyLedgerResponse>,
    /// The current report of each object. The operator sends these when it connects.
    pub reports: BTreeMap<String, Report>,
    /// All reports so far, each with its time. The operator follows these as it would a watch.
    pub changes: Vec<(u64, Report)>,
    pod_objects: BTreeMap<PodId, Value>,
    known: BTreeMap<&'static str, KnownObjects>,
    last_id: u64,
}

/// Returns a UID in the form that the API server uses. Berth treats pods with other UIDs as the
/// kubelet's own static pods.
pub fn uid(id: u64) -> String {
    format!("00000000-0000-4000-8000-{id:012}")
}

impl Kubernetes {
    pub fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Creates or updates an object.
    pub fn put<K: Object>(&mut self, object: &Value) {
        let object: K = serde_json::from_value(object.clone()).expect("a valid object");
        let key = format!("{}/{}", K::KIND, object.metadata().name);
        for report in self.known.entry(K::KIND).or_default().upsert(object) {
            self.reports.insert(key.clone(), report.clone());
            self.changes.push((self.now_ms, report));
        }
    }

    pub fn delete<K: Object>(&mut self, object: &Value) {
        let object: K = serde_json::from_value(object.clone()).expect("a valid object");
        self.reports
            .remove(&format!("{}/{}", K::KIND, object.metadata().name));
        let report = self.known.entry(K::KIND).or_default().remove(&object);
        self.changes
            .extend(report.map(|report| (self.now_ms, report)));
    }

    /// Creates a pod that is already scheduled. `metadata` has its labels and owners.
    pub fn create_pod(&mut self, pod: Pod, mut metadata: Value) -> PodId {
        let id = self.next_id();
        metadata["namespace"] = json!(pod.namespace);
        metadata["name"] = json!(pod.name);
        metadata["uid"] = json!(uid(id));
        metadata["annotations"] = json!(pod.annotations);
        metadata["creationTimestamp"] = json!(timestamp(self.now_ms));
        let node = make::node_name(pod.node);
        let object = json!({"metadata": metadata, "spec": {"nodeName": node.as_str()}});
        self.put::<berth_operator::Pod>(&object);
        self.pod_objects.insert(id, object);
        self.pods.insert(id, pod);
        id
    }

    pub fn set_pod_address(&mut self, id: PodId, address: IpAddr) {
        let status = json!({"phase": "Running", "podIPs": [{"ip": address.to_string()}]});
        self.edit_pod(id, |object| object["status"] = status);
    }

    /// Starts the graceful deletion of all pods that `is_selected` accepts.
    pub fn terminate_pods(&mut self, is_selected: impl Fn(PodId, &Pod) -> bool) {
        let mut selected = Vec::new();
        for (id, pod) in &mut self.pods {
            if !pod.is_terminating && is_selected(*id, pod) {
                pod.is_terminating = true;
                selected.push(*id);
            }
        }
        let grace_ends = json!(timestamp(self.now_ms + 30_000));
        for id in selected {
            self.edit_pod(id, |object| {
                object["metadata"]["deletionTimestamp"] = grace_ends.clone();
            });
        }
    }

    /// Removes a terminating pod, whose sandbox has ended.
    pub fn remove_pod(&mut self, id: PodId) {
        self.pods.remove(&id);
        if let Some(object) = self.pod_objects.remove(&id) {
            self.delete::<berth_operator::Pod>(&object);
        }
    }

    fn edit_pod(&mut self, id: PodId, edit: impl FnOnce(&mut Value)) {
        if let Some(mut object) = self.pod_objects.remove(&id) {
            edit(&mut object);
            self.put::<berth_operator::Pod>(&object);
            self.pod_objects.insert(id, object);
        }
    }

    pub fn create_custom_object(&mut self, resource: Resource) {
        self.put_custom_object(CustomObject {
            resource,
            created_wall_ms: START_WALL_MS + self.now_ms,
            state: DeclaredState::Pending,
            addresses: Vec::new(),
        });
    }

    pub fn put_custom_object(&mut self, object: CustomObject) {
        let (key, report) = (object.resource.object_name(), object.report(false));
        self.reports.insert(key.clone(), report.clone());
        self.changes.push((self.now_ms, report));
        self.custom_objects.insert(key, object);
    }

    pub fn remove_custom_object(&mut self, key: &str) {
        self.reports.remove(key);
        if let Some(object) = self.custom_objects.remove(key) {
            self.changes.push((self.now_ms, object.report(true)));
        }
    }
}

/// Formats a time since the start of the run as a timestamp. The time must be less than a day.
fn timestamp(at_ms: u64) -> String {
    let seconds = at_ms / 1_000;
    let (hours, minutes) = (seconds / 3_600, seconds / 60 % 60);
    format!("2026-01-01T{hours:02}:{minutes:02}:{:02}Z", seconds % 60)
}
