//! A small pool of API servers, on which the tests take turns.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use berth_operator_tests::control_plane::ControlPlane;
use berth_operator_tests::kubernetes::Kubernetes;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::reset::{Install, reset};
use crate::world::{Api, newest_release};

/// How many tests run at once. A test often waits for one of the operator's periodic tasks, and
/// another test can work meanwhile. Each further server costs its start and an install.
const TURNS: usize = 2;

/// The reference is weak, so the servers end as soon as no test uses one or waits for one.
static POOL: Mutex<Weak<Pool>> = Mutex::new(Weak::new());

struct Pool {
    turns: Arc<Semaphore>,
    /// The servers that no test uses. They are all of the newest release, because few tests need
    /// another one, and an idle server costs processor time.
    idle: Mutex<Vec<Server>>,
}

struct Server {
    release: PathBuf,
    control_plane: ControlPlane,
    /// The objects that Helm has installed with the usual values, once a test has asked for them.
    install: Option<Install>,
}

/// Keeps the other tests off a server, and returns it to the pool when dropped.
struct Turn {
    server: Option<Server>,
    pool: Arc<Pool>,
    _permit: OwnedSemaphorePermit,
}

/// Returns a server that has only the chart with these values. The caller has it to itself until it
/// drops the result. Helm takes seconds, so it installs the usual values only once on each server.
pub async fn api_server(release: &Path, values: &[&str]) -> Api {
    let pool = pool();
    let permit = Arc::clone(&pool.turns).acquire_owned().await;
    let used = pool.idle.lock().pop_if(|server| server.release == release);
    let is_used = used.is_some();
    let mut server = match used {
        Some(server) => server,
        None => Server {
            release: release.to_owned(),
            control_plane: ControlPlane::start("etcd".as_ref(), release).await,
            install: None,
        },
    };
    let kubeconfig = server.control_plane.kubeconfig().to_owned();
    let mut api = Api {
        kubernetes: Kubernetes::connect(&kubeconfig, None).await,
        folder: TempDir::new().expect("a folder"),
    };
    let install = server.install.as_mut().filter(|_| values.is_empty());
    let is_intact = is_used && reset(&api.kubernetes, install.as_deref()).await;
    match install {
        Some(_) if is_intact => {}
        Some(install) => {
            install.restore(&api.kubernetes).await;
            api.await_definitions().await;
        }
        None => {
            api.helm(values).expect("Kubernetes accepts the chart");
            api.await_definitions().await;
            if values.is_empty() {
                server.install = Some(Install::record(&api.kubernetes).await);
            }
        }
    }
    let turn = Turn {
        server: Some(server),
        pool,
        _permit: permit.expect("it is never closed"),
    };
    api.kubernetes = Kubernetes::connect(&kubeconfig, Some(Box::new(turn))).await;
    api
}

fn pool() -> Arc<Pool> {
    let mut shared = POOL.lock();
    let pool = shared.upgrade().unwrap_or_else(|| {
        Arc::new(Pool {
            turns: Arc::new(Semaphore::new(TURNS)),
            idle: Mutex::default(),
        })
    });
    *shared = Arc::downgrade(&pool);
    pool
}

impl Drop for Turn {
    fn drop(&mut self) {
        // A failed test may leave anything behind, so the next one gets a new server.
        let is_reusable =
            |server: &mut Server| !std::thread::panicking() && server.release == newest_release();
        let server = self.server.take_if(is_reusable);
        self.pool.idle.lock().extend(server);
    }
}
