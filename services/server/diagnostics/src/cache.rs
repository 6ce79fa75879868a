//! Caches the result of an expensive computation, so that several readers can share it.

use berthd_replica::failure::Failure;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};

/// A reader that accepts an older result waits this long for a new one, and then gets the previous
/// result. This must be less than the two seconds that a metrics scrape may take.
const WAIT_FOR_NEW_RESULT: Duration = Duration::from_secs(1);
/// A result older than this is never returned. If the computation hangs, metrics scrapes then stop
/// getting data, instead of showing old data forever.
const OUTDATED_AFTER: Duration = Duration::from_secs(120);

pub(crate) struct Cache<T> {
    /// Held during a computation, so that only one runs at a time.
    turn: Arc<Mutex<()>>,
    last: watch::Sender<Option<Entry<T>>>,
}

struct Entry<T> {
    term: u64,
    begun: Instant,
    /// True if this value was computed for a caller that demanded a fresh result (`age_max` was
    /// zero). Otherwise the computation may have reused parts of an older result.
    is_for_fresh_reader: bool,
    value: Arc<T>,
}

impl<T: Send + Sync + 'static> Cache<T> {
    pub fn new() -> Self {
        Self {
            turn: Arc::default(),
            last: watch::Sender::new(None),
        }
    }

    /// Returns a result from this raft term, and runs `compute` if the cached one is older than
    /// `age_max`. If `age_max` is zero, the result comes from a computation that started after this
    /// call, and for a reader whose `age_max` was zero too.
    pub async fn get(
        &self,
        term: u64,
        age_max: Duration,
        compute: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Result<Arc<T>, Failure> {
        let asked = Instant::now();
        let within = |age: Duration| {
            let guard = self.last.borrow();
            let last = guard.as_ref()?;
            let is_recent = last.term == term && last.begun + age > asked;
            let is_usable = is_recent && (last.is_for_fresh_reader || !age.is_zero());
            is_usable.then(|| Arc::clone(&last.value))
        };
        if let Some(value) = within(age_max) {
            return Ok(value);
        }
        let renewed = async {
            let turn = Arc::clone(&self.turn).lock_owned().await;
            if let Some(value) = within(age_max) {
                return Ok(value);
            }
            let last = self.last.clone();
            // Compute in a separate task, so that the result is still cached if this reader stops
            // waiting.
            let task = tokio::spawn(async move {
                let _turn = turn;
                let begun = Instant::now();
                let value = Arc::new(compute.await?);
                last.send_replace(Some(Entry {
                    term,
                    begun,
                    is_for_fresh_reader: age_max.is_zero(),
                    value: Arc::clone(&value),
                }));
                Ok(value)
            });
            task.await.map_err(|error| Failure::Unavailable {
                reason: format!("listing the findings failed: {error}; try again"),
            })?
        };
        match within(OUTDATED_AFTER).filter(|_| !age_max.is_zero()) {
            Some(last) => timeout(WAIT_FOR_NEW_RESULT, renewed)
                .await
                .unwrap_or(Ok(last)),
            None => renewed.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    const HOUR: Duration = Duration::from_secs(3_600);

    /// Promise: readers share a result, even an expired one while the next is late. A fresh reader and a new term do not (the controls).
    #[tokio::test]
    async fn readers_share_a_result_within_its_age_and_term() {
        let cache = Cache::new();
        let get = async |term, age_max, next: u8| {
            *cache
                .get(term, age_max, ready(Ok(next)))
                .await
                .expect("a result")
        };
        assert_eq!(tokio::join!(get(1, HOUR, 1), get(1, HOUR, 2)), (1, 1));
        assert_eq!(get(1, Duration::ZERO, 3).await, 3);
        assert_eq!(get(1, HOUR, 4).await, 3);
        assert_eq!(get(2, HOUR, 5).await, 5);
        // Both readers ask before the first one's computation begins.
        let results = tokio::join!(get(3, HOUR, 6), get(3, Duration::ZERO, 7));
        assert_eq!(results, (6, 7));
        let late = cache.get(3, Duration::from_nanos(1), pending()).await;
        assert_eq!(late, Ok(Arc::new(7)));
    }
}
