//! The states and kinds of Kubernetes objects that berthctl branches on. Parse them with
//! [`variant`](crate::variant()).

use serde::Deserialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum PodPhase {
    Pending,
    Running,
    Succeeded,
    Failed,
    Unknown,
}

impl PodPhase {
    /// Returns true if all of the pod's containers have ended, so that it has no address any more.
    pub fn is_finished(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }
}

/// The only phase of a PersistentVolume that berthctl distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum VolumePhase {
    Bound,
}

/// The only reclaim policy of a PersistentVolume that berthctl distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum ReclaimPolicy {
    Retain,
}

/// The type of a condition of a pod, a node or a certificate request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum ConditionType {
    Ready,
    PodScheduled,
    Approved,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum ConditionStatus {
    True,
    False,
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum EventType {
    Normal,
    Warning,
}

/// The kind of subject to which a binding grants its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum SubjectKind {
    ServiceAccount,
    User,
    Group,
}
