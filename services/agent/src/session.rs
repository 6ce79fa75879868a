//! The node's session with the servers, which authorizes the agent to act for the node. Also holds
//! the state that lets the agent keep working while the servers are unreachable.

mod boot;
mod identity;
pub mod ledger;
pub mod outbox;
pub mod state;
pub mod warm_pool;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use berth_client::Client;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use crate::clock::boot_time_ms;
use crate::journal::{FileError, at};
use crate::pods::Pods;
use boot::BootFile;
pub use identity::Identity;
use ledger::LedgerFile;
use outbox::Outbox;
use state::State;
use warm_pool::{List, Offer, WarmPool};

/// How long `renew_soon` keeps waiting for the session renewal that it requested. After this time,
/// the renewal has been sent or is no longer needed.
const RENEWED_WITHIN: Duration = Duration::from_secs(5);
/// The capacity of the queue of renewal requests. Further callers wait until there is room.
const RENEWAL_REQUESTS_MAX: usize = 64;

/// The queue through which tasks ask `keepalive` to renew the session immediately. A request is
/// answered when the servers confirm a renewal that started after the request.
pub type RenewalRequests = mpsc::Receiver<oneshot::Sender<()>>;

/// The node's session with the servers, shared by all tasks that call them.
pub struct Session {
    pub identity: Identity,
    /// The client for the servers, which keeps one connection to the leader.
    pub client: Client,
    pub state: watch::Sender<State>,
    pub outbox: Outbox,
    pub warm_pool: WarmPool,
    pub boot: BootFile,
    pub ledger: Arc<LedgerFile>,
    /// Counts how often the agent has reported its pods to servers that were restored from a
    /// backup.
    ///
    /// The servers end every allocation that such a report omits, including that of an ADD that is
    /// still running. So each ADD checks that this count did not change while it ran.
    pub reports: AtomicU64,
    renewals: mpsc::Sender<oneshot::Sender<()>>,
}

impl Session {
    /// Loads the session's state files from an earlier run. The session itself is opened later, by
    /// `Keepalive`.
    pub fn open(
        state_dir: &Path,
        identity: Identity,
        client: Client,
    ) -> Result<(Self, RenewalRequests), FileError> {
        let boot_id = &identity.boot_id;
        let [releases, lent, boot] = ["releases", "lent", "boot"].map(|name| state_dir.join(name));
        let outbox = Outbox::open(&releases).map_err(at(&releases))?;
        let warm_pool = WarmPool::open(&lent, boot_id, &outbox.addresses()).map_err(at(&lent))?;
        let boot = BootFile::open(&boot, boot_id).map_err(at(&boot))?;
        if boot.is_copy() {
            // The state folder was copied from another machine. Discard the saved warm
            // (pre-allocated) addresses, because the servers lent them to that machine.
            warm_pool.apply_list(List::default(), |_| false);
        }
        let path = state_dir.join(ledger::FILE);
        let ledger =
            Arc::new(LedgerFile::open(&path, &identity.node, boot.is_copy()).map_err(at(&path))?);
        let (renewals, requests) = mpsc::channel(RENEWAL_REQUESTS_MAX);
        let session = Self {
            identity,
            client: client.tracking(ledger.clone()),
            ledger,
            reports: AtomicU64::default(),
            state: watch::Sender::default(),
            outbox,
            warm_pool,
            boot,
            renewals,
        };
        Ok((session, requests))
    }

    /// Returns the epoch of the current session, or `None` if there is no valid session.
    pub fn epoch(&self) -> Option<u64> {
        self.state.borrow().epoch(boot_time_ms())
    }

    /// Returns true if the agent has a valid session.
    pub fn is_open(&self) -> bool {
        self.epoch().is_some()
    }

    /// Waits for a session, and returns its epoch. Returns `None` if the deadline passes first.
    pub async fn epoch_by(&self, deadline: Instant) -> Option<u64> {
        let mut state = self.state.subscribe();
        let open = state.wait_for(|state| state.epoch(boot_time_ms()).is_some());
        let state = timeout_at(deadline, open).await.ok()?.ok()?;
        state.epoch(boot_time_ms())
    }

    /// Returns true if the last attempt to open or renew the session got no response from a leader.
    pub fn is_leader_unreachable(&self) -> bool {
        self.state.borrow().is_leader_unreachable()
    }

    /// Takes a set of warm (pre-allocated) addresses that an ADD can suggest to the leader.
    ///
    /// Returns `None` if the agent has no session, because there may then be no leader. Preparing
    /// addresses for an offer removes them from the disk, so a crash would lose them for nothing.
    pub async fn offer(&'static self) -> Option<Offer<'static>> {
        if !self.is_open() {
            return None;
        }
        if self.warm_pool.is_locked() {
            // If this panics, the ADD simply suggests no address.
            let _ = spawn_blocking(move || self.warm_pool.unlock()).await;
        }
        self.warm_pool.offer()
    }

    /// Makes more warm (pre-allocated) addresses ready for ADDs to suggest to the leader. If few
    /// are left, also requests a new list from the servers. Call this after an ADD has used some.
    pub fn refill(&'static self) {
        if self.warm_pool.is_locked() {
            spawn_blocking(move || self.warm_pool.unlock());
        }
        if self.warm_pool.is_low() {
            self.renew_soon();
        }
    }

    /// Applies the servers' list of warm (pre-allocated) addresses. Returns true if some must be
    /// returned to the servers. Blocks on the disk.
    pub fn update_warm_pool(&self, pods: &Pods, list: List) -> bool {
        let unreported = self.outbox.addresses();
        let is_used = |address: &str| {
            let is_held = address
                .parse()
                .is_ok_and(|at| pods.attachments().has_address(at));
            is_held || unreported.iter().any(|queued| queued == address)
        };
        self.warm_pool.apply_list(list, is_used)
    }

    /// Requests an immediate session renewal, without waiting for it.
    pub fn renew_soon(&'static self) {
        tokio::spawn(async move { self.renewed_by(Instant::now() + RENEWED_WITHIN).await });
    }

    /// Requests a session renewal, and waits until one that was sent after this call is confirmed.
    /// Returns false if the deadline passes first.
    pub async fn renewed_by(&self, deadline: Instant) -> bool {
        let (confirm, confirmed) = oneshot::channel();
        let asked = async { self.renewals.send(confirm).await.is_ok() && confirmed.await.is_ok() };
        timeout_at(deadline, asked).await.unwrap_or(false)
    }
}
