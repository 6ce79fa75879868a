//! Handles administrators' requests to list the members, promote a learner, or remove a member.
//!
//! Each change is first made in raft, and then recorded in the ledger with the caller and the
//! reason. If the leader fails between these steps, the change is recorded when the request is
//! retried.

use super::{Membership, is_raft_member};
use berth_domain::command::{Command, Proposal, RegisterMember, RemoveMember, Vote};
use berth_domain::id::{MemberId, Principal, Reason, RequestId, Revision};
use berth_domain::outcome::{Outcome, Refusal};
use berth_domain::row::Member;
use berth_raft::replica::input::Change;
use berth_raft::replica::output::ChangeRefused;
use berth_raft::status::Status;
use berthd_replica::failure::Failure;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::timeout;
use tracing::info;

/// The caller and the reason of a membership change, which are recorded in the history.
#[derive(Clone, Debug)]
pub struct Audit {
    pub principal: Principal,
    /// The ID that the caller chose for this request, so that retries can be recognised.
    pub request_id: RequestId,
    pub trace_id: Option<[u8; 16]>,
    pub reason: Reason,
}

/// Describes the administrator's membership change that is currently in progress.
#[derive(Debug, Default)]
pub(super) struct UnderWay {
    what: String,
    request_id: Option<RequestId>,
}

/// The two locks that an administrator's membership change holds. One blocks other administrators'
/// changes. The other blocks joins and automatic promotions.
type Turn<'a> = (MutexGuard<'a, ()>, MutexGuard<'a, ()>);

/// How long an administrator's change waits for a running join or automatic promotion. Those need
/// only one commit. With a quorum, that takes milliseconds. Without a quorum, it fails as soon as
/// the leader steps down.
const HOUSEKEEPING_TIMEOUT: Duration = Duration::from_secs(3);

/// The cluster's members at one ledger revision.
#[derive(Clone, Debug)]
pub struct MemberList {
    /// The members that are registered in the ledger.
    pub rows: Vec<Arc<Member>>,
    /// The raft status of the replica that was read, which includes the voters and learners.
    pub status: Status,
    /// The ledger revision at which `rows` was read.
    pub revision: Revision,
}

// === impl Membership ===

impl Membership {
    /// Returns the current members, using a linearizable read. Fails on a follower.
    pub async fn list_members(&self) -> Result<MemberList, Failure> {
        let read = self
            .backend
            .reads
            .read(|ledger| (ledger.members().cloned().collect(), ledger.revision()));
        let (rows, revision) = read.await?;
        let status = self
            .backend
            .reads
            .read_stale(|_, status| status.clone())
            .await?;
        Ok(MemberList {
            rows,
            status,
            revision,
        })
    }

    /// Returns the members according to this replica's own state, which may be stale.
    pub async fn list_members_stale(&self) -> Result<MemberList, Failure> {
        let read = self.backend.reads.read_stale(|ledger, status| MemberList {
            rows: ledger.members().cloned().collect(),
            status: status.clone(),
            revision: ledger.revision(),
        });
        read.await
    }

