//! Tracks the cluster's version, and the versions that each member's program can apply. Each process has one such record.
//!
//! Members say it themselves, in the greeting of every stream and when they join. Nothing of it is in the ledger but the
//! cluster version: what a program can apply changes with the program, and only its own word is worth anything.

use crate::journal::{Journal, Propose};
use crate::request::proposal;
use berth_actors::{Address, Reply};
use berth_domain::command::{Command, Proposal, SetClusterVersion};
use berth_domain::id::{MemberId, NodeName, Principal, Reason};
use berth_domain::version::{BASE, ClusterVersion, VersionRange, applies};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tracing::{Span, info};

/// Clones share their state.
#[derive(Clone, Debug)]
pub struct Versions {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// Of this replica's ledger: written by the raft thread.
    current: AtomicU32,
    heard: Mutex<BTreeMap<MemberId, VersionRange>>,
    /// The nodes, in lower case, whose agents last called this leader with its own release or a later one.
    upgraded_agents: Mutex<BTreeSet<NodeName>>,
    /// Why the cluster version does not rise now; empty = there is no higher one, or nobody looks.
    waits_for: Mutex<String>,
    /// Between the look at all members and the raise nobody joins.
    joining: tokio::sync::Mutex<()>,
}

/// A member whose program cannot apply the cluster's version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "its berthd supports cluster version {theirs}, but the cluster is at {current} and cannot be downgraded; run the same release as the \
     other servers (see `berthctl version show`)"
)]
pub struct CannotApply {
    /// What it applies.
    pub theirs: VersionRange,
    /// What the cluster is at.
    pub current: ClusterVersion,
}

/// The administrator's limits on raising the version.
#[derive(Clone, Copy, Debug)]
pub struct Hold {
    /// Every member must have been able to apply the new version for this long.
    pub off: Duration,
    /// That time begins only when the agents of all ready nodes are upgraded too.
    pub waits_for_agents: bool,
    /// Never above this one.
    pub at: Option<ClusterVersion>,
}

/// Why the version does not rise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Wait {
    /// Nothing is known of its program.
    #[error(
        "member {member} has not reported which cluster versions it supports; check that it is running and reachable"
    )]
    Unheard {
        /// The member that has not been heard from.
        member: MemberId,
    },
    /// It may come back with another program.
    #[error(
        "member {member} has not responded recently; start it, or remove it with `berthctl member remove {member}`"
    )]
    Silent {
        /// The member that is silent.
        member: MemberId,
    },
    /// An older program.
    #[error(
        "member {member} supports cluster version {applies} at most, not {wanted}; upgrade it to the newer release"
    )]
    Behind {
        /// The member that cannot apply the next version.
        member: MemberId,
        /// What it applies at most.
        applies: ClusterVersion,
        /// What this program applies.
        wanted: ClusterVersion,
    },
    /// The upgrade may still fail on a node, and be rolled back.
    #[error(
        "cluster version {to} waits for agents that run an older release or have not reported: {count}, the first on node {first}; upgrade or \
         start them, or give up the rollback with `berthctl version raise --to {to}`"
    )]
    Agents {
        to: ClusterVersion,
        count: usize,
        first: NodeName,
    },
    /// All members are ready, and the waiting time that allows a rollback still runs.
    #[error(
        "all members support cluster version {to}, which takes effect in {seconds} s; until then you can still roll back to the older release"
    )]
    HoldOff {
        /// The version that it will rise to.
        to: ClusterVersion,
        seconds: u64,
    },
    /// The option `hold_cluster_version` keeps it from rising.
    #[error(
        "the option hold_cluster_version keeps the cluster version at {at}, although all members support {to}; remove the option and restart \
         the servers when you no longer need to roll back"
    )]
    Held {
        /// The version that the option names.
        at: ClusterVersion,
        /// What could be.
        to: ClusterVersion,
    },
}

/// A range as the wire has it. The first release said nothing, which is (0, 0).
pub fn range(lowest: u32, highest: u32) -> VersionRange {
    match (lowest, highest) {
        (0, 0) => VersionRange::UNSTATED,
        (lowest, highest) => VersionRange {
            lowest: ClusterVersion(lowest),
            highest: ClusterVersion(highest),
        },
    }
}

// === impl Hold ===

impl Hold {
    /// The version of a new cluster.
    pub fn first(&self) -> ClusterVersion {
        let at = self.at.unwrap_or(applies().highest);
        at.clamp(applies().lowest, applies().highest)
    }
}

// === impl Versions ===

impl Versions {
    pub fn new() -> Self {
        Self {
            shared: Arc::new(Shared {
                current: AtomicU32::new(BASE.0),
                heard: Mutex::default(),
                upgraded_agents: Mutex::default(),
                waits_for: Mutex::default(),
                joining: tokio::sync::Mutex::default(),
            }),
        }
    }

    /// The cluster version that this replica has applied.
    pub fn current(&self) -> ClusterVersion {
        ClusterVersion(self.shared.current.load(Ordering::Acquire))
    }

