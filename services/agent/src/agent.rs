//! The agent's parts, and the few steps that concern more than one of them.

use std::sync::Arc;

use tokio::task::spawn_blocking;
use tracing::warn;

use crate::cluster::Cluster;
use crate::kernel::Kernel;
use crate::metrics::Metrics;
use crate::pods::Pods;
use crate::pods::attachments::Ended;
use crate::pods::record::Key;
use crate::policy::Policy;
use crate::services::Services;
use crate::session::Session;
use crate::session::warm_pool::List;
use crate::watch::Streams;

/// The one agent of a node.
pub struct Agent {
    pub identity: Identity,
    pub session: Arc<Session>,
    pub pods: Pods,
    pub cluster: Cluster,
    pub policy: Policy,
    pub services: Services,
    pub streams: Streams,
    pub kernel: Kernel,
    pub metrics: Metrics,
}

/// Which node this is, in which boot.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The name, as registered.
    pub node: String,
    /// The identities that the node may be registered with, the likeliest first.
    pub identities: Vec<String>,
    /// Identifies the machine across reboots; empty = nothing does.
    pub machine: String,
    /// The kernel's boot id.
    pub boot_id: String,
    /// Berth serves only secondary networks here.
    pub secondary_only: bool,
}

impl Agent {
    /// The servers have ended these attachments, whether or not their DELs ever come. Returns when their fences are closed.
    pub async fn end(self: &Arc<Self>, ended: Ended) {
        if ended.is_empty() {
            return;
        }
        let agent = Arc::clone(self);
        if let Err(panic) = spawn_blocking(move || agent.end_blocking(&ended)).await {
            warn!(%panic, "cannot block the static addresses of ended pods now; they are blocked when their leases expire. This is a bug \
                in Berth; please report it");
        }
    }

    /// The same, on a thread that may block.
    pub fn end_blocking(&self, ended: &Ended) {
        self.pods.update(|attachments| attachments.end(ended));
        for (key, _) in ended {
            let is_bound_again = self.pods.attachments().get(key).is_some();
            if !is_bound_again {
                self.kernel.close_fence(key);
            }
        }
    }

    /// A DEL that was invoked then has been accepted. A later ADD of the same attachment stays.
    pub fn released(self: &Arc<Self>, key: &Key, invoked_at_ms: u64) {
        let Some(freed) = self.pods.update(|all| all.release(key, invoked_at_ms)) else {
            return;
        };
        // A list of warm addresses that is under way may be older than this DEL.
        self.session
            .warm_pool
            .touch(freed.iter().map(ToString::to_string));
        let (agent, key) = (Arc::clone(self), key.clone());
        // Nobody needs to wait: the fence would soon close by itself.
        spawn_blocking(move || agent.kernel.close_fence(&key));
    }

    /// Takes the servers' list of warm addresses; true if some are to be returned. Blocks on the disk.
    pub fn update_warm_pool(&self, list: List) -> bool {
        let unreported = self.session.outbox.addresses();
        let is_used = |address: &str| {
            let is_held = address
                .parse()
                .is_ok_and(|at| self.pods.attachments().has_address(at));
            is_held || unreported.iter().any(|one| one == address)
        };
        self.session.warm_pool.listed(list, is_used)
    }
}
