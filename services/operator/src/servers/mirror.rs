//! Copies the servers' addresses into the hosts file of an agent or an operator. A mounted ConfigMap lags by up to a minute and a
//! half, and an agent that cannot reach a new leader for so long loses its session.

use std::convert::Infallible;
use std::time::Duration;

use futures::TryStreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::{ListParams, WatchEvent, WatchParams};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::hosts::{CONFIG_MAP, text};
use crate::arguments::Arguments;
use crate::certificates::Trouble;
use crate::failure::{Failure, within};
use crate::pauses::Pauses;
use crate::{chain, cluster, files};

/// Kubernetes sends a bookmark every minute; a watch that is silent for longer may be dead.
const SILENT_FOR: Duration = Duration::from_secs(90);

/// Keeps `--hosts-file`, if there is one, like the ConfigMap in this namespace; none = in the pod's own.
pub async fn mirror(arguments: &Arguments, namespace: Option<&str>) -> Infallible {
    let Some(file) = &arguments.berth.hosts_file else {
        return std::future::pending().await;
    };
    let copy = |map: &ConfigMap| files::update(file, text(map));
    watch_config_map(arguments, namespace, CONFIG_MAP, copy).await
}

/// Calls `copy` with the ConfigMap once it exists, and after each change.
pub async fn watch_config_map(
    arguments: &Arguments,
    namespace: Option<&str>,
    name: &str,
    copy: impl Fn(&ConfigMap) -> Result<(), Trouble>,
) -> Infallible {
    let mut pauses = Pauses::new();
    loop {
        let began = Instant::now();
        if let Err(error) = follow(arguments, namespace, name, &copy).await {
            let failure = chain(&*error);
            warn!(
                failure,
                "cannot copy the ConfigMap {name} to a file; trying again. If a shim or client is forbidden to read it, check --berth-namespace \
                 and the Helm value clients"
            );
        }
        sleep(pauses.after(began.elapsed())).await;
    }
}

async fn follow(
    arguments: &Arguments,
    namespace: Option<&str>,
    name: &str,
    copy: &impl Fn(&ConfigMap) -> Result<(), Trouble>,
) -> Result<(), Box<dyn std::error::Error>> {
    let kubernetes = cluster::client(arguments.kubeconfig.as_deref()).await?;
    let namespace = namespace.unwrap_or(kubernetes.default_namespace());
    let maps: Api<ConfigMap> = Api::namespaced(kubernetes.clone(), namespace);
    let named = format!("metadata.name={name}");
    let list = within(maps.list(&ListParams::default().fields(&named))).await?;
    list.items.iter().try_for_each(copy)?;
    let version = list.metadata.resource_version.unwrap_or_default();
    let changes = within(maps.watch(&WatchParams::default().fields(&named), &version)).await?;
    let mut changes = std::pin::pin!(changes);
    while let Ok(next) = timeout(SILENT_FOR, changes.try_next()).await {
        match next? {
            Some(WatchEvent::Added(map) | WatchEvent::Modified(map)) => copy(&map)?,
            Some(WatchEvent::Error(status)) => return Err(Failure::Refused(status).into()),
            Some(WatchEvent::Deleted(_) | WatchEvent::Bookmark(_)) => {}
            None => break,
        }
    }
    Ok(())
}
