//! Describes the objects in Kubernetes that a restore or recovery depends on. A *PVC* is a
//! PersistentVolumeClaim, and *the copy* is the operator's copy of Berth's claims and settings.

use berth_disks::published::Location;
use berth_disks::{Lineage, Summary};

use crate::progress::{Progress, Record};

/// The first server's PVC, which receives the new cluster's data.
pub const FIRST_CLAIM: &str = "data-berth-0";
/// The temporary PVC through which a helper pod mounts a volume that has no other PVC.
pub const SURVIVOR_CLAIM: &str = "berth-survivor";

/// The state of Berth's servers in Kubernetes. berthctl reads it again before every step.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The current time, in seconds since 1970.
    pub now_s: u64,
    pub namespace: String,
    /// The replica count of the servers' StatefulSet.
    pub size: u64,
    /// The StatefulSet's progress annotation, if it has one.
    pub record: Option<Record>,
    pub lock: Lock,
    pub nodes: Vec<Node>,
    /// The servers' pods.
    pub pods: Vec<Pod>,
    /// The helper pods that an earlier step or an interrupted run has left behind.
    pub helpers: Vec<Pod>,
    /// All PVCs in Berth's namespace, including those of other programs.
    pub claims: Vec<Claim>,
    /// The PersistentVolumes that servers use or have used, in any namespace.
    pub volumes: Vec<Volume>,
    /// True if the ConfigMap exists that stops servers with empty volumes from creating a cluster.
    pub has_begun: bool,
    /// The location of the scheduled backups, or `None` if they are switched off.
    pub backups: Option<Backups>,
    pub has_copy: bool,
    /// The folder in which the servers mount the copy, or `None` if their release has no copy.
    pub copy_folder: Option<String>,
    /// The ids of this installation and its current cluster, if the operator has recorded them.
    pub lineage: Option<Lineage>,
    /// The folders with servers' data that the operator has found on the nodes.
    pub folders: Vec<Location>,
    /// The other ledgers and earlier volumes about which the operator waits for a decision.
    pub undecided: Vec<String>,
}

/// The ConfigMap that keeps berthctl and the operator from rebuilding at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lock {
    #[default]
    Free,
    Operator,
    /// This run or an interrupted one holds the lock, as the ConfigMap's label shows.
    Berthctl,
    /// The ConfigMap has no such label, for example because 0.9.0's berthctl created it. berthctl
    /// never deletes it. If it names a holder, the operator deletes it after the rebuild.
    Unlabelled,
}

