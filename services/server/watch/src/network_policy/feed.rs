//! Follows the ledger and the facts while a node watches or has peers, and decides when watchers wake.

use super::addresses::Reload;
use super::hub::Hub;
use super::stale_peers::StalePeers;
use super::{Shared, lock};
use berth_policy::WatcherId;
use berthd_replica::feed::Applied;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::TryRecvError;
use tokio::sync::broadcast::{Receiver, Sender};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

/// A round costs one update per watcher, so the pause after it grows with their number. Changes during the pause coalesce.
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(200);
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(400);
/// An update that an ADD waits for queues behind at most this many others.
const WAKE_AT_ONCE: usize = 32;
/// Each waiting stream costs a look into the facts, under the lock that ADDs take too.
const PAUSE_PER_WAITING: Duration = Duration::from_micros(20);
/// A review visits every node and every stale peer. Addresses cool for longer than the pause after it.
const REVIEW_PAUSE: Duration = Duration::from_millis(200);
const PAUSE_PER_STALE_PEER: Duration = Duration::from_micros(20);
/// During a recovery each node's report needs a reload, which reads all allocations.
const RELOAD_PAUSE: Duration = Duration::from_millis(500);
/// Also bounds how late the feed notices that a recovery no longer holds snapshots back.
const IDLE: Duration = Duration::from_secs(1);

struct Feed<'a> {
    shared: &'a Shared,
    sender: &'a Sender<Applied>,
    applied: Receiver<Applied>,
    needs_reload: bool,
    next_reload: Instant,
    next_round: Instant,
    /// When the waiting streams are looked at again.
    next_admission: Instant,
    next_review: Instant,
    /// Streams that got no snapshot at the last admission wait for their revocations.
    needs_check: bool,
    /// The watchers of this round that have not been woken yet.
    round: Vec<WatcherId>,
}

/// Runs until it is aborted.
pub(super) async fn run(shared: Arc<Shared>, sender: Sender<Applied>) {
    loop {
        while lock(&shared.hub).is_idle() {
            shared.wake.notified().await;
        }
        shared
            .reads
            .facts()
            .start_policy_journal(Arc::clone(&shared.wake));
        let mut feed = Feed {
            shared: &shared,
            sender: &sender,
            applied: sender.subscribe(),
            needs_reload: true,
            next_reload: Instant::now(),
            next_round: Instant::now(),
            next_admission: Instant::now(),
            next_review: Instant::now(),
            needs_check: false,
            round: Vec::new(),
        };
        while !lock(&shared.hub).is_idle() {
            feed.reload().await;
            let next = feed.turn();
            feed.check_held_peers().await;
            feed.wait(next).await;
        }
        shared.reads.facts().stop_policy_journal();
        lock(&shared.hub).forget();
        lock(&shared.reuses).clear();
    }
}

