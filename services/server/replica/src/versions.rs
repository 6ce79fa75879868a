//! Tracks the cluster version, and the range of cluster versions that each member's program
//! supports. Each process has one such record.
//!
//! A member reports its range when it joins, and whenever it opens a stream to another member. The
//! ledger stores only the cluster version, not these ranges. A range changes whenever the member's
//! program is replaced, so only the member's own report is reliable.

mod backup_gate;

pub use backup_gate::BackupGate;

use crate::journal::{Committed, Journal, Propose};
use crate::request::proposal;
use berth_actors::{Address, Reply, Unanswered};
use berth_domain::command::{Command, Proposal, SetClusterVersion};
use berth_domain::id::{MemberId, NodeName, Principal, Reason};
use berth_domain::version::{ClusterVersion, LOWEST_SERVED, V1, VersionRange, supported_versions};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tracing::{Span, info};

/// The cluster version and the versions that the members support, as known to this process. Clones
/// share the same state.
#[derive(Clone, Debug)]
pub struct Versions {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// The cluster version of this replica's ledger. The raft thread writes it.
    current: AtomicU32,
    member_ranges: Mutex<BTreeMap<MemberId, VersionRange>>,
    /// The nodes whose agents are upgraded, by lower-case name. An agent counts as upgraded if, on
    /// its last call to this leader, it ran the leader's release or a later one.
    upgraded_agents: Mutex<BTreeSet<NodeName>>,
    /// The reason why the cluster version is not being raised yet. It is empty if there is no
    /// higher version to raise it to, or if that has not been checked yet.
    waits_for: Mutex<String>,
    /// A lock that keeps new members from joining while the cluster version is being raised. It is
    /// held from the check of all members' supported versions until the raise is complete.
    joining: tokio::sync::Mutex<()>,
    backup_gate: BackupGate,
}

/// The reason why a member's program cannot take part in this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CannotApply {
    /// The program does not support [`LOWEST_SERVED`].
    #[error(
        "its berthd is older than 0.9.0, which this release cannot work with; upgrade to 0.9.0 first, then to this release"
    )]
    TooOld,
    /// The program does not support the current cluster version.
    #[error(
        "its berthd supports cluster version {supported}, but the cluster is at {current} and cannot be downgraded; run the same release \
         as the other servers (see `berthctl version show`)"
    )]
    Unsupported {
        supported: VersionRange,
        current: ClusterVersion,
    },
}

/// The administrator's settings for when and how far the cluster version may be raised.
#[derive(Clone, Copy, Debug)]
pub struct Hold {
    /// The delay before the cluster version is raised, counted from when all members support the
    /// new version. It leaves time for a rollback.
    pub delay: Duration,
    /// If true, the delay before raising the version only starts once the agents of all ready nodes
    /// are upgraded too.
    pub waits_for_agents: bool,
    /// The highest version to which the cluster may be raised, if there is a limit.
    pub at: Option<ClusterVersion>,
}

/// The reason why the cluster version is not being raised yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Wait {
    /// A member has not reported which versions its program supports.
    #[error(
        "member {member} has not reported which cluster versions it supports; check that it is running and reachable"
    )]
    NotReported {
        /// The member that has not reported.
        member: MemberId,
    },
    /// A member has not responded recently. It might restart with an older program that does not
    /// support the next version.
    #[error(
        "member {member} has not responded recently; start it, or remove it with `berthctl member remove {member}`"
    )]
    Unresponsive {
        /// The member that has not responded.
        member: MemberId,
    },
    /// A member runs an older program that does not support the next version.
    #[error(
        "member {member} supports cluster version {applies} at most, not {wanted}; upgrade it to the newer release"
    )]
    Behind {
        /// The member that does not support the next version.
        member: MemberId,
        /// The highest cluster version that the member supports.
        applies: ClusterVersion,
        /// The highest cluster version that this server supports.
        wanted: ClusterVersion,
    },
    /// Some nodes' agents have not been upgraded yet. If the upgrade fails on one of those nodes,
    /// it must still be possible to roll back.
    #[error(
        "cluster version {to} waits for agents that run an older release or have not reported: {count}, the first on node {first}; upgrade or \
         start them, or give up the rollback with `berthctl version raise --to {to}`"
    )]
    Agents {
        to: ClusterVersion,
        count: usize,
        first: NodeName,
    },
    /// All members support the new version, but the delay that allows a rollback has not ended yet.
    #[error(
        "all members support cluster version {to}, which takes effect in {seconds} s; until then you can still roll back to the older release"
    )]
    HoldOff {
        /// The cluster version that will take effect after the delay.
        to: ClusterVersion,
        seconds: u64,
    },
    /// The leader has no backup from which the older release could be restored.
    #[error(
        "cluster version {to} waits until the leader has a backup from before it. None is made during a recovery. If the wait lasts, look \
         for `the scheduled backup failed` in the leader's log, which names the cause"
    )]
    Backup { to: ClusterVersion },
    /// The option `hold_cluster_version` keeps the cluster at a lower version.
    #[error(
        "the option hold_cluster_version keeps the cluster version at {at}, although all members support {to}; remove the option and restart \
         the servers when you no longer need to roll back"
    )]
    Held {
        /// The version at which the option holds the cluster.
        at: ClusterVersion,
        /// The higher version that all members support.
        to: ClusterVersion,
    },
}

