//! Time limits after which a program goes on without an answer.

use std::time::Duration;

/// Below the 30 s that Kubernetes allows a webhook.
const IN_TESTS: Duration = Duration::from_secs(25);

/// The usual limit. A test that needs the answer even on a stalling machine sets `BERTH_TEST_PATIENT`, which only debug builds read.
pub fn fail_open_limit(usual: Duration) -> Duration {
    if cfg!(debug_assertions) && std::env::var_os("BERTH_TEST_PATIENT").is_some() {
        IN_TESTS
    } else {
        usual
    }
}
