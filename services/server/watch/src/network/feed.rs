//! Follows the changes that this replica applies, and decides when to publish them as a batch for
//! the nodes.

use super::Shared;
use super::backlog::Backlog;
use super::changes::{Reload, Tracker};
use berthd_replica::feed::Applied;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep, sleep_until};

/// The pause after a batch is this time multiplied by the number of watchers, because sending a
/// batch costs one write per watcher.
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(200);
/// The minimum pause after a batch, which limits how often the feed runs under load.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// The maximum pause after a batch. It must stay well below the one second that an agent's ADD
/// waits for its address to appear in the stream.
const PAUSE_MAX: Duration = Duration::from_millis(400);
/// The pause between batches when there are no watchers. It can be longer, because no node is
/// waiting for them.
const PAUSE_UNWATCHED: Duration = Duration::from_millis(50);
/// The minimum time between two snapshots during a recovery, where each node's report causes a new
/// snapshot for all nodes.
const PARTIAL_EVERY: Duration = Duration::from_secs(1);
/// With many watchers, the time between two snapshots during a recovery is this time multiplied by
/// the number of watchers. Sending a snapshot to each of 5,000 nodes takes gigabytes.
const PARTIAL_PAUSE_PER_WATCHER: Duration = Duration::from_millis(4);

/// Converts the applied changes into batches in the backlog. Runs until the task is aborted or the
/// replica stops.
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
        shared
            .backlog_revision
            .send_replace(Some(ledger.revision()));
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
        // Discard the queued changes, because the ledger that is read next already includes them.
        applied = applied.resubscribe();
    }
}

/// Waits for the next applied raft entry, and passes it and all others that are already queued to
/// the tracker. Returns `None` if the replica has stopped.
async fn gather(
    tracker: &mut Tracker,
    applied: &mut Receiver<Applied>,
) -> Option<Result<(), Reload>> {
    for _ in 0..applied.len().max(1) {
        let followed = match applied.recv().await {
            Ok(Applied::Groups(groups)) => {
                groups.iter().try_for_each(|group| tracker.follow(group))
            }
            Ok(Applied::Snapshot) | Err(RecvError::Lagged(_)) => Err(Reload),
            Err(RecvError::Closed) => return None,
        };
        if followed.is_err() {
            return Some(followed);
        }
    }
    Some(Ok(()))
}

/// Publishes the tracker's changes to the watchers as one batch. Returns how long to pause before
/// the next batch.
fn publish(shared: &Shared, tracker: &mut Tracker) -> Duration {
    let revision = tracker.head().revision;
    let changes = tracker.take();
    let is_sent = shared
        .backlog
        .send_if_modified(|backlog| backlog.push(revision, &changes));
    shared.backlog_revision.send_replace(Some(revision));
    match watchers(shared) {
        0 => PAUSE_UNWATCHED,
        watchers if is_sent => (PAUSE_PER_WATCHER * watchers).clamp(PAUSE_MIN, PAUSE_MAX),
        _ => PAUSE_MIN,
    }
}

pub(super) fn watchers(shared: &Shared) -> u32 {
    u32::try_from(shared.backlog.receiver_count()).unwrap_or(u32::MAX)
}
