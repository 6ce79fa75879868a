//! Signal handling. SIGTERM or SIGINT starts a graceful shutdown, and a second one stops the server
//! immediately. SIGHUP reloads the certificate files.

use std::time::Duration;
use std::{io, process, thread};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_stream::Stream;
use tracing::{error, info, warn};

/// How long a graceful shutdown may take. systemd and Kubernetes kill the server after 30 s, and
/// the log would then not say why it did not stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(25);

/// The handlers for SIGTERM and SIGINT.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

/// Installs a handler for SIGHUP, and returns a stream with one item per signal. Until this is
/// called, SIGHUP terminates the process.
pub fn hangups() -> io::Result<impl Stream<Item = ()>> {
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(futures::stream::poll_fn(move |context| {
        hangup.poll_recv(context)
    }))
}

/// Ends the process if it still runs after `SHUTDOWN_TIMEOUT`. A graceful shutdown waits for
/// pending writes, so it never ends on a stuck disk. Exiting is as safe as a crash.
fn exit_after_timeout() {
    thread::sleep(SHUTDOWN_TIMEOUT);
    error!("the shutdown has not finished in time, so the server exits now; check its data disk");
    process::exit(1);
}

// === impl Signals ===

impl Signals {
    /// Installs the handlers for SIGTERM and SIGINT. Must be called inside the Tokio runtime.
    pub fn catch() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for the first SIGTERM or SIGINT, which starts a graceful shutdown.
    pub async fn first(&mut self) {
        let name = self.next().await;
        info!(
            signal = name,
            "shutting down: transferring leadership and finishing requests; send a second signal to stop immediately"
        );
        if let Err(error) = thread::Builder::new().spawn(exit_after_timeout) {
            warn!(%error, "cannot limit the time of the shutdown; if it hangs, send SIGKILL");
        }
    }

    /// Waits for a second SIGTERM or SIGINT, which stops the server immediately.
    pub async fn second(&mut self) {
        let name = self.next().await;
        warn!(
            signal = name,
            "received a second signal; stopping immediately"
        );
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}