    /// The replica has applied this.
    pub fn reach(&self, version: ClusterVersion) {
        self.shared.current.store(version.0, Ordering::Release);
    }

    /// Records the versions that a member supports. Refuses a range without the cluster's version.
    pub fn admit(&self, member: MemberId, theirs: VersionRange) -> Result<(), CannotApply> {
        self.heard().insert(member, theirs);
        let current = self.current();
        match theirs.contains(current) {
            true => Ok(()),
            false => Err(CannotApply { theirs, current }),
        }
    }

    /// The versions that a member has reported to this process.
    pub fn of(&self, member: MemberId) -> Option<VersionRange> {
        self.heard().get(&member).copied()
    }

    /// Records whether a node's agent is upgraded, while there is a version to rise to.
    pub fn hear_agent(&self, node: &NodeName, is_upgraded: bool) {
        if self.current() >= applies().highest {
            return;
        }
        if is_upgraded {
            self.upgraded_agents().insert(node.small());
        } else {
            self.upgraded_agents().remove(&node.small());
        }
    }

    pub fn is_agent_upgraded(&self, node: &NodeName) -> bool {
        self.upgraded_agents().contains(&node.small())
    }

    /// A follower would not hear of an agent's rollback.
    pub fn forget_agents(&self) {
        self.upgraded_agents().clear();
    }

    fn upgraded_agents(&self) -> MutexGuard<'_, BTreeSet<NodeName>> {
        let agents = self.shared.upgraded_agents.lock();
        agents.unwrap_or_else(PoisonError::into_inner)
    }

    /// Why the cluster version does not rise now, in one sentence; empty = there is nothing to wait for.
    pub fn waits_for(&self) -> String {
        if self.current() >= applies().highest {
            return String::new(); // the reason is as old as the last look
        }
        let waits = self.shared.waits_for.lock();
        waits.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stores the reason, and logs it if it is new.
    pub fn wait_for(&self, what: String) {
        let mut waits = self
            .shared
            .waits_for
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if *waits != what {
            if !what.is_empty() {
                info!(reason = what, "not raising the cluster version yet");
            }
            *waits = what;
        }
    }

    /// While this is held nobody joins and nothing is raised.
    pub async fn joining(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.shared.joining.lock().await
    }

    fn heard(&self) -> MutexGuard<'_, BTreeMap<MemberId, VersionRange>> {
        self.shared
            .heard
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The highest version that all these members and this program support, or what prevents a raise.
    pub fn common(&self, members: &[Seen]) -> Result<ClusterVersion, Wait> {
        let current = self.current();
        let mut common = applies().highest;
        for member in members.iter().filter(|member| !member.is_me) {
            let id = member.id;
            let theirs = self.of(id).ok_or(Wait::Unheard { member: id })?;
            if !member.is_active && current < common {
                return Err(Wait::Silent { member: id });
            }
            if theirs.highest < common {
                common = theirs.highest;
            }
        }
        let behind = || {
            let behind = |member: &&Seen| {
                let theirs = self.of(member.id);
                !member.is_me && theirs.is_some_and(|theirs| theirs.highest == common)
            };
            members.iter().find(behind).map(|member| member.id)
        };
        match (common > current, common < applies().highest) {
            (false, true) => Err(Wait::Behind {
                member: behind().unwrap_or_default(),
                applies: common,
                wanted: applies().highest,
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

/// A member of the cluster, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// Who: voter, learner, or about to be either.
    pub id: MemberId,
    /// It is this replica.
    pub is_me: bool,
    /// It was heard of within the last election's time.
    pub is_active: bool,
}

/// Proposes a new cluster's version as its first command. It waits for no member, because there is nothing to roll back to:
/// a member with an older program stops before that entry, and says why.
pub fn begin(at: ClusterVersion, journal: &Address<Journal>, then: impl FnOnce() + Send + 'static) {
    journal.deliver(Propose {
        proposal: raise(at, "the cluster is new"),
        span: Span::none(),
        until_ms: None,
        reply: Reply::call(move |answer| {
            match answer {
                Ok(Ok(_)) => info!(version = %at, "initialised a new cluster"),
                // The next leader of an empty ledger tries again.
                Ok(Err(reason)) => info!(
                    %reason,
                    "cannot set the new cluster's version yet; the next leader will try again"
                ),
                Err(reason) => info!(
                    %reason,
                    "cannot set the new cluster's version yet; the next leader will try again"
                ),
            }
            then();
        }),
    });
}

pub fn raise(to: ClusterVersion, reason: &str) -> Proposal {
    server_proposal(reason, Command::SetClusterVersion(SetClusterVersion { to }))
}

/// A proposal in the server's own name.
pub fn server_proposal(reason: &str, command: Command) -> Proposal {
    let principal = Principal::new("berthd").expect("allowed"); // a plain word is one of those allowed
    Proposal {
        reason: Reason::new(reason).expect("allowed"), // a short plain sentence
        ..proposal(&principal, None, None, command)
    }
}

#[cfg(test)]
mod tests;
