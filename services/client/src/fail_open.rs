//! Some timeouts make a program continue without the response that it was waiting for. This module
//! lets tests extend those timeouts.

use std::time::Duration;

/// The extended timeout for tests. It stays below the 30 s that Kubernetes allows a webhook.
const IN_TESTS: Duration = Duration::from_secs(25);

/// Returns the timeout `usual`, or a much longer one if `BERTH_TEST_PATIENT` is set in a debug
/// build. Tests set that variable so that a slow test machine does not make the program give up on
/// a response.
pub fn fail_open_limit(usual: Duration) -> Duration {
    if cfg!(debug_assertions) && std::env::var_os("BERTH_TEST_PATIENT").is_some() {
        IN_TESTS
    } else {
        usual
    }
}
