//! What all parts of the agent share.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::LiveSandbox;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use crate::allocations::{Allocations, Ended, Key};
use crate::boots::Boots;
use crate::clock::boot_time_ms;
use crate::differences::Differences;
use crate::doubted::Doubted;
use crate::fence::Fences;
use crate::lent::{Lent, List, Offer};
use crate::links::Links;
use crate::living::Living;
use crate::metrics::Metrics;
use crate::releases::{Given, Releases};
use crate::sandbox::Sandbox;
use crate::sandboxes::Sandboxes;
use crate::session::{Right, Session};
use crate::underway::Underway;
use crate::vacant::Vacant;

/// A renewal that nobody waits for is sent by then, or is not needed any more.
const RENEWED_WITHIN: Duration = Duration::from_secs(5);

/// The one agent of a node.
pub struct Agent {
    /// Which node this is.
    pub identity: Identity,
    /// The way to the servers: one kept connection to the leader.
    pub client: Client,
    /// As `keeper` last left it.
    pub session: watch::Sender<Session>,
    /// Asks `keeper` for a renewal that begins after now, and for word when it is confirmed.
    pub renewals: mpsc::Sender<oneshot::Sender<()>>,
    /// What the node holds.
    pub allocations: Mutex<Allocations>,
    /// The same over restarts, for a cluster that was restored.
    pub living: Living,
    /// Which boot had a session last.
    pub boots: Boots,
    /// Where they are, over restarts.
    pub sandboxes: Sandboxes,
    /// What really stands there, where that is something else.
    pub differences: Differences,
    /// Of what the servers have bound here, what Kubernetes has no more.
    pub doubted: Doubted,
    /// ADDs that are not answered yet.
    pub underway: Underway,
    /// What the servers have not heard of yet.
    pub releases: Releases,
    /// What it may give to pods while no leader answers.
    pub lent: Lent,
    /// The pods' links that this agent has made.
    pub links: Links,
    /// None where the kernel or nft cannot: "fence=none".
    pub fences: Option<Fences>,
    /// How long the link is asked about an address before its first use.
    pub probe: Option<Duration>,
    /// About which warm ones it was asked already.
    pub vacant: Vacant,
    /// What it says of itself.
    pub metrics: Metrics,
}

/// Which node this is, in which boot.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The name, as registered.
    pub node: String,
    /// What makes it this node: the likeliest first.
    pub identities: Vec<String>,
    /// What tells the machine from others through its reboots; empty = nothing does.
    pub machine: String,
    /// The kernel's.
    pub boot_id: String,
}

// === impl Agent ===

impl Agent {
    /// What the node holds.
    pub fn allocations(&self) -> MutexGuard<'_, Allocations> {
        // Nothing that runs under the lock can leave it half changed.
        self.allocations
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The servers have ended these: nothing is kept open for them any more, whether or not their runtime sends a DEL. Returns when they
    /// are silent, where their network is fenced.
    pub async fn end(self: &Arc<Self>, ended: Ended) {
        if ended.is_empty() {
            return;
        }
        let agent = Arc::clone(self);
        if let Err(panic) = spawn_blocking(move || agent.end_here(&ended)).await {
            warn!(%panic, "what has ended is not silenced at once");
        }
    }

    /// The same, on a thread that may block.
    pub fn end_here(&self, ended: &Ended) {
        self.allocations().end(ended);
        for (key, _) in ended {
            self.living.set(key, None);
            self.write_living(key);
        }
        let kept = |key: &Key| self.allocations().get(key).is_some();
        for (key, _) in ended.iter().filter(|(key, _)| !kept(key)) {
            self.fences.iter().for_each(|fences| fences.forget(key));
        }
    }

    /// Writes down where an ordinary pod's sandbox is, so that after a restart it is still missed when it goes without a DEL. Nobody waits for it.
    pub fn note_sandbox(self: &Arc<Self>, key: Key, sandbox: Sandbox) {
        let agent = Arc::clone(self);
        spawn_blocking(move || {
            let held = || agent.allocations().placed();
            if let Err(reason) = agent.sandboxes.note(&key, &sandbox, held) {
                warn!(container = key.container_id, %reason, "its sandbox cannot be written down");
            }
        });
    }

