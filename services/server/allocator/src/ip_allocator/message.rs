//! The messages that the router sends to an `IpAllocator`, and the snapshot that it loads from the
//! ledger.

use berth_actors::Reply;
use berth_domain::Ledger;
use berth_domain::choose::VSwitchPool;
use berth_domain::command::Proposal;
use berth_domain::id::{NodeId, Revision, VSwitchId};
use berthd_replica::feed::RevisionedChange;
use berthd_replica::journal::Committed;
use std::net::IpAddr;

/// Reports that a node's `EniManager` has stopped, so that the unused addresses reserved for that
/// node are free again.
#[derive(Clone, Copy, Debug)]
pub struct NodeEnded(pub NodeId);

/// Asks the `IpAllocator` to choose the addresses for a new claim, and then to propose the claim.
#[derive(Debug)]
pub struct CreateClaim {
    /// The proposal, whose command is a `CreateClaim` in this vSwitch without addresses.
    pub proposal: Proposal,
    /// The monotonic time, in ms, after which the caller no longer waits.
    pub give_up_at_ms: u64,
    pub reply: Reply<Committed>,
}

/// Delivers the applied ledger changes to this vSwitch and its addresses, in order.
#[derive(Clone, Debug)]
pub struct Changed(pub Vec<RevisionedChange>);

/// Takes a warm (pre-allocated) address back from its node, because someone has requested exactly
/// this address. The address is then reserved for that requester until it is used or returned.
#[derive(Debug)]
pub struct TakeBack {
    /// The vSwitch that the address belongs to.
    pub vswitch: VSwitchId,
    /// The node on which the address is pre-allocated.
    pub node: NodeId,
    /// The address to take back.
    pub address: IpAddr,
    /// Receives true if the address was taken back.
    pub reply: Reply<bool>,
}

/// A copy of a vSwitch's addresses in the ledger, from which its `IpAllocator` starts.
#[derive(Clone, Debug)]
pub struct VSwitchSnapshot {
    /// The vSwitch's addresses, or `None` if the vSwitch no longer exists.
    pub pool: Option<VSwitchPool>,
    /// The ledger revision at which the snapshot was taken.
    pub revision: Revision,
}

// === impl VSwitchSnapshot ===

impl VSwitchSnapshot {
    /// Copies the vSwitch's addresses from the ledger. This can be slow, because there may be a
    /// million of them.
    pub fn of(ledger: &Ledger, id: VSwitchId) -> Self {
        Self {
            pool: VSwitchPool::new(ledger, id),
            revision: ledger.revision(),
        }
    }
}
