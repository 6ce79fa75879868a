//! Announces this replica to the leader. At startup, each replica sends its member ID, its
//! endpoints and its data directory's UUID. This tells the leader if an endpoint has changed or the
//! data directory was replaced. The leader replies with the list of members.
//!
//! A replica announces itself again in two cases:
//! - Another replica rejects it. It may have been removed from the cluster while it was cut off.
//! - It rejects another replica. That one may be a new leader which it does not know yet.

use super::{Dialer, LeaderList, LocalMember, Membership, Registry, join};
use berth_domain::id::Endpoint;
use berth_domain::version::supported_versions;
use berth_proto::peer::v1::JoinRequest;
use berthd_replica::planted::{self, Planted};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

/// The details with which this replica announces itself to the leader.
pub struct Announcement {
    /// This replica's cluster ID, member ID and data directory UUID.
    pub local_member: LocalMember,
    pub name: String,
    /// The endpoint on which this replica accepts clients.
    pub client: Endpoint,
    /// The endpoint on which this replica accepts other replicas.
    pub peer: Endpoint,
}

/// The pause between two attempts to announce this replica. It is short because startup waits for
/// the announcement, and each attempt is only one small call.
const PAUSE: Duration = Duration::from_millis(50);

/// The minimum pause between two announcements that are triggered by a disagreement about
/// membership. One of the replicas may simply need time to catch up.
const REPEAT_PAUSE: Duration = Duration::from_secs(1);

/// How often a learner asks the leader whether it is still a member. A voter that missed its own
/// removal finds out when it starts an election and is rejected. A learner never starts an
/// election, so it has to ask.
const LEARNER_ASKS_EVERY: Duration = Duration::from_secs(20);

/// How often a replica logs that it is still waiting for a leader. A replica that has data never
/// stops waiting, because the others need it for their majority.
pub const REMIND_EVERY: Duration = Duration::from_secs(10);

/// The error with which the cluster has permanently rejected this replica.
#[derive(Debug, thiserror::Error)]
#[error("the cluster rejected this server: {0}")]
pub struct Refused(pub String);

// === impl Announcement ===

impl Announcement {
    /// Announces this replica, retrying until the leader has accepted it. Returns an error if the
    /// leader rejects it permanently.
    pub async fn announce(
        &self,
        membership: &Membership,
        registry: &Arc<Registry>,
        dialer: &Dialer,
    ) -> Result<(), Refused> {
        let begun = Instant::now();
        let mut remind_at = begun + REMIND_EVERY;
        while let Some(reason) = self.try_once(membership, registry, dialer).await? {
            if Instant::now() >= remind_at {
                let waited_s = begun.elapsed().as_secs();
                warn!(
                    waited_s,
                    reason,
                    "no leader has answered yet; check that a majority of the servers are running and can reach each other's peer port"
                );
                remind_at = Instant::now() + REMIND_EVERY;
            }
            tokio::time::sleep(PAUSE).await;
        }
        info!(member = %self.local_member.member, "this server is registered with the leader");
        Ok(())
    }

    /// Makes one attempt to announce this replica. Returns `None` on success, and otherwise the
    /// reason why it should be retried.
    async fn try_once(
        &self,
        membership: &Membership,
        registry: &Registry,
        dialer: &Dialer,
    ) -> Result<Option<String>, Refused> {
        let request = self.request();
        match timeout(join::REQUEST_TIMEOUT, membership.join(request.clone())).await {
            Ok(Ok(response)) if response.accepted => return Ok(None),
            // This replica did not accept the request, but another replica may be the leader.
            Ok(Ok(_)) => {}
            Ok(Err(status)) if join::is_final(&status) => {
                return Err(Refused(status.message().into()));
            }
            Ok(Err(status)) => return Ok(Some(status.message().into())),
            Err(_) => {
                return Ok(Some(
                    "registering this server with the leader timed out, because this server is still processing its raft log".into(),
                ));
            }
        }
        match join::once(&self.others(registry), dialer, &request).await {
            Ok(joined) => {
                registry.set_leader_list(LeaderList::read(joined.revision, &joined.members));
                Ok(None)
            }
            Err(join::Error::Refused(_)) if planted::has(Planted::TrustAnyStore) => Ok(None),
            Err(join::Error::Refused(reason)) => Err(Refused(reason)),
            Err(join::Error::Nobody { last }) => Ok(Some(last)),
        }
    }

    /// Announces this replica again whenever it disagrees with another one about membership, and
    /// periodically while it is a learner. Only returns when the cluster has rejected it
    /// permanently.
    pub async fn repeat(
        &self,
        disagreed: &Notify,
        membership: &Membership,
        registry: &Arc<Registry>,
        dialer: &Dialer,
    ) -> Refused {
        loop {
            while timeout(LEARNER_ASKS_EVERY, disagreed.notified())
                .await
                .is_err()
            {
                if self.is_learner(membership).await
                    && let Err(refused) = self.try_once(membership, registry, dialer).await
                {
                    return refused;
                }
            }
            if let Err(refused) = self.announce(membership, registry, dialer).await {
                return refused;
            }
            tokio::time::sleep(REPEAT_PAUSE).await;
        }
    }

    async fn is_learner(&self, membership: &Membership) -> bool {
        let own_id = self.local_member.member.0;
        let list = membership.list_members_stale().await;
        list.is_ok_and(|list| list.status.membership.learners.contains(&own_id))
    }

    fn others(&self, registry: &Registry) -> Vec<Endpoint> {
        let addresses = registry.addresses().into_iter();
        let others = addresses.filter(|address| address.member != self.local_member.member);
        others.map(|address| address.endpoint).collect()
    }

    fn request(&self) -> JoinRequest {
        JoinRequest {
            cluster_id: self.local_member.cluster_id.clone(),
            member_id: self.local_member.member.0,
            name: self.name.clone(),
            client_endpoint: self.client.to_string(),
            peer_endpoint: self.peer.to_string(),
            store: self.local_member.store.to_vec().into(),
            replaces: 0,
            stays_learner: false,
            has_begun: true,
            lowest_version: supported_versions().lowest.0,
            highest_version: supported_versions().highest.0,
        }
    }
}
