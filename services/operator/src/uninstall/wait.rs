//! Implements `berth-operator wait`, which the uninstall hooks use to order their steps. Helm does
//! not wait for the deleted agents to exit, or for a hook's DaemonSet to become ready.

use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use berth_conventions::nodes::supported_selector;
use clap::Subcommand;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::ListParams;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::cleanup;
use crate::arguments::Arguments;
use crate::failure::{Failure, with_timeout};
use crate::run::shutdown_signal;
use crate::terms::{ConditionStatus, readiness};
use crate::{Error, chain, cluster};

/// How often the awaited condition is checked.
pub(super) const POLL_EVERY: Duration = Duration::from_secs(1);
/// If a DaemonSet makes no progress for this long, the command checks whether its missing pods are
/// on nodes that are down.
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(30);

/// The conditions that `berth-operator wait` can wait for.
#[derive(Clone, Debug, Subcommand)]
pub enum Awaited {
    /// Wait until no agent runs on this node
    AgentEnd {
        /// The agent's --state-dir
        #[arg(long, value_name = "FOLDER", default_value = "/var/lib/berth-agent")]
        state_dir: PathBuf,
        /// Stop waiting after this time, without an error [default: never]
        #[arg(long, value_name = "SECONDS")]
        timeout_seconds: Option<u64>,
    },
    /// Wait until a DaemonSet in this pod's namespace is ready on all nodes, except those that are
    /// down
    DaemonSet {
        /// The DaemonSet's name
        name: String,
    },
    /// Wait until the DaemonSet berth-agent is deleted. This keeps the uninstall hooks from acting
    /// if they are applied together with the rest of the chart
    Uninstall {
        /// The namespace in which Berth was installed
        namespace: String,
    },
    /// Wait until the DaemonSet berth-cleanup in this pod's namespace has started on all nodes,
    /// except those that are down
    CleanUp {
        /// If no pod uses Berth, also wait until the DaemonSet has finished and is deleted
        #[arg(long)]
        until_deleted: bool,
    },
    /// Wait until no pod uses Berth, then delete the DaemonSet berth-cleanup and wait for SIGTERM.
    /// Run this in that DaemonSet's pods
    LastPod,
    /// Wait for SIGTERM. Run this as the main container of a pod whose init containers do all the
    /// work
    Signal,
}

/// Waits for the given condition. There is no overall timeout, because Helm applies its own to
/// hooks.
pub async fn wait(arguments: &Arguments, awaited: &Awaited) -> Result<(), Error> {
    match awaited {
        Awaited::AgentEnd {
            state_dir,
            timeout_seconds,
        } => {
            let limit = timeout_seconds.map_or(Duration::MAX, Duration::from_secs);
            wait_for_agent_exit(state_dir.join("lock"), limit).await
        }
        Awaited::CleanUp { until_deleted } => {
            let kubernetes = cluster::client(arguments.kubeconfig.as_deref()).await?;
            cleanup::wait(&kubernetes, *until_deleted).await;
            Ok(())
        }
        Awaited::Uninstall { namespace } => {
            let kubernetes = cluster::client(arguments.kubeconfig.as_deref()).await?;
            wait_for_uninstall(Api::namespaced(kubernetes, namespace)).await;
            Ok(())
        }
        Awaited::LastPod => {
            let stopped = shutdown_signal()?;
            let kubernetes = cluster::client(arguments.kubeconfig.as_deref()).await?;
            tokio::spawn(async move { cleanup::delete_when_ready(&kubernetes).await });
            stopped.await;
            Ok(())
        }
        Awaited::DaemonSet { name } => {
            let kubernetes = cluster::client(arguments.kubeconfig.as_deref()).await?;
            wait_for_daemon_set(&kubernetes, name).await;
            Ok(())
        }
        Awaited::Signal => {
            shutdown_signal()?.await;
            Ok(())
        }
    }
}

/// Waits until the agent's lock file is free or `limit` has passed. An agent holds this lock for as
/// long as it runs.
async fn wait_for_agent_exit(path: PathBuf, limit: Duration) -> Result<(), Error> {
    let begun = Instant::now();
    info!("waiting until no agent runs on this node");
    loop {
        match File::open(&path)
            .map_err(TryLockError::Error)
            .and_then(|file| file.try_lock())
        {
            Err(TryLockError::WouldBlock) if begun.elapsed() < limit => sleep(POLL_EVERY).await,
            Err(TryLockError::Error(source)) if source.kind() != ErrorKind::NotFound => {
                return Err(Error::Lock { path, source });
            }
            _ => return Ok(()),
        }
    }
}

async fn wait_for_uninstall(sets: Api<DaemonSet>) {
    loop {
        match with_timeout(sets.get_opt("berth-agent")).await {
            Ok(Some(set)) if set.metadata.deletion_timestamp.is_none() => {
                warn!(
                    "Berth is installed, so this uninstall hook waits; delete it, and give `helm template` the option --no-hooks"
                );
                sleep(STALLED_AFTER).await;
            }
            Ok(_) => return,
            Err(failure) => warn!(
                failure = chain(&failure),
                "cannot read the DaemonSet berth-agent; trying again"
            ),
        }
        sleep(POLL_EVERY).await;
    }
}

async fn wait_for_daemon_set(kubernetes: &kube::Client, name: &str) {
    let mut last = (None, Instant::now());
    loop {
        match fetch_unready_count(kubernetes, name).await {
            Ok(Some(0)) => return,
            Ok(missing) if missing != last.0 => {
                info!(missing, "waiting for the pods of the DaemonSet {name}");
                last = (missing, Instant::now());
            }
            Ok(Some(missing)) if last.1.elapsed() > STALLED_AFTER => {
                if nodes_down(kubernetes)
                    .await
                    .is_ok_and(|down| missing <= down)
                {
                    return warn!(
                        missing,
                        "the DaemonSet {name} did not run on nodes that are down; reboot those nodes to remove Berth's eBPF programs"
                    );
                }
                warn!(
                    missing,
                    "pods of the DaemonSet {name} are not becoming ready; check their events and logs"
                );
                last.1 = Instant::now();
            }
            Ok(_) => {}
            Err(failure) => warn!(
                failure = chain(&failure),
                "cannot read the DaemonSet {name}; trying again"
            ),
        }
        sleep(POLL_EVERY).await;
    }
}

async fn fetch_unready_count(
    kubernetes: &kube::Client,
    name: &str,
) -> Result<Option<usize>, Failure> {
    let sets = Api::<DaemonSet>::default_namespaced(kubernetes.clone());
    Ok(unready_count(&with_timeout(sets.get(name)).await?))
}

/// Returns the number of the DaemonSet's pods that are not ready, or `None` if its controller has
/// not counted the nodes yet.
pub(super) fn unready_count(set: &DaemonSet) -> Option<usize> {
    let status = set.status.as_ref()?;
    let missing = usize::try_from(status.desired_number_scheduled - status.number_ready);
    status.observed_generation.map(|_| missing.unwrap_or(0))
}

/// Counts the nodes that Berth supports and whose `Ready` condition is `Unknown`.
pub(super) async fn nodes_down(kubernetes: &kube::Client) -> kube::Result<usize> {
    let nodes = Api::<Node>::all(kubernetes.clone())
        .list(&ListParams::default().labels(&supported_selector()))
        .await?;
    let is_unreachable = |node: &&Node| readiness(node) == Some(ConditionStatus::Unknown);
    Ok(nodes.iter().filter(is_unreachable).count())
}
