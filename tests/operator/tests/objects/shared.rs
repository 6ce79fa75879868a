//! A pool of API servers for each release of Kubernetes. The tests take turns on them, because
//! emptying a server is cheaper than starting one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use berth_operator_tests::control_plane::ControlPlane;
use berth_operator_tests::kubernetes::Kubernetes;
use tokio::sync::Semaphore;

use crate::reset::reset;

/// The tests wait about half of their time, so a single server would leave the processors idle.
const SERVERS_PER_RELEASE: usize = 2;

/// The references are weak, so a pool's servers end as soon as no test uses one or waits for one.
static POOLS: Mutex<BTreeMap<PathBuf, Weak<Pool>>> = Mutex::new(BTreeMap::new());

struct Pool {
    /// One permit for each server that is unused or not started yet.
    permits: Semaphore,
    unused: Mutex<Vec<ControlPlane>>,
}

/// Keeps the other tests off a server.
struct Turn {
    pool: Arc<Pool>,
    server: Option<ControlPlane>,
}

/// An emptied server, which the caller has to itself until it drops the result.
pub async fn api_server(release: &Path) -> Kubernetes {
    let mut turn = Turn::wait_for(pool(release)).await;
    let is_used = turn.server.is_some();
    if !is_used {
        turn.server = Some(ControlPlane::start("etcd".as_ref(), release).await);
    }
    let server = turn.server.as_ref().expect("started");
    let kubeconfig = server.kubeconfig().to_owned();
    let kubernetes = Kubernetes::connect(&kubeconfig, Some(Box::new(turn))).await;
    if is_used {
        reset(&kubernetes).await;
    }
    kubernetes
}

fn pool(release: &Path) -> Arc<Pool> {
    let mut pools = POOLS.lock().expect("no panic");
    let running = pools.get(release).and_then(Weak::upgrade);
    let pool = running.unwrap_or_else(|| {
        Arc::new(Pool {
            permits: Semaphore::new(SERVERS_PER_RELEASE),
            unused: Mutex::default(),
        })
    });
    pools.insert(release.to_owned(), Arc::downgrade(&pool));
    pool
}

impl Turn {
    async fn wait_for(pool: Arc<Pool>) -> Self {
        pool.permits.acquire().await.expect("open").forget();
        let server = pool.unused.lock().expect("no panic").pop();
        Self { pool, server }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        // A failed test may leave anything behind, so the next one gets a new server.
        if !std::thread::panicking() {
            let mut unused = self.pool.unused.lock().expect("no panic");
            unused.extend(self.server.take());
        }
        self.pool.permits.add_permits(1);
    }
}
