//! An API server with as much of Kubernetes in it as the operator can tell: LIST in pages, WATCH with bookmarks and 410,
//! conflicts by resourceVersion, merge patches. It knows no kinds: whatever is created under a path is there.

mod answer;
mod faults;
mod identity;
mod path;
mod store;
mod tls;
mod watch;

pub use faults::{Deafness, Fault};
pub use path::Asked;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use berth_testkit::certificates::Authority;
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use faults::Plan;
use store::Store;

/// What a caller must show.
pub(crate) const TOKEN: &str = "a-token-of-a-test";

/// One that runs, until it is dropped.
pub struct ApiServer {
    inner: Arc<Inner>,
    kubeconfig: PathBuf,
    task: JoinHandle<()>,
    _folder: TempDir,
}

struct Inner {
    store: Mutex<Store>,
    /// The newest version, for watches.
    changed: tokio::sync::watch::Sender<u64>,
    plan: Plan,
    asked: Mutex<BTreeSet<Asked>>,
    /// See [`ApiServer::set_list`].
    lists: Mutex<BTreeMap<String, Vec<String>>>,
}

impl ApiServer {
    /// One that never fails.
    pub async fn start() -> Self {
        Self::start_with(Plan::default()).await
    }

    /// One that fails in these ways, the same for the same seed, until [`ApiServer::calm`]. Watches always end early
    /// then, so that there are questions that can fail.
    pub async fn failing(seed: u64, faults: &[Fault]) -> Self {
        Self::start_with(Plan::new(seed, faults)).await
    }

    /// One that makes an operator look deaf: what it would miss if it ignored something is not said at all.
    pub async fn muffled(seed: u64, deafness: Deafness) -> Self {
        Self::start_with(Plan::muffled(seed, deafness)).await
    }

    async fn start_with(plan: Plan) -> Self {
        let folder = TempDir::with_prefix("berth-api-").expect("a temporary folder");
        let files = Authority::new().issue("api-server", folder.path());
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = socket.local_addr().expect("an address");
        let kubeconfig = folder.path().join("kubeconfig");
        let text = kubeconfig_text(&format!("https://{address}"), &files.ca);
        std::fs::write(&kubeconfig, text).expect("the file is written");
        let inner = Arc::new(Inner {
            store: Mutex::default(),
            changed: tokio::sync::watch::Sender::new(0),
            plan,
            asked: Mutex::default(),
            lists: Mutex::default(),
        });
        let router = Router::new()
            .fallback(answer::answer)
            .with_state(Arc::clone(&inner));
        let listener = tls::Listener::new(socket, &files);
        let task = tokio::spawn(async {
            axum::serve(listener, router).await.expect("served");
        });
        Self {
            inner,
            kubeconfig,
            task,
            _folder: folder,
        }
    }

    /// The file that says how to reach it.
    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// The same for the pod of a node's agent, in the namespace `berth`.
    pub fn kubeconfig_of_agent(&self, node: &str) -> PathBuf {
        let text = std::fs::read_to_string(&self.kubeconfig).expect("it was written");
        let path = self.kubeconfig.with_file_name(format!("kubeconfig-{node}"));
        let text = text.replace(TOKEN, &identity::agent_token(node));
        std::fs::write(&path, text).expect("the file is written");
        path
    }

    /// Lists these objects, given as JSON, for a resource that never changes. The store is too slow for a large cluster.
    pub fn set_list(&self, resource: &str, objects: impl Iterator<Item = String>) {
        lock(&self.inner.lists).insert(resource.to_owned(), objects.collect());
    }

    /// Returns the number of stored objects of a resource, such as "ipclaims".
    pub fn count(&self, resource: &str) -> usize {
        lock(&self.inner.store).count(resource)
    }

    /// From now on it does not fail any more.
    pub fn calm(&self) {
        self.inner.plan.calm();
    }

    /// How many times it failed in this way.
    pub fn failures(&self, fault: Fault) -> u64 {
        self.inner.plan.failures(fault)
    }

    /// It answers nobody, and cuts all watches, until this is called with false.
    pub fn down(&self, down: bool) {
        self.inner.plan.down(down);
        self.inner.changed.send_modify(|_| {});
    }

    /// Takes a snapshot, and returns what restores it. As with etcd, versions go back, and no watch is told.
    pub fn snapshot(&self) -> impl FnOnce() {
        let snapshot = lock(&self.inner.store).clone();
        || *lock(&self.inner.store) = snapshot
    }

    /// Everything that was asked of it so far, as RBAC sees it.
    pub fn asked(&self) -> BTreeSet<Asked> {
        lock(&self.inner.asked).clone()
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock()
}

/// JSON is YAML.
pub(crate) fn kubeconfig_text(server: &str, authority: &Path) -> String {
    let cluster = json!({"server": server, "certificate-authority": authority});
    let text = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    });
    text.to_string()
}