    /// Promotes a learner to a voter. If `replaces` is given, removes that member in the same step.
    /// Also succeeds if the change has already been made.
    pub async fn promote(
        &self,
        member: &str,
        replaces: Option<&str>,
        audit: Audit,
    ) -> Result<Revision, Failure> {
        let _turn = self
            .begin(format!("the promotion of {member}"), &audit)
            .await?;
        let roll = self.list_members().await?;
        let row = roll.find(member)?;
        let old = match replaces.map(|name| roll.find(name)) {
            Some(Ok(row)) => Some(row.id.0),
            Some(Err(missing)) => return self.succeed_if_retry(&audit, missing).await,
            None => None,
        };
        let membership = &roll.status.membership;
        let voters = &membership.voters;
        let done =
            voters.contains(&row.id.0) && old.is_none_or(|old| !is_raft_member(membership, old));
        if !done {
            // Check the history only if the member is a learner. A voter may be this leader itself,
            // which gets no reports about its own history and so would fail the check.
            if !voters.contains(&row.id.0) && !self.has_history(row.id) {
                return Err(Failure::Membership {
                    reason: format!(
                        "member {member} is still fetching the history; wait until it has finished, and try again"
                    ),
                });
            }
            // Promote and remove in two separate steps if the replaced member is the only voter.
            // That member is the leader, and must transfer the leadership before it leaves. So its
            // successor has to become a voter first.
            let is_in_one_step = !voters.contains(&row.id.0) && voters != old.as_slice();
            if !voters.contains(&row.id.0) {
                let replaces = old.filter(|_| is_in_one_step);
                self.change_in_raft(Change::Promote {
                    member: row.id.0,
                    replaces,
                })
                .await?;
            }
            if let Some(member) = old.filter(|_| !is_in_one_step) {
                if voters.len() > 2 || member == row.id.0 {
                    let reason = ChangeRefused::AlreadyVoter(row.id.0).to_string();
                    return Err(Failure::Membership { reason });
                }
                self.change_in_raft(Change::Remove {
                    member,
                    forced: false,
                })
                .await?;
            }
            info!(%member, replaces, principal = %audit.principal, reason = %audit.reason, "promoted a learner to voter on request");
        }
        let vote = Command::RegisterMember(RegisterMember {
            cluster: self.cluster_id.clone(),
            id: row.id,
            name: row.name.clone(),
            client_endpoint: row.client_endpoint.clone(),
            peer_endpoint: row.peer_endpoint.clone(),
            store: row.store,
            // Only use `Vote::Given` if the member had asked to stay a learner. Otherwise it would
            // change nothing, and the current cluster version may not support it yet.
            vote: if row.stays_learner {
                Vote::Given
            } else {
                Vote::AsKnown
            },
        });
        let old = old.map(|id| Command::RemoveMember(RemoveMember { id: MemberId(id) }));
        match old {
            None => self.record_in_ledger(vote, &audit).await,
            Some(old) => {
                let unnamed = Audit {
                    // An empty request ID is always valid.
                    request_id: RequestId::new("").expect("allowed"),
                    ..audit.clone()
                };
                self.record_in_ledger(vote, &unnamed).await?;
                // Only the last step uses the request's ID, so a retry that finds this ID in the
                // ledger knows that all steps are done.
                self.record_in_ledger(old, &audit).await
            }
        }
    }

    /// Handles a request that names a member which does not exist. Succeeds if this is a retry of
    /// the request that removed it, and fails with `missing` otherwise.
    async fn succeed_if_retry(&self, audit: &Audit, missing: Refusal) -> Result<Revision, Failure> {
        let before = self
            .backend
            .admission
            .earlier_outcome(&audit.principal, &audit.request_id);
        match before.await? {
            Some((Outcome::Done, revision)) => Ok(revision),
            _ => Err(missing.into()),
        }
    }

    /// Removes a member from raft and from the ledger. If the member is the leader, it first
    /// transfers the leadership, and the caller must retry.
    pub async fn remove(
        &self,
        member: &str,
        forced: bool,
        audit: Audit,
    ) -> Result<Revision, Failure> {
        let _turn = self
            .begin(format!("the removal of {member}"), &audit)
            .await?;
        let roll = self.list_members().await?;
        let id = match roll.find(member) {
            Ok(row) => row.id,
            Err(missing) => match member.parse() {
                // Also accept the ID of an initial member that never started. It is a raft voter,
                // but has no row in the ledger.
                Ok(id) if is_raft_member(&roll.status.membership, id) => MemberId(id),
                _ => return self.succeed_if_retry(&audit, missing).await,
            },
        };
        if is_raft_member(&roll.status.membership, id.0) {
            let change = Change::Remove {
                member: id.0,
                forced,
            };
            self.change_in_raft(change).await?;
            info!(%member, principal = %audit.principal, reason = %audit.reason, "a member was removed on request");
        }
        self.record_in_ledger(Command::RemoveMember(RemoveMember { id }), &audit)
            .await
    }

