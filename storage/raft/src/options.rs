//! The settings and size limits of a replica. Every setting that can have a sensible default has
//! one.

use std::time::Duration;

/// The settings of one raft member.
#[derive(Clone, Debug)]
pub struct Options {
    /// This member's id. It must not be 0, and must never be reused after the member is removed or
    /// its disk is lost.
    pub member: u64,
    /// A random UUID that is unique to this start of the process. It is part of the ids of reads
    /// and membership changes, so that those never repeat after a restart.
    pub boot: [u8; 16],
    /// The seed from which election timeouts are derived. It is random in production, and comes
    /// from the test's seed in simulation.
    pub seed: u64,
    /// The duration of one raft tick. Only the driver uses it; the replica just counts ticks.
    pub tick: Duration,
    /// The minimum number of ticks without contact from a leader before this member starts an
    /// election. The actual timeout lies between this value and twice this value.
    pub election_ticks: usize,
    /// The number of ticks between a leader's heartbeats. Must be less than `election_ticks`.
    pub heartbeat_ticks: usize,
    /// A new snapshot is taken once this many entries have been applied since the last snapshot.
    pub snapshot_every_entries: u64,
    /// How many entries the log keeps from before the newest snapshot. They let a member that lags
    /// slightly catch up without downloading a snapshot.
    pub keep_entries: u64,
    /// A new snapshot is taken once this many bytes of entries have been applied since the last
    /// snapshot. This bounds the amount of log that a restart must replay. The actual threshold
    /// differs from member to member, and is up to three eighths higher.
    pub snapshot_every_bytes: u64,
    /// The most bytes of entries that the log keeps from before the newest snapshot. The same limit
    /// applies to the in-memory cache of applied entries.
    pub keep_bytes: u64,
    /// A learner may be promoted to voter only if it is at most this many entries behind the
    /// leader.
    pub promote_lag_entries: u64,
    /// The leader treats a snapshot transfer as failed if the receiving member reads no chunk for
    /// this many ticks.
    pub snapshot_patience_ticks: u64,
    /// A deliberate bug to enable, so that a test can prove that its checks detect the bug.
    #[cfg(feature = "testkit")]
    pub mutant: Option<Mutant>,
}

/// Deliberate bugs that tests can enable in a replica. Each one must be detected by a specific test
/// or check.
#[cfg(feature = "testkit")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A follower sends acknowledgements and votes before they are durable on its disk.
    SendBeforePersist,
    /// The replica does not write its vote to disk.
    ForgetVote,
    /// Writes are reported as durable although they were never synced.
    SkipSync,
    /// When a new leader's entries conflict with stored entries, the old entries stay on the disk.
    KeepSuffix,
    /// After a restart, the replica applies entries that are still in the log even if its snapshot
    /// already contains them. Those entries are therefore applied twice.
    ApplyTwice,
    /// A cluster's only voter sends messages as the leader before its term and vote are durable.
    LeadBeforePersist,
    /// A retried read reuses the read context (raft's request id) of the previous attempt.
    ReuseReadContext,
    /// A read is answered before the state machine has applied the log up to the read's index.
    ReadBeforeApplied,
    /// A leader answers reads from its own state, without confirming its leadership with a quorum.
    ReadWithoutQuorum,
    /// The leader does not report a failed snapshot transfer to raft.
    OmitSnapshotReport,
    /// A new snapshot replaces the old one while a member is still downloading the old one.
    ReplaceFetchedSnapshot,
    /// A leader keeps leading after it has been removed from the cluster.
    KeepLeadingWhenRemoved,
    /// A membership change is reported as complete as soon as raft accepts the proposal, before it
    /// is applied.
    CompleteChangeOnPropose,
    /// A member's messages are accepted even if the sender uses a different data directory from the
    /// one that the member is registered with.
    TrustAnyStore,
    /// A restarted replica skips the replay of its log, and treats all committed entries as already
    /// applied.
    ForgetReplay,
    /// Election timeouts come from the random generator of raft-rs instead of the seed, so runs are
    /// not reproducible.
    UnseededElections,
    /// After the process has stalled, the leader keeps serving without confirming that it is still
    /// the leader.
    ServeAfterPause,
    /// Enables both `ReadWithoutQuorum` and `ServeAfterPause`: the leader answers reads from its
    /// own state, even after the process has stalled.
    ReadAloneAfterPause,
    /// On startup, the replica uses the stored commit index as it is. That index can be below the
    /// snapshot's index, because writes of the commit index are deferred.
    TrustCommit,
    /// Each batch carries raft's current hard state, whose commit index may refer to entries that
    /// are not written yet.
    HardStateAhead,
    /// The replica may start an election while a snapshot from the leader is still being written.
    /// This makes raft-rs panic.
    CampaignWhileInstalling,
    /// A cluster's only voter may start an election before its log is durable. This makes raft-rs
    /// panic.
    CampaignUnsynced,
    /// Simulates a fault in raft-rs: it does not leave a joint configuration by itself. Unlike the
    /// other variants, this is not a bug in this crate. `supervise_joint` must detect the situation
    /// and finish the membership change.
    RaftForgetsJoint,
    /// A joint configuration is never left. Both the automatic step in raft-rs and this crate's
    /// fallback for it are disabled.
    JointNeverLeft,
    /// A leader treats entries as committed once they are on its own disk, without waiting for a
    /// quorum.
    CommitAlone,
    /// A member keeps running although its disk has lost entries that it once acknowledged.
    IgnoreRollback,
    /// raft-rs silently drops a read if the leader has committed nothing in its term yet. With this
    /// bug, the replica does not notice, so the caller never gets an answer.
    ForgetVanishedRead,
}

