//! One API server for each release of Kubernetes. The tests take turns on it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use berth_operator_tests::control_plane::ControlPlane;
use berth_operator_tests::kubernetes::Kubernetes;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::OwnedMutexGuard;

use crate::reset::{Install, reset};
use crate::world::Api;

type Slot = tokio::sync::Mutex<Option<Server>>;

/// The references are weak, so a server ends as soon as no test uses it or waits for it.
static SERVERS: Mutex<BTreeMap<PathBuf, Weak<Slot>>> = Mutex::new(BTreeMap::new());

struct Server {
    control_plane: ControlPlane,
    /// The last test's install of the chart, and the values that it was made with.
    install: Option<Install>,
    values: Vec<String>,
}

/// Keeps the other tests off the server.
struct Turn(OwnedMutexGuard<Option<Server>>);

/// Returns a server that has only the chart with these values. The caller has it to itself until it
/// drops the result. Helm takes seconds, so it runs only if the last test's install does not fit.
pub async fn api_server(release: &Path, values: &[&str]) -> Api {
    let mut turn = Turn(slot(release).lock_owned().await);
    let is_used = turn.0.is_some();
    if !is_used {
        *turn.0 = Some(Server {
            control_plane: ControlPlane::start("etcd".as_ref(), release).await,
            install: None,
            values: Vec::new(),
        });
    }
    let server = turn.0.as_mut().expect("started");
    let kubeconfig = server.control_plane.kubeconfig().to_owned();
    let mut api = Api {
        kubernetes: Kubernetes::connect(&kubeconfig, None).await,
        folder: TempDir::new().expect("a folder"),
    };
    if is_used {
        let install = server.install.take().filter(|_| server.values == values);
        server.install = reset(&api.kubernetes, install).await;
    }
    if server.install.is_none() {
        api.helm(values).expect("Kubernetes accepts the chart");
        api.await_definitions().await;
        server.install = Some(Install::record(&api.kubernetes).await);
        server.values = values.iter().map(ToString::to_string).collect();
    }
    api.kubernetes = Kubernetes::connect(&kubeconfig, Some(Box::new(turn))).await;
    api
}

fn slot(release: &Path) -> Arc<Slot> {
    let mut servers = SERVERS.lock();
    let running = servers.get(release).and_then(Weak::upgrade);
    let slot = running.unwrap_or_default();
    servers.insert(release.to_owned(), Arc::downgrade(&slot));
    slot
}

impl Drop for Turn {
    fn drop(&mut self) {
        // A failed test may leave anything behind, so the next one gets a new server.
        if std::thread::panicking() {
            *self.0 = None;
        }
    }
}
