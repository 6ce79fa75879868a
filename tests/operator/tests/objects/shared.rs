//! One API server for each release of Kubernetes. The tests take turns on it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use berth_operator_tests::control_plane::ControlPlane;
use berth_operator_tests::kubernetes::Kubernetes;
use tokio::sync::OwnedMutexGuard;

use crate::reset::reset;

type Slot = tokio::sync::Mutex<Option<ControlPlane>>;

/// The references are weak, so a server ends as soon as no test uses it or waits for it.
static SERVERS: Mutex<BTreeMap<PathBuf, Weak<Slot>>> = Mutex::new(BTreeMap::new());

/// Keeps the other tests off the server.
struct Turn(OwnedMutexGuard<Option<ControlPlane>>);

/// An emptied server, which the caller has to itself until it drops the result.
pub async fn api_server(release: &Path) -> Kubernetes {
    let mut turn = Turn(slot(release).lock_owned().await);
    let is_used = turn.0.is_some();
    if !is_used {
        *turn.0 = Some(ControlPlane::start("etcd".as_ref(), release).await);
    }
    let kubeconfig = turn.0.as_ref().expect("started").kubeconfig().to_owned();
    let kubernetes = Kubernetes::connect(&kubeconfig, Some(Box::new(turn))).await;
    if is_used {
        reset(&kubernetes).await;
    }
    kubernetes
}

fn slot(release: &Path) -> Arc<Slot> {
    let mut servers = SERVERS.lock().expect("no panic");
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
