//! A small client for the Kubernetes API. This is the only file that uses kube. Objects are plain
//! JSON, because the typed API structs take long to compile.

use std::error::Error as StdError;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use futures::StreamExt;
use kube::api::{
    DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams,
};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::core::Request;
use kube::{Client, Config};
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::Error;

/// The timeout of each request to the API server.
const DEADLINE: Duration = Duration::from_secs(30);
/// The most concurrent API requests. Each of them needs its own connection.
const CALLS_IN_FLIGHT: usize = 64;
/// The server-side timeout of each watch. Restarting the watch this often detects a dead
/// connection.
const WATCH_SECONDS: u32 = 30;

pub(super) const FORBIDDEN: u16 = 403;
pub(super) const NOT_FOUND: u16 = 404;
pub(super) const CONFLICT: u16 = 409;

/// Selects a Kubernetes cluster, in the same way as kubectl's `--kubeconfig` and `--context`.
#[derive(Debug)]
pub struct Connection {
    pub kubeconfig: Option<PathBuf>,
    pub context: Option<String>,
}

#[derive(Clone)]
pub(super) struct Api {
    client: Client,
    calls: Rc<Semaphore>,
    /// The API server's URL and the kubeconfig context, for use in messages.
    pub(super) cluster: String,
}

pub(super) struct List {
    pub(super) items: Vec<Value>,
    pub(super) version: String,
}

pub(super) struct Failure {
    /// The HTTP status code, or `None` if the API server did not answer.
    pub(super) code: Option<u16>,
    pub(super) message: String,
}

/// Returns a JSON string's text, or an empty string for any other value.
pub(super) fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Iterates over a JSON array's elements. Any other value yields nothing.
pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub(super) fn name(object: &Value) -> &str {
    string(&object["metadata"]["name"])
}

/// Treats a failure with the HTTP status `code` as a success.
pub(super) fn allow(code: u16, result: Result<Value, Failure>) -> Result<(), Failure> {
    match result {
        Err(failure) if failure.code != Some(code) => Err(failure),
        _ => Ok(()),
    }
}

// === impl Connection ===

impl Connection {
    /// Returns the kubeconfig files to load. Like kubectl, it skips entries of `KUBECONFIG` that do
    /// not exist.
    fn files(&self) -> Vec<PathBuf> {
        if let Some(file) = &self.kubeconfig {
            return vec![file.clone()];
        }
        let mut files: Vec<_> = match std::env::var_os("KUBECONFIG") {
            Some(list) if !list.is_empty() => std::env::split_paths(&list).collect(),
            _ => std::env::home_dir()
                .iter()
                .map(|home| home.join(".kube/config"))
                .collect(),
        };
        files.retain(|file| file.exists());
        files
    }

    /// Loads the client configuration, and returns it with a description of its source for
    /// messages.
    async fn config(&self) -> Result<(Config, String), Box<dyn StdError>> {
        let files = self.files();
        if files.is_empty() && self.context.is_none() {
            let config = Config::incluster().map_err(|_| "there is no kubeconfig")?;
            return Ok((config, "this pod's cluster".to_owned()));
        }
        let mut merged = Kubeconfig::default();
        for file in files {
            merged = merged.merge(Kubeconfig::read_from(file)?)?;
        }
        let context = self
            .context
            .clone()
            .or(merged.current_context.clone())
            .ok_or("the kubeconfig has no current context")?;
        let known: Vec<_> = merged
            .contexts
            .iter()
            .map(|entry| entry.name.as_str())
            .collect();
        if !known.contains(&context.as_str()) {
            return Err(format!(
                "the context {context:?} is not among the kubeconfig's ({})",
                known.join(", ")
            )
            .into());
        }
        let source = format!("context {context}");
        let options = KubeConfigOptions {
            context: Some(context),
            ..Default::default()
        };
        Ok((
            Config::from_custom_kubeconfig(merged, &options).await?,
            source,
        ))
    }
}

// === impl Api ===

impl Api {
    pub(super) async fn connect(connection: &Connection) -> Result<Self, Error> {
        let refused = |error: Box<dyn StdError>| {
            Error::Refused(format!(
                "cannot connect to Kubernetes: {error}; choose a cluster with --kubeconfig and --kube-context"
            ))
        };
        let (config, source) = connection.config().await.map_err(refused)?;
        if config.proxy_url.is_some() {
            let message = "cannot reach Kubernetes through a proxy; unset HTTPS_PROXY, https_proxy and the kubeconfig's proxy-url, or run this in a pod";
            return Err(Error::Refused(message.into()));
        }
        Ok(Self {
            cluster: format!("{} ({source})", config.cluster_url),
            client: Client::try_from(config).map_err(|error| refused(error.into()))?,
            calls: Rc::new(Semaphore::new(CALLS_IN_FLIGHT)),
        })
    }

