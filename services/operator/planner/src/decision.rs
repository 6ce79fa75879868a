//! Defines the planner's output.

use berth_conventions::rebuild::RebuildOrder;

use crate::finding::Finding;
use crate::record::{Order, Record};

/// The result of one reconcile round: the step that the operator takes, and the problem that it
/// reports to administrators.
#[derive(Debug, Default)]
pub struct Decision {
    pub step: Option<Step>,
    /// Explains what is wrong with the servers. While the servers have no raft leader, this field
    /// is always set, so that an administrator can see what the operator is waiting for.
    pub finding: Option<Finding>,
    /// True if the finding means that new pods get no addresses.
    pub is_outage: bool,
    /// True if the servers have had a leader for a minute, but this operator cannot reach it.
    pub is_cut_off: bool,
}

/// One action of the operator. Every step is safe to repeat. If the operator is replaced, its
/// successor does not need to know which steps were taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Stores the last known state of the raft cluster in Kubernetes.
    Record(Box<Record>),
    /// Creates the ConfigMap `berth-cluster`. After that, a server that starts without data no
    /// longer creates a new raft cluster.
    Begin,
    /// Sets the labels and annotations of a server's pod.
    Mark {
        server: String,
        marks: Marks,
    },
    /// Creates a volume for a server's PVC. The folder is created if the node does not have it.
    Provision {
        server: String,
        node: String,
        folder: String,
    },
    /// Assigns a server's pod to a node, bypassing the scheduler.
    Bind {
        server: String,
        node: String,
    },
    /// Deletes a server's pod, which the StatefulSet then creates again.
    Restart {
        server: String,
    },
    /// Deletes a server's PVC and pod, so that the server can get another volume.
    Discard {
        server: String,
        reason: &'static str,
    },
    Promote {
        server: String,
        member_id: u64,
    },
    Remove {
        server: String,
        member_id: u64,
    },
    /// For each server whose Node object was deleted, checks whether the machine is still running.
    Probe,
    /// Takes the rebuild lock, and stores the order that tells a server to rebuild the raft
    /// cluster. If newer data exists but the rebuild cannot use it, `notes` describes that data.
    Rebuild {
        order: Order,
        notes: Vec<String>,
    },
    /// Tells the rebuilt cluster that every node has reported its pods.
    ConfirmNodes,
    /// Lets the rebuilt cluster take over the cloud resources, and releases the rebuild lock.
    FinishRebuild,
    Unlock,
    ScaleServers(usize),
    ScaleOperators(usize),
    /// Creates or deletes the operators' disruption budget.
    SetBudget(bool),
    /// Gives up the Lease, so that another operator can try to reach the servers.
    GiveWay,
}

/// The labels and annotations that the operator sets on a server's pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// The text of the server's bootstrap file: `new`, `existing`, or an order to rebuild.
    pub start: Option<String>,
    pub eviction: Eviction,
    /// True if autoscalers must not remove the pod's node, because the pod is the only raft voter.
    pub is_pinned: bool,
}

/// Decides which disruption budget applies to a server's pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Eviction {
    /// Evicting the pod is allowed only while the other servers are ready.
    #[default]
    OneAtATime,
    /// Evicting the pod is always allowed, because the cluster has no redundancy to protect.
    Free,
    /// Evicting the pod is forbidden until another server has replaced it as a raft voter.
    Held,
}

impl Order {
    /// Formats the order as the text of a server's bootstrap file.
    pub(crate) fn text(&self) -> String {
        let order = RebuildOrder {
            cluster: self.cluster.clone(),
            copy_revision: self.copy_revision,
        };
        order.to_string()
    }
}
