//! A server for node agents that writes down what it hears and does what a test wants: it gives out addresses in their order, keeps
//! sessions as short as a test has time, and goes away and comes back.

mod services;

use std::collections::{BTreeMap, HashSet};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use berth_proto::v1::allocator_server::AllocatorServer;
use berth_proto::v1::sessions_server::SessionsServer;
use berth_proto::v1::{
    AllocateRequest, CollectRequest, NodeAllocation, OpenSessionRequest, ReleaseRequest,
    RenewSessionRequest,
};
use berth_testkit::polling::wait_for;
use berth_testkit::process::reserve_port;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use services::Services;

/// What one call said, in the order of their coming.
#[derive(Clone, Debug)]
pub enum Heard {
    Open(OpenSessionRequest),
    Renew(RenewSessionRequest),
    Allocate(AllocateRequest),
    Release(ReleaseRequest),
    Collect(CollectRequest),
}

/// How it behaves, and what it has.
#[derive(Clone, Debug)]
pub struct Behaviour {
    /// Of sessions.
    pub ttl_ms: u32,
    /// Of sessions.
    pub fence_after_ms: u32,
    /// "cloud", "manual" or "lease".
    pub fencing: &'static str,
    /// All addresses are static.
    pub is_static: bool,
    /// Pods get an IPv6 address too: fd00:51::x.
    pub dual_stack: bool,
    /// The last byte of the address that is given next: 198.51.100.x.
    pub next: u8,
    /// ADDs are heard and never answered.
    pub holds_adds: bool,
    /// Renewals get an error that does not end the session.
    pub fails_renewals: bool,
    /// The session ends as the next ADD arrives. At any earlier moment, a renewal could tell the agent first.
    pub ends_session_at_add: bool,
    /// The container whose DELs are denied, whoever sends them; "" = none.
    pub denies: &'static str,
}

#[derive(Debug)]
struct RecorderState {
    behaviour: Behaviour,
    heard: Vec<Heard>,
    /// By container.
    held: BTreeMap<String, NodeAllocation>,
    revision: u64,
    /// Of the session that is open.
    epoch: u64,
    /// When the last renewal came.
    renewed_at: Option<Instant>,
    /// Of ADDs.
    traces: Vec<String>,
    /// When networks changed their fencing last, and up to where an agent has said that it followed; revisions.
    changed: u64,
    followed: u64,
}

/// One server on a loopback port of the calling thread's network namespace.
#[derive(Debug)]
pub struct Recorder {
    address: SocketAddr,
    state: Arc<Mutex<RecorderState>>,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

// === impl Behaviour ===

impl Default for Behaviour {
    fn default() -> Self {
        Self {
            ttl_ms: 60_000,
            fence_after_ms: 45_000,
            fencing: "manual",
            is_static: false,
            dual_stack: false,
            next: 7,
            holds_adds: false,
            fails_renewals: false,
            ends_session_at_add: false,
            denies: "",
        }
    }
}

// === impl Recorder ===

impl Recorder {
    /// Serves at once.
    pub fn start(behaviour: Behaviour) -> Self {
        // No other test may get the port while this server is away.
        let port = reserve_port().expect("a port");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a free port");
        let state = RecorderState {
            behaviour,
            heard: Vec::new(),
            held: BTreeMap::new(),
            revision: 0,
            epoch: 1,
            renewed_at: None,
            traces: Vec::new(),
            changed: 0,
            followed: 0,
        };
        let mut recorder = Self {
            address: listener.local_addr().expect("it is bound"),
            state: Arc::new(Mutex::new(state)),
            running: None,
        };
        recorder.serve(listener);
        recorder
    }

    /// "http://127.0.0.1:40123"
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Nobody listens from now on, and no call is answered.
    pub fn go_away(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            thread.join().expect("it ends");
        }
    }

    /// Serves again, with all that it had.
    pub fn come_back(&mut self) {
        let listener = wait_for("the port is free again", || TcpListener::bind(self.address));
        self.serve(listener);
    }

    /// From now on.
    pub fn behave(&self, change: impl FnOnce(&mut Behaviour)) {
        change(&mut self.state().behaviour);
    }

    pub fn heard(&self) -> Vec<Heard> {
        self.state().heard.clone()
    }

    /// The DELs among it, each once: an agent repeats a DEL that is not answered within two seconds.
    pub fn releases(&self) -> Vec<ReleaseRequest> {
        let release = |heard: Heard| match heard {
            Heard::Release(release) => Some(release),
            _ => None,
        };
        let mut seen = HashSet::new();
        let all = self.heard().into_iter().filter_map(release);
        all.filter(|request| seen.insert((request.attachment.clone(), request.invoked_at_ms)))
            .collect()
    }

    /// The `traceparent` of each ADD; empty = it had none.
    pub fn traces(&self) -> Vec<String> {
        self.state().traces.clone()
    }

    pub fn renewals(&self) -> usize {
        let is_renewal = |heard: &&Heard| matches!(heard, Heard::Renew(_));
        self.state().heard.iter().filter(is_renewal).count()
    }

    /// Whether fenced addresses must be silent by now: counted from when the last renewal came, which is later than its sending.
    pub fn fence_has_fired(&self) -> bool {
        self.no_renewal_for(|behaviour| behaviour.fence_after_ms)
    }

    /// Whether the servers may end the session, and give its static addresses to other nodes.
    pub fn session_has_ended(&self) -> bool {
        self.no_renewal_for(|behaviour| behaviour.ttl_ms)
    }

    fn no_renewal_for(&self, time_ms: impl Fn(&Behaviour) -> u32) -> bool {
        let state = self.state();
        let time = Duration::from_millis(time_ms(&state.behaviour).into());
        state.renewed_at.is_some_and(|at| at.elapsed() >= time)
    }

    /// The pods' network gets another fencing.
    pub fn refence(&self, fencing: &'static str) {
        let mut state = self.state();
        state.revision += 1;
        state.changed = state.revision;
        state.behaviour.fencing = fencing;
        for held in state.held.values_mut() {
            fencing.clone_into(&mut held.fencing);
        }
    }

    /// Whether an agent has said that everything is fenced as the networks want it now.
    pub fn is_followed(&self) -> bool {
        let state = self.state();
        state.followed >= state.changed.max(1)
    }

    /// All addresses have gone to other nodes.
    pub fn move_everything(&self) {
        self.state().held.clear();
    }

    fn serve(&mut self, listener: TcpListener) {
        listener.set_nonblocking(true).expect("a socket");
        let services = Services::new(Arc::clone(&self.state));
        let (stop, stopped) = oneshot::channel::<()>();
        let thread = thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("a runtime");
            runtime.block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).expect("a socket");
                let serving = Server::builder()
                    .add_service(AllocatorServer::new(services.clone()))
                    .add_service(SessionsServer::new(services))
                    .serve_with_incoming(TcpIncoming::from(listener));
                tokio::select! {
                    ended = serving => ended.expect("it serves"),
                    _ = stopped => {}
                }
            });
        });
        self.running = Some((stop, thread));
    }

    fn state(&self) -> MutexGuard<'_, RecorderState> {
        self.state.lock()
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.go_away();
    }
}
