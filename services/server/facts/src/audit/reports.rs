//! What nodes and Kubernetes tell the audit.

use berth_domain::id::{ClusterName, Namespace, NodeName, PodName};
use std::net::IpAddr;

/// One address on a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sighting {
    /// In any subnet: Berth may get that subnet later.
    pub address: IpAddr,
    /// Identifies the network namespace, also across nodes; 0 = not known.
    pub sandbox: u64,
    /// What the node knows of it.
    pub kind: Kind,
    /// For people: "pod shop/web-0".
    pub user: String,
}

/// How an address came onto a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The agent gave it to this sandbox.
    Assigned,
    /// The same, but the sandbox cannot become a second user: it has a fence, or lacks the address.
    Silent,
    /// The agent has no record of giving it to this sandbox.
    Foreign,
    /// The sandbox's allocation has ended, but the address is still there.
    Released,
    /// The node itself has it. Many nodes may, as their pods' gateway.
    Host,
    /// A file of `host-local` names it. The file may have outlived its pod.
    Lease,
}

/// Names a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PodKey {
    /// Its Kubernetes cluster.
    pub cluster: ClusterName,
    pub namespace: Namespace,
    pub name: PodName,
}

/// The addresses of a pod that has not finished, and is not on its host's network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodReport {
    /// Where it runs.
    pub node: NodeName,
    /// From `status.podIPs`, which the kubelet writes.
    pub status: Vec<IpAddr>,
    /// From Multus' network status, which the pod's author can write.
    pub annotated: Vec<IpAddr>,
    /// It may show addresses that it has given back.
    pub is_terminating: bool,
    /// gVisor or a virtual machine may have its addresses, where no scan finds them.
    pub has_own_kernel: bool,
}

/// Whether a pod with this `PodFact.unconfined` has a network stack of its own. The API promises these words.
pub fn has_own_kernel(unconfined: &str) -> bool {
    unconfined.contains("virtual machine")
}
