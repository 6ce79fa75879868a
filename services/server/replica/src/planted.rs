//! Deliberate bugs and disabled safeguards, used to prove that the simulation and the fault tests
//! detect such defects. They exist only with the `planted` feature, which no released program has.
//!
//! The simulation enables one bug for the thread that runs a seed. The `berthd-planted` program
//! enables those listed in the `BERTH_PLANTED` environment variable.

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("the feature `planted` takes safeguards out: it must never be in a release build");

/// A deliberate bug that a test can enable in the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// When the leadership is lost, commands in flight are reported as having had no effect,
    /// although their outcome is unknown.
    UnknownIsFailure,
    /// A snapshot does not wait for the history to be durable, so the log can be compacted before
    /// its events are stored.
    SnapshotBeforeHistory,
    /// A read that should be linearizable is answered from the replica's local state, which may be
    /// stale.
    StaleRead,
    /// An address that was set aside for an ADD is not returned to the free pool when the journal
    /// rejects the ADD's command.
    PromiseKept,
    /// An ADD from an earlier boot of a node is accepted even after a newer boot has made a
    /// request.
    OldBootsHeard,
    /// A static address that has no pod is never placed on an ENI.
    NeverParked,
    /// A follower acknowledges log entries before they are durable on its disk.
    AcknowledgeEarly,
    /// A leader answers reads without confirming its leadership with a quorum.
    ReadAlone,
    /// A leader answers reads without confirming its leadership with a quorum, even after its
    /// process has been stalled.
    ReadAloneAfterPause,
    /// A leader treats entries as committed once they are on its own disk, without waiting for a
    /// quorum.
    CommitAlone,
    /// Raft messages with a member's id are accepted even if they come from a different data
    /// directory than the registered one.
    TrustAnyStore,
    /// A member keeps running although its disk has lost entries that it once acknowledged.
    IgnoreRollback,
    /// Writes to the raft log are not synced to disk.
    NoBarrier,
    /// A failed disk sync is ignored.
    IgnoreSyncErrors,
    /// The server neither checks the free disk space nor reserves any.
    NoWatermark,
    /// The ledger's internal clock, which drives expiries, follows jumps of the wall clock.
    WallClock,
    /// A repeated ADD is not recognized as a repeat, and binds an address again.
    ForgetRepeats,
    /// A leader never transfers its leadership, however slow its disk is.
    BearSlowDisk,
    /// After a recovery, the ledger assigns addresses before the nodes have reported their running
    /// pods.
    GrantsAfterRestore,
    /// A leader that lacks the operator's reports does not notify nodes when an address allowed by
    /// their NetworkPolicies has been released.
    ReleasedKeepsRights,
    /// A node's actor is not notified of addresses on its ENIs that are in the cooling period
    /// before reuse.
    RestsUnheard,
    /// A leader acknowledges the renewal of a session without confirming its leadership with a
    /// quorum.
    RenewedAlone,
    /// A deleted Node object counts as proof that its pods are gone, although the node's agent is
    /// still running and has not blocked them.
    AgentOverruled,
    /// Fencing through the overlay network moves an address before the other nodes have confirmed
    /// the fence.
    FenceUnconfirmed,
    /// Fencing through the overlay network ignores probes, and treats any node whose agent and
    /// kubelet do not report as powered off.
    ProbesIgnored,
    /// A deleted or tainted Node object counts as proof that its pods are gone, although the
    /// machine still answers probes.
    HungNodeBelieved,
    /// Any pod that names a VM instance as its owner is accepted as the target of a live migration.
    MigrationUnproven,
    /// After a live migration, the address stays with the sandbox that the VM has left.
    GuestNotFollowed,
    /// A new leader frees addresses that were withheld because something else uses them, without
    /// waiting for the nodes' reports.
    WithheldForgotten,
    /// The servers accept a node's calls even if the node has already seen a newer or different
    /// ledger.
    PositionIgnored,
    /// Not a bug: makes the server act as a later release that supports one more cluster version,
    /// so that tests can rehearse an upgrade.
    NextVersion,
}

#[cfg(feature = "planted")]
mod named;
#[cfg(feature = "planted")]
mod set;

#[cfg(feature = "planted")]
use named::named;
#[cfg(feature = "planted")]
pub use named::take_out;
#[cfg(feature = "planted")]
pub(crate) use named::wall_jump_ms;
#[cfg(feature = "planted")]
pub use named::{database, mutant};
#[cfg(feature = "planted")]
pub use set::plant;

/// Returns true if the given deliberate bug is enabled for this thread or for the whole process.
#[cfg(feature = "planted")]
pub fn has(planted: Planted) -> bool {
    set::has(planted) || named().contains(&planted)
}

#[cfg(not(feature = "planted"))]
pub const fn has(_: Planted) -> bool {
    false
}

#[cfg(not(feature = "planted"))]
pub fn database() -> berth_store::DatabaseOptions {
    berth_store::DatabaseOptions::default()
}

#[cfg(not(feature = "planted"))]
pub(crate) const fn wall_jump_ms(_: u64, _: u64) -> u64 {
    0
}
