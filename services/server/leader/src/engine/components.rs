//! The parts of a replica above raft: actors, journal, observer and backend. The engine runs them on threads and disks; the simulator
//! runs the same parts on its own.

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

/// The raft driver. Requests fail until it is set.
pub type Raft = Arc<OnceLock<Handle>>;

/// What the components need from the process, or from the simulation.
pub struct Environment {
    pub cluster: ClusterId,
    /// This process start's uuid.
    pub boot: [u8; 16],
    /// Starts the actors; its clock is theirs.
    pub spawner: Spawner,
    pub wall: WallClock,
    pub aside: SpawnBlocking,
    pub raft: Raft,
    /// Takes event groups.
    pub feeder: Feeder,
    /// How far they are durable.
    pub progress: Arc<Progress>,
    /// Where members listen for clients, as far as is known before the ledger says it.
    pub client_endpoints: BTreeMap<MemberId, Endpoint>,
    /// Told why the replica stopped by itself.
    pub faults: mpsc::UnboundedSender<Stopped>,
    pub limits: Limits,
    /// The version of a new cluster, if this replica is its first leader.
    pub first_version: ClusterVersion,
    pub cloud: Option<Provision>,
    pub session_times: sessions::Times,
}

/// The sizes of queues.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub journal: journal::Limits,
    pub mailboxes: Mailboxes,
    /// Requests on their way through the router: it passes each on within a microsecond.
    pub router: usize,
    /// Commands that no entry has yet; the journal itself refuses earlier.
    pub propositions: usize,
    /// ADDs under way at the gate.
    pub requests: usize,
}

pub struct Components {
    pub router: Address<Router>,
    pub journal: Address<Journal>,
    /// Who leads; `ready` once the leader's actors are there.
    pub role: watch::Receiver<Role>,
    pub members: watch::Receiver<Registered>,
    pub revoked: watch::Receiver<Revoked>,
    /// What is applied, for the nodes' stream.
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
    /// Starts the actors on the current `LocalSet`. Also returns the empty state machine for raft, and the sink for raft's events.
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
            (facts.clone(), sessions.clone()),
            ledger_reader(&raft, environment.aside),
            announce,
        )
        .with_first_version(environment.first_version)
        .with_cloud(environment.cloud, instance_types.clone());
        let router = spawner.spawn(router.with_mailboxes(limits.mailboxes), limits.router);
        let wanted = router.clone();
        facts.on_usable(move |_| wanted.deliver(FactsUsable));
        let told = router.clone();
        facts.on_scheduled(move |node| told.deliver(Scheduled(node.to_owned())));
        let said = router.clone();
        facts.on_node_gone(move || said.deliver(NodeGone));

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

    /// Call it once raft runs.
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
    LedgerReader::new(aside, move |look| {
        // A look that finds no room is dropped, which whoever asked notices.
        let taken = raft
            .get()
            .map(|handle| handle.inspect(Box::new(move |machine, _| look(machine))));
        if !matches!(taken, Some(Ok(()))) {
            tracing::debug!("the raft thread has no time to look");
        }
    })
}
