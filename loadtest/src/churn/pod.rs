//! Builds the requests that a container runtime and the operator would send for a simulated pod.

use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{AllocateRequest, AttachmentKey, PodFact, PodIdentity, ReleaseRequest};

use crate::random::mix;
use crate::setup;
use crate::target::{container_id, uid};

/// The identity of one simulated pod and its sandbox.
#[derive(Clone, Debug)]
pub struct Pod {
    pub name: String,
    pub owner: &'static str,
    pub node: String,
    pub uid: String,
    /// The sandbox's container id.
    pub container_id: String,
    pub invoked_at_ms: u64,
    pub is_static: bool,
}

// === impl Pod ===

impl Pod {
    /// Creates a pod with one sandbox. `number` must be unique within the run, and determines the
    /// uid and container id.
    pub fn new(run: u64, number: u64, name: String, owner: &'static str, node: &str) -> Self {
        Self {
            name,
            owner,
            node: node.to_owned(),
            uid: uid(mix(run ^ number)),
            container_id: container_id(run, number),
            invoked_at_ms: 1_000_000 + 2 * number,
            is_static: false,
        }
    }

    pub fn allocate(&self, cluster: &str) -> AllocateRequest {
        AllocateRequest {
            attachment: Some(self.key(cluster)),
            pod: Some(PodIdentity {
                namespace: setup::NAMESPACE.into(),
                name: self.name.clone(),
                uid: self.uid.clone(),
            }),
            node: self.node.clone(),
            boot_id: setup::BOOT_ID.into(),
            invoked_at_ms: self.invoked_at_ms,
            ..Default::default()
        }
    }

    pub fn release(&self, cluster: &str) -> ReleaseRequest {
        ReleaseRequest {
            attachment: Some(self.key(cluster)),
            node: self.node.clone(),
            boot_id: setup::BOOT_ID.into(),
            invoked_at_ms: self.invoked_at_ms + 1,
            ..Default::default()
        }
    }

    /// Returns the report that the operator would send for this pod. `gone` is true if the pod was
    /// deleted.
    pub fn fact(&self, gone: bool) -> Report {
        Report::Pod(PodFact {
            namespace: setup::NAMESPACE.into(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            node: self.node.clone(),
            annotations: self.annotations().collect(),
            owner: self.owner.into(),
            gone,
            ..Default::default()
        })
    }

    pub fn annotations(&self) -> impl Iterator<Item = (String, String)> {
        let policy = || ("berth.io/static-address".to_owned(), "never".to_owned());
        self.is_static.then(policy).into_iter()
    }

    fn key(&self, cluster: &str) -> AttachmentKey {
        AttachmentKey {
            cluster: cluster.into(),
            network: setup::NETWORK.into(),
            container_id: self.container_id.clone(),
            interface: "eth0".into(),
        }
    }
}
