//! Defines the planner's input: one description of the nodes, the servers and their data. All
//! fields that are named `age` or end in `_age` are filled in by [`crate::Ages`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_disks::{Disk, Folder, State, Summary};
use serde::{Deserialize, Serialize};

use crate::decision::Marks;
use crate::finding::Obstacle;
use crate::record::{Order, Record};

/// Everything that the operator has observed in one round.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    pub now_wall_ms: u64,
    /// A fresh cluster id. If the planner orders a rebuild in this round, the new cluster gets this
    /// id.
    pub unused_cluster_id: String,
    pub settings: Settings,
    pub nodes: BTreeMap<String, Node>,
    /// One entry for each of [`crate::SERVERS`], whether or not it has a pod or a PVC.
    pub servers: Vec<Server>,
    pub operators: Operators,
    /// The answer of the raft leader, or `None` if no leader has answered.
    pub leader: Option<Leader>,
    pub record: Record,
    /// True if the ConfigMap `berth-cluster` exists. In that case, a server that starts without
    /// data does not create a new raft cluster.
    pub has_begun: bool,
    pub copy: Option<LedgerCopy>,
    pub lock: Lock,
    /// The PersistentVolumes that are left over from earlier servers. They are listed only while
    /// `has_begun` is false.
    pub retained: Vec<RetainedVolume>,
    /// The identifiers of leftover ledgers and volumes that an administrator has already decided to
    /// adopt or to dismiss.
    pub decided: BTreeSet<String>,
    /// The machines that are still running although their Node objects were deleted.
    /// [`crate::Step::Probe`] finds them. `None` if there has been no probe, or if its result is
    /// too old.
    pub running_machines: Option<Vec<String>>,
    /// The time since the latest of these events:
    /// - A raft leader appeared or disappeared.
    /// - The set of voters changed while there was a leader.
    /// - The rebuild lock changed.
    pub cluster_age: Duration,
    /// The time since the rebuild lock last changed. The age is also reset when the number of ready
    /// servers rises from zero or falls to zero.
    pub lock_age: Duration,
    /// How long the cluster has had no leader. The age is reset when a server's data appears,
    /// disappears or becomes damaged. It is also reset when a server's node is deleted, stops
    /// reporting or comes back.
    pub loss_age: Duration,
}

/// The settings of the servers' StatefulSet and of the operator.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The Helm value `replicas`.
    pub wanted: usize,
    /// The StatefulSet's current number of replicas.
    pub size: usize,
    /// True if the operator sets the StatefulSet's number of replicas. False if the Helm chart sets
    /// it.
    pub follows_nodes: bool,
    /// The leader promotes raft learners only if the promotion results in at least this many
    /// voters.
    pub min_voters: usize,
    /// True if the volumes are folders that the operator provisions. Deleting a PVC then deletes no
    /// data, and any folder can be given to any server.
    pub makes_volumes: bool,
    /// The Helm value `server.autoRebuild`.
    pub may_rebuild: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Node {
    /// Everything that keeps a server's pod from starting on this node.
    pub obstacles: Vec<Obstacle>,
    pub is_ready: bool,
    /// True if the agents' DaemonSet selects this node. Set only during an unfinished rebuild.
    pub has_agent: bool,
    pub addresses: Vec<String>,
    /// The node's reply to the operator's latest request for the state of its disk.
    pub report: Option<Report>,
    /// How long the node's obstacles and readiness have been unchanged.
    pub age: Duration,
}

