//! Defines the state of the model: the machines with their disks, etcd, and the server processes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use berth_disks::published::Location;
use berth_disks::{State, Summary};
use berth_operator_planner::{Finding, LedgerCopy, Lock, Marks, Record, Release};
use berth_testkit_core::random::Random;

/// The wall clock at the start of every run, in seconds since 1970.
const EPOCH_S: u64 = 1_800_000_000;
/// How long after power-on a machine's kubelet and agent work.
const BOOT_S: u64 = 10;

/// The names of the servers' PVCs.
pub const CLAIMS: [&str; 3] = ["data-berth-0", "data-berth-1", "data-berth-2"];

/// The Helm release that the findings refer to.
pub const RELEASE: Release = Release {
    name: "berth",
    namespace: "berth",
};

/// The kind of the servers' volumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Storage {
    /// The default: folders that the operator provisions.
    #[default]
    Folders,
    /// Another class of local volumes, which are deleted with their PVCs.
    Local,
    /// Network disks, which are retained.
    Network,
}

/// The part of a server's data that raft replicates, besides the summary.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    pub names: BTreeMap<u64, String>,
    pub nodes: BTreeSet<String>,
    /// The nodes that have not reported since the last recovery.
    pub waiting: BTreeSet<String>,
    /// True from a recovery until somebody confirms that there are no unknown nodes.
    pub is_unconfirmed: bool,
    pub is_ordered_by_operator: bool,
    /// The newest revision of an earlier cluster that this ledger contains.
    pub inherited_revision: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Data {
    pub summary: Summary,
    pub ledger: Rc<Ledger>,
    pub is_corrupt: bool,
    pub created_s: u64,
}

/// Maps the names of volumes to their data.
pub type Disk = BTreeMap<String, Data>;

#[derive(Clone, Debug, Default)]
pub struct Machine {
    pub is_on: bool,
    pub is_destroyed: bool,
    /// The time at which the machine was last switched on or off.
    pub switched_s: u64,
    pub boots_at_s: Option<u64>,
    /// True until the kubelet has registered its Node, which it does once after each start.
    pub must_register: bool,
    /// True if the node has the label that `server.nodeSelector` can ask for.
    pub has_label: bool,
    pub disk: Disk,
    /// The data disk, while it is not mounted.
    pub unmounted: Option<Disk>,
    pub snapshot: Option<Box<Machine>>,
    pub is_read_only: bool,
    /// The operator's record, as this node remembers it.
    pub memory: Record,
    /// The cluster that the agent has last used.
    pub agent: Option<Summary>,
}

#[derive(Clone, Debug, Default)]
pub struct Node {
    pub uid: String,
    pub is_cordoned: bool,
    pub is_tainted: bool,
    pub is_silent: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Pod {
    pub uid: String,
    pub template: Template,
    pub node: Option<String>,
    /// The node that the scheduler holds for this pod while it waits for a volume there.
    pub reserved: Option<String>,
    pub changed_s: u64,
    pub is_deleting: bool,
    pub is_running: bool,
    pub has_failed: bool,
    pub is_ready: bool,
    pub marks: Marks,
}

#[derive(Clone, Debug, Default)]
pub struct Claim {
    pub uid: String,
    pub is_deleting: bool,
    pub selected_node: Option<String>,
    pub volume: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Volume {
    pub node: Option<String>,
    /// The uid of the PVC that the volume belongs to. `None` lets it bind to a PVC that names it.
    pub claim_uid: Option<String>,
    pub is_released: bool,
    pub is_retained: bool,
    /// True if berthctl has reserved the volume for its temporary PVC.
    pub is_reserved: bool,
    /// True if berthctl has marked the volume, because somebody was deleting its PVC.
    pub is_rescued: bool,
}

/// The Helm values that matter to the servers' pods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Template {
    pub revision: u64,
    pub needs_label: bool,
    pub has_broken_image: bool,
    pub replicas: usize,
}

/// The objects in Berth's namespace. The arrays are indexed by the servers' ordinals.
#[derive(Clone, Debug, Default)]
pub struct Namespace {
    pub is_installed: bool,
    pub template: Template,
    pub history: Vec<Template>,
    pub size: usize,
    pub follows_nodes: bool,
    pub pods: [Option<Pod>; 3],
    pub claims: [Option<Claim>; 3],
    pub operators: usize,
    pub has_budget: bool,
    pub has_begun: bool,
    pub record: Record,
    pub copy: Option<LedgerCopy>,
    /// The lock's ConfigMap, which holds no progress.
    pub lock: Lock,
    /// berthctl's annotation on the StatefulSet.
    pub progress: Option<berthctl_planner::Record>,
    /// berthctl's temporary PVC.
    pub survivor_claim: Option<Claim>,
    /// The PVCs of the helper pods that an interrupted berthctl has left, one list for each pod.
    pub helpers: Vec<Vec<String>>,
    /// The folders that the operator has published for berthctl.
    pub folders: Vec<Location>,
    pub finding: Option<Finding>,
    pub undecided: BTreeSet<String>,
    pub decided: BTreeSet<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Etcd {
    pub nodes: BTreeMap<String, Node>,
    pub volumes: BTreeMap<String, Volume>,
    pub berth: Namespace,
}

/// A running `berthd`.
#[derive(Clone, Debug, Default)]
pub struct Process {
    pub pod_uid: String,
    pub node: String,
    pub volume: String,
    pub state: State,
    /// The time since which the process has been in this state, or has had no leader.
    pub since_s: u64,
    /// The ordinal of the leader that this process follows, which may be its own.
    pub leader: Option<usize>,
}

/// The safeguards outside the operator. The negative controls switch them off.
#[derive(Clone, Copy, Debug)]
pub struct Safeguards {
    /// A server refuses data that the operator's record shows to be replaced.
    pub checks_record: bool,
    /// An empty server creates a cluster only if the operator has chosen it, and no peer answers.
    pub waits_to_be_chosen: bool,
}

pub struct World {
    pub now_s: u64,
    pub random: Random,
    pub storage: Storage,
    pub may_rebuild: bool,
    pub can_count_nodes: bool,
    pub has_backups: bool,
    pub safeguards: Safeguards,
    pub machines: BTreeMap<String, Machine>,
    pub network_disks: Disk,
    pub etcd: Etcd,
    pub etcd_backup: Option<Etcd>,
    pub namespace_backup: Option<Namespace>,
    pub processes: [Option<Process>; 3],
    /// The node of the leading operator, if one runs.
    pub operator_node: Option<String>,
    /// The time at which the leading operator started, or at which the next one can.
    pub operator_since_s: u64,
    /// Maps the nodes that are being drained to the time at which `kubectl drain` gives up.
    pub drains: BTreeMap<String, u64>,
    /// Maps the names of deleted Nodes to the time of their deletion.
    pub deleted_s: BTreeMap<String, u64>,
    pub last_id: u64,
    /// The run's log, or `None` if no log was asked for.
    pub log: Option<Vec<String>>,
}

impl Machine {
    /// Returns true if the machine's kubelet and agent work.
    pub fn is_up(&self, now_s: u64) -> bool {
        self.is_on && now_s >= self.switched_s + BOOT_S
    }
}

impl Namespace {
    /// Returns the lock as the operator reads it, which includes berthctl's progress.
    pub fn effective_lock(&self) -> Lock {
        match &self.progress {
            Some(record) => Lock::Person(format!("{record:?}")),
            None => self.lock.clone(),
        }
    }

