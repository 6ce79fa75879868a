//! Manages the raft membership on the leader: it admits new members, records their data
//! directories, and promotes them to voters.
//!
//! A new member is first registered in the ledger, then added to raft as a learner, and finally
//! promoted to a voter. A member that it replaces is removed in the same step as the promotion.

mod admin;
mod promotion;

use admin::UnderWay;
pub use admin::{Audit, MemberList};
use parking_lot::Mutex;

use super::{Registry, VitalsTable};
use berth_domain::command::{Command, RegisterMember, Vote};
use berth_domain::id::*;
use berth_domain::outcome::{Outcome, Refusal};
use berth_proto::peer::v1::{JoinRequest, JoinResponse, PeerMember};
use berth_raft::log_store::Membership as Taking;
use berth_raft::replica::input::Change;
use berth_raft::replica::output::ChangeRefused;
use berth_raft::status::Status;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use berthd_replica::machine::Handle;
use berthd_replica::request::proposal;
use berthd_replica::versions::range;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::oneshot;
use tonic::Status as Answer;
use tracing::info;

/// Changes the raft membership. There is one per process, but it only makes changes on the leader.
pub struct Membership {
    backend: Backend,
    handle: Handle,
    registry: Arc<Registry>,
    cluster_id: ClusterId,
    vitals_table: VitalsTable,
    /// Maps each learner to the member that it will replace, as named in its join request. If a
    /// different leader received that request, this one looks for a voter with the learner's name
    /// instead.
    replaces: Mutex<BTreeMap<u64, u64>>,
    /// Held during each membership change, so that only one runs at a time. A new member is first
    /// registered in the ledger and then added to raft. A concurrent change could otherwise see it
    /// between these steps, and take it for a removed member.
    changing: tokio::sync::Mutex<()>,
    /// Held during an administrator's membership change. `under_way` describes that change.
    turn: tokio::sync::Mutex<()>,
    under_way: Mutex<UnderWay>,
    /// This replica's ledger revision at the previous periodic check for promotions. A learner has
    /// only caught up once its history reaches this revision.
    last_checked_revision: AtomicU64,
}

// === impl Membership ===

impl Membership {
    /// Creates the membership manager for this replica.
    pub fn new(
        backend: Backend,
        handle: Handle,
        registry: Arc<Registry>,
        cluster_id: ClusterId,
        vitals_table: VitalsTable,
    ) -> Self {
        Self {
            backend,
            handle,
            registry,
            cluster_id,
            vitals_table,
            replaces: Mutex::default(),
            changing: tokio::sync::Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            under_way: Mutex::default(),
            last_checked_revision: AtomicU64::default(),
        }
    }

    /// Handles a `Join` request. Depending on its fields, the caller asks for the cluster's ID,
    /// announces itself as an existing member, or asks to be added as a new one.
    pub async fn join(&self, request: JoinRequest) -> Result<JoinResponse, Answer> {
        let status = self
            .backend
            .reads
            .read_stale(|_, status| status.clone())
            .await?;
        if request.cluster_id.is_empty() {
            return Ok(self.join_response(true, ""));
        }
        if request.cluster_id != self.cluster_id.as_str() {
            let requested_cluster = &request.cluster_id;
            let message = format!(
                "the contacted server belongs to cluster {}, not {requested_cluster}; check --join and --data-dir",
                self.cluster_id
            );
            return Err(Answer::permission_denied(message));
        }
        if !(status.role.leads() && status.role.ready) {
            return Ok(self.leader_hint(&status));
        }
        // Report a malformed request as a permanent error, because the caller would send the same
        // request again.
        let member = read(&request, &self.cluster_id)
            .map_err(|refusal| Answer::permission_denied(refusal.to_string()))?;
        let id = member.id;
        let applies = range(request.lowest_version, request.highest_version);
        let _joining = self.backend.reads.versions().lock_membership().await;
        let able = self.backend.reads.versions().admit(id, applies);
        able.map_err(|reason| Answer::permission_denied(reason.to_string()))?;
        let _changing = self.changing.lock().await;
        let roll = if request.has_begun {
            Some(self.require_still_member(id).await?)
        } else {
            None
        };
        self.register(member).await.map_err(denied)?;
        if let Some(roll) = roll {
            return Ok(self.member_list_response(&roll));
        }
        if is_raft_member(&status.membership, id.0) {
            return Ok(self.join_response(true, ""));
        }
        if let Err(refused) = self
            .remove_former_learners(&request.name, &status.membership)
            .await
        {
            return Ok(self.join_response(false, &refused.to_string()));
        }
        if request.replaces > 0 {
            let mut replaces = self.replaces.lock();
            replaces.insert(id.0, request.replaces);
        }
        match self.change(Change::AddLearner { member: id.0 }).await {
            Ok(_) | Err(ChangeRefused::AlreadyMember(_)) => {
                info!(member = %id, name = request.name, replaces = request.replaces, "a new member joined as a learner");
                Ok(self.join_response(true, ""))
            }
            Err(refused) => Ok(self.join_response(false, &refused.to_string())),
        }
    }

