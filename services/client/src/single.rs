//! A minimal async runtime for programs that make one call and exit.

use std::future::Future;
use std::io;

/// Runs `work` to completion on the current thread. No other thread is started, unless a host name
/// has to be resolved.
pub fn block_on<F: Future>(work: F) -> io::Result<F::Output> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let output = runtime.block_on(work);
    // Do not wait for blocking tasks, so that an unfinished DNS lookup cannot delay the exit.
    runtime.shutdown_background();
    Ok(output)
}