    /// A sandbox has an address since now, or has none any more. Nobody waits until that is written down.
    pub fn lives(self: &Arc<Self>, key: &Key, live: Option<LiveSandbox>) {
        self.living.set(key, live);
        let (agent, key) = (Arc::clone(self), key.clone());
        spawn_blocking(move || agent.write_living(&key));
    }

    /// A DEL was taken that was invoked then. What was attached later stays.
    pub fn released(self: &Arc<Self>, key: &Key, invoked_at_ms: u64) {
        let held: Vec<String> = {
            let mut allocations = self.allocations();
            let known = allocations.get(key);
            if known.is_some_and(|known| known.invoked_at_ms > invoked_at_ms) {
                return;
            }
            let held = known.iter().flat_map(|known| &known.addresses);
            let held = held.map(ToString::to_string).collect();
            allocations.gone(key);
            held
        };
        self.lives(key, None);
        // A list that is under way may be of before.
        self.lent.touch(held);
        let (agent, key) = (Arc::clone(self), key.clone());
        // Nobody needs to wait for it: the kernel would do it by itself soon.
        spawn_blocking(move || agent.fences.iter().for_each(|fences| fences.forget(&key)));
    }

    fn write_living(&self, key: &Key) {
        if let Err(reason) = self.living.write(key) {
            warn!(container = key.container_id, %reason, "it cannot be written down that this sandbox lives, or does not");
        }
    }

    /// As whom it may call now.
    pub fn right(&self) -> Right {
        self.session.borrow().right(boot_time_ms())
    }

    /// The epoch to call with, as soon as there is one; 0 = as a shim. None if there is none until then.
    pub async fn epoch_by(&self, deadline: Instant) -> Option<u64> {
        let mut session = self.session.subscribe();
        let speaks = session.wait_for(|session| session.right(boot_time_ms()) != Right::None);
        let right = timeout_at(deadline, speaks)
            .await
            .ok()?
            .ok()?
            .right(boot_time_ms());
        epoch(right)
    }

    /// The epoch to call with now; 0 = as a shim, or there is none.
    pub fn epoch_now(&self) -> u64 {
        epoch(self.right()).unwrap_or(0)
    }

    /// Whether no leader answers this node.
    pub fn is_alone(&self) -> bool {
        self.session.borrow().is_alone()
    }

    /// What an ADD that goes to the servers offers them; nothing without a session: perhaps nobody is there, and what is ready to be offered is
    /// lost by a crash.
    pub async fn offer(self: &Arc<Self>) -> Option<Offer<'_>> {
        if self.epoch_now() == 0 {
            return None;
        }
        if self.lent.is_locked() {
            let agent = Arc::clone(self);
            // After a panic nothing is offered.
            let _ = spawn_blocking(move || agent.lent.unlock()).await;
        }
        self.lent.offer()
    }

    /// An ADD has used some of what is lent: the next one need not wait for the disk, and what the servers lend instead is fetched.
    pub fn refill(self: &Arc<Self>) {
        if self.lent.is_locked() {
            let agent = Arc::clone(self);
            spawn_blocking(move || agent.lent.unlock());
        }
        if self.lent.is_low() {
            self.renew_soon();
        }
    }

    /// Has a renewal sent now, for which nobody waits.
    pub fn renew_soon(self: &Arc<Self>) {
        let agent = Arc::clone(self);
        tokio::spawn(async move { agent.renewed_by(Instant::now() + RENEWED_WITHIN).await });
    }

    /// What the servers lend, in an answer of theirs; whether there is something to return. Blocks for as long as the disk does.
    pub fn lent_is_listed(&self, list: List) -> bool {
        let untold = self.releases.all_given();
        let untold: Vec<String> = untold.iter().flat_map(Given::addresses).collect();
        let is_used = |address: &str| {
            let held = address
                .parse()
                .is_ok_and(|at| self.allocations().has_address(at));
            held || untold.iter().any(|one| one == address)
        };
        self.lent.listed(list, is_used)
    }

    /// Until a renewal that was sent after this is confirmed. False if none was until then.
    pub async fn renewed_by(&self, deadline: Instant) -> bool {
        let (confirmed, word) = oneshot::channel();
        let asked = async { self.renewals.send(confirmed).await.is_ok() && word.await.is_ok() };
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
