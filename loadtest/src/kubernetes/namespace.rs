//! Manages a run's namespace, which contains all objects that the run creates.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use berth_conventions::output::note;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::api::{Api, CONFLICT, FORBIDDEN, Failure, NOT_FOUND, allow, name};
use crate::Error;
use crate::cluster::names;

const NAMESPACES: &str = "/api/v1/namespaces";
pub(super) const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
pub(super) const MANAGER: &str = "berth-loadtest";
/// A namespace annotation that a run keeps changing, to show that it is still active.
/// `berth-loadtest clean` only checks whether the value changes, so the clocks of the two machines
/// do not need to agree.
const HEARTBEAT: &str = "berth-loadtest/heartbeat";
/// How often a run changes its namespace's heartbeat annotation.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(3);
/// How long a namespace's heartbeat must stay unchanged before its run counts as ended.
const ENDED_AFTER: Duration = Duration::from_secs(15);
/// The longest time to wait for a deleted namespace to disappear.
const REMOVED_WITHIN: Duration = Duration::from_secs(300);
/// How often to check whether a deleted namespace is gone.
const POLL_EVERY: Duration = Duration::from_millis(500);

pub(super) struct Namespace {
    api: Api,
    pub(super) name: String,
}

/// Returns the namespaces that load tests have created, each with whether its run is still active.
pub(super) async fn find(api: &Api) -> Result<Vec<(Namespace, bool)>, Error> {
    let list = async || {
        let list = api.list(NAMESPACES, MANAGED_BY, "").await;
        list.map(|list| heartbeats(&list.items))
            .map_err(api.cannot("list the namespaces"))
    };
    let before = list().await?;
    if !before.is_empty() {
        note(&format!(
            "Waiting {} s to see which runs are still going",
            ENDED_AFTER.as_secs()
        ));
        sleep(ENDED_AFTER).await;
    }
    let found = list().await?.into_iter().map(|(name, heartbeat)| {
        let is_in_use = before.get(&name) != Some(&heartbeat);
        (Namespace::new(api, name), is_in_use)
    });
    Ok(found.collect())
}

/// Returns the heartbeat annotation of each namespace that a load test created, keyed by namespace
/// name. Such a namespace must have both the load tester's name prefix and its label.
pub(super) fn heartbeats(namespaces: &[Value]) -> BTreeMap<String, Value> {
    let ours = namespaces.iter().filter(|namespace| {
        names::is_temporary(name(namespace))
            && namespace["metadata"]["labels"][MANAGED_BY] == MANAGER
    });
    ours.map(|namespace| {
        (
            name(namespace).to_owned(),
            namespace["metadata"]["annotations"][HEARTBEAT].clone(),
        )
    })
    .collect()
}

impl Namespace {
    pub(super) fn new(api: &Api, name: String) -> Self {
        Self {
            api: api.with_own_queue(),
            name,
        }
    }

    pub(super) fn path(&self, resource: &str) -> String {
        format!("{NAMESPACES}/{}/{resource}", self.name)
    }

    pub(super) async fn create(&self) -> Result<(), Error> {
        let labels =
            json!({MANAGED_BY: MANAGER, "pod-security.kubernetes.io/enforce": "restricted"});
        let object = json!({"metadata": {"name": self.name, "labels": labels}});
        match self.api.create(NAMESPACES, &object).await {
            Ok(_) => Ok(()),
            Err(failure) if matches!(failure.code, None | Some(CONFLICT | 500..)) => {
                Err(self.left_behind(&failure.message))
            }
            Err(failure) => Err(self.api.cannot("create a namespace")(failure)),
        }
    }

    /// Writes the first heartbeat, and creates the default ServiceAccount. Pods are rejected until
    /// that account exists, and Kubernetes may be slow to create it.
    pub(super) async fn prepare(&self) -> Result<(), Error> {
        self.beat()
            .await
            .map_err(self.api.cannot("annotate the namespace"))?;
        let account = json!({"metadata": {"name": "default"}});
        let created = self
            .api
            .create(&self.path("serviceaccounts"), &account)
            .await;
        allow(CONFLICT, created).map_err(self.api.cannot("create a service account"))
    }

    pub(super) async fn keep_alive(&self) -> Infallible {
        loop {
            sleep(HEARTBEAT_EVERY).await;
            drop(self.beat().await);
        }
    }

    /// Deletes the namespace, and returns once it is gone. Its pods have then released their
    /// addresses.
    pub(super) async fn remove(&self) -> Result<(), Error> {
        note(&format!("Removing the namespace {}", self.name));
        // Delete the pods directly to save time, because the namespace controller waits 5 s before
        // it deletes them.
        drop(self.api.delete_all(&self.path("pods")).await);
        let deadline = Instant::now() + REMOVED_WITHIN;
        loop {
            let reason = match self.api.delete(NAMESPACES, &self.name).await {
                Ok(_) => {
                    "it is still terminating, and `kubectl describe namespace` says why".to_owned()
                }
                Err(failure) => match failure.code {
                    Some(NOT_FOUND) => return Ok(()),
                    Some(FORBIDDEN) => return Err(self.left_behind(&failure.message)),
                    _ => failure.message,
                },
            };
            if Instant::now() > deadline {
                return Err(self.left_behind(&reason));
            }
            sleep(POLL_EVERY).await;
        }
    }

    async fn beat(&self) -> Result<Value, Failure> {
        let patch = json!({"metadata": {"annotations": {HEARTBEAT: berth_client::request_id()}}});
        self.api.patch(NAMESPACES, &self.name, patch).await
    }

    fn left_behind(&self, reason: &str) -> Error {
        Error::Refused(format!(
            "the namespace {} may be left at {}: {reason}; remove it with `berth-loadtest clean --kubernetes`",
            self.name, self.api.cluster
        ))
    }
}