/// Converts a version range from a peer's message.
pub fn range(lowest: u32, highest: u32) -> VersionRange {
    VersionRange {
        lowest: ClusterVersion(lowest),
        highest: ClusterVersion(highest),
    }
}

// === impl Hold ===

impl Hold {
    /// Returns the version at which a new cluster starts: the highest that this program supports,
    /// unless the administrator has set a lower limit.
    pub fn first(&self) -> ClusterVersion {
        let at = self.at.unwrap_or(supported_versions().highest);
        at.clamp(LOWEST_SERVED, supported_versions().highest)
    }
}

// === impl Versions ===

impl Versions {
    pub fn new() -> Self {
        Self {
            shared: Arc::new(Shared {
                current: AtomicU32::new(V1.0),
                member_ranges: Mutex::default(),
                upgraded_agents: Mutex::default(),
                waits_for: Mutex::default(),
                joining: tokio::sync::Mutex::default(),
                backup_gate: BackupGate::default(),
            }),
        }
    }

    /// Returns the cluster version that this replica has applied.
    pub fn current(&self) -> ClusterVersion {
        ClusterVersion(self.shared.current.load(Ordering::Acquire))
    }

    /// Records the cluster version that this replica has applied.
    pub fn set_current(&self, version: ClusterVersion) {
        self.shared.current.store(version.0, Ordering::Release);
    }

    /// Records the versions that a member supports. Returns an error if the member is too old for
    /// this release, or does not support the current cluster version.
    pub fn admit(&self, member: MemberId, supported: VersionRange) -> Result<(), CannotApply> {
        self.member_ranges().insert(member, supported);
        let current = self.current();
        if supported.highest < LOWEST_SERVED {
            Err(CannotApply::TooOld)
        } else if supported.contains(current) {
            Ok(())
        } else {
            Err(CannotApply::Unsupported { supported, current })
        }
    }

    /// Returns the versions that `member` has reported to this process, or `None` if it has not
    /// reported any.
    pub fn supported_by(&self, member: MemberId) -> Option<VersionRange> {
        self.member_ranges().get(&member).copied()
    }

    /// Records whether a node's agent has been upgraded. Does nothing if the cluster version is
    /// already the highest that this program supports.
    pub fn record_agent(&self, node: &NodeName, is_upgraded: bool) {
        if self.current() >= supported_versions().highest {
            return;
        }
        if is_upgraded {
            self.upgraded_agents().insert(node.to_lowercase());
        } else {
            self.upgraded_agents().remove(&node.to_lowercase());
        }
    }

    pub fn is_agent_upgraded(&self, node: &NodeName) -> bool {
        self.upgraded_agents().contains(&node.to_lowercase())
    }

    /// Forgets which agents are upgraded. Only the leader hears from agents. A follower's list
    /// would become outdated if an agent were rolled back.
    pub fn forget_agents(&self) {
        self.upgraded_agents().clear();
    }

