//! The lock that automatic and manual rebuilds share. The operator's order is a part of it, so the next operator goes on with it.

use std::time::{Duration, UNIX_EPOCH};

use berth_conventions::rebuild::{HOLDER, LOCK, OPERATOR, Order, PROGRESS, PROGRESS_LASTS_S};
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

/// berthctl records its progress right after it has taken the lock, and a server is ready right after it has rebuilt.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
/// berthctl waits at most five minutes for each of two more servers.
const STARTED_WITHIN: Duration = Duration::from_secs(600);
const ORDER: &str = "order";

/// The operator's rebuild, as the lock records it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Lock {
    pub cluster: String,
    pub copy_revision: u64,
    /// Where the new cluster is created. No other volume ever gets this order.
    pub builder: Host,
    /// The new cluster has had a leader, so the order is over.
    pub is_built: bool,
    /// The uids of the other servers' claims. They go once the new cluster has a leader.
    pub outdated_claims: Vec<String>,
}

impl Lock {
    /// The text for this server's bootstrap file, if it is the one that rebuilds.
    pub fn order_for(&self, server: &Server) -> Option<String> {
        let order = Order {
            cluster: self.cluster.clone(),
            copy_revision: self.copy_revision,
        };
        (!self.is_built && server.claim.uid() == self.builder.claim_uid).then(|| order.to_string())
    }
}

impl Rebuilder<'_> {
    /// Reads the lock, and releases it if nobody works under it any more. `list` is the answer of any leader.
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
                .any(|one| lock.order_for(one).is_some() && is_ready(&one.pod))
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

    /// While a rebuild is ordered, the old cluster's leader does not count.
    pub fn accepts(&self, list: &ListMembersResponse) -> bool {
        self.lock
            .as_ref()
            .is_none_or(|lock| lock.cluster == list.cluster_id)
    }

    /// Fails if somebody has taken or changed the lock since it was read.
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

/// Whether berthctl is at work. Its earlier releases take no lock, and only record their progress.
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
    let was_finished_by_hand = snapshot.servers.iter().any(|one| is_ready(&one.pod))
        && timers.lasted(text) > STARTED_WITHIN;
    age_s < PROGRESS_LASTS_S && !was_finished_by_hand
}
