//! A way to a node's agent on which calls arrive late: the plugin has said what it has to say, and nobody has heard it yet.

use std::io;
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tempfile::TempDir;

use crate::admin::until;

/// Closed until the test opens it; then whoever waits, and whoever comes, is let in.
#[derive(Debug)]
pub struct Late {
    folder: TempDir,
    door: Arc<Door>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Door {
    state: Mutex<LateState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct LateState {
    callers: usize,
    is_open: bool,
    is_over: bool,
}

// === impl Late ===

impl Late {
    /// In front of an agent's socket.
    pub fn before(socket: &Path) -> Self {
        let folder = TempDir::with_prefix("berth-late-").expect("a folder");
        let listener = UnixListener::bind(folder.path().join("agent.sock")).expect("it is new");
        let (door, socket) = (Arc::<Door>::default(), socket.to_owned());
        let shared = Arc::clone(&door);
        let thread = thread::spawn(move || shared.serve(&listener, &socket));
        Self {
            folder,
            door,
            thread: Some(thread),
        }
    }

    /// For a network's configuration.
    pub fn endpoint(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// Until somebody has called: their time is taken, and they wait.
    pub fn has_caller(&self) {
        until("somebody has called", || self.door.state().callers > 0);
    }

    /// What was said arrives now.
    pub fn open(&self) {
        self.door.state().is_open = true;
        self.door.changed.notify_all();
    }

    fn socket(&self) -> PathBuf {
        self.folder.path().join("agent.sock")
    }
}

impl Drop for Late {
    fn drop(&mut self) {
        self.door.state().is_over = true;
        self.door.changed.notify_all();
        // It may wait for a caller: this is the last one.
        let woken = UnixStream::connect(self.socket());
        if let (Ok(_), Some(thread)) = (woken, self.thread.take())
            && thread.join().is_err()
        {
            eprintln!("nobody stood at the door");
        }
    }
}

// === impl Door ===

impl Door {
    fn state(&self) -> MutexGuard<'_, LateState> {
        self.state.lock()
    }

    fn serve(&self, listener: &UnixListener, socket: &Path) {
        for caller in listener.incoming() {
            let mut state = self.state();
            state.callers += 1;
            while !state.is_open && !state.is_over {
                self.changed.wait(&mut state);
            }
            if state.is_over {
                return;
            }
            drop(state);
            let caller = caller.expect("a caller");
            join(
                &caller,
                &UnixStream::connect(socket).expect("the agent runs"),
            );
        }
    }
}

/// Both ways, until both have hung up.
fn join(caller: &UnixStream, agent: &UnixStream) {
    let pass = |from: &UnixStream, to: &UnixStream| {
        let (mut from, mut to) = (from.try_clone()?, to.try_clone()?);
        thread::spawn(move || {
            // Either side may hang up in the middle; the other hears of it.
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Write);
        });
        io::Result::Ok(())
    };
    let passed = pass(caller, agent).and_then(|()| pass(agent, caller));
    passed.expect("the connections are there");
}
