//! The reports of addresses in use that nodes and Kubernetes send to the audit.

use berth_domain::id::{ClusterName, Namespace, PodName};
use std::net::IpAddr;

/// An address that a node has found in use, either in a sandbox or on the node itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sighting {
    /// The address that was found. It may be outside all of Berth's subnets, because its subnet may
    /// be added to Berth later.
    pub address: IpAddr,
    /// An ID of the network namespace that has the address, comparable across nodes. 0 if unknown.
    pub sandbox: u64,
    /// How the address came to be there, according to the node's records.
    pub kind: Kind,
    /// A human-readable description of the address's user, such as "pod shop/web-0".
    pub user: String,
}

/// Describes how an address that a node reports came to be on that node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The agent assigned the address to this sandbox.
    Assigned,
    /// The agent assigned the address to this sandbox, but the sandbox cannot use it. Either its
    /// traffic is blocked (fenced), or its interface does not have the address. It therefore cannot
    /// cause a conflict.
    Silent,
    /// The agent has no record of assigning the address to this sandbox.
    Foreign,
    /// The sandbox's allocation has been released, but its interface still has the address.
    Released,
    /// The node itself has the address. Many nodes may have the same address, as their pods'
    /// gateway.
    Host,
    /// A lease file of the `host-local` plugin contains the address. The file's pod may no longer
    /// exist.
    Lease,
}

/// Identifies a pod by its cluster, namespace and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PodKey {
    /// The Kubernetes cluster that the pod belongs to.
    pub cluster: ClusterName,
    pub namespace: Namespace,
    pub name: PodName,
}
