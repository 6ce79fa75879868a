//! How often a test checks a condition that it waits for.

use std::time::Duration;

const SHORTEST: Duration = Duration::from_millis(20);
const LONGEST: Duration = Duration::from_secs(1);

/// The pause before the next check.
///
/// Many checks start a program, and at a fixed rate a long wait would take a whole core from the other tests. So costly checks
/// get rarer as the wait goes on, and cheap ones stay frequent.
pub fn pause(waited: Duration, last_check_took: Duration) -> Duration {
    (last_check_took * 10)
        .min(waited / 4)
        .clamp(SHORTEST, LONGEST)
}
