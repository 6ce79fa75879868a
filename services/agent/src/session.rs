//! The node's session with the servers, and what the agent keeps for the time when they do not answer.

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
use state::{Right, State};
use warm_pool::{List, Offer, WarmPool};

/// A renewal that nobody waits for is sent by then, or is not needed any more.
const RENEWED_WITHIN: Duration = Duration::from_secs(5);
/// So many ADDs can wait for a renewal at once; more wait for room.
const RENEWALS_ASKED_MAX: usize = 64;

/// Each asks `keepalive` for a renewal that begins after now, and is answered when that is confirmed.
pub type RenewalRequests = mpsc::Receiver<oneshot::Sender<()>>;

/// Shared by all tasks that call the servers.
pub struct Session {
    pub identity: Identity,
    /// Keeps one connection to the leader.
    pub client: Client,
    pub state: watch::Sender<State>,
    pub outbox: Outbox,
    pub warm_pool: WarmPool,
    pub boot: BootFile,
    pub ledger: Arc<LedgerFile>,
    /// Counts the reports of the node's pods. Each ends the binds that the agent had not recorded when it began.
    pub reports: AtomicU64,
    renewals: mpsc::Sender<oneshot::Sender<()>>,
}

impl Session {
    /// Reads the files of an earlier run. `Keepalive` then opens the session.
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
            // These addresses were lent to another machine.
            warm_pool.listed(List::default(), |_| false);
        }
        let path = state_dir.join(ledger::FILE);
        let ledger =
            Arc::new(LedgerFile::open(&path, &identity.node, boot.is_copy()).map_err(at(&path))?);
        let (renewals, requests) = mpsc::channel(RENEWALS_ASKED_MAX);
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

    /// As whom the agent may call now.
    pub fn right(&self) -> Right {
        self.state.borrow().right(boot_time_ms())
    }

    /// Waits for an epoch to call with; 0 = the servers know no sessions. None if there is none by the deadline.
    pub async fn epoch_by(&self, deadline: Instant) -> Option<u64> {
        let mut state = self.state.subscribe();
        let open = state.wait_for(|state| state.right(boot_time_ms()) != Right::None);
        let right = timeout_at(deadline, open)
            .await
            .ok()?
            .ok()?
            .right(boot_time_ms());
        epoch(right)
    }

    /// The epoch to call with now; 0 = there is no session.
    pub fn epoch_now(&self) -> u64 {
        epoch(self.right()).unwrap_or(0)
    }

    /// Whether no leader answers this node.
    pub fn is_alone(&self) -> bool {
        self.state.borrow().is_alone()
    }

    /// The warm addresses that an ADD offers to the servers. None without a session: nobody may be there, and a crash loses
    /// what was made ready to be offered.
    pub async fn offer(&'static self) -> Option<Offer<'static>> {
        if self.epoch_now() == 0 {
            return None;
        }
        if self.warm_pool.is_locked() {
            // After a panic nothing is offered.
            let _ = spawn_blocking(move || self.warm_pool.unlock()).await;
        }
        self.warm_pool.offer()
    }

    /// After an ADD has used warm addresses: prepares the next offer, and fetches more if few are left.
    pub fn refill(&'static self) {
        if self.warm_pool.is_locked() {
            spawn_blocking(move || self.warm_pool.unlock());
        }
        if self.warm_pool.is_low() {
            self.renew_soon();
        }
    }

    /// Takes the servers' list of warm addresses; true if some are to be returned. Blocks on the disk.
    pub fn update_warm_pool(&self, pods: &Pods, list: List) -> bool {
        let unreported = self.outbox.addresses();
        let is_used = |address: &str| {
            let is_held = address
                .parse()
                .is_ok_and(|at| pods.attachments().has_address(at));
            is_held || unreported.iter().any(|one| one == address)
        };
        self.warm_pool.listed(list, is_used)
    }

    /// Asks for a renewal now, without waiting for it.
    pub fn renew_soon(&'static self) {
        tokio::spawn(async move { self.renewed_by(Instant::now() + RENEWED_WITHIN).await });
    }

    /// Waits until a renewal that was sent after this call is confirmed. False if none is by the deadline.
    pub async fn renewed_by(&self, deadline: Instant) -> bool {
        let (confirm, confirmed) = oneshot::channel();
        let asked = async { self.renewals.send(confirm).await.is_ok() && confirmed.await.is_ok() };
        timeout_at(deadline, asked).await.unwrap_or(false)
    }
}

fn epoch(right: Right) -> Option<u64> {
    match right {
        Right::Session(epoch) => Some(epoch),
        Right::Shim => Some(0),
        Right::None => None,
    }
}
