//! Waits for conditions, also in asynchronous tests.

use std::time::{Duration, Instant};

pub use berth_testkit_core::polling::{Condition, PATIENCE, pause, wait_for, wait_within};

/// [`wait_for`] without blocking the runtime.
pub async fn eventually<C: Condition>(what: &str, check: impl AsyncFnMut() -> C) -> C::Value {
    match eventually_within(PATIENCE, check).await {
        Ok(value) => value,
        Err(last) => panic!("timed out waiting for: {what}; the last check gave {last}"),
    }
}

/// [`wait_within`] without blocking the runtime.
pub async fn eventually_within<C: Condition>(
    limit: Duration,
    mut check: impl AsyncFnMut() -> C,
) -> Result<C::Value, String> {
    let begun = Instant::now();
    loop {
        let waited = begun.elapsed();
        let result = check().await.into_result();
        if result.is_ok() || waited >= limit {
            return result;
        }
        tokio::time::sleep(pause(waited, begun.elapsed() - waited)).await;
    }
}
