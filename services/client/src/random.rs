//! Random numbers for retry jitter and for unique request IDs.

use std::time::Duration;

/// Returns a new random request ID of 32 hex digits, which identifies an administrator's change
/// across retries.
pub fn request_id() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

/// Returns a random duration between half of `duration` and all of it, so that many waiting clients
/// do not retry at the same time.
pub(crate) fn jittered(duration: Duration) -> Duration {
    duration / 2 + (duration / 2).mul_f64(fastrand::f64())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::{jittered, request_id};

    /// Promise: ten thousand ids, of several threads, are ten thousand.
    #[test]
    fn ids_do_not_collide() {
        let make = || (0..2_500).map(|_| request_id()).collect::<Vec<_>>();
        let threads: Vec<_> = (0..4).map(|_| std::thread::spawn(make)).collect();
        let ids = threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap());
        let ids: BTreeSet<_> = ids.collect();
        assert_eq!(ids.len(), 10_000);
        assert!(ids.iter().all(|id| id.len() == 32));
    }

    /// Promise: jitter stays between half and all, and is spread.
    #[test]
    fn jitter_is_bounded_and_spread() {
        let all = Duration::from_millis(1_000);
        let waits: BTreeSet<_> = (0..1_000).map(|_| jittered(all)).collect();
        assert!(waits.iter().all(|wait| *wait >= all / 2 && *wait <= all));
        assert!(waits.len() > 300, "{}", waits.len());
    }
}