/// A node's report about its disk and its agent. It is sent as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub folders: Vec<Folder>,
    /// True if the file system for the servers' folders is mounted read-only.
    pub is_read_only: bool,
    /// The node's saved copy of the operator's record of the raft cluster. The field is set only if
    /// this copy is newer than the record in Kubernetes, for example after an etcd restore.
    pub memory: Option<Record>,
    /// True if the node's agent reaches a leader, although the operator does not.
    pub has_leader: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Server {
    pub name: String,
    pub pod: Option<Pod>,
    pub claim: Option<Claim>,
    /// The server's own description of its data, if it has answered in this round.
    pub disk: Option<Disk>,
    /// How long the pod, the PVC and the state of the data have been unchanged.
    pub age: Duration,
    /// The time since the server moved to another node, or since its Node object was created or
    /// deleted.
    pub node_age: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct Pod {
    pub uid: String,
    pub node: Option<String>,
    pub is_deleting: bool,
    /// True if the pod is Ready, which requires that the server reaches a leader.
    pub is_ready: bool,
    /// Kubernetes' explanation of why the server's process is not running, or `None` if it runs.
    pub failure: Option<String>,
    /// True if the kubelet has tried to start the server's process and failed.
    pub has_failed: bool,
    /// True if the pod was created from an earlier template of the StatefulSet.
    pub is_outdated: bool,
    /// The labels and annotations that the pod has now.
    pub marks: Marks,
    /// The time since the pod was created or, if that is later, since it was assigned to a node.
    pub age: Duration,
}

/// A server's PersistentVolumeClaim (PVC).
#[derive(Clone, Debug, Default)]
pub struct Claim {
    pub uid: String,
    pub is_deleting: bool,
    /// The node that the scheduler has chosen for a new volume.
    pub selected_node: Option<String>,
    pub volume: Option<Volume>,
}

/// The PersistentVolume that a PVC refers to.
#[derive(Clone, Debug, Default)]
pub struct Volume {
    pub name: String,
    /// The only node that can use the volume. The Node object might have been deleted since. `None`
    /// for a network disk.
    pub node: Option<String>,
    /// The name of the volume's folder. Empty unless the operator provisioned the volume.
    pub folder: String,
    /// True if the volume is missing or belongs to another PVC. This can happen after a namespace
    /// is restored from a backup. Kubernetes never binds the PVC in that state.
    pub is_unbindable: bool,
    pub is_missing: bool,
}

#[derive(Clone, Debug, Default)]
pub struct RetainedVolume {
    pub name: String,
    /// The volume's node, if that node can report what the volume contains.
    pub reported_by: Option<String>,
}

/// The state of the operator's own Deployment.
#[derive(Clone, Debug, Default)]
pub struct Operators {
    pub size: usize,
    /// The number of operator pods that are ready on a reachable node.
    pub working: usize,
    /// True if one of the operator's pods has no node. It was probably evicted, which suggests that
    /// cordoned nodes are also being drained.
    pub is_evicted: bool,
    /// True if it is safe to give the operator pods a PodDisruptionBudget. There must be a second
    /// operator pod, and operator pods must be allowed on every node that has a server. Otherwise
    /// the budget could block a node drain forever.
    ///
    /// False if the user has created their own budget, which the operator leaves alone.
    pub may_have_budget: bool,
    pub has_budget: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Leader {
    pub cluster_id: String,
    pub member_id: u64,
    /// The raft members. A server that has lost its data joins again as a new member, so two
    /// members can have the same name for a while. A member that was listed at the cluster's
    /// creation has no name until it first starts.
    pub members: Vec<Member>,
    /// True while a change of the membership is in progress.
    pub is_changing: bool,
    /// The progress of the last phase of an automatic rebuild, in which the nodes report their pods
    /// to the new cluster. `None` unless such a rebuild is unfinished.
    pub recovery: Option<Recovery>,
}

#[derive(Clone, Debug, Default)]
pub struct Member {
    pub id: u64,
    pub name: String,
    pub is_voter: bool,
    pub is_in_contact: bool,
    /// True if the member has nearly all of the raft log, and the ledger's complete event history.
    pub is_caught_up: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Recovery {
    pub is_closed: bool,
    /// The nodes that still have to report their pods to the new cluster.
    pub waiting: Vec<String>,
    /// The nodes that the new cluster knows.
    pub registered: BTreeSet<String>,
}

/// The backup copy of the ledger's claims and settings that the operator keeps in Kubernetes.
#[derive(Clone, Debug, Default)]
pub struct LedgerCopy {
    pub summary: Summary,
    /// If set, the operator must not rebuild from this copy automatically, and the text says why.
    /// An administrator can still rebuild from the copy.
    pub objection: Option<String>,
}

/// The lock that keeps an automatic and a manual rebuild from running at the same time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Lock {
    #[default]
    Free,
    Operator(Order),
    /// An administrator is rebuilding the cluster with berthctl. Either berthctl holds the lock, or
    /// it has recorded the progress of the rebuild. The string is that progress, or empty if none
    /// was recorded.
    Person(String),
}

impl Node {
    pub fn is_silent(&self) -> bool {
        self.obstacles.contains(&Obstacle::Silent)
    }

    pub(crate) fn is_usable(&self) -> bool {
        self.obstacles.is_empty()
    }

    /// Returns true if the servers' node selector and affinity allow this node.
    pub(crate) fn is_selected(&self) -> bool {
        let mut obstacles = self.obstacles.iter();
        !obstacles.any(|obstacle| matches!(obstacle, Obstacle::Unselected { .. }))
    }
}

impl Server {
    pub fn volume(&self) -> Option<&Volume> {
        let volume = self.claim.as_ref()?.volume.as_ref();
        volume.filter(|volume| !volume.is_unbindable)
    }

    pub fn pod_node(&self) -> Option<&str> {
        self.pod.as_ref()?.node.as_deref()
    }

    /// Returns the node that holds the server's volume. If there is no such node, returns the node
    /// of the server's pod.
    pub fn node(&self) -> Option<&str> {
        let volume_node = self.volume().and_then(|volume| volume.node.as_deref());
        volume_node.or(self.pod_node())
    }

    pub(crate) fn folder(&self) -> &str {
        self.volume().map_or("", |volume| &volume.folder)
    }

    pub(crate) fn claim_uid(&self) -> Option<&String> {
        self.claim.as_ref().map(|claim| &claim.uid)
    }

    /// Returns the server's pod, unless it is being deleted.
    pub(crate) fn live_pod(&self) -> Option<&Pod> {
        self.pod.as_ref().filter(|pod| !pod.is_deleting)
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.live_pod().is_some_and(|pod| pod.is_ready)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.live_pod().is_some_and(|pod| pod.failure.is_none())
    }

    pub(crate) fn has_state(&self, state: State) -> bool {
        self.disk.as_ref().is_some_and(|disk| disk.state == state)
    }

    pub(crate) fn summary(&self) -> Option<&Summary> {
        self.disk.as_ref()?.own.summary.as_ref()
    }
}

/// Returns the identifier of a ledger. An administrator's decision to adopt or dismiss the ledger
/// is stored under this identifier.
pub fn ledger_id(summary: &Summary) -> String {
    format!("{}/{}", summary.cluster_id, summary.founded_wall_ms)
}

impl Facts {
    pub(crate) fn is_decided(&self, summary: &Summary) -> bool {
        self.decided.contains(&ledger_id(summary))
    }

    /// Returns true if we trust this node's reports of a newer raft cluster. Such a report can stop
    /// the current servers, so we normally trust only nodes that `server.nodeSelector` and the
    /// affinity allow. If there is no leader and no ready server, we trust every node.
    pub(crate) fn is_believed(&self, node: &Node) -> bool {
        node.is_selected() || self.leader.is_none() && !self.servers.iter().any(Server::is_ready)
    }

    pub fn server(&self, name: &str) -> Option<&Server> {
        self.servers.iter().find(|server| server.name == name)
    }

    pub(crate) fn node_of(&self, server: &Server) -> Option<&Node> {
        self.nodes.get(server.node()?)
    }

    /// Returns the servers that the StatefulSet runs with its current number of replicas.
    pub(crate) fn active_servers(&self) -> impl Iterator<Item = &Server> + Clone {
        self.servers.iter().take(self.settings.size)
    }

    /// Returns the usable nodes that have no server.
    pub(crate) fn free_nodes(&self) -> impl Iterator<Item = (&String, &Node)> {
        let taken = Vec::from_iter(self.active_servers().filter_map(Server::node));
        let nodes = self.nodes.iter();
        nodes.filter(move |(name, node)| node.is_usable() && !taken.contains(&name.as_str()))
    }

    /// Returns the server's node if its kubelet has stopped reporting. Kubernetes can neither stop
    /// nor replace a pod on such a node.
    pub(crate) fn silent_node_of<'a>(&self, server: &'a Server) -> Option<&'a str> {
        let is_silent = |name: &&str| self.nodes.get(*name).is_some_and(Node::is_silent);
        server.pod_node().filter(is_silent)
    }

    /// Returns the rebuild order that a server has to carry out now, if any. An order becomes
    /// pending when the operator's record names the new cluster. The order stops being pending when
    /// that cluster has voters.
    pub(crate) fn pending_order(&self) -> Option<&Order> {
        let recorded = self
            .record
            .cluster
            .as_ref()
            .filter(|own| own.voters.is_empty())?;
        self.order()
            .filter(|order| order.cluster == recorded.cluster_id)
    }

    pub(crate) fn order(&self) -> Option<&Order> {
        match &self.lock {
            Lock::Operator(order) => Some(order),
            _ => None,
        }
    }
}
