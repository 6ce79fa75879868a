//! Records who reports the state of each Kubernetes cluster, so that a new leader waits for those
//! reports instead of treating static pods as ordinary ones.

use crate::id::{ClusterName, Namespace};
use crate::stored::stored;

stored! {
    /// Records who reports the pods, nodes and workloads of one Kubernetes cluster. The reports
    /// themselves are only in the leader's memory.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Reporter {
        pub cluster: ClusterName = 1,
        pub kind: ReporterKind = 2,
        /// The namespaces of the admission webhooks that must answer before Kubernetes creates a
        /// pod for the operator, sorted by name. Pods in these namespaces must be able to start
        /// while the operator is down.
        pub needed_namespaces: Vec<Namespace> = 3,
    }
}

/// The kind of program that reports a Kubernetes cluster's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReporterKind {
    /// A program other than the operator, such as `berthctl facts report`. The servers expect its
    /// reports until it closes its stream cleanly.
    Manual,
    /// `berth-operator`. The servers expect its reports until an administrator dismisses it.
    Operator,
    /// An administrator has stated that pods must no longer wait for reports. This lasts until the
    /// next report arrives.
    Dismissed,
}

impl ReporterKind {
    /// All variants, in the order of their stored numbers.
    pub const ALL: [Self; 3] = [Self::Manual, Self::Operator, Self::Dismissed];
}
