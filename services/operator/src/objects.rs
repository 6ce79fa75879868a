//! Kubernetes' objects, as little of them as Berth is told: the rest is not even kept for a moment.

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

/// One kind that is followed.
pub trait Object: Clone + DeserializeOwned + Send + 'static {
    /// "pods": for people, and the last part of the path.
    const KIND: &str;
    /// Its API's version, and what Kubernetes calls one: as others refer to it.
    const TYPE: (&str, &str);
    /// Where the API server has all of them.
    const PATH: &str;
    /// Roles of older releases do not allow listing it. The operator then goes on without it.
    const IS_OPTIONAL: bool = false;

    /// The path to list and watch, for kinds that share one `PATH`.
    fn path() -> String {
        Self::PATH.to_owned()
    }

    /// Its name and what every object has.
    fn metadata(&self) -> &Metadata;

    /// Of a Node: what it offers the scheduler.
    fn capacity(&self) -> Quantities {
        Quantities::default()
    }

    /// What Berth is told of it.
    fn fact(self) -> Report;

    /// What Berth is told when it is no more.
    fn gone(name: Name, uid: String) -> Report;

    /// Of a kind that another project defines, and that a cluster may lack: the fact that says whether all its objects are reported.
    fn is_complete(_: bool) -> Option<Report> {
        None
    }
}

/// A port's protocol, which is TCP by default.
fn protocol(name: Option<&str>) -> IpProtocol {
    match name {
        None | Some("TCP") => IpProtocol::Tcp,
        Some("UDP") => IpProtocol::Udp,
        Some("SCTP") => IpProtocol::Sctp,
        Some(_) => IpProtocol::Unspecified,
    }
}