/// The lowest allowed election timeout, in ticks. A shorter timeout would be too close to the
/// heartbeat interval.
pub const ELECTION_TICKS_MIN: usize = 3;

/// The largest allowed proposal. A limit is needed because a message must carry a whole entry.
/// Normal batches of commands are far smaller.
pub const ENTRY_BYTES_MAX: usize = 1024 * 1024;

/// The largest message accepted from a peer. It leaves room for two entries of the maximum size,
/// plus headers.
pub const MESSAGE_BYTES_MAX: usize = 2 * ENTRY_BYTES_MAX + 64 * 1024;

/// The most bytes of entries in one append message. It is small enough that resending a lost
/// message is cheap.
pub const APPEND_BYTES_MAX: u64 = 256 * 1024;

/// The most unacknowledged append messages per member. At this limit, the leader waits for
/// acknowledgements before it sends more.
pub const APPENDS_IN_FLIGHT_MAX: usize = 256;

/// The most bytes of proposals that may be uncommitted at one time. Further proposals are dropped,
/// which provides back-pressure.
pub const UNCOMMITTED_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The most bytes of committed entries that are applied in one step, so that heartbeats can be
/// handled between steps.
pub const APPLY_BYTES_MAX: u64 = 4 * 1024 * 1024;

// === impl Options ===

impl Options {
    /// Creates options with the defaults: ticks of 100 ms, an election timeout of 1 to 2 s, and a
    /// snapshot every 50,000 entries or 64 MiB.
    pub fn new(member: u64, boot: [u8; 16], seed: u64) -> Self {
        Options {
            member,
            boot,
            seed,
            tick: Duration::from_millis(100),
            election_ticks: 10,
            heartbeat_ticks: 2,
            snapshot_every_entries: 50_000,
            keep_entries: 10_000,
            snapshot_every_bytes: 64 * 1024 * 1024,
            keep_bytes: 16 * 1024 * 1024,
            promote_lag_entries: 1_000,
            snapshot_patience_ticks: 50,
            #[cfg(feature = "testkit")]
            mutant: None,
        }
    }

    #[cfg(feature = "testkit")]
    pub(crate) fn has_mutant(&self, mutant: Mutant) -> bool {
        let both = [Mutant::ReadWithoutQuorum, Mutant::ServeAfterPause];
        let has_both = self.mutant == Some(Mutant::ReadAloneAfterPause);
        self.mutant == Some(mutant) || has_both && both.contains(&mutant)
    }
}

/// Evaluates to true if the options enable the named deliberate bug (a `Mutant`). It is always
/// false without the `testkit` feature, and therefore in released binaries.
macro_rules! broken {
    ($options:expr, $mutant:ident) => {{
        #[cfg(feature = "testkit")]
        let is_broken = $options.has_mutant(crate::options::Mutant::$mutant);
        #[cfg(not(feature = "testkit"))]
        let is_broken = {
            let _: &crate::options::Options = &$options;
            false
        };
        is_broken
    }};
}
pub(crate) use broken;
