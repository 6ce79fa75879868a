//! Enables a deliberate bug for the current thread only. The simulation uses this.

use super::Planted;
use std::cell::Cell;

thread_local! {
    static SET: Cell<Option<Planted>> = const { Cell::new(None) };
}

/// Enables the given deliberate bug for all servers that run on this thread. `None` disables it
/// again.
pub fn plant(planted: Option<Planted>) {
    SET.set(planted);
}

pub(super) fn has(planted: Planted) -> bool {
    SET.get() == Some(planted)
}
