//! Deliberate bugs and disabled safeguards, used to prove that the simulation and the fault tests
//! detect such defects. They exist only with the `planted` feature, which no released program has.
//!
//! The simulation enables one bug for the thread that runs a seed. The `berthd-planted` program
//! enables those listed in the `BERTH_PLANTED` environment variable.

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!(
    "the feature `planted` takes safeguards out, and every build of tests has it; \
     build tests without --release, and releases without tests or --all-features"
);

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
    /// If the journal rejects an ADD's command, the address that was set aside for that ADD is not
    /// returned to the free pool.
    PromiseKept,
    /// An ADD from before a node's reboot is accepted, even if the node has already sent a request
    /// since the reboot.
    OldBootsHeard,
    /// A static address that no pod currently uses is never assigned to an ENI.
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
    /// A member's raft messages are accepted even if the sender uses a different data directory
    /// from the one that the member is registered with.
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
    /// An address that a node's NetworkPolicies allow is released, but the leader does not tell the
    /// node. This happens while the leader has no reports from the operator.
    ReleasedKeepsRights,
    /// A node's actor is not told about recently released addresses that are still on its ENIs
    /// while they wait to be reused.
    RestsUnheard,
    /// A leader acknowledges the renewal of a session without confirming its leadership with a
    /// quorum.
    RenewedAlone,
    /// When a Node object is deleted, its pods are assumed to be gone. The bug is that this happens
    /// even if the node's agent is still running and has not blocked their traffic.
    AgentOverruled,
    /// When an unreachable node is cut off from the overlay network (fenced), its addresses are
    /// moved to other pods too early. The other nodes have not yet confirmed that they block it.
    FenceUnconfirmed,
    /// A node is cut off from the overlay network (fenced) as soon as its agent and kubelet stop
    /// reporting. It is assumed to be powered off, even if it still answers probes.
    ProbesIgnored,
    /// When a Node object is deleted or tainted, its pods are assumed to be gone, even if the
    /// machine still answers probes.
    HungNodeBelieved,
    /// Any pod that names a VM instance as its owner is accepted as the target of a live migration.
    MigrationUnproven,
    /// After a live migration, the address stays with the sandbox that the VM has left.
    GuestNotFollowed,
    /// Addresses that some other host uses are withheld from pods. With this bug, a new leader
    /// frees them without waiting for the nodes to report whether they are still in use.
    WithheldForgotten,
    /// The servers accept a node's calls even if the node has already seen a newer ledger, or a
    /// different one.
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
pub use named::enable_from_env;
#[cfg(feature = "planted")]
use named::enabled_for_process;
#[cfg(feature = "planted")]
pub(crate) use named::wall_jump_ms;
#[cfg(feature = "planted")]
pub use named::{database, mutant};
#[cfg(feature = "planted")]
pub use set::plant;

/// Returns true if the given deliberate bug is enabled for this thread or for the whole process.
#[cfg(feature = "planted")]
pub fn has(planted: Planted) -> bool {
    set::has(planted) || enabled_for_process().contains(&planted)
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
