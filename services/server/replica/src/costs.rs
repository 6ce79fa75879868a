//! Adds up the ledger rows and history blocks that callers' questions read. A test uses the totals
//! to check that a question's cost does not grow with unrelated data.
//!
//! The ledger and the history count their reads for each thread. This module takes the difference
//! of those counts before and after each piece of a question's work. The server's background work
//! is left out, so the totals do not depend on timing. A release build counts nothing.

use berth_domain::ledger::rows_read;
use berth_store::history::blocks_read;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

static ROWS: AtomicU64 = AtomicU64::new(0);
static BLOCKS: AtomicU64 = AtomicU64::new(0);

tokio::task_local! {
    /// Set while the current task is answering a question.
    static IN_QUESTION: ();
}

/// Returns how many rows and blocks all questions have read so far, as the text "ROWS BLOCKS".
pub fn totals() -> String {
    format!("{} {}", ROWS.load(SeqCst), BLOCKS.load(SeqCst))
}

/// Counts the reads of a call's handler. Work that the handler passes to another thread is counted
/// too, if it goes through a [`Meter`].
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
