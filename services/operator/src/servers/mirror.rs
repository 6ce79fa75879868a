//! Copies the servers' addresses into the hosts file of an agent or an operator. A mounted ConfigMap lags by up to a minute and a
//! half, and an agent that cannot reach a new leader for so long loses its session.

use std::convert::Infallible;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::runtime::watcher::Config;
use tokio::time::timeout;

use super::hosts::{CONFIG_MAP, text};
use crate::arguments::Arguments;
use crate::cache::Cache;
use crate::certificates::Trouble;
use crate::runner::{Runner, TaskError};
use crate::{cluster, files};

/// Watches are long, because every node has one.
const WATCH_SECONDS: u32 = 85;
/// Only the Lease's holder learns of a restore of etcd, so the others start over this often.
const RESTART_EVERY: Duration = Duration::from_secs(290);

/// Keeps `--hosts-file`, if there is one, like the ConfigMap in this namespace; none = in the pod's own.
/// `on_change` gets each version of the ConfigMap, and may get one twice.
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

/// Calls `copy` with the ConfigMap once it exists, and after each change.
pub async fn watch_config_map(
    arguments: &Arguments,
    namespace: Option<&str>,
    name: &str,
    copy: impl Fn(&ConfigMap) -> Result<(), Trouble>,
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