    /// Removes any existing learner with this name. Its server has lost its data, and is now
    /// joining again under a new ID. Promoting the new member would not remove the old one, because
    /// a promotion only replaces voters.
    async fn remove_former_learners(
        &self,
        name: &str,
        membership: &Taking,
    ) -> Result<(), ChangeRefused> {
        for address in self.registry.addresses() {
            let member = address.member.0;
            if address.name == name && membership.learners.contains(&member) {
                self.change(Change::Remove {
                    member,
                    forced: false,
                })
                .await?;
            }
        }
        Ok(())
    }

    /// Checks that a member which has run before is still part of the raft cluster, and rejects it
    /// permanently if it was removed.
    ///
    /// The members are read with a quorum. A replica that has just lost its leadership might not
    /// know a newer member, and would wrongly reject it.
    async fn require_still_member(&self, id: MemberId) -> Result<MemberList, Answer> {
        let roll = self.list_members().await?;
        if is_raft_member(&roll.status.membership, id.0) {
            Ok(roll)
        } else {
            Err(Answer::permission_denied(format!(
                "member {id} was removed from this cluster, and its id cannot be reused; start it with --rejoin to join as a new member, \
                 or leave it stopped"
            )))
        }
    }

    /// Returns a member's latest health data, or `None` if this replica has received none recently.
    pub fn vitals(&self, status: &Status, member: MemberId) -> Option<super::Vitals> {
        if status.member == member.0 {
            Some(self.vitals_table.own())
        } else {
            self.vitals_table.of(member)
        }
    }

    pub fn cluster(&self) -> &ClusterId {
        &self.cluster_id
    }

    /// Records a member's data directory UUID and endpoints in the ledger, unless they are
    /// unchanged. The ledger refuses a different data directory for a known member ID.
    pub async fn register(&self, member: RegisterMember) -> Result<(), Failure> {
        let known = self.registry.addresses();
        let id = member.id;
        let same = |address: &super::Address| {
            address.member == id && address.endpoint == member.peer_endpoint
        };
        let known_store = self.registry.stores().get(&id.0) == Some(&member.store);
        if known_store && known.iter().any(same) {
            return Ok(());
        }
        self.propose(Command::RegisterMember(member))
            .await
            .map(|_| ())
    }

    async fn propose(&self, command: Command) -> Result<Outcome, Failure> {
        let proposal = proposal(&principal(), None, None, command);
        Ok(self.backend.admission.propose(proposal).await?.result?)
    }

    async fn change(&self, change: Change) -> Result<Taking, ChangeRefused> {
        let (done, answer) = oneshot::channel();
        let on_result = Box::new(move |result| {
            // Ignore a failure to send, because the caller may have been cancelled.
            drop(done.send(result));
        });
        if self.handle.change_membership(change, on_result).is_err() {
            return Err(ChangeRefused::Pending);
        }
        answer.await.unwrap_or(Err(ChangeRefused::Stopping))
    }