#[derive(Clone, Debug, Default)]
pub struct Node {
    pub name: String,
    /// The node's label `kubernetes.io/hostname`.
    pub hostname: String,
    /// True if the node's kubelet is reporting to Kubernetes.
    pub is_reachable: bool,
    pub is_cordoned: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Pod {
    pub name: String,
    pub node: Option<String>,
    pub is_deleting: bool,
    /// True if the pod's container runs.
    pub has_started: bool,
    pub is_ready: bool,
    /// True if the scheduler has found no node for the pod.
    pub is_unschedulable: bool,
    /// Kubernetes' explanation of why the pod is not running.
    pub obstacle: String,
}

/// A PVC in Berth's namespace.
#[derive(Clone, Debug, Default)]
pub struct Claim {
    pub name: String,
    pub uid: String,
    pub volume: Option<String>,
    pub is_deleting: bool,
    /// True if the PVC's labels show that the servers' StatefulSet or berthctl has created it.
    pub is_labelled: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Volume {
    pub name: String,
    /// The PVC that the volume is or was bound to, or that it is reserved for.
    pub claim: ClaimRef,
    pub is_bound: bool,
    /// True if the volume and its data stay when the PVC is deleted.
    pub is_retained: bool,
    /// True if the volume has the mark that [`crate::Change::Rescue`] sets.
    pub is_rescued: bool,
    /// The hostname label of the node that the volume is tied to, if any.
    pub hostname: Option<String>,
}

/// A volume's reference to a PVC. All fields are empty if the volume has no such reference.
#[derive(Clone, Debug, Default)]
pub struct ClaimRef {
    pub namespace: String,
    pub name: String,
    /// The PVC's uid, or `None` while the volume is only reserved for a PVC with this name.
    pub uid: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Backups {
    /// The folder or URL to which the servers write their backups.
    pub location: String,
    pub store: BackupStore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupStore {
    /// S3 or a shared volume, which every node can read.
    Shared,
    /// A folder on each server's node.
    Nodes,
    /// A folder on each server's own volume.
    Volumes,
}

impl Cluster {
    fn current_record(&self) -> Option<&Record> {
        let record = self.record.as_ref();
        record.filter(|record| record.is_current(self.size, self.now_s))
    }

    pub(crate) fn progress(&self) -> Option<&Progress> {
        self.current_record().map(|record| &record.progress)
    }

    /// Returns the volume or folder that this run or an interrupted one has chosen as the source.
    pub(crate) fn survivor(&self) -> Option<&str> {
        match self.progress()? {
            Progress::Stopped { survivor, .. } => survivor.as_deref(),
            Progress::Starting => None,
        }
    }

    /// Returns whether the plan that an interrupted run was carrying out ignores the copy.
    pub(crate) fn ignores_copy(&self) -> Option<bool> {
        match self.progress()? {
            Progress::Stopped { ignores_copy, .. } => *ignores_copy,
            Progress::Starting => None,
        }
    }

    /// Returns true if this run or an interrupted one has scaled the servers to zero.
    pub(crate) fn is_stopped(&self) -> bool {
        self.size == 0 && self.progress().is_some()
    }

    /// Returns the number of servers that should be running when the command finishes.
    pub(crate) fn replicas(&self) -> u64 {
        let recorded = self.current_record().map_or(0, |record| record.replicas);
        recorded.max(self.size)
    }

    /// Returns true if the servers have a leader. A server's pod is Ready only while it can reach
    /// one, and for a few seconds after the servers were told to stop.
    pub(crate) fn has_leader(&self) -> bool {
        !self.is_stopped() && self.pods.iter().any(|pod| pod.is_ready)
    }

    /// Returns the folder with the copy, or `None` if there is no copy that `berthd` could apply.
    pub(crate) fn usable_copy(&self) -> Option<String> {
        self.copy_folder.clone().filter(|_| self.has_copy)
    }

    pub(crate) fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }

    pub(crate) fn claim(&self, name: &str) -> Option<&Claim> {
        self.claims.iter().find(|claim| claim.name == name)
    }

    pub(crate) fn volume(&self, name: &str) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.name == name)
    }

    /// Returns the volumes that servers use or have used, each with the name of its server.
    pub(crate) fn server_volumes(&self) -> Vec<(&str, &Volume)> {
        let volumes = self.volumes.iter();
        let mut all = Vec::from_iter(volumes.filter_map(|volume| Some((volume.server()?, volume))));
        all.sort_by_key(|(server, _)| *server);
        all
    }

    /// Returns true if the volume is bound to the PVC of one of this installation's servers.
    pub(crate) fn is_in_use(&self, volume: &Volume) -> bool {
        let is_local = volume.claim.namespace == self.namespace;
        volume.is_bound && is_local && ordinal(&volume.claim.name).is_some()
    }

    /// Returns true if a server of this installation uses the volume, or did until a command
    /// rescued it. Both commands search such a volume by default.
    pub(crate) fn is_searched(&self, volume: &Volume) -> bool {
        self.is_in_use(volume) || volume.is_rescued && volume.claim.namespace == self.namespace
    }
}

impl Node {
    pub(crate) fn can_run_helper(&self) -> bool {
        self.is_reachable && !self.is_cordoned
    }
}

impl Volume {
    /// Returns the name of the server that uses or used the volume, such as "berth-1".
    pub fn server(&self) -> Option<&str> {
        let claim = &self.claim.name;
        if claim == SURVIVOR_CLAIM {
            return Some("an earlier server");
        }
        ordinal(claim).and(claim.strip_prefix("data-"))
    }
}

/// Combines the two places in which the operator stores the ids of this installation and of its
/// current cluster: the copy, and its record of the servers. A rebuild replaces the cluster, so an
/// installation can have had several ids.
pub fn lineage(copy: Option<Lineage>, recorded: Option<Summary>) -> Option<Lineage> {
    let Some(summary) = recorded else {
        return copy;
    };
    let related = copy.filter(|copy| copy.summary.is_related_to(&summary));
    Some(match related {
        Some(copy) if !summary.supersedes(&copy.summary) => copy,
        _ => Lineage {
            summary,
            former_ids: Vec::from_iter(related.map(|copy| copy.summary.cluster_id)),
        },
    })
}

/// Returns the number of the server that mounts a PVC with this name, such as 1 for "data-berth-1".
pub(crate) fn ordinal(claim: &str) -> Option<u64> {
    claim.strip_prefix("data-berth-")?.parse().ok()
}
