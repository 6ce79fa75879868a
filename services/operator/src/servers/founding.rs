//! Chooses the server that creates a new cluster. If data from an earlier installation is found on
//! disk, no server is chosen until an administrator has decided what to do with that data.

use std::time::Duration;

use k8s_openapi::api::core::v1::PersistentVolume;
use kube::ResourceExt;
use kube::api::ListParams;
use tokio::time::Instant;

use super::apis::Apis;
use super::plan::first_server;
use super::record::Members;
use super::snapshot::{Snapshot, Timers};
use super::{nodes, volumes};
use crate::failure::{Failure, with_timeout};

/// How long cluster creation waits for a node that still has a volume from an earlier server. In
/// this time, the node's agent pod should start and report what the volume contains.
const REPORTED_WITHIN: Duration = Duration::from_secs(90);
/// How often the PersistentVolumes are listed again while no cluster has been created.
const LIST_EVERY: Duration = Duration::from_secs(20);

/// The state for choosing the server that creates a new cluster.
#[derive(Default)]
pub struct Founding {
    /// The PersistentVolumes that earlier servers have left behind.
    retained: Vec<PersistentVolume>,
    listed_at: Option<Instant>,
}

impl Founding {
    /// Returns the initial members of the new cluster. The result is empty while cluster creation
    /// has to wait.
    pub async fn members(
        &mut self,
        apis: &Apis,
        snapshot: &mut Snapshot,
        recorded: Members,
        timers: &mut Timers,
    ) -> Result<Members, Failure> {
        if has_first_claim(apis, &recorded).await? {
            return Ok(recorded);
        }
        if snapshot.inventory.is_surveyed
            && self.listed_at.is_none_or(|at| at.elapsed() > LIST_EVERY)
        {
            self.retained = with_timeout(apis.volumes.list(&ListParams::default()))
                .await?
                .items;
            self.retained.retain(is_retained);
            self.listed_at = Some(Instant::now());
        }
        let mut is_awaited = false;
        for volume in &self.retained {
            let node = volumes::pinned_to(volume)
                .map(|hostname| snapshot.node(|node| nodes::hostname(node) == hostname));
            match node {
                Some(None) => {}
                Some(Some(node)) if volumes::folder_of(volume, apis).is_some() => {
                    let name = node.name_any();
                    is_awaited |= snapshot.inventory.data.iter().all(|data| data.node != name);
                }
                _ => snapshot.inventory.retained_volumes.push(volume.name_any()),
            }
        }
        let must_wait =
            is_awaited && timers.lasted("a node has a retained volume") < REPORTED_WITHIN;
        if must_wait || snapshot.inventory.other_ledger().is_some() {
            return Ok(Members::default());
        }
        Ok(first_server(&snapshot.servers).unwrap_or_default())
    }
}

/// Returns true if the volume was left behind by an earlier server. A volume that is bound to the
/// PVC `berth-survivor` also counts, because `kubectl berth recover` uses that PVC to read an old
/// server's volume.
fn is_retained(volume: &PersistentVolume) -> bool {
    let volume = serde_json::json!(volume);
    let claim = volume["spec"]["claimRef"]["name"]
        .as_str()
        .unwrap_or_default();
    let was_a_servers = claim
        .strip_prefix("data-")
        .and_then(super::record::ordinal)
        .is_some();
    claim == "berth-survivor" || was_a_servers && volume["status"]["phase"] == "Released"
}

/// Returns true if a server was already chosen to create the cluster, and its PVC still exists. No
/// other server may be chosen in that case, because the first one may already have created a
/// cluster on its volume.
async fn has_first_claim(apis: &Apis, members: &Members) -> Result<bool, Failure> {
    let Some(name) = members
        .voters
        .first()
        .filter(|_| members.bootstrap_claim.is_some())
    else {
        return Ok(false);
    };
    let claim = with_timeout(apis.claims.get_opt(&format!("data-{name}"))).await?;
    Ok(claim.is_some_and(|claim| claim.uid() == members.bootstrap_claim))
}