    fn leader_hint(&self, status: &Status) -> JoinResponse {
        let leader = status.role.leader.filter(|leader| *leader != status.member);
        let addresses = self.registry.addresses();
        let address =
            leader.and_then(|leader| addresses.iter().find(|address| address.member.0 == leader));
        JoinResponse {
            leader_peer_endpoint: address
                .map(|address| address.endpoint.to_string())
                .unwrap_or_default(),
            ..self.join_response(false, "no leader is known yet")
        }
    }

    fn join_response(&self, accepted: bool, reason: &str) -> JoinResponse {
        let members = self
            .registry
            .addresses()
            .into_iter()
            .map(|address| PeerMember {
                id: address.member.0,
                name: address.name,
                client_endpoint: self.registry.client_endpoint(address.member),
                peer_endpoint: address.endpoint.to_string(),
                store: Bytes::new(),
            });
        JoinResponse {
            accepted,
            reason: reason.into(),
            leader_peer_endpoint: String::new(),
            cluster_id: self.cluster_id.to_string(),
            members: members.collect(),
            revision: 0,
        }
    }

    /// Builds the reply for an existing member, whose own ledger may be behind. The reply lists all
    /// members with their data directory UUIDs. The receiver needs these to accept streams from
    /// members that it does not know yet.
    fn member_list_response(&self, roll: &MemberList) -> JoinResponse {
        let members = roll.rows.iter().map(|row| PeerMember {
            id: row.id.0,
            name: row.name.to_string(),
            client_endpoint: row.client_endpoint.to_string(),
            peer_endpoint: row.peer_endpoint.to_string(),
            store: row.store.to_vec().into(),
        });
        JoinResponse {
            members: members.collect(),
            revision: roll.revision.0,
            ..self.join_response(true, "")
        }
    }
}

fn is_raft_member(membership: &Taking, id: u64) -> bool {
    let lists = [
        &membership.voters,
        &membership.learners,
        &membership.voters_outgoing,
        &membership.learners_next,
    ];
    lists.iter().any(|list| list.contains(&id))
}

/// Converts a failed registration to a gRPC status. A refusal by the ledger is permanent, because
/// it means that a known member ID has a different data directory.
fn denied(failure: Failure) -> Answer {
    match failure {
        // This refusal is temporary. The registration will succeed once the cluster version has
        // been raised.
        Failure::Refused(Refusal::VersionTooLow { .. }) => failure.into(),
        Failure::Refused(refusal) => Answer::permission_denied(format!(
            "{refusal}; if its data directory was wiped or copied, start it with --rejoin to join as a new member"
        )),
        failure => failure.into(),
    }
}

fn principal() -> Principal {
    // The name is a short constant, so it is always valid.
    Principal::new("berthd").expect("allowed")
}

fn read(request: &JoinRequest, cluster: &ClusterId) -> Result<RegisterMember, Refusal> {
    fn invalid(field: &'static str, reason: impl ToString) -> Refusal {
        let reason = reason.to_string();
        Refusal::Invalid { field, reason }
    }
    let vote = if request.stays_learner {
        Vote::Withheld
    } else {
        Vote::AsKnown
    };
    let store = request.store.as_ref().try_into();
    if request.member_id == 0 {
        return Err(invalid("member_id", "is 0"));
    }
    Ok(RegisterMember {
        cluster: cluster.clone(),
        id: MemberId(request.member_id),
        name: NodeName::new(&request.name).map_err(|why| invalid("name", why))?,
        client_endpoint: Endpoint::new(&request.client_endpoint)
            .map_err(|why| invalid("client_endpoint", why))?,
        peer_endpoint: Endpoint::new(&request.peer_endpoint)
            .map_err(|why| invalid("peer_endpoint", why))?,
        store: store.map_err(|_| invalid("store", "is not 16 bytes"))?,
        vote,
    })
}
