//! Waits for conditions.

use std::fmt::Debug;
use std::thread;
use std::time::{Duration, Instant};

/// How long a test waits for something that must happen. Only a failing test waits this long, so it allows for a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(120);

const SHORTEST: Duration = Duration::from_millis(20);
const LONGEST: Duration = Duration::from_secs(1);

/// The result of one check: a `bool`, an `Option` or a `Result`.
pub trait Condition {
    type Value;

    /// The value, or why there is none yet.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Condition for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).ok_or_else(|| "false".to_owned())
    }
}

impl<T> Condition for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(|| "nothing".to_owned())
    }
}

impl<T, E: Debug> Condition for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| format!("{error:?}"))
    }
}

/// Checks until the condition holds, and panics after [`PATIENCE`].
#[track_caller]
pub fn wait_for<C: Condition>(what: &str, check: impl FnMut() -> C) -> C::Value {
    match wait_within(PATIENCE, check) {
        Ok(value) => value,
        Err(last) => panic!("timed out waiting for: {what}; the last check gave {last}"),
    }
}

/// Checks until the condition holds. The error is the result of a check that began after the limit.
pub fn wait_within<C: Condition>(
    limit: Duration,
    mut check: impl FnMut() -> C,
) -> Result<C::Value, String> {
    let begun = Instant::now();
    loop {
        let waited = begun.elapsed();
        let result = check().into_result();
        if result.is_ok() || waited >= limit {
            return result;
        }
        thread::sleep(pause(waited, begun.elapsed() - waited));
    }
}

/// The pause before the next check.
///
/// Many checks start a program, and at a fixed rate a long wait would take a whole core from the other tests. So costly checks
/// get rarer as the wait goes on, and cheap ones stay frequent.
pub fn pause(waited: Duration, last_check_took: Duration) -> Duration {
    (last_check_took * 30)
        .min(waited / 2)
        .clamp(SHORTEST, LONGEST)
}

#[cfg(test)]
mod tests {
    use super::{Duration, wait_for, wait_within};

    /// Promise: a wait ends with the first value; one that times out reports the last check (negative control).
    #[test]
    fn a_wait_ends_with_a_value_or_the_last_check() {
        let mut answers = [None, Some(1), Some(2)].into_iter();
        assert_eq!(wait_for("an answer", || answers.next().flatten()), 1);
        let never = wait_within(Duration::from_millis(1), || Err::<(), _>(7));
        assert_eq!(never, Err("7".to_owned()));
    }
}
