//! Moves a server whose node was deleted: deletes its claim, and then its pod. The StatefulSet makes both again, and the empty
//! server replaces its old member. Each step follows from the objects alone, so the next operator goes on with it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Debug;

use berth_client::Client;
use berth_proto::v1::ListMembersRequest;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, ListParams, Preconditions};
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::verdict::{Verdict, pinned_to, verdict};
use super::volumes::HOSTNAME;
use super::{LOOK_EVERY, node_of};
use crate::chain;
use crate::events::{warn_once, warning};
use crate::failure::{Failure, within};

/// Of one namespace.
pub struct Mover {
    kubernetes: kube::Client,
    selector: ListParams,
    pods: Api<Pod>,
    claims: Api<PersistentVolumeClaim>,
    volumes: Api<PersistentVolume>,
    nodes: Api<Node>,
}

/// By a claim's uid: since when every look has missed its node.
type GoneSince = BTreeMap<Option<String>, Instant>;

impl Mover {
    /// For the pods with these labels.
    pub fn new(kubernetes: &kube::Client, namespace: &str, selector: &str) -> Self {
        Self {
            kubernetes: kubernetes.clone(),
            selector: ListParams::default().labels(selector),
            pods: Api::namespaced(kubernetes.clone(), namespace),
            claims: Api::namespaced(kubernetes.clone(), namespace),
            volumes: Api::all(kubernetes.clone()),
            nodes: Api::all(kubernetes.clone()),
        }
    }

    /// Keeps looking for servers whose node was deleted, and moves them.
    pub async fn run(&self, berth: &Client) -> Infallible {
        let mut gone_since = GoneSince::new();
        loop {
            match self.look(berth, &gone_since).await {
                Ok(seen) => gone_since = seen,
                Err(failure) => {
                    let failure = chain(&failure);
                    warn!(
                        failure,
                        "cannot check for Berth servers whose node was deleted; trying again"
                    );
                }
            }
            sleep(LOOK_EVERY).await;
        }
    }

    async fn look(&self, berth: &Client, before: &GoneSince) -> Result<GoneSince, Failure> {
        let mut seen = GoneSince::new();
        let pods = within(self.pods.list(&self.selector)).await?.items;
        for pod in pods.iter().filter(|pod| node_of(pod).is_none()) {
            let Some(name) = claim_of(pod) else { continue };
            let Some(claim) = within(self.claims.get_opt(name)).await? else {
                // A StatefulSet makes a claim together with a pod.
                delete(&self.pods, pod).await?;
                info!(
                    server = pod.name_any(),
                    "deleted a server's pod, so that the StatefulSet re-creates its missing PersistentVolumeClaim"
                );
                continue;
            };
            let Some(node) = self.deleted_node(&claim).await? else {
                continue;
            };
            let since = before
                .get(&claim.uid())
                .copied()
                .unwrap_or_else(Instant::now);
            seen.insert(claim.uid(), since);
            let members = berth.list_members(ListMembersRequest::default()).await.ok();
            match verdict(&pod.name_any(), since.elapsed(), members.as_ref()) {
                Verdict::Wait => {}
                Verdict::Keep(reason) => {
                    let note = format!(
                        "this server's node {node} was deleted, but the server cannot move to another node: {reason}"
                    );
                    self.report(pod, "ServerNotMoved", &note).await;
                }
                Verdict::Move => {
                    delete(&self.claims, &claim).await?;
                    let note = format!(
                        "this server's node {node} was deleted; the server will start on another node and copy its data from the other servers"
                    );
                    self.report(pod, "ServerMoved", &note).await;
                    break;
                }
            }
        }
        Ok(seen)
    }

    /// The node of the claim's volume, if Kubernetes no longer has it. A node that is down or cordoned is still there.
    async fn deleted_node(&self, claim: &PersistentVolumeClaim) -> Result<Option<String>, Failure> {
        let name = claim
            .spec
            .as_ref()
            .and_then(|spec| spec.volume_name.as_ref());
        let Some(name) = name.filter(|_| claim.metadata.deletion_timestamp.is_none()) else {
            return Ok(None);
        };
        let volume = within(self.volumes.get_opt(name)).await?;
        let Some(hostname) = volume.as_ref().and_then(pinned_to) else {
            return Ok(None);
        };
        let labelled = ListParams::default().labels(&format!("{HOSTNAME}={hostname}"));
        let nodes = within(self.nodes.list(&labelled)).await?.items;
        Ok(nodes.is_empty().then(|| hostname.to_owned()))
    }

    async fn report(&self, pod: &Pod, reason: &str, note: &str) {
        let event = warning(pod.object_ref(&()), ("Move", reason), note);
        warn_once(&self.kubernetes, event).await;
    }
}

/// A server's data are in its pod's volume "data".
pub(super) fn claim_of(pod: &Pod) -> Option<&str> {
    let mut volumes = pod.spec.as_ref()?.volumes.iter().flatten();
    let data = volumes.find(|volume| volume.name == "data")?;
    Some(&data.persistent_volume_claim.as_ref()?.claim_name)
}

/// This very object, and no later one of its name.
pub(super) async fn delete<K>(api: &Api<K>, object: &K) -> Result<(), Failure>
where
    K: Resource + Clone + Debug + DeserializeOwned,
{
    let parameters = DeleteParams {
        preconditions: Some(Preconditions {
            uid: object.uid(),
            resource_version: None,
        }),
        ..DeleteParams::default()
    };
    within(api.delete(&object.name_any(), &parameters)).await?;
    Ok(())
}