    /// Returns a client with a separate limit on concurrent calls. Its calls therefore never have
    /// to wait for calls made through `self`.
    pub(super) fn with_own_queue(&self) -> Self {
        Self {
            calls: Rc::new(Semaphore::new(CALLS_IN_FLIGHT)),
            ..self.clone()
        }
    }

    pub(super) fn cannot(&self, what: &str) -> impl Fn(Failure) -> Error {
        move |failure| {
            Error::Refused(format!(
                "cannot {what} at {}: {}; check that kubectl can do so with the same settings",
                self.cluster, failure.message
            ))
        }
    }

    pub(super) async fn get(&self, path: &str, name: &str) -> Result<Value, Failure> {
        self.send(Request::new(path).get(name, &GetParams::default())?)
            .await
    }

    /// Lists the objects at `path` that match the label and field selectors. Either selector may be
    /// empty.
    pub(super) async fn list(
        &self,
        path: &str,
        labels: &str,
        fields: &str,
    ) -> Result<List, Failure> {
        let selectors = ListParams::default().labels(labels).fields(fields);
        let list = self.send(Request::new(path).list(&selectors)?).await?;
        Ok(List {
            items: items(&list["items"]).cloned().collect(),
            version: string(&list["metadata"]["resourceVersion"]).to_owned(),
        })
    }

    pub(super) async fn create(&self, path: &str, object: &Value) -> Result<Value, Failure> {
        self.send(Request::new(path).create(&PostParams::default(), object.to_string().into())?)
            .await
    }

    pub(super) async fn create_dry_run(
        &self,
        path: &str,
        object: &Value,
    ) -> Result<Value, Failure> {
        let dry_run = PostParams {
            dry_run: true,
            ..Default::default()
        };
        self.send(Request::new(path).create(&dry_run, object.to_string().into())?)
            .await
    }

    pub(super) async fn patch(
        &self,
        path: &str,
        name: &str,
        patch: Value,
    ) -> Result<Value, Failure> {
        self.send(Request::new(path).patch(name, &PatchParams::default(), &Patch::Merge(patch))?)
            .await
    }

    pub(super) async fn delete(&self, path: &str, name: &str) -> Result<Value, Failure> {
        self.send(Request::new(path).delete(name, &DeleteParams::default())?)
            .await
    }

    pub(super) async fn delete_all(&self, path: &str) -> Result<Value, Failure> {
        self.send(
            Request::new(path)
                .delete_collection(&DeleteParams::default(), &ListParams::default())?,
        )
        .await
    }

    /// Watches the objects at `path` from `version`, and calls `changed` with each changed object
    /// and whether it was deleted. Returns the resource version from which to continue.
    pub(super) async fn watch(
        &self,
        path: &str,
        mut version: String,
        changed: impl Fn(&Value, bool),
    ) -> Result<String, Failure> {
        let request =
            Request::new(path).watch(&WatchParams::default().timeout(WATCH_SECONDS), &version)?;
        let watching = async {
            let mut events = std::pin::pin!(self.client.request_events::<Value>(request).await?);
            while let Some(event) = events.next().await {
                let (object, is_deleted) = match event? {
                    WatchEvent::Added(object) | WatchEvent::Modified(object) => (object, false),
                    WatchEvent::Deleted(object) => (object, true),
                    WatchEvent::Bookmark(bookmark) => {
                        version = bookmark.metadata.resource_version;
                        continue;
                    }
                    WatchEvent::Error(status) => return Err(kube::Error::Api(status)),
                };
                changed(&object, is_deleted);
                version = string(&object["metadata"]["resourceVersion"]).to_owned();
            }
            Ok(version)
        };
        Ok(timeout(
            Duration::from_secs(WATCH_SECONDS.into()) + DEADLINE,
            watching,
        )
        .await??)
    }

    async fn send(&self, request: http::Request<Vec<u8>>) -> Result<Value, Failure> {
        let _permit = self.calls.acquire().await?;
        Ok(timeout(DEADLINE, self.client.request(request)).await??)
    }
}

// === impl Failure ===

impl<E: StdError + 'static> From<E> for Failure {
    fn from(error: E) -> Self {
        let mut cause: &(dyn StdError + 'static) = &error;
        if let Some(kube::Error::Api(status)) = cause.downcast_ref() {
            return Self {
                code: Some(status.code),
                message: status.message.clone(),
            };
        }
        // Report only the innermost error, because the outer ones just name the layers of the HTTP
        // client.
        while let Some(source) = cause.source() {
            cause = source;
        }
        Self {
            code: None,
            message: cause.to_string(),
        }
    }
}
