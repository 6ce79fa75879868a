//! Defines minimal versions of the Kubernetes objects that the operator watches, and converts them
//! into reports for the servers. Fields that Berth does not need are skipped during
//! deserialization.

mod container;
mod endpoint_slice;
mod mesh;
mod metadata;
mod namespace;
mod network_policy;
mod node;
mod pod;
mod quantities;
mod service;
mod vm;
mod workload;

#[cfg(test)]
mod tests;

pub use endpoint_slice::EndpointSlice;
pub use metadata::{Metadata, Name};
pub use namespace::Namespace;
pub use network_policy::NetworkPolicy;
pub use node::Node;
pub use pod::{MIRRORED_UID, Pod};
pub use quantities::Quantities;
pub use service::Service;
pub use vm::{Instance, IpamClaim, Migration, VirtualMachine};
pub use workload::{CronJob, DaemonSet, Deployment, Job, Rollout, StatefulSet};

use berth_proto::v1::IpProtocol;
use berth_proto::v1::facts_report::Report;
use serde::de::DeserializeOwned;

/// A kind of Kubernetes object that the operator watches and reports to the servers.
pub trait Object: Clone + DeserializeOwned + Send + 'static {
    /// The plural resource name, such as "pods". It is used in messages, and is the last segment of
    /// the API path.
    const KIND: &str;
    /// The `apiVersion` and `kind` of the objects, as they appear in object references.
    const TYPE: (&str, &str);
    /// The API path that lists these objects across all namespaces.
    const PATH: &str;
    /// True if the operator continues without this kind when RBAC forbids listing it. An
    /// administrator may leave such a kind out of the operator's role.
    const IS_OPTIONAL: bool = false;

    /// Returns the API path to list and watch. Kinds that share one `PATH` override this.
    fn path() -> String {
        Self::PATH.to_owned()
    }

    /// Returns the object's name, uid and other metadata.
    fn metadata(&self) -> &Metadata;

    /// For a Node, returns the capacity of Berth's extended resources. Empty for other kinds.
    fn capacity(&self) -> Quantities {
        Quantities::default()
    }

    /// Converts the object into the report that is sent to the servers.
    fn fact(self) -> Report;

    /// Returns the report that the object with this name and uid was deleted.
    fn gone(name: Name, uid: String) -> Report;

    /// Returns a report that tells the servers whether they have received all objects of this kind.
    /// This matters only for kinds from other projects' CRDs, because a cluster may not have those
    /// installed. All other kinds return `None`.
    fn completeness_report(_: bool) -> Option<Report> {
        None
    }
}

/// Converts a Kubernetes protocol name into the protobuf enum. A missing name means TCP.
fn protocol(name: Option<&str>) -> IpProtocol {
    match name {
        None | Some("TCP") => IpProtocol::Tcp,
        Some("UDP") => IpProtocol::Udp,
        Some("SCTP") => IpProtocol::Sctp,
        Some(_) => IpProtocol::Unspecified,
    }
}
