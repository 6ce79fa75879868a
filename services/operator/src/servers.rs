//! Manages Berth's server pods. This module collects the current state, lets the crate
//! `berth-operator-planner` decide what to do, and carries out that decision. The module also
//! publishes the servers' addresses, and keeps a copy of the ledger's claims (static addresses) in
//! Kubernetes.

mod answers;
mod apis;
mod controller;
mod copy;
pub mod folder_search;
mod hosts;
mod mirror;
mod nodes;
mod observe;
mod offer;
mod pods;
mod probe;
mod record;
mod report;
mod steps;
mod volumes;

pub(crate) use apis::Apis;
pub use hosts::{CONFIG_MAP as HOSTS, text as hosts_text};
pub use mirror::{mirror, watch_config_map};
pub(crate) use offer::was_ledger_complete;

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
use controller::Controller;

/// The shortest pause between two rounds of the tasks that watch the server pods. A starting pod
/// changes several times a second, and one round should cover those changes.
const DEBOUNCE: Duration = Duration::from_millis(500);

/// Runs the task without which Berth's servers cannot start. The task must therefore never call the
/// servers. With `--servers`, it publishes the servers' addresses.
pub async fn run(arguments: &Arguments, kubernetes: &kube::Client, runner: &Runner) -> Infallible {
    let Some(selector) = &arguments.chart.servers else {
        return pending().await;
    };
    let apis = &Apis::new(arguments, kubernetes);
    let pods = follow_pods(apis, runner, selector);
    let publisher = hosts::Publisher::new(apis, arguments.chart.collector_service.clone());
    let task = runner.task("publish the servers' addresses");
    let task = task.on(pods.changes()).at_most_every(DEBOUNCE);
    task.run(async || publisher.reconcile(&pods.list().await?).await)
        .await
}

/// Runs the two tasks that call Berth's servers. One manages the servers, and the other copies the
/// ledger. `restores` signals that etcd was restored.
///
/// Returns only if this operator cannot reach the servers, and another operator should take over.
pub async fn manage(
    arguments: &Arguments,
    kubernetes: &kube::Client,
    berth: &Client,
    runner: &Runner,
    restores: watch::Receiver<()>,
) -> Error {
    let apis = &Apis::new(arguments, kubernetes);
    let Some(selector) = &arguments.chart.servers else {
        match offer::answer_recoveries(apis, berth, runner).await {}
    };
    let pods = follow_pods(apis, runner, selector);
    let controller = Controller::new(apis, berth, runner, arguments.chart.auto_rebuild, restores);
    let copy = copy::keep(apis, berth, runner, controller.is_cut_off.subscribe());
    tokio::select! {
        () = controller.run(&pods) => Error::CutOff,
        never = copy => match never {},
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