    /// Takes the locks for an administrator's membership change.
    ///
    /// If another such change is running, this one is refused, because it would be based on a
    /// membership that is about to change. The exception is a retry of the running change, for
    /// example after a lost connection, which waits for it.
    async fn begin(&self, what: String, audit: &Audit) -> Result<Turn<'_>, Failure> {
        let asked = match self.turn.try_lock() {
            Ok(turn) => turn,
            Err(_) => {
                self.under_way().check_repeat(audit)?;
                self.turn.lock().await
            }
        };
        *self.under_way() = UnderWay {
            what,
            request_id: Some(audit.request_id.clone()),
        };
        let joining = timeout(HOUSEKEEPING_TIMEOUT, self.changing.lock()).await;
        match joining {
            Ok(changing) => Ok((asked, changing)),
            Err(_) => Err(under_way("the joining or promotion of a member")),
        }
    }

    fn under_way(&self) -> parking_lot::MutexGuard<'_, UnderWay> {
        self.under_way.lock()
    }

    async fn change_in_raft(&self, change: Change) -> Result<(), Failure> {
        let refused = match self.change(change).await {
            Ok(_) => return Ok(()),
            Err(refused) => refused,
        };
        let reason = refused.to_string();
        Err(match refused {
            ChangeRefused::NotLeader => self.backend.reads.not_leader(),
            // These errors are temporary. Shortly there will be a leader that can make the change.
            ChangeRefused::NotReady | ChangeRefused::HandingOver | ChangeRefused::Stopping => {
                Failure::Unavailable { reason }
            }
            ChangeRefused::Unknown => Failure::Unknown {
                reason: "this server lost leadership",
            },
            _ => Failure::Membership { reason },
        })
    }

    async fn record_in_ledger(&self, command: Command, audit: &Audit) -> Result<Revision, Failure> {
        let proposal = Proposal {
            principal: audit.principal.clone(),
            request_id: audit.request_id.clone(),
            trace_id: audit.trace_id,
            reason: audit.reason.clone(),
            facts: None,
            command,
        };
        // The change has already been made in raft, so an error here must tell the caller that it
        // took effect.
        let answer = self
            .backend
            .admission
            .propose(proposal)
            .await
            .map_err(Failure::into_unknown_outcome)?;
        match answer.result {
            // `NotFound` also counts as success. A retry of this request, or the leader's own
            // cleanup, has already removed the member.
            Ok(_) | Err(Refusal::NotFound { .. }) => Ok(answer.revision),
            Err(refusal) => Err(refusal.into()),
        }
    }
}

// === impl UnderWay ===

impl UnderWay {
    fn check_repeat(&self, audit: &Audit) -> Result<(), Failure> {
        let is_named = !audit.request_id.as_str().is_empty();
        if is_named && self.request_id.as_ref() == Some(&audit.request_id) {
            Ok(())
        } else {
            Err(under_way(&self.what))
        }
    }
}

fn under_way(what: &str) -> Failure {
    let reason = format!(
        "{what} is in progress; wait for it to finish, check `berthctl member list`, and try again"
    );
    Failure::Membership { reason }
}

// === impl MemberList ===

impl MemberList {
    /// Finds a member by its name or its ID.
    pub fn find(&self, member: &str) -> Result<&Arc<Member>, Refusal> {
        let id = member.parse().ok().map(MemberId);
        let takes_part = |row: &&Arc<Member>| is_raft_member(&self.status.membership, row.id.0);
        let named = || {
            self.rows
                .iter()
                .filter(|row| row.name.as_str() == member || Some(row.id) == id)
        };
        // If two members have this name, prefer the one that is in raft. The other has been
        // replaced and is about to be removed.
        let found = named().find(takes_part).or_else(|| named().next());
        found.ok_or_else(|| Refusal::NotFound {
            what: "member",
            name: member.to_owned(),
        })
    }
}
