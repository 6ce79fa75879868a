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
    /// A cluster id that has never been used. A rebuild that is ordered in this round takes it.
    pub unused_cluster_id: String,
    pub settings: Settings,
    pub nodes: BTreeMap<String, Node>,
    /// One entry for each of [`crate::SERVERS`], whether or not it has a pod or a PVC.
    pub servers: Vec<Server>,
    pub operators: Operators,
    /// The answer of the raft leader, or `None` if no leader has answered.
    pub leader: Option<Leader>,
    pub record: Record,
    /// True if the ConfigMap `berth-cluster` exists. No empty server creates a cluster after that.
    pub has_begun: bool,
    pub copy: Option<LedgerCopy>,
    pub lock: Lock,
    /// The volumes that earlier servers have left. They are listed only until a cluster has begun.
    pub retained: Vec<RetainedVolume>,
    /// The other ledgers and volumes that an administrator has continued with or dismissed.
    pub decided: BTreeSet<String>,
    /// The machines that still run although their Nodes were deleted. `None` until
    /// [`crate::Step::Probe`] has been carried out, and again when that result is too old.
    pub running_machines: Option<Vec<String>>,
    /// How long the presence of a leader, the voters and the lock have been unchanged.
    pub cluster_age: Duration,
    /// How long the lock has been unchanged, and some server has either been ready or not.
    pub lock_age: Duration,
    /// How long the cluster has had no leader, with the same data known on the same nodes.
    pub loss_age: Duration,
}

/// The settings of the servers' StatefulSet and of the operator.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The Helm value `replicas`.
    pub wanted: usize,
    /// The StatefulSet's present number of replicas.
    pub size: usize,
    /// True if the chart has left it to the operator to scale the StatefulSet.
    pub follows_nodes: bool,
    /// The leader promotes learners only if that gives at least this many voters.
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
    /// The node's answer to the operator's last question about its disk.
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
    /// The record that the node remembers, if it is newer than the one in Kubernetes.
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
    /// How long the server's node has been the same, and has either existed or been missing.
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
    /// True if the kubelet has tried to start the process, and that has failed.
    pub has_failed: bool,
    /// True if the pod was created from an earlier template of the StatefulSet.
    pub is_outdated: bool,
    /// The labels and annotations that the pod has now.
    pub marks: Marks,
    /// How long the pod has existed, on the same node or without one.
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

/// The PersistentVolume that a PVC names.
#[derive(Clone, Debug, Default)]
pub struct Volume {
    pub name: String,
    /// The only node that can use the volume, which may have been deleted. `None` for a network
    /// disk.
    pub node: Option<String>,
    /// The name of the volume's folder. Empty unless the operator provisioned the volume.
    pub folder: String,
    /// True if the volume is missing or belongs to another PVC, as after the restore of a
    /// namespace. Kubernetes never binds the PVC in that state.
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
    /// True if an operator's pod waits for a node. That suggests that cordoned nodes are also being
    /// drained.
    pub is_evicted: bool,
    /// True if there is a second operator, and operators may run on every node that has a server.
    /// A disruption budget for the operators could otherwise block a drain forever.
    pub may_have_budget: bool,
    pub has_budget: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Leader {
    pub cluster_id: String,
    pub member_id: u64,
    /// The raft members. Two can have the same name while a server replaces its own lost data. A
    /// member that was listed at the cluster's creation but never started has no name.
    pub members: Vec<Member>,
    /// True while a change of the membership is in progress.
    pub is_changing: bool,
    /// The recovery with which an automatic rebuild ends, while that rebuild is unfinished.
    pub recovery: Option<Recovery>,
}

#[derive(Clone, Debug, Default)]
pub struct Member {
    pub id: u64,
    pub name: String,
    pub is_voter: bool,
    pub is_in_contact: bool,
    /// True if the member has nearly all of the raft log, and the complete history.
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

/// The copy of the ledger's claims and settings in Kubernetes.
#[derive(Clone, Debug, Default)]
pub struct LedgerCopy {
    pub summary: Summary,
    /// The reason why only an administrator may rebuild from this copy, if there is one.
    pub objection: Option<String>,
}

/// The lock that keeps an automatic and a manual rebuild from running at the same time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Lock {
    #[default]
    Free,
    Operator(Order),
    /// berthctl holds the lock or has recorded its progress. The text is that record, which is
    /// empty if there is none.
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

    /// Returns the node that has the server's volume, or else the node that has its pod.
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

/// Returns the word by which an administrator's decision refers to a ledger.
pub fn ledger_id(summary: &Summary) -> String {
    format!("{}/{}", summary.cluster_id, summary.founded_wall_ms)
}

impl Facts {
    pub(crate) fn is_decided(&self, summary: &Summary) -> bool {
        self.decided.contains(&ledger_id(summary))
    }

    /// Returns true if this node's report of a newer cluster is trusted. A node that may not run
    /// servers cannot stop working ones, so that `server.nodeSelector` protects them from it.
    pub(crate) fn is_believed(&self, node: &Node) -> bool {
        node.is_selected() || self.leader.is_none() && !self.servers.iter().any(Server::is_ready)
    }

    pub fn server(&self, name: &str) -> Option<&Server> {
        self.servers.iter().find(|server| server.name == name)
    }

    pub(crate) fn node_of(&self, server: &Server) -> Option<&Node> {
        self.nodes.get(server.node()?)
    }

    /// Returns the servers that the StatefulSet runs at its present size.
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

    /// Returns the order that a server has to carry out now. The record names the new cluster
    /// first.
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
