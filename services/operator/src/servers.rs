//! Manages Berth's server pods as nodes come and go. This module:
//! - chooses the server that creates a new cluster,
//! - publishes the servers' addresses,
//! - changes which servers are raft voters,
//! - keeps a copy of the ledger's claims (static addresses) in Kubernetes, and
//! - rebuilds the cluster if the servers' nodes are lost.

mod apis;
mod budget;
mod copy;
mod disks;
#[cfg(test)]
mod fixtures;
pub mod folder_search;
mod founding;
mod hosts;
mod isolation;
mod membership;
mod mirror;
mod nodes;
mod placement;
mod plan;
mod pods;
mod rebuild;
mod record;
mod rollout;
mod scale;
mod snapshot;
mod steps;
mod volumes;
mod votes;

pub use hosts::{CONFIG_MAP as HOSTS, text as hosts_text};
pub use mirror::{mirror, watch_config_map};
pub use rebuild::poll;

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use berth_client::Client;
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::watcher::Config;
use tokio::sync::watch;

use crate::Error;
use crate::arguments::Arguments;
use crate::cache::Cache;
use crate::runner::Runner;
use apis::Apis;
use isolation::Isolation;

/// The shortest pause between two rounds of the tasks that watch the server pods. A starting pod
/// changes several times a second, and one round should cover those changes.
const DEBOUNCE: Duration = Duration::from_millis(500);

/// Runs the tasks that do not call Berth's servers: provisioning volumes, publishing addresses and
/// assisting rollouts. The servers may need these in order to start.
pub async fn run(arguments: &Arguments, kubernetes: &kube::Client, runner: &Runner) -> Infallible {
    let apis = &Apis::new(arguments, kubernetes);
    let pods = arguments
        .chart
        .servers
        .as_ref()
        .map(|selector| follow_pods(apis, runner, selector));
    let provision = async {
        runner
            .task("provision the servers' volumes")
            .run(async || volumes::provision(apis).await)
            .await
    };
    let Some(pods) = &pods else {
        return provision.await;
    };
    let task = |name| runner.task(name).on(pods.changes()).at_most_every(DEBOUNCE);
    let publisher = hosts::Publisher::new(apis, arguments.chart.collector_service.clone());
    let mut rollout = rollout::Rollout::default();
    tokio::select! {
        never = provision => never,
        never = task("publish the servers' addresses").run(async || publisher.reconcile(&pods.list().await?).await) => never,
        never = task("roll the servers out").run(async || rollout.reconcile(apis, &pods.list().await?).await) => never,
    }
}

/// Runs the tasks that call Berth's servers: managing the raft membership and copying the ledger.
/// `restores` is notified when Kubernetes' etcd was restored. Returns only if this operator cannot
/// reach the servers and another one should take over.
pub async fn manage(
    arguments: &Arguments,
    kubernetes: &kube::Client,
    berth: &Client,
    runner: &Runner,
    restores: watch::Receiver<()>,
) -> Error {
    if arguments.chart.servers.is_none() {
        return pending().await;
    }
    let apis = &Apis::new(arguments, kubernetes);
    let rebuilder = rebuild::Rebuilder::new(apis, berth, arguments.chart.auto_rebuild);
    let membership = membership::Membership::new(apis, berth, runner, rebuilder, restores);
    let mut isolation = membership.isolation.subscribe();
    let copy = copy::keep(apis, berth, runner, isolation.clone());
    tokio::select! {
        never = membership.run(runner) => match never {},
        never = copy => match never {},
        _ = isolation.wait_for(|now| *now == Isolation::Replaceable) => Error::CutOff,
    }
}

fn follow_pods(apis: &Apis, runner: &Runner, selector: &str) -> Cache<Pod> {
    Cache::start(
        runner,
        apis.pods.clone(),
        Config::default().labels(selector),
        |_| {},
    )
}

/// Returns the name of the pod's node, or `None` if the pod is not scheduled yet.
fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| &status.conditions);
    conditions
        .flatten()
        .any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