    /// Returns true if a helper pod keeps the PVC with this name from being deleted.
    pub fn is_held_by_helper(&self, claim: &str) -> bool {
        self.helpers.iter().flatten().any(|name| name == claim)
    }
}

impl Ledger {
    pub fn is_recovering(&self) -> bool {
        self.is_unconfirmed || !self.waiting.is_empty()
    }
}

impl World {
    pub fn wall_ms(&self) -> u64 {
        (EPOCH_S + self.now_s) * 1_000
    }

    pub fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub fn new_uid(&mut self) -> String {
        format!("00000000-0000-0000-0000-{:012}", self.new_id())
    }

    pub fn note(&mut self, text: impl FnOnce() -> String) {
        if let Some(log) = &mut self.log {
            log.push(format!(
                "{:5} s  {}",
                self.now_s,
                text().replace("00000000-0000-0000-0000-000000000", "")
            ));
        }
    }

    pub fn is_up(&self, node: &str) -> bool {
        self.machines
            .get(node)
            .is_some_and(|own| own.is_up(self.now_s))
    }

    /// Returns the disk on which a process on `node` finds its volume.
    pub fn disk(&self, node: &str) -> Option<&Disk> {
        match self.storage {
            Storage::Network => Some(&self.network_disks),
            _ => Some(&self.machines.get(node)?.disk),
        }
    }

    pub fn disk_mut(&mut self, node: &str) -> Option<&mut Disk> {
        match self.storage {
            Storage::Network => Some(&mut self.network_disks),
            _ => Some(&mut self.machines.get_mut(node)?.disk),
        }
    }

    /// Returns the data of the running server with this ordinal.
    pub fn data(&self, at: usize) -> Option<&Data> {
        let process = self.processes[at].as_ref()?;
        self.disk(&process.node)?.get(&process.volume)
    }

    pub fn data_mut(&mut self, at: usize) -> Option<&mut Data> {
        let process = self.processes[at].as_ref()?;
        let disk = match self.storage {
            Storage::Network => &mut self.network_disks,
            _ => &mut self.machines.get_mut(&process.node)?.disk,
        };
        disk.get_mut(&process.volume)
    }

    /// Returns the ordinals and data of all leaders. There can be one for each cluster.
    pub fn leaders(&self) -> impl Iterator<Item = (usize, &Data)> {
        let leads = |at: &usize| {
            self.processes[*at]
                .as_ref()
                .is_some_and(|own| own.leader == Some(*at))
        };
        (0..3)
            .filter(leads)
            .filter_map(|at| Some((at, self.data(at)?)))
    }

    /// Returns the volume that the server's PVC is bound to, with its name.
    pub fn bound_volume(&self, at: usize) -> Option<(&String, &Volume)> {
        let claim = self.etcd.berth.claims[at].as_ref()?;
        let (name, volume) = self.etcd.volumes.get_key_value(claim.volume.as_ref()?)?;
        (volume.claim_uid.as_ref() == Some(&claim.uid)).then_some((name, volume))
    }

    /// Returns true if the scheduler would put a pod with this template on the node.
    pub fn is_schedulable(&self, name: &str, template: &Template) -> bool {
        let is_selected = !template.needs_label || self.has_label(name);
        let node = self.etcd.nodes.get(name);
        is_selected
            && node.is_some_and(|node| !node.is_cordoned && !node.is_tainted && !node.is_silent)
    }

    pub fn has_label(&self, name: &str) -> bool {
        self.machines.get(name).is_some_and(|own| own.has_label)
    }

    pub fn delete_pod(&mut self, at: usize) {
        let now_s = self.now_s;
        if let Some(pod) = self.etcd.berth.pods[at]
            .as_mut()
            .filter(|own| !own.is_deleting)
        {
            pod.is_deleting = true;
            pod.changed_s = now_s;
        }
    }

    pub fn delete_claim(&mut self, at: usize) {
        if let Some(claim) = &mut self.etcd.berth.claims[at] {
            claim.is_deleting = true;
        }
    }
}
