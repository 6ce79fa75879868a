//! Copies the servers' addresses from a ConfigMap into the hosts file of an agent or operator.
//!
//! Mounting the ConfigMap would be too slow, because a mounted file lags by up to 90 seconds. An
//! agent that cannot reach a new leader for that long loses its session with the servers.

use std::convert::Infallible;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::runtime::watcher::Config;
use tokio::time::timeout;

use super::hosts::{CONFIG_MAP, text};
use crate::arguments::Arguments;
use crate::cache::Cache;
use crate::cluster;
use crate::runner::{Runner, TaskError};
use berth_operator_node::files::{self, WriteError};

/// The timeout of the ConfigMap watch. It is long to limit the load on the API server, because
/// every node has such a watch.
const WATCH_SECONDS: u32 = 85;
/// A watch that sees no change for this long is restarted with a new list. After etcd is restored
/// from a backup, a watch can silently miss changes. Only the leading operator detects such a
/// restore, so all other processes rely on this periodic restart.
const RESTART_EVERY: Duration = Duration::from_secs(290);

/// Keeps `--hosts-file`, if that flag is set, in sync with the ConfigMap `berth-hosts`. A
/// `namespace` of `None` means the pod's own. `on_change` is called with each version of the
/// ConfigMap, possibly more than once.
pub async fn mirror(
    arguments: &Arguments,
    namespace: Option<&str>,
    on_change: impl Fn(&ConfigMap),
) -> Infallible {
    let Some(file) = &arguments.berth.hosts_file else {
        return std::future::pending().await;
    };
    let copy = |map: &ConfigMap| {
        on_change(map);
        files::update(file, text(map))
    };
    watch_config_map(arguments, namespace, CONFIG_MAP, copy).await
}

/// Watches the named ConfigMap forever, and calls `copy` when it first appears and after each
/// change.
pub async fn watch_config_map(
    arguments: &Arguments,
    namespace: Option<&str>,
    name: &str,
    copy: impl Fn(&ConfigMap) -> Result<(), WriteError>,
) -> Infallible {
    let runner = Runner::new();
    let follow = async || -> Result<(), TaskError> {
        let kubernetes = cluster::client(arguments.kubeconfig.as_deref()).await?;
        let namespace = namespace.unwrap_or(kubernetes.default_namespace());
        let maps = Api::namespaced(kubernetes.clone(), namespace);
        let named = Config::default().fields(&format!("metadata.name={name}"));
        let cache = Cache::<ConfigMap>::start(&runner, maps, named.timeout(WATCH_SECONDS), |_| {});
        let mut changes = cache.changes();
        while let Ok(Ok(())) = timeout(RESTART_EVERY, changes.changed()).await {
            cache.list().await?.iter().try_for_each(&copy)?;
        }
        runner.relist();
        Ok(())
    };
    let task = runner.task(format!(
        "copy the ConfigMap {name} to a file (if a shim or client is forbidden to read it, check --berth-namespace and the Helm value clients)"
));
    task.on(runner.relists()).run(follow).await
}
