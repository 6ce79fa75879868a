//! The task that keeps the NetworkPolicy models up to date with the ledger and the reported
//! Kubernetes state. It also decides when to wake the nodes' streams.
//!
//! It only works while some node watches its rules, or may still have rules that allow traffic from
//! particular pod addresses.

use super::Shared;
use super::addresses::Reload;
use super::hub::Hub;
use super::stale_peers::StalePeers;
use berth_policy::WatcherId;
use berthd_replica::feed::Applied;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::TryRecvError;
use tokio::sync::broadcast::{Receiver, Sender};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

/// The pause after a round of updates is this time multiplied by the number of watchers, because a
/// round costs one update per watcher. Changes made during the pause are sent together.
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(200);
/// The minimum pause between two rounds of updates.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The upper limit for each of the pauses that grow with the size of the cluster.
const PAUSE_MAX: Duration = Duration::from_millis(400);
/// The maximum number of watchers that are woken at once. An urgent update, such as one that an ADD
/// is waiting for, then queues behind at most this many others.
const WAKE_AT_ONCE: usize = 32;
/// Streams that wait for their first snapshot are checked periodically. The pause between checks is
/// this time multiplied by the number of such streams. Each check looks up the node in the
/// operator's reports, under a lock that ADDs also need.
const PAUSE_PER_WAITING: Duration = Duration::from_micros(20);
/// The minimum pause between two reviews. A review finds the released addresses that some node's
/// rules may still allow, and has to visit every node and every such address. The pause is shorter
/// than the delay before a released address is reused.
const REVIEW_PAUSE: Duration = Duration::from_millis(200);
/// Each released address that some node's rules may still allow adds this much to the pause after a
/// review.
const PAUSE_PER_STALE_PEER: Duration = Duration::from_micros(20);
/// The minimum time between two reloads of the ledger. During a recovery, each node's report
/// triggers a reload, which reads all allocations.
const RELOAD_PAUSE: Duration = Duration::from_millis(500);
/// The longest time that the feed sleeps. Snapshots are withheld for a while during a recovery, and
/// this also limits how late the feed notices that this time is over.
const IDLE: Duration = Duration::from_secs(1);

struct Feed<'a> {
    shared: &'a Shared,
    sender: &'a Sender<Applied>,
    applied: Receiver<Applied>,
    needs_reload: bool,
    next_reload: Instant,
    next_round: Instant,
    /// The time at which the streams that are waiting for a snapshot are next checked.
    next_admission: Instant,
    next_review: Instant,
    /// True if some streams were still waiting for a snapshot at the last check. Their nodes keep
    /// their old rules meanwhile, so the pod addresses in those rules must be compared with the
    /// ledger.
    needs_check: bool,
    /// The watchers in the current round of updates that have not been woken yet.
    round: Vec<WatcherId>,
}

/// Keeps the policy models up to date and wakes the nodes' streams, and idles while no node needs
/// them. Runs until the task is aborted.
pub(super) async fn run(shared: Arc<Shared>, sender: Sender<Applied>) {
    loop {
        while shared.hub.lock().is_idle() {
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
        while !shared.hub.lock().is_idle() {
            feed.reload().await;
            let next = feed.step();
            feed.check_held_peers().await;
            feed.wait(next).await;
        }
        shared.reads.facts().stop_policy_journal();
        shared.hub.lock().forget();
        shared.reuses.lock().clear();
    }
}

impl Feed<'_> {
    async fn reload(&mut self) {
        if !self.needs_reload || Instant::now() < self.next_reload {
            return;
        }
        // Subscribe again to drop the queued changes, because the ledger that is read next already
        // includes them.
        self.applied = self.sender.subscribe();
        if let Ok(ledger) = self
            .shared
            .reads
            .read_stale(|ledger, _| ledger.clone())
            .await
        {
            let mut hub = self.shared.hub.lock();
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
            self.shared.hub.lock().check_held_peers(&ledger);
        }
    }

    /// Finds the released addresses that some node's rules may still allow, as if they belonged to
    /// their old pods. Tells the allocator to assign these addresses last. Logs a warning for each
    /// one that a new pod has got anyway.
    fn review(&mut self, hub: &mut Hub, now: Instant) {
        hub.prune();
        if let Some(addresses) = hub.stale_peers.review() {
            self.shared.reads.facts().set_stale_peers(addresses);
        }
        let reuses = hub.reuses(now);
        let mut known = self.shared.reuses.lock();
        reuses.difference(&known).for_each(|reuse| warn!("{reuse}"));
        *known = reuses;
        self.next_review =
            now + REVIEW_PAUSE + pause(PAUSE_PER_STALE_PEER, hub.stale_peers.entries_len());
    }

    /// Applies all pending changes to the models, and wakes the watchers that have updates. Returns
    /// the latest time at which it must run again.
    fn step(&mut self) -> Instant {
        let facts = self.shared.reads.facts();
        let now = Instant::now();
        let mut hub = self.shared.hub.lock();
        if self.shared.reads.role().leads() {
            self.needs_reload |= !hub.stale_peers.has_taken_over();
        } else {
            // On a follower, forget which addresses the nodes' rules allow, because another leader
            // is now changing those rules.
            hub.stale_peers = StalePeers::default();
        }
        for _ in 0..self.applied.len() {
            match self.applied.try_recv() {
                Err(TryRecvError::Empty) => break,
                entry => self.follow(&mut hub, entry.ok()),
            }
        }
        // Decide which streams can get their first snapshot before applying the operator's changes.
        // A stream becomes ready because of an operator's report, and this order ensures that its
        // snapshot includes that report.
        let admits = !self.needs_reload && now >= self.next_admission;
        let ready = admits.then(|| hub.ready(now, |node| facts.policy_cluster_of(node)));
        hub.read_ages(facts.policy_ages_ms(), now);
        facts
            .take_policy_changes()
            .into_iter()
            .for_each(|changes| hub.apply_changes(changes));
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
        if admits && !self.needs_check || self.needs_reload {
            next
        } else {
            next.min(self.next_admission)
        }
    }

    /// Applies one raft entry's changes to the models. `entry` is `None` if some entries were
    /// missed, which requires a reload of the ledger.
    fn follow(&mut self, hub: &mut Hub, entry: Option<Applied>) {
        self.needs_reload = self.needs_reload
            || match entry {
                Some(Applied::Groups(groups)) => {
                    groups
                        .iter()
                        .try_for_each(|group| hub.follow(group, Instant::now()))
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
        // Yield, so that the watchers that were just woken can run now, even if more changes are
        // waiting.
        yield_now().await;
        if !self.round.is_empty() {
            return;
        }
        tokio::select! {
            entry = self.applied.recv() => self.follow(&mut self.shared.hub.lock(), entry.ok()),
            () = self.shared.wake.notified() => {}
            () = sleep_until(until) => {}
        }
    }
}

fn pause(each: Duration, count: usize) -> Duration {
    (each * u32::try_from(count).unwrap_or(u32::MAX)).min(PAUSE_MAX)
}
