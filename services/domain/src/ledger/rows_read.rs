//! Counts the rows that are read from the ledger's collections, so that a test can tell what a
//! query costs without measuring time.
//!
//! Rows are counted only in debug builds. The count never affects the ledger's state or decisions.

use std::cell::Cell;

thread_local! {
    static ROWS_READ: Cell<u64> = const { Cell::new(0) };
}

/// Returns how many rows and index entries the current thread has read, from any ledger. The result
/// is always 0 in a release build.
pub fn rows_read() -> u64 {
    ROWS_READ.get()
}

/// Adds one row to the current thread's count.
#[inline(always)]
pub(super) fn count_row() {
    #[cfg(debug_assertions)]
    ROWS_READ.set(ROWS_READ.get() + 1);
}
