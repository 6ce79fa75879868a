//! The messages that a term's actors send to each other. Messages that only the router sends are
//! defined next to their receivers.

use berth_actors::Reply;
use berth_domain::choose::Families;
use berth_domain::id::{ClaimName, JobId, NodeId, VSwitchId};
use berthd_replica::definition::Ranges;
use berthd_replica::failure::Failure;
use std::net::IpAddr;

/// The purpose of a request for free addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Pods are waiting for the addresses. If none are free, other nodes' warm (pre-allocated)
    /// addresses are reclaimed.
    Pods,
    /// The addresses are pre-allocated for later pods, so only those that are already free are
    /// granted.
    Later,
}

/// A node's request to a vSwitch's `IpAllocator` for free addresses.
#[derive(Debug)]
pub struct Ask {
    pub node: NodeId,
    /// The IP families that are needed. Each granted set has one address of each family.
    pub families: Families,
    /// The ranges that the addresses must come from, or `None` for the whole vSwitch.
    pub ranges: Option<Ranges>,
    /// The maximum number of address sets to grant, with one set per pod interface. 0 is treated
    /// as 1.
    pub count: u32,
    /// Whether the addresses are for waiting pods, or are pre-allocated for later ones.
    pub purpose: Purpose,
    /// The monotonic time, in ms, after which the addresses are no longer needed.
    pub give_up_at_ms: u64,
    /// Receives the answer as soon as at least one address set is available. If it becomes clear
    /// that none will be available in time, it receives an error instead.
    pub reply: Reply<Grant>,
}

/// The `IpAllocator`'s answer to a request for free addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// The granted address sets, each with IPv4 first. They stay reserved for the node until it
    /// allocates them to a pod, adds them to its warm addresses, or returns them.
    pub sets: Vec<Vec<IpAddr>>,
    /// The reason why no addresses were granted, if `sets` is empty.
    pub shortage: Option<Failure>,
}

/// Returns granted addresses that a node does not need to the `IpAllocator`.
#[derive(Clone, Debug)]
pub struct GiveBack {
    /// The node for which the addresses were reserved.
    pub node: NodeId,
    /// The addresses to return.
    pub addresses: Vec<IpAddr>,
}

/// Makes an `IpAllocator` reload its addresses from the ledger, because the ledger has rejected
/// several choices in a row.
#[derive(Clone, Copy, Debug)]
pub struct Reload;

/// Asks the cloud actor to scan a vSwitch for addresses that other cloud resources use. The
/// vSwitch's actor receives [`Surveyed`] when that is done.
#[derive(Clone, Copy, Debug)]
pub struct Survey(pub VSwitchId);

/// Reports that the scan of a vSwitch has ended. Its result is now in the ledger, or it has failed.
#[derive(Clone, Copy, Debug)]
pub struct Surveyed;

/// Asks a node to release warm (pre-allocated) addresses, because their vSwitch is exhausted and
/// other pods are waiting.
#[derive(Debug)]
pub struct Yield {
    /// The vSwitch that has no free addresses.
    pub vswitch: VSwitchId,
    /// The number of address sets that would be enough.
    pub sets: u32,
    /// The number of waiting pods. The node deletes at most this many whole ENIs.
    pub pods: u32,
    /// Receives true if the node is releasing any addresses.
    pub reply: Reply<bool>,
}

/// Asks a node to delete this many unused ENIs, because the account's ENI quota is reached and pods
/// are waiting. The node deletes as many as it can. It then forwards the request to the next node
/// with the remaining count.
#[derive(Clone, Copy, Debug)]
pub struct SpareEnis(pub u32);

/// Makes a node's actor plan its addresses again, usually because a pod was scheduled to the node
/// and will soon need one.
#[derive(Clone, Copy, Debug)]
pub struct Scheduled;

/// Notifies the cloud actor that pods are waiting for a cloud job, so that it raises the job's
/// priority.
#[derive(Clone, Copy, Debug)]
pub struct Urgent {
    /// The job that the pods are waiting for.
    pub job: JobId,
    /// True if one of the pods cannot get its static address until the job ends.
    pub is_static: bool,
}

/// Notifies the router that an ADD is waiting for this claim. The router then checks whether the
/// claim's current pod is already known to be gone.
#[derive(Clone, Debug)]
pub struct ClaimAwaited(pub ClaimName);

/// Returns how many address sets these addresses form. An IPv4 address and an IPv6 address together
/// count as one set.
pub(crate) fn sets(addresses: &[IpAddr]) -> u32 {
    let ipv4 = addresses.iter().filter(|at| at.is_ipv4()).count();
    let sets = ipv4.max(addresses.len() - ipv4);
    u32::try_from(sets).unwrap_or(u32::MAX)
}

/// Returns the IP families in `families` that `addresses` does not cover yet.
pub(crate) fn without(families: Families, addresses: &[IpAddr]) -> Families {
    Families {
        v4: families.v4 && !addresses.iter().any(IpAddr::is_ipv4),
        v6: families.v6 && !addresses.iter().any(IpAddr::is_ipv6),
    }
}
