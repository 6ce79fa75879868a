//! Handles Ctrl-C, SIGTERM and SIGHUP. The first signal makes the run stop, write its report and
//! clean up. A later Ctrl-C ends the process immediately.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use berth_conventions::output::note;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::Error;

/// The exit status of an interrupted run, which matches what shells report after Ctrl-C.
pub const EXIT_STATUS: u8 = 130;
/// A second Ctrl-C within this time is ignored, because `timeout` and `sudo` can deliver one signal
/// twice.
const REPEAT_WITHIN: Duration = Duration::from_millis(500);

static IS_INSTALLED: AtomicBool = AtomicBool::new(false);
static IS_INTERRUPTED: LazyLock<watch::Sender<bool>> = LazyLock::new(watch::Sender::default);

/// Installs the signal handlers, so that the signals no longer end the process.
///
/// The program uses several tokio runtimes one after another. Signals are handled on a separate
/// thread, so that none is lost while no runtime is active.
pub fn install() -> Result<(), Error> {
    if IS_INSTALLED.swap(true, Ordering::Relaxed) {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let entered = runtime.enter();
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    drop(entered);
    let listen = async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
        IS_INTERRUPTED.send_replace(true);
        let first = Instant::now();
        while interrupt.recv().await.is_some() && first.elapsed() < REPEAT_WITHIN {}
    };
    std::thread::spawn(move || {
        runtime.block_on(listen);
        note(
            "berth-loadtest: stopped before the end of the clean-up; run `berth-loadtest clean`, with --kubernetes for real pods",
        );
        std::process::exit(EXIT_STATUS.into());
    });
    Ok(())
}

/// Waits until a signal has arrived. It never completes unless [`install`] was called.
pub async fn interrupted() {
    drop(IS_INTERRUPTED.subscribe().wait_for(|is| *is).await);
}

pub(crate) fn is_interrupted() -> bool {
    *IS_INTERRUPTED.borrow()
}

/// Runs `work`, but drops it and returns `Error::Interrupted` if a signal arrives first.
pub async fn cancellable<T>(work: impl Future<Output = T>) -> Result<T, Error> {
    tokio::select! {
        biased;
        () = interrupted() => Err(Error::Interrupted),
        outcome = Box::pin(work) => Ok(outcome),
    }
}

/// Runs `work` to completion. If a signal arrives, `work` gets `grace` more time to finish, and is
/// then dropped.
pub(crate) async fn with_grace<T>(
    grace: Duration,
    work: impl Future<Output = T>,
) -> Result<T, Error> {
    let mut work = Box::pin(work);
    match cancellable(&mut work).await {
        Err(error) => tokio::time::timeout(grace, work).await.map_err(|_| error),
        done => done,
    }
}
