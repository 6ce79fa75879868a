//! The parts of a replica that sit on top of raft: the actors, the journal, the raft observer and
//! the backend. The engine runs them with real threads and disks, and the simulator runs the same
//! parts with simulated ones.

use super::observer::RaftObserver;
use super::{Registered, Revoked, Stopped};
use crate::admission::{AdmissionGate, Limiter, REQUESTS_MAX};
use crate::auditor::Auditor;
use crate::backend::Backend;
use crate::cloud::CloudQueries;
use crate::disk::Disk;
use crate::dispatch::Dispatcher;
use crate::egress::EgressController;
use crate::guard::{LedgerGuard, Process};
use crate::reads::{ClientEndpoints, Reads, Sources};
use crate::registration::Registration;
use crate::sessions::NodeSessions;
use berth_actors::{Address, Spawner};
use berth_domain::id::{ClusterId, Endpoint, MemberId, Revision};
use berth_domain::version::ClusterVersion;
use berth_raft::driver::event::Sink;
use berth_raft::status::Role;
use berthd_allocator::capacity::InstanceTypes;
use berthd_allocator::cloud::Provision;
use berthd_allocator::router::{FactsUsable, Mailboxes, NodeGone, Router, Scheduled};
use berthd_allocator::sessions::{self, Sessions};
use berthd_allocator::term::{LedgerReader, SpawnBlocking};
use berthd_facts::Facts;
use berthd_replica::feed::{APPLIED_MAX, Applied};
use berthd_replica::history::{self, Feeder, Progress};
use berthd_replica::journal::{self, Journal, WallClock};
use berthd_replica::machine::{Handle, LedgerMachine};
use berthd_replica::versions::Versions;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::{broadcast, mpsc, watch};

/// The handle of the raft driver, which is set once the driver has started. Requests fail until
/// then.
pub type Raft = Arc<OnceLock<Handle>>;

/// The dependencies that a replica's components get from the real process or from the simulator.
pub struct Environment {
    pub cluster: ClusterId,
    /// A UUID that identifies this run of the process.
    pub boot: [u8; 16],
    /// Starts the actors, and provides the clock that they use.
    pub spawner: Spawner,
    pub wall: WallClock,
    pub aside: SpawnBlocking,
    pub raft: Raft,
    /// Passes the events of applied changes to the history writer.
    pub feeder: Feeder,
    /// Tracks how much of the history has been written durably.
    pub progress: Arc<Progress>,
    /// The members' client endpoints, as far as they are known at startup. They are used until the
    /// members are registered in the ledger.
    pub client_endpoints: BTreeMap<MemberId, Endpoint>,
    /// The channel on which a fault that stops the replica is reported.
    pub faults: mpsc::UnboundedSender<Stopped>,
    pub limits: Limits,
    /// The cluster version that a new cluster starts with, if this replica becomes its first
    /// leader.
    pub first_version: ClusterVersion,
    pub cloud: Option<Provision>,
    pub session_times: sessions::Times,
}

/// The capacities of a replica's queues.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub journal: journal::Limits,
    pub mailboxes: Mailboxes,
    /// The capacity of the router's mailbox. The router forwards each request within a microsecond.
    pub router: usize,
    /// The capacity of the journal's mailbox, where commands wait to be put into a raft entry. The
    /// mailbox does not fill up, because the journal's own limits refuse commands first.
    pub propositions: usize,
    /// ADDs are refused once this many calls are in flight.
    pub requests: usize,
}

pub struct Components {
    pub router: Address<Router>,
    pub journal: Address<Journal>,
    /// This replica's raft role, including the current leader. Its `ready` flag is set once the
    /// leader's actors have started.
    pub role: watch::Receiver<Role>,
    pub members: watch::Receiver<Registered>,
    pub revoked: watch::Receiver<Revoked>,
    /// Broadcasts the changes that this replica applies, for the streams that agents watch.
    pub applied: broadcast::Sender<Applied>,
    facts: Facts,
    sessions: Sessions,
    instance_types: InstanceTypes,
    endpoints: ClientEndpoints,
    progress: Arc<Progress>,
    versions: Versions,
    process: Process,
    requests: usize,
}

// === impl Limits ===

impl Default for Limits {
    fn default() -> Self {
        Self {
            journal: journal::Limits::default(),
            mailboxes: Mailboxes::default(),
            router: 65_536,
            propositions: 65_536,
            requests: REQUESTS_MAX,
        }
    }
}

// === impl Components ===