impl Feed<'_> {
    async fn reload(&mut self) {
        if !self.needs_reload || Instant::now() < self.next_reload {
            return;
        }
        // The ledger that is read next has all that came before.
        self.applied = self.sender.subscribe();
        if let Ok(ledger) = self
            .shared
            .reads
            .read_stale(|ledger, _| ledger.clone())
            .await
        {
            let mut hub = lock(&self.shared.hub);
            if hub.load(&ledger, Instant::now()) {
                self.shared.reads.facts().repeat_policy_lists();
            }
            if !hub.stale_peers.has_taken_over() {
                let first_serial = berthd_leader::wall_clock::now_wall_ms() << 20;
                hub.stale_peers
                    .take_over(&ledger, first_serial, Instant::now());
            }
            self.needs_reload = false;
        }
        self.next_reload = Instant::now() + RELOAD_PAUSE;
    }

    async fn check_held_peers(&mut self) {
        let reads = &self.shared.reads;
        if std::mem::take(&mut self.needs_check)
            && let Ok(ledger) = reads.read_stale(|ledger, _| ledger.clone()).await
        {
            lock(&self.shared.hub).check_held_peers(&ledger);
        }
    }

    /// Tells the actors which addresses to hand out last, and warns of those that pods have got all the same.
    fn review(&mut self, hub: &mut Hub, now: Instant) {
        hub.prune();
        if let Some(addresses) = hub.stale_peers.review() {
            self.shared.reads.facts().set_stale_peers(addresses);
        }
        let reuses = hub.reuses(now);
        let mut known = lock(&self.shared.reuses);
        reuses.difference(&known).for_each(|reuse| warn!("{reuse}"));
        *known = reuses;
        self.next_review =
            now + REVIEW_PAUSE + pause(PAUSE_PER_STALE_PEER, hub.stale_peers.entries_len());
    }

    /// Takes in all that has changed, and wakes watchers. Returns when to come again at the latest.
    fn turn(&mut self) -> Instant {
        let (facts, now) = (self.shared.reads.facts(), Instant::now());
        let mut hub = lock(&self.shared.hub);
        match self.shared.reads.role().leads() {
            true => self.needs_reload |= !hub.stale_peers.has_taken_over(),
            // Another leader changes what the nodes have.
            false => hub.stale_peers = StalePeers::default(),
        }
        for _ in 0..self.applied.len() {
            match self.applied.try_recv() {
                Err(TryRecvError::Empty) => break,
                entry => self.follow(&mut hub, entry.ok()),
            }
        }
        // In this order, so that a snapshot is no older than the facts that allowed it.
        let admits = !self.needs_reload && now >= self.next_admission;
        let ready = admits.then(|| hub.ready(now, |node| facts.policy_cluster_of(node)));
        hub.read_ages(facts.policy_ages_ms(), now);
        facts
            .take_policy_changes()
            .into_iter()
            .for_each(|changes| hub.take_facts(changes));
        if let Some(ready) = ready {
            ready
                .into_iter()
                .for_each(|(id, cluster)| hub.attach(id, cluster));
            hub.infer_sets(|node| facts.policy_cluster_of(node));
            self.needs_check = hub.has_unchecked();
            self.next_admission = now + pause(PAUSE_PER_WAITING, hub.waiting_len());
        }
        hub.wake_urgent();
        let mut next = self.pace(&mut hub, now);
        hub.note_removals(now);
        if now >= self.next_review {
            self.review(&mut hub, now);
        }
        if hub.stale_peers.entries_len() > 0 {
            next = next.min(self.next_review);
        }
        match admits && !self.needs_check || self.needs_reload {
            true => next,
            false => next.min(self.next_admission),
        }
    }

    /// None = entries were missed.
    fn follow(&mut self, hub: &mut Hub, entry: Option<Applied>) {
        self.needs_reload = self.needs_reload
            || match entry {
                Some(Applied::Groups(groups)) => {
                    groups
                        .iter()
                        .try_for_each(|one| hub.follow(one, Instant::now()))
                        == Err(Reload)
                }
                Some(Applied::Snapshot) | None => true,
            };
    }

    fn pace(&mut self, hub: &mut Hub, now: Instant) -> Instant {
        if self.round.is_empty() && now >= self.next_round && hub.has_due() {
            self.round = hub.take_due();
            self.next_round =
                Instant::now() + pause(PAUSE_PER_WATCHER, self.round.len()).max(PAUSE_MIN);
        }
        let rest = self.round.len().saturating_sub(WAKE_AT_ONCE);
        self.round.drain(rest..).for_each(|id| hub.wake(id));
        let round = hub.has_due().then_some(self.next_round);
        let reload = self.needs_reload.then_some(self.next_reload);
        round
            .into_iter()
            .chain(reload)
            .fold(now + IDLE, Instant::min)
    }

    async fn wait(&mut self, until: Instant) {
        // The watchers that were just woken run now, even if more changes are waiting.
        yield_now().await;
        if !self.round.is_empty() {
            return;
        }
        tokio::select! {
            entry = self.applied.recv() => self.follow(&mut lock(&self.shared.hub), entry.ok()),
            () = self.shared.wake.notified() => {}
            () = sleep_until(until) => {}
        }
    }
}

fn pause(each: Duration, count: usize) -> Duration {
    (each * u32::try_from(count).unwrap_or(u32::MAX)).min(PAUSE_MAX)
}
