//! Decides which Kubernetes events are due to be written. It does no I/O: the caller passes in the
//! current problems and the time.

use std::collections::HashMap;
use std::time::Duration;

/// How often the event of an ongoing problem is repeated. Kubernetes deletes an event an hour after
/// its last change, so the repetition keeps it visible.
const REPEAT_AFTER: Duration = Duration::from_secs(300);
/// The most events to write in one round. With a round every ten seconds, that is one event per
/// second on average. The remaining events are written in later rounds.
const MAX_WRITES_PER_ROUND: usize = 10;

/// An event that this operator has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Written {
    /// The event's repetition count.
    count: i32,
    at: Duration,
    seen_at: Duration,
}

/// Remembers which events were written and when, to limit how often they are repeated. Times are
/// relative to an arbitrary origin.
#[derive(Debug, Default)]
pub struct Due<K> {
    written: HashMap<K, Written>,
}

// === impl Due ===

impl<K: Clone + Eq + std::hash::Hash> Due<K> {
    /// Returns the indexes of the `troubles` whose events should be written now. Each index comes
    /// with the event's previous count, or `None` if this operator has not written the event
    /// recently.
    pub fn select_due(&mut self, troubles: &[K], now: Duration) -> Vec<(usize, Option<i32>)> {
        let mut due = Vec::new();
        for (index, key) in troubles.iter().enumerate() {
            let known = self.written.get_mut(key);
            let previous = known.map(|written| {
                written.seen_at = now;
                *written
            });
            if previous.is_none_or(|previous| now >= previous.at + REPEAT_AFTER)
                && due.len() < MAX_WRITES_PER_ROUND
            {
                due.push((index, previous.map(|previous| previous.count)));
            }
        }
        // Remember an event for a while after its problem disappears, so that an intermittent
        // problem is not reported more often than a lasting one.
        self.written
            .retain(|_, written| now < written.seen_at.max(written.at) + REPEAT_AFTER);
        due
    }

    /// Records that the event was written at `now` with the given count.
    pub fn record_write(&mut self, key: K, count: i32, now: Duration) {
        let at = now;
        let seen_at = now;
        self.written.insert(key, Written { count, at, seen_at });
    }

    /// Forgets an event that no longer exists in Kubernetes, so that the next round creates it
    /// again.
    pub fn forget(&mut self, key: &K) {
        self.written.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Due, MAX_WRITES_PER_ROUND, REPEAT_AFTER};

    const LOOK: Duration = Duration::from_secs(10);

    fn write(due: &mut Due<u32>, troubles: &[u32], now: Duration) -> usize {
        let found = due.select_due(troubles, now);
        for (place, said) in &found {
            due.record_write(troubles[*place], said.unwrap_or(0) + 1, now);
        }
        found.len()
    }

    /// Promise: what goes on is said once, and again every five minutes; also if it comes and goes at every look.
    #[test]
    fn nothing_is_said_too_often() {
        for flaps in [false, true] {
            let mut due = Due::default();
            let looks = (0..61).map(|look| {
                let troubles: &[u32] = if flaps && look % 2 == 1 { &[] } else { &[7] };
                write(&mut due, troubles, LOOK * look)
            });
            assert_eq!(looks.sum::<usize>(), 3, "flaps: {flaps}");
            let count = due.written[&7].count;
            assert_eq!(count, 3);
        }
    }

    /// Promise: a thousand troubles at once are no flood, and all are said in the end.
    #[test]
    fn many_are_said_one_after_the_other() {
        let mut due = Due::default();
        let troubles: Vec<u32> = (0..25).collect();
        let looks: Vec<usize> = (0..4)
            .map(|look| write(&mut due, &troubles, LOOK * look))
            .collect();
        assert_eq!(looks, [MAX_WRITES_PER_ROUND, MAX_WRITES_PER_ROUND, 5, 0]);
        assert!(due.select_due(&[], LOOK * 4 + REPEAT_AFTER).is_empty());
        assert!(due.written.is_empty(), "nothing is kept of what is over");
    }
}
