//! Manages the lock that keeps an automatic rebuild and a manual one (with berthctl) from running
//! at the same time. The lock also stores the details of the operator's rebuild, so that a new
//! leading operator can continue it.

use std::time::{Duration, UNIX_EPOCH};

use berth_conventions::rebuild::{
    HOLDER, LOCK, OPERATOR, PROGRESS, PROGRESS_MAX_AGE_S, RebuildOrder,
};
use berth_proto::v1::ListMembersResponse;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Rebuilder;
use crate::failure::Failure;
use crate::servers::apis::{delete, save, value};
use crate::servers::is_ready;
use crate::servers::plan::Server;
use crate::servers::record::Host;
use crate::servers::snapshot::{Snapshot, Timers};

/// A rebuild lock that appears unused for this long is released. A lock that is in use shows
/// activity sooner. berthctl records its progress right after taking the lock, and a server becomes
/// ready right after rebuilding.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
/// A manual rebuild counts as finished if a server is ready and berthctl has recorded no progress
/// for this long. After the first server, berthctl waits at most five minutes for each of the other
/// two.
const STARTED_WITHIN: Duration = Duration::from_secs(600);
const ORDER: &str = "order";

/// An automatic rebuild, as it is recorded in the lock's ConfigMap.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Lock {
    pub cluster: String,
    pub copy_revision: u64,
    /// The node and volume of the server that creates the new cluster. The operator never tells a
    /// server with another volume to create the same cluster.
    pub builder: Host,
    /// True once the new cluster has had a leader. From then on, the server is no longer told to
    /// rebuild.
    pub is_built: bool,
    /// The uids of the other servers' PVCs. They are deleted once the new cluster has a leader.
    pub outdated_claims: Vec<String>,
}

impl Lock {
    /// Returns the rebuild order to write into the server's bootstrap file. Returns `None` unless
    /// this server is the one that still has to rebuild.
    pub fn order_for(&self, server: &Server) -> Option<String> {
        let order = RebuildOrder {
            cluster: self.cluster.clone(),
            copy_revision: self.copy_revision,
        };
        (!self.is_built && server.claim.uid() == self.builder.claim_uid).then(|| order.to_string())
    }
}

impl Rebuilder<'_> {
    /// Reads the rebuild lock, and releases it if its holder is no longer rebuilding. `list` is the
    /// member list from the leader that answered in this round. That leader may belong to the old
    /// cluster.
    pub async fn update_lock(
        &mut self,
        snapshot: &Snapshot,
        list: Option<&ListMembersResponse>,
        timers: &mut Timers,
    ) -> Result<(), Failure> {
        self.map = self.apis.map(LOCK).await?;
        self.lock = serde_json::from_str(value(&self.map, ORDER)).ok();
        let has_progress = has_progress(snapshot, timers);
        let mut is_needless = false;
        if let Some((lock, list)) = self.lock.clone().filter(|lock| !lock.is_built).zip(list) {
            if self.accepts(list) {
                self.map = self
                    .write_lock(&Lock {
                        is_built: true,
                        ..lock
                    })
                    .await?;
            } else if !snapshot
                .servers
                .iter()
                .any(|server| lock.order_for(server).is_some() && is_ready(&server.pod))
            {
                is_needless = timers.lasted("the old majority is back") > ABANDONED_AFTER;
            }
        }
        let is_abandoned = match value(&self.map, HOLDER) {
            "" => false,
            OPERATOR => has_progress || is_needless || !self.is_enabled,
            _ => !has_progress && timers.lasted("an unused lock") > ABANDONED_AFTER,
        };
        if is_abandoned {
            self.lock = None;
            delete(&self.apis.maps, &std::mem::take(&mut self.map)).await?;
        }
        self.is_manual = has_progress || !["", OPERATOR].contains(&value(&self.map, HOLDER));
        Ok(())
    }

    /// Returns true if the member list may be used. During a rebuild, a list from the old cluster's
    /// leader is ignored.
    pub fn accepts(&self, list: &ListMembersResponse) -> bool {
        self.lock
            .as_ref()
            .is_none_or(|lock| lock.cluster == list.cluster_id)
    }

    /// Writes the lock with the operator as its holder. Fails if another client has taken or
    /// changed the lock since it was read.
    pub(super) async fn write_lock(&self, lock: &Lock) -> Result<ConfigMap, Failure> {
        let data = [
            (HOLDER.to_owned(), OPERATOR.to_owned()),
            (ORDER.to_owned(), json!(lock).to_string()),
        ];
        save(
            &self.apis.maps,
            LOCK,
            ConfigMap {
                data: Some(data.into()),
                ..self.map.clone()
            },
        )
        .await
    }
}

/// Returns true if berthctl is rebuilding the cluster, according to its progress annotation.
/// Earlier releases of berthctl write only this annotation, and do not take the lock.
fn has_progress(snapshot: &Snapshot, timers: &mut Timers) -> bool {
    let Some(text) = snapshot.set.annotations().get(PROGRESS) else {
        return false;
    };
    let written_s = serde_json::from_str::<Value>(text).unwrap_or_default()["written_s"]
        .as_u64()
        .unwrap_or_default();
    let age_s = UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs()
        .saturating_sub(written_s);
    let was_finished_by_hand = snapshot.servers.iter().any(|server| is_ready(&server.pod))
        && timers.lasted(text) > STARTED_WITHIN;
    age_s < PROGRESS_MAX_AGE_S && !was_finished_by_hand
}