impl Components {
    /// Starts the actors on the current `LocalSet`. Also returns the empty state machine and the
    /// event sink, which the caller must pass to the raft driver.
    pub fn new(environment: Environment) -> (Self, LedgerMachine, Sink<LedgerMachine>) {
        let Environment {
            spawner,
            raft,
            progress,
            limits,
            ..
        } = environment;
        let facts = Facts::new(Arc::clone(spawner.clock()));
        let sessions = Sessions::new(Arc::clone(spawner.clock()), environment.session_times);
        let instance_types = InstanceTypes::default();
        let journal = Journal::new(
            environment.boot,
            offer(&raft),
            Arc::clone(&environment.wall),
        );
        let journal = spawner.spawn(journal.with_limits(limits.journal), limits.propositions);
        let (announce, role) = watch::channel(Role::default());
        let router = Router::new(
            spawner.clone(),
            journal.clone(),
            facts.clone(),
            sessions.clone(),
            ledger_reader(&raft, environment.aside),
            announce,
        )
        .with_first_version(environment.first_version)
        .with_cloud(environment.cloud, instance_types.clone());
        let router = spawner.spawn(router.with_mailboxes(limits.mailboxes), limits.router);
        let router_for_facts = router.clone();
        facts.on_usable(move |_| router_for_facts.deliver(FactsUsable));
        let router_for_pods = router.clone();
        facts.on_scheduled(move |node| router_for_pods.deliver(Scheduled(node.to_owned())));
        let router_for_nodes = router.clone();
        facts.on_node_gone(move || router_for_nodes.deliver(NodeGone));

        let machine = LedgerMachine::new(environment.cluster, Arc::clone(&progress));
        let versions = machine.versions();
        let endpoints = ClientEndpoints::new(environment.client_endpoints.into());
        let (registered, members) = watch::channel(Registered::default());
        let (revoke, revoked) = watch::channel(Revoked::default());
        let applied = broadcast::Sender::new(APPLIED_MAX);
        let observer = RaftObserver {
            applied: applied.clone(),
            feeder: environment.feeder,
            router: router.clone(),
            restored: machine.restored(),
            revision: Revision::default(),
            members: BTreeMap::new(),
            endpoints: Arc::clone(&endpoints),
            registered,
            revoked: revoke,
            faults: environment.faults,
            is_first: true,
            leads: false,
        };
        let components = Self {
            router,
            journal,
            role,
            members,
            revoked,
            applied,
            facts,
            sessions,
            instance_types,
            endpoints,
            progress,
            versions,
            process: Process {
                boot: environment.boot,
                position: machine.position(),
                wall: environment.wall,
            },
            requests: limits.requests,
        };
        (components, machine, observer.sink())
    }

    /// Builds the `Backend` that the API calls. Call this after the raft driver has started.
    pub fn backend(&self, handle: Handle, history: history::Reader, disk: Disk) -> Backend {
        let reads = Reads(Arc::new(Sources {
            handle,
            role: self.role.clone(),
            endpoints: Arc::clone(&self.endpoints),
            history,
            facts: self.facts.clone(),
            versions: self.versions.clone(),
        }));
        let dispatcher = Dispatcher {
            reads: reads.clone(),
            router: self.router.clone(),
        };
        let cloud = Arc::new(CloudQueries {
            reads: reads.clone(),
            router: self.router.clone(),
            instance_types: self.instance_types.clone(),
            lookups: Default::default(),
        });
        let auditor = Arc::new(Auditor::new(
            dispatcher.clone(),
            self.sessions.times().ttl_ms,
            self.applied.clone(),
        ));
        let admission = Arc::new(AdmissionGate {
            reads: reads.clone(),
            dispatcher,
            auditor: Arc::clone(&auditor),
            sessions: self.sessions.clone(),
            limiter: Limiter::new(self.requests),
            disk: disk.clone(),
            progress: Arc::clone(&self.progress),
            definitions: Default::default(),
            recent_ranges: Default::default(),
            moves: Default::default(),
        });
        let registration = Arc::new(Registration {
            reads: reads.clone(),
            admission: Arc::clone(&admission),
            cloud: Arc::clone(&cloud),
            sessions: self.sessions.clone(),
        });
        let guard = Arc::new(LedgerGuard::new(
            Arc::clone(&admission),
            self.process.clone(),
        ));
        let sessions = Arc::new(NodeSessions {
            reserved: Arc::default(),
            guard: Arc::clone(&guard),
            reads: reads.clone(),
            admission: Arc::clone(&admission),
            registration: Arc::clone(&registration),
            auditor: Arc::clone(&auditor),
            sessions: self.sessions.clone(),
        });
        Backend {
            egress: Arc::new(EgressController::new(Arc::clone(&admission))),
            reads,
            admission,
            guard,
            registration,
            sessions,
            auditor,
            cloud,
            disk,
            stale_backups: Default::default(),
            stuck_disks: Default::default(),
            refusals: Default::default(),
            terway: Default::default(),
        }
    }
}

fn offer(raft: &Raft) -> journal::Offer {
    let raft = Arc::clone(raft);
    Box::new(move |data| {
        raft.get()
            .is_some_and(|handle| handle.propose(data).is_ok())
    })
}

fn ledger_reader(raft: &Raft, aside: SpawnBlocking) -> LedgerReader {
    let raft = Arc::clone(raft);
    LedgerReader::new(aside, move |query| {
        // If the raft thread's queue is full, the query is dropped. The caller notices this because
        // its reply channel closes.
        let taken = raft
            .get()
            .map(|handle| handle.inspect(Box::new(move |machine, _| query(machine))));
        if !matches!(taken, Some(Ok(()))) {
            tracing::debug!("the raft thread has no time to look");
        }
    })
}
