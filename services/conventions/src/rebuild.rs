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
/// How long the progress annotation of a restore or recovery stays valid, in seconds. An older
/// annotation is assumed to be left over from a run that a user finished manually.
pub const PROGRESS_LASTS_S: u64 = 24 * 3_600;

/// The name of the ConfigMap that describes the backup copies of claims and settings that the
/// operator stores in Kubernetes.
pub const COPY: &str = "berth-copy";
/// The ConfigMap key that describes the newest backup copy of the claims and settings. It is also
/// the name of the mounted file.
pub const CURRENT: &str = "current";
/// The ConfigMap key that describes the last backup copy made before a rebuild.
pub const PREVIOUS: &str = "previous";
/// The maximum number of Secrets that one backup copy can be split into. The Helm chart mounts this
/// many for each copy.
pub const PARTS_MAX: usize = 8;

/// An instruction in a server's bootstrap file to create a new cluster from the data that has
/// survived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// The new cluster's id.
    pub cluster: String,
    /// The revision of the newest copy of the claims and settings in Kubernetes. The server waits
    /// for this revision, because mounted files are updated with a delay.
    pub copy_revision: u64,
}

impl Order {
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

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rebuild {} {}", self.cluster, self.copy_revision)
    }
}
