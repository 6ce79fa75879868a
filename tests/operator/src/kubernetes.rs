//! What a test does in Kubernetes, over the API like anybody else.

use std::any::Any;
use std::path::{Path, PathBuf};

use http::{Method, Request};
use serde_json::{Value, json};

use crate::api_server::ApiServer;
use crate::control_plane::ControlPlane;

/// A cluster to make and delete things in.
pub struct Kubernetes {
    kubeconfig: PathBuf,
    api: Api,
    /// The API server of this test, if it has one of its own: it ends with this.
    _server: Server,
}

type Server = Option<Box<dyn Any + Send + Sync>>;

/// Calls; each on the caller's runtime.
struct Api(Box<dyn Fn(Request<Vec<u8>>) -> Answer + Send + Sync>);

type Answer = futures::future::BoxFuture<'static, Result<Value, String>>;

impl Kubernetes {
    /// The one that the environment names (see the crate); else a new one of our own.
    pub async fn any() -> Self {
        if std::env::var("USE_EXISTING_CLUSTER").is_ok_and(|said| said == "true") {
            let file = std::env::var_os("KUBECONFIG").expect("KUBECONFIG names the cluster");
            return Self::connect(Path::new(&file), None).await;
        }
        if let Some(assets) = std::env::var_os("KUBEBUILDER_ASSETS") {
            let assets = Path::new(&assets);
            let server =
                ControlPlane::start(&assets.join("etcd"), &assets.join("kube-apiserver")).await;
            let kubeconfig = server.kubeconfig().to_owned();
            return Self::connect(&kubeconfig, Some(Box::new(server))).await;
        }
        let server = ApiServer::start().await;
        let kubeconfig = server.kubeconfig().to_owned();
        Self::connect(&kubeconfig, Some(Box::new(server))).await
    }

    pub async fn of(server: &ApiServer) -> Self {
        Self::connect(server.kubeconfig(), None).await
    }

    /// Keeps `server` for as long as the connection.
    pub async fn connect(kubeconfig: &Path, server: Server) -> Self {
        let client = berth_operator::cluster::client(Some(kubeconfig)).await;
        let client = client.expect("a good kubeconfig");
        let call = move |request| -> Answer {
            let client = client.clone();
            Box::pin(async move {
                let answer = client.request::<Value>(request).await;
                answer.map_err(|error| error.to_string())
            })
        };
        Self {
            kubeconfig: kubeconfig.to_owned(),
            api: Api(Box::new(call)),
            _server: server,
        }
    }

    /// The file that says how to reach it.
    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// Makes an object: "/api/v1/nodes".
    pub async fn create(&self, path: &str, object: &Value) -> Value {
        self.call(Method::POST, path, Some(object))
            .await
            .expect("created")
    }

    /// Changes these fields of an object: "/api/v1/nodes/worker-1".
    pub async fn patch(&self, path: &str, patch: &Value) -> Value {
        self.call(Method::PATCH, path, Some(patch))
            .await
            .expect("patched")
    }

    /// Deletes an object at once.
    pub async fn delete(&self, path: &str) {
        let now = json!({"gracePeriodSeconds": 0});
        self.call(Method::DELETE, path, Some(&now))
            .await
            .expect("deleted");
    }

    /// Deletes a pod as people do: it stays until its node has ended it.
    pub async fn end(&self, path: &str) {
        let usual = json!({"gracePeriodSeconds": 30});
        self.call(Method::DELETE, path, Some(&usual))
            .await
            .expect("marked");
    }

    /// One object; None if there is none.
    pub async fn get(&self, path: &str) -> Option<Value> {
        self.call(Method::GET, path, None).await.ok()
    }

    /// All objects: "/api/v1/nodes".
    pub async fn list(&self, path: &str) -> Vec<Value> {
        let (mut items, mut rest) = (Vec::new(), String::new());
        loop {
            let page = self
                .call(Method::GET, &format!("{path}?limit=500{rest}"), None)
                .await;
            let mut page = page.expect("listed");
            if let Value::Array(some) = page["items"].take() {
                items.extend(some);
            }
            match page["metadata"]["continue"].as_str() {
                Some(token) if !token.is_empty() => rest = format!("&continue={token}"),
                _ => return items,
            }
        }
    }

    /// A call that may fail.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, String> {
        let kind = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let body = body.map_or_else(Vec::new, |body| body.to_string().into_bytes());
        let request = Request::builder().method(method).uri(path);
        let request = request.header("content-type", kind).body(body);
        (self.api.0)(request.expect("a good path")).await
    }
}