    fn upgraded_agents(&self) -> MutexGuard<'_, BTreeSet<NodeName>> {
        self.shared.upgraded_agents.lock()
    }

    /// Returns a sentence that explains why the cluster version is not being raised yet. It is
    /// empty if there is nothing to wait for.
    pub fn wait_reason(&self) -> String {
        if self.current() >= supported_versions().highest {
            // Ignore the stored reason, which may date from before the version was raised.
            return String::new();
        }
        let waits = self.shared.waits_for.lock();
        waits.clone()
    }

    /// Stores the reason why the cluster version is not being raised, and logs it if it has
    /// changed.
    pub fn set_wait_reason(&self, what: String) {
        let mut waits = self.shared.waits_for.lock();
        if *waits != what {
            if !what.is_empty() {
                info!(reason = what, "not raising the cluster version yet");
            }
            *waits = what;
        }
    }

    pub fn backup_gate(&self) -> &BackupGate {
        &self.shared.backup_gate
    }

    /// Acquires the lock that keeps a new member from joining while the cluster version is being
    /// raised.
    pub async fn lock_membership(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.shared.joining.lock().await
    }

    fn member_ranges(&self) -> MutexGuard<'_, BTreeMap<MemberId, VersionRange>> {
        self.shared.member_ranges.lock()
    }

    /// Returns the highest cluster version that this program and all `members` support, or the
    /// reason why the version cannot be raised.
    pub fn highest_common_version(&self, members: &[MemberView]) -> Result<ClusterVersion, Wait> {
        let current = self.current();
        let mut common = supported_versions().highest;
        for member in members.iter().filter(|member| !member.is_me) {
            let id = member.id;
            let supported = self
                .supported_by(id)
                .ok_or(Wait::NotReported { member: id })?;
            if !member.is_active && current < common {
                return Err(Wait::Unresponsive { member: id });
            }
            if supported.highest < common {
                common = supported.highest;
            }
        }
        let behind = || {
            let behind = |member: &&MemberView| {
                let supported = self.supported_by(member.id);
                !member.is_me && supported.is_some_and(|supported| supported.highest == common)
            };
            members.iter().find(behind).map(|member| member.id)
        };
        match (common > current, common < supported_versions().highest) {
            (false, true) => Err(Wait::Behind {
                member: behind().unwrap_or_default(),
                applies: common,
                wanted: supported_versions().highest,
            }),
            _ => Ok(common),
        }
    }
}

impl Default for Versions {
    fn default() -> Self {
        Self::new()
    }
}

/// What the leader knows about one cluster member. It is used to decide whether the cluster version
/// can be raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// The member's id. The member may be a voter or a learner, or be about to become one.
    pub id: MemberId,
    /// True if the member is this replica.
    pub is_me: bool,
    /// True if the member has responded within the last election timeout.
    pub is_active: bool,
}

/// Proposes the cluster version that a leader needs before it can serve. Calls `then` when that has
/// succeeded or failed.
///
/// Unlike an upgrade, this does not wait for the other members. A new cluster has nothing to roll
/// back to, and every admitted member supports [`LOWEST_SERVED`]. If a member's program is too old
/// for a new cluster's version, that member stops before applying the entry, and reports why.
pub fn propose_initial_version(
    to: ClusterVersion,
    reason: &'static str,
    journal: &Address<Journal>,
    then: impl FnOnce() + Send + 'static,
) {
    let postponed = |cause: &dyn Display| info!(%cause, "cannot set the cluster version yet; the leader will try again");
    journal.deliver(Propose {
        proposal: raise(to, reason),
        span: Span::none(),
        until_ms: None,
        reply: Reply::call(move |answer: Result<Committed, Unanswered>| {
            match answer.map(|committed| committed.map(|answer| answer.result)) {
                Ok(Ok(Ok(_))) => info!(version = %to, reason, "set the cluster version"),
                Ok(Ok(Err(refusal))) => postponed(&refusal),
                Ok(Err(failure)) => postponed(&failure),
                Err(unanswered) => postponed(&unanswered),
            }
            then();
        }),
    });
}

pub fn raise(to: ClusterVersion, reason: &str) -> Proposal {
    server_proposal(reason, Command::SetClusterVersion(SetClusterVersion { to }))
}

/// Builds a proposal whose author is the server itself (`berthd`).
pub fn server_proposal(reason: &str, command: Command) -> Proposal {
    // The name is a short constant, so it is always valid.
    let principal = Principal::new("berthd").expect("allowed");
    Proposal {
        // Callers pass a short, printable sentence or an empty string, and both are valid reasons.
        reason: Reason::new(reason).expect("allowed"),
        ..proposal(&principal, None, None, command)
    }
}

#[cfg(test)]
mod tests;
