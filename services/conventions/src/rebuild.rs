//! What the operator, berthctl and the servers must spell alike to rebuild a cluster on Kubernetes.

use std::fmt;

/// The ConfigMap that a rebuild holds as its lock.
pub const LOCK: &str = "berth-rebuild";
/// The lock's key that names its holder: [`OPERATOR`] or a user.
pub const HOLDER: &str = "holder";
/// The holder of an automatic rebuild, and its principal in the history.
pub const OPERATOR: &str = "operator/rebuild";
/// On the servers' StatefulSet: how far a restore or recovery has come. It changes in one patch with the number of replicas,
/// so the two always agree.
pub const PROGRESS: &str = "berth.io/rebuild";
/// An older record of progress is left from a run that somebody finished by hand.
pub const PROGRESS_LASTS_S: u64 = 24 * 3_600;

/// The ConfigMap that describes the copies of the claims and settings.
pub const COPY: &str = "berth-copy";
/// The key, and the mounted file, that describes the newest copy.
pub const CURRENT: &str = "current";
/// The key that describes the last copy before a rebuild.
pub const PREVIOUS: &str = "previous";
/// The chart mounts so many Secrets for each copy.
pub const PARTS_MAX: usize = 8;

/// Tells one server, through its bootstrap file, to create a new cluster from what is left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// The new cluster's id.
    pub cluster: String,
    /// The newest copy's revision. The server waits for it, because a mounted copy lags.
    pub copy_revision: u64,
}

impl Order {
    /// None if the file says something else, such as `existing`.
    pub fn parse(text: &str) -> Option<Self> {
        let (cluster, revision) = text.trim().strip_prefix("rebuild ")?.split_once(' ')?;
        Some(Self {
            cluster: cluster.to_owned(),
            copy_revision: revision.parse().ok()?,
        })
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rebuild {} {}", self.cluster, self.copy_revision)
    }
}
