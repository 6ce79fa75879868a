//! Tests whether the data disk still completes writes. The raft log of an idle cluster writes
//! nothing, so it would reveal a stuck disk only once a pod needs an address.
//!
//! Only a readiness probe starts a test, so a server that nobody probes makes no extra writes.

use berth_store::directory::Note;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use tracing::warn;

const FILE: &str = "write-probe";
/// The shortest time between two test writes.
const PAUSE: Duration = Duration::from_secs(5);

/// Makes the test writes. Clones share the same state.
#[derive(Clone)]
pub struct WriteProbe {
    note: Note,
    state: Arc<Mutex<State>>,
}

#[derive(Clone, Copy)]
enum State {
    Unused,
    /// A write has been hanging or failing since this time.
    Pending(Instant),
    /// The last write succeeded at this time.
    Written(Instant),
}

impl WriteProbe {
    pub fn new(note: &Note) -> Self {
        Self {
            note: note.with_file_name(FILE),
            state: Arc::new(Mutex::new(State::Unused)),
        }
    }

    /// Starts a test write, unless one is pending or has just succeeded.
    pub fn start(&self) {
        let mut state = self.state();
        match *state {
            State::Pending(_) => return,
            State::Written(at) if at.elapsed() < PAUSE => return,
            State::Unused | State::Written(_) => {}
        }
        // Use a plain thread, because Tokio would wait for a hanging task at shutdown.
        let probe = self.clone();
        if thread::Builder::new().spawn(move || probe.write()).is_ok() {
            *state = State::Pending(Instant::now());
        }
    }

    /// Returns how long the current test write has been pending, or zero if there is none.
    pub fn pending_for(&self) -> Duration {
        match *self.state() {
            State::Pending(since) => since.elapsed(),
            State::Unused | State::Written(_) => Duration::ZERO,
        }
    }

    fn write(&self) {
        while let Err(error) = self.note.write("") {
            warn!(
                error = berth_client::chain(&error),
                "cannot write to the data directory; check whether its disk is full or read-only"
            );
            thread::sleep(PAUSE);
        }
        *self.state() = State::Written(Instant::now());
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}
