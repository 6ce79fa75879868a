//! Counts the ledger rows and history blocks that are read to answer API requests. A test uses the
//! totals to check that a request's cost does not grow with unrelated data.
//!
//! The ledger and the history keep a read counter for each thread. This module samples those
//! counters before and after each piece of a request's work, and adds up the differences. The
//! server's background work is left out, so the totals do not depend on timing. A release build
//! counts nothing.

use berth_domain::ledger::rows_read;
use berth_store::history::blocks_read;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

static ROWS: AtomicU64 = AtomicU64::new(0);
static BLOCKS: AtomicU64 = AtomicU64::new(0);

tokio::task_local! {
    /// Set while the current task is handling an API request.
    static IN_QUESTION: ();
}

/// Returns how many ledger rows and history blocks all API requests have read so far, as two
/// numbers separated by a space.
pub fn totals() -> String {
    format!("{} {}", ROWS.load(SeqCst), BLOCKS.load(SeqCst))
}

/// Wraps an API request's handler, so that its reads from the ledger and the history are counted.
/// Work that the handler passes to another thread is counted too, if it goes through a [`Meter`].
pub fn count<F: Future>(handler: F) -> impl Future<Output = F::Output> {
    #[cfg(debug_assertions)]
    let handler = {
        let mut handler = Box::pin(handler);
        let measured = std::future::poll_fn(move |context| {
            Meter::of_task().measure(|| handler.as_mut().poll(context))
        });
        IN_QUESTION.scope((), measured)
    };
    handler
}

/// Counts the reads that another thread makes on behalf of a task.
#[derive(Clone, Copy, Debug)]
pub struct Meter {
    is_for_question: bool,
}

impl Meter {
    /// Creates a meter for the current task. It counts nothing unless that task runs inside
    /// [`count`].
    pub fn of_task() -> Self {
        Self {
            is_for_question: cfg!(debug_assertions) && IN_QUESTION.try_with(|()| ()).is_ok(),
        }
    }

    /// Runs `work` on the current thread, and adds its reads to the totals.
    pub fn measure<T>(self, work: impl FnOnce() -> T) -> T {
        let before = self.is_for_question.then(|| (rows_read(), blocks_read()));
        let result = work();
        if let Some((rows, blocks)) = before {
            ROWS.fetch_add(rows_read() - rows, SeqCst);
            BLOCKS.fetch_add(blocks_read() - blocks, SeqCst);
        }
        result
    }
}
