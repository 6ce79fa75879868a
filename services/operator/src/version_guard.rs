//! Publishes the cluster version in the ConfigMap berth-version.
//!
//! The chart's admission policy in `version.yaml` reads that ConfigMap, and refuses a rollback to a
//! release that cannot read the servers' data.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::ClusterStatusRequest;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, ResourceExt};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::failure::{Failure, with_timeout};
use crate::guard_records::{self, VERSION as CONFIG_MAP};
use crate::runner::Runner;

const CLUSTER_ID: &str = "clusterId";
const CLUSTER_VERSION: &str = "clusterVersion";
/// An annotation on the ConfigMap berth-version. An administrator sets it to `true` in order to
/// restore an older backup. Kubernetes then accepts a rollback to a release that cannot read the
/// current data. The operator removes the annotation when the cluster's id or version changes.
const ALLOW_ROLLBACK: &str = "berth.io/allow-rollback";
/// How often the servers are polled while they support a higher cluster version than the current
/// one. The version can then rise at any moment. The interval is short, because the admission
/// policy cannot refuse an unsafe rollback until the new version is in the ConfigMap.
const INTERVAL_BEFORE_RISE: Duration = Duration::from_millis(200);
/// How often the servers are polled when the cluster version is not about to rise. Only an upgrade
/// or a restore changes their answer then.
const INTERVAL: Duration = Duration::from_secs(2);

/// The cluster version that a server has reported, and the cluster to which it applies.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Reported {
    cluster_id: String,
    version: u32,
}

/// Runs forever, keeping the ConfigMap up to date. While the servers are unreachable, the last
/// value stays.
pub async fn publish(
    kubernetes: &kube::Client,
    namespace: &str,
    berth: &Client,
    runner: &Runner,
) -> Infallible {
    let (sender, reported) = watch::channel(None);
    let task = runner.task("publish the cluster version");
    let write = task.on(reported.clone()).run(async || {
        let latest = reported.borrow().clone();
        match latest {
            Some(latest) => store(kubernetes, namespace, &latest).await,
            None => Ok(()),
        }
    });
    tokio::select! {
        never = write => never,
        never = poll_servers(berth, runner, sender) => never,
    }
}

/// Runs forever, sending each change of the cluster or its version to `sender`.
async fn poll_servers(
    berth: &Client,
    runner: &Runner,
    sender: watch::Sender<Option<Reported>>,
) -> Infallible {
    let mut task = runner.task("read the cluster version");
    loop {
        let status = task.record(berth.cluster_status(ClusterStatusRequest {}).await);
        // Ignore a server without a leader, because it may belong to a cluster that was replaced.
        let status = status.filter(|status| status.leader_id != 0);
        let is_final = status
            .as_ref()
            .is_some_and(|status| status.cluster_version >= status.highest_version);
        if let Some(status) = status {
            let latest = Some(Reported {
                cluster_id: status.cluster_id,
                version: status.cluster_version,
            });
            if *sender.borrow() != latest {
                sender.send_replace(latest);
            }
        }
        sleep(if is_final {
            INTERVAL
        } else {
            INTERVAL_BEFORE_RISE
        })
        .await;
    }
}

/// Creates the ConfigMap, or updates it if it is outdated.
async fn store(
    kubernetes: &kube::Client,
    namespace: &str,
    reported: &Reported,
) -> Result<(), Failure> {
    let config_maps = Api::<ConfigMap>::namespaced(kubernetes.clone(), namespace);
    let options = PostParams::default();
    if let Some(mut stored) = with_timeout(config_maps.get_opt(CONFIG_MAP)).await? {
        if reported.supersedes(&stored) {
            stored.data = Some(reported.to_data());
            // Remove the administrator's permission to roll back. It was meant for the cluster id
            // and version that the ConfigMap held until now.
            stored.annotations_mut().remove(ALLOW_ROLLBACK);
            with_timeout(config_maps.replace(CONFIG_MAP, &options, &stored)).await?;
        }
        return Ok(());
    }
    let Some(servers) = guard_records::find_servers(kubernetes, namespace).await? else {
        return Ok(());
    };
    let new = ConfigMap {
        metadata: ObjectMeta {
            name: Some(CONFIG_MAP.to_owned()),
            ..ObjectMeta::default()
        },
        data: Some(reported.to_data()),
        ..ConfigMap::default()
    };
    let new = guard_records::renew(new, &servers);
    with_timeout(config_maps.create(&options, &new)).await?;
    Ok(())
}

// === impl Reported ===

impl Reported {
    /// Returns true if this report should replace the ConfigMap `stored`. That is the case if
    /// `stored` has another cluster id, or a lower version.
    ///
    /// A cluster's version never falls. So a report with a lower version comes from a server that
    /// lags behind, and is ignored. A restore can lower the version, but it also gives the cluster
    /// a new id.
    fn supersedes(&self, stored: &ConfigMap) -> bool {
        let value = |key| stored.data.as_ref()?.get(key);
        let version = value(CLUSTER_VERSION).and_then(|text| text.parse::<u32>().ok());
        value(CLUSTER_ID) != Some(&self.cluster_id) || version < Some(self.version)
    }

    fn to_data(&self) -> BTreeMap<String, String> {
        BTreeMap::from([
            (CLUSTER_ID.to_owned(), self.cluster_id.clone()),
            (CLUSTER_VERSION.to_owned(), self.version.to_string()),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::{ConfigMap, Reported};

    /// Promise: a server that lags behind neither lowers the published version nor ends an
    /// override. Controls: a rise and a restore do.
    #[test]
    fn only_a_rise_or_another_cluster_is_published() {
        let report = |cluster_id: &str, version| Reported {
            cluster_id: cluster_id.to_owned(),
            version,
        };
        let stored = ConfigMap {
            data: Some(report("a", 11).to_data()),
            ..ConfigMap::default()
        };
        assert!(!report("a", 10).supersedes(&stored));
        assert!(!report("a", 11).supersedes(&stored));
        assert!(report("a", 12).supersedes(&stored));
        assert!(report("b", 10).supersedes(&stored));
        assert!(report("a", 11).supersedes(&ConfigMap::default()));
    }
}
