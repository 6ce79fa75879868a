//! Applies Berth's custom resources to the ledger, the servers' replicated database. Each kind of
//! resource defines how its spec maps to a row in the ledger. One generic controller does the rest.

mod api;
mod bgp_peer;
mod claim;
mod claim_template;
mod compact;
mod condition;
mod controller;
mod declared;
mod deletion;
mod ipam_claim;
mod node_pool;
mod outside;
mod pod_networking;
mod problem;
mod queue;
mod quota;
mod spec;
mod tenants;
mod terway;
mod vswitch;

pub(crate) use api::{FIELD_MANAGER, Kind, Resources, created_wall_ms};
pub(crate) use controller::is_paused;
pub(crate) use outside::is_announced;
// These are exported so that a test can run them against a real server.
pub use claim::changes::update as update_claims;
pub use spec::Versions;

use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use futures::StreamExt;
use tokio::sync::mpsc;

use crate::arguments::Arguments;
use crate::failure::{CONFLICT, Failure, NOT_FOUND};
use crate::feed::Feed;
use crate::follower::FollowerUpdate;
use crate::runner::Runner;
use crate::servers::Apis;
use crate::{Error, cluster};
use declared::Declared;
use queue::Queue;

/// How long to wait after an object changes before reconciling. One `kubectl apply` changes many
/// objects, and this delay lets a single round handle them all.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// How many finalizers are removed at the same time when Berth is uninstalled.
const PARALLEL_REQUESTS: usize = 16;

/// The clients and settings that the controllers of all custom resources share.
struct Context<'a> {
    kubernetes: &'a kube::Client,
    berth: &'a Client,
    runner: &'a Runner,
    /// The clients that read Kubernetes' copy of the claims and settings.
    apis: Apis,
    /// The name of this Kubernetes cluster in Berth, which is the first part of every claim's name.
    cluster: &'a str,
    /// The namespace in which the operator runs.
    namespace: &'a str,
    /// True if the Helm chart installed this operator.
    has_chart: bool,
    /// How often the objects are compared with the ledger. An object is also compared whenever it
    /// changes.
    resync: Duration,
    /// The longest time for which the finalizer blocks the deletion of an object.
    finalizer_limit: Duration,
}

/// Runs the controllers of all custom resources forever.
pub(crate) async fn run(
    arguments: &Arguments,
    kubernetes: &kube::Client,
    berth: &Client,
    runner: &Runner,
) -> Infallible {
    let context = &Context {
        kubernetes,
        berth,
        runner,
        apis: Apis::new(arguments, kubernetes),
        cluster: &arguments.cluster,
        namespace: &arguments.lease.lease_namespace,
        has_chart: arguments.chart.subnets.is_some(),
        resync: Duration::from_secs(arguments.objects.resync_seconds.into()),
        finalizer_limit: Duration::from_secs(arguments.objects.finalizer_seconds.into()),
    };
    // User-written and generated IPClaims have separate controllers, which share one cache.
    let (to_queue, queue_changes) = mpsc::unbounded_channel();
    let (to_generator, generator_changes) = mpsc::unbounded_channel();
    let claims =
        Resources::new(kubernetes, Kind::CLAIM).cache(runner, vec![to_queue, to_generator]);
    tokio::select! {
        never = Queue::<vswitch::VSwitch>::run(context) => never,
        never = Queue::<claim::IpClaim>::run_with_cache(context, &claims, queue_changes) => never,
        never = claim::generated::run(context, &claims, generator_changes) => never,
        never = Queue::<claim_template::IpClaimTemplate>::run(context) => never,
        never = Queue::<node_pool::NodePool>::run(context) => never,
        never = Queue::<pod_networking::PodNetworking>::run(context) => never,
        never = Queue::<quota::IpQuota>::run(context) => never,
        never = Queue::<bgp_peer::BgpPeer>::run(context) => never,
        never = terway::run(context) => never,
        never = ipam_claim::run(context) => never,
    }
}

/// Starts watching Berth's custom resources and reporting them to the servers. The servers then
/// know about objects that are not applied yet, and can make a pod wait for such an object.
pub(crate) fn follow(
    feed: &mut Feed,
    kubernetes: &kube::Client,
    sender: &mpsc::Sender<FollowerUpdate>,
) {
    feed.follow::<Declared<vswitch::VSwitch>>(kubernetes, sender);
    feed.follow::<Declared<claim::IpClaim>>(kubernetes, sender);
    feed.follow::<Declared<claim_template::IpClaimTemplate>>(kubernetes, sender);
    feed.follow::<Declared<node_pool::NodePool>>(kubernetes, sender);
    feed.follow::<Declared<pod_networking::PodNetworking>>(kubernetes, sender);
    feed.follow::<Declared<quota::IpQuota>>(kubernetes, sender);
    feed.follow::<Declared<bgp_peer::BgpPeer>>(kubernetes, sender);
}

/// Removes Berth's finalizer from all its custom resources. This is run after the last operator has
/// stopped, because the finalizer would otherwise block namespace deletion forever.
pub async fn remove_finalizers(arguments: &Arguments) -> Result<(), Error> {
    let kubernetes = cluster::client(arguments.kubeconfig.as_deref()).await?;
    let removed = remove_all_finalizers(&kubernetes).await;
    removed.map_err(|failure| Error::Finalizers(Box::new(failure)))
}

/// Removes Berth's finalizers from all objects. It sends several requests in parallel, because an
/// operator that is shutting down has only seconds to finish.
pub(crate) async fn remove_all_finalizers(kubernetes: &kube::Client) -> Result<(), Failure> {
    for kind in Kind::BERTH_KINDS {
        let resources = &Resources::new(kubernetes, kind);
        // Repeat after an update conflict. Conflicts are common while Kubernetes is deleting the
        // objects.
        let mut has_conflict = true;
        while std::mem::take(&mut has_conflict) {
            let objects = resources.list().await?.into_iter().flatten();
            let mut outcomes = futures::stream::iter(objects)
                .map(|mut object| async move { resources.set_finalizer(&mut object, false).await })
                .buffer_unordered(PARALLEL_REQUESTS);
            while let Some(outcome) = outcomes.next().await {
                match outcome {
                    // The object is gone, or its namespace is. In both cases it blocks nothing.
                    Err(failure) if failure.has_status(NOT_FOUND) => {}
                    Err(failure) if failure.has_status(CONFLICT) => has_conflict = true,
                    removed => removed?,
                }
            }
        }
    }
    Ok(())
}
