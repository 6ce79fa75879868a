//! Names and formats that the operator, berthctl and the servers share to rebuild a Berth cluster
//! on Kubernetes.

use std::fmt;

/// The name of the ConfigMap that serves as a lock while a cluster is being rebuilt.
pub const LOCK: &str = "berth-rebuild";
/// The key in the lock ConfigMap that identifies the lock's owner: either [`OPERATOR`] or a user.
pub const HOLDER: &str = "holder";
/// The name under which the operator holds the lock during an automatic rebuild. The history
/// records the rebuild under the same name.
pub const OPERATOR: &str = "operator/rebuild";
/// The annotation on the servers' StatefulSet that records the progress of a restore or recovery.
/// It is updated in the same patch as the replica count, so the two are always consistent.
pub const PROGRESS: &str = "berth.io/rebuild";
/// How long the `PROGRESS` annotation stays valid, in seconds. If the annotation is older, we
/// assume that a user has finished that restore or recovery by hand and left the annotation behind.
pub const PROGRESS_MAX_AGE_S: u64 = 24 * 3_600;

/// The name of the ConfigMap that describes the operator's backup copies. The operator keeps these
/// copies of Berth's claims and settings in Kubernetes Secrets.
pub const COPY: &str = "berth-copy";
/// The ConfigMap key that describes the newest backup copy of the claims and settings. It is also
/// the name of the mounted file.
pub const CURRENT: &str = "current";
/// The ConfigMap key that describes the last backup copy made before a rebuild.
pub const PREVIOUS: &str = "previous";
/// The maximum number of Secrets that one backup copy can be split into. The Helm chart mounts this
/// many for each copy.
pub const PARTS_MAX: usize = 8;

/// An instruction that tells a server to create a new Berth cluster from the data that survived the
/// loss of the old one. The server reads the instruction from its bootstrap file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuildOrder {
    /// The new cluster's id.
    pub cluster: String,
    /// The revision of the newest backup copy of the claims and settings that is stored in
    /// Kubernetes. The server reads that copy from mounted files, which the kubelet updates with a
    /// delay. It therefore waits until the files have this revision.
    pub copy_revision: u64,
}

impl RebuildOrder {
    /// Parses a bootstrap file of the form `rebuild CLUSTER REVISION`. Returns `None` if the file
    /// contains something else, such as `existing`.
    pub fn parse(text: &str) -> Option<Self> {
        let (cluster, revision) = text.trim().strip_prefix("rebuild ")?.split_once(' ')?;
        Some(Self {
            cluster: cluster.to_owned(),
            copy_revision: revision.parse().ok()?,
        })
    }
}

impl fmt::Display for RebuildOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rebuild {} {}", self.cluster, self.copy_revision)
    }
}
