//! Counts the blocks of history records that queries read from storage, so that a test can tell
//! what a query costs without measuring time.

use std::cell::Cell;

thread_local! {
    static BLOCKS_READ: Cell<u64> = const { Cell::new(0) };
}

/// Returns how many blocks the current thread has read, from any history. A block that came from
/// the cache counts too, so that the result does not depend on earlier queries.
pub fn blocks_read() -> u64 {
    BLOCKS_READ.get()
}

pub(super) fn count_block() {
    BLOCKS_READ.set(BLOCKS_READ.get() + 1);
}
