//! Follows the applied changes, and decides when a batch goes out.

use super::Shared;
use super::backlog::Backlog;
use super::changes::{Reload, Tracker};
use berthd_replica::feed::Applied;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep, sleep_until};

/// A batch costs one write per watcher, so the pause after it grows with their number.
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(200);
/// Under load the feed wakes no more often than this.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// An agent's ADD waits a second for its address to appear in the stream.
const PAUSE_MAX: Duration = Duration::from_millis(400);
/// Without watchers nobody waits for a batch.
const PAUSE_UNWATCHED: Duration = Duration::from_millis(50);
/// Each report during a recovery makes a new snapshot for all nodes, but no more often than this.
const PARTIAL_EVERY: Duration = Duration::from_secs(1);
/// A snapshot for each of 5,000 nodes is gigabytes.
const PARTIAL_PAUSE_PER_WATCHER: Duration = Duration::from_millis(4);

/// Runs until it is aborted, or the replica is gone.
pub(crate) async fn run(shared: Arc<Shared>, mut applied: Receiver<Applied>) {
    loop {
        let Ok(ledger) = shared.reads.read_stale(|ledger, _| ledger.clone()).await else {
            sleep(PAUSE_MAX).await;
            continue;
        };
        let mut tracker = Tracker::new(&ledger);
        shared
            .backlog
            .send_replace(Backlog::new(tracker.head(), &ledger));
        shared.fed.send_replace(Some(ledger.revision()));
        drop(ledger);
        let loaded = Instant::now();
        loop {
            match gather(&mut tracker, &mut applied).await {
                Some(Ok(())) => sleep(publish(&shared, &mut tracker)).await,
                Some(Err(Reload)) => break,
                None => return,
            }
        }
        if tracker.head().is_partial {
            sleep_until(loaded + PARTIAL_EVERY.max(PARTIAL_PAUSE_PER_WATCHER * watchers(&shared)))
                .await;
        }
        // The ledger that is read next has all that waits here.
        applied = applied.resubscribe();
    }
}

/// Waits for an entry, and takes all that wait with it. None if the replica is gone.
async fn gather(
    tracker: &mut Tracker,
    applied: &mut Receiver<Applied>,
) -> Option<Result<(), Reload>> {
    for _ in 0..applied.len().max(1) {
        let followed = match applied.recv().await {
            Ok(Applied::Groups(groups)) => groups.iter().try_for_each(|one| tracker.follow(one)),
            Ok(Applied::Snapshot) | Err(RecvError::Lagged(_)) => Err(Reload),
            Err(RecvError::Closed) => return None,
        };
        if followed.is_err() {
            return Some(followed);
        }
    }
    Some(Ok(()))
}

/// Hands the gathered changes to the watchers. Returns how long the next ones must wait.
fn publish(shared: &Shared, tracker: &mut Tracker) -> Duration {
    let (revision, changes) = (tracker.head().revision, tracker.take());
    let is_sent = shared
        .backlog
        .send_if_modified(|backlog| backlog.push(revision, &changes));
    shared.fed.send_replace(Some(revision));
    match watchers(shared) {
        0 => PAUSE_UNWATCHED,
        watchers if is_sent => (PAUSE_PER_WATCHER * watchers).clamp(PAUSE_MIN, PAUSE_MAX),
        _ => PAUSE_MIN,
    }
}

pub(super) fn watchers(shared: &Shared) -> u32 {
    u32::try_from(shared.backlog.receiver_count()).unwrap_or(u32::MAX)
}
