//! Starts, runs and shuts down the parts of a running replica. A fault in any part stops the whole
//! replica.

use super::bootstrap::{Advertised, OpenedDirectory};
use super::disk::LocalDisk;
use super::listeners::{self, BoundListener};
use super::revocations::Revocations;
use super::signals::Signals;
use super::write_probe::WriteProbe;
use super::{BoundListeners, Error, health, upkeep};
use crate::config::Config;
use crate::metrics::{self, Gauges, Health, LastBackup};
use berth_client::Certificates;
use berth_domain::id::{ClusterId, MemberId};
use berth_proto::v1::disks_server::DisksServer;
use berth_raft::status::Role;
use berth_store::directory::Note;
use berth_telemetry::Registry as MetricRegistry;
use berthd_allocator::cloud::Provision;
use berthd_api::grpc::gateway::Gateway;
use berthd_api::grpc::{Calls, Queries};
use berthd_api::peer::{
    Announcement, Dialer, Links, LocalMember, LocalReplica, Membership, PeerHistories,
    PeerSnapshots, REMIND_EVERY, Registry, Replica, VitalsTable, slow_disk,
};
use berthd_api_admin::AdminService;
use berthd_diagnostics::leader::LeaderFindings;
use berthd_diagnostics::usage::forecaster::Forecaster;
use berthd_leader::engine::{Engine, EngineOptions, Registered};
use berthd_leader::refusals;
use berthd_leader::reservation_expiry;
use berthd_leader::upgrade::Raiser;
use berthd_watch::network::Network;
use berthd_watch::network_policy::NetworkPolicies;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tracing::{debug, info, warn};

/// How long a leader that is shutting down tries to transfer its leadership. After that, it stops
/// anyway, and the other servers elect a leader within about a second.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(4);
/// How long requests in progress may take to finish at shutdown before they are cancelled.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A running replica, with its listeners and background tasks.
pub(super) struct Running {
    engine: Engine,
    queries: Queries,
    network: Network,
    policies: NetworkPolicies,
    last_backup: Option<LastBackup>,
    allows_flows_export: bool,
    local_member: LocalMember,
    replica: Arc<dyn Replica>,
    membership: Arc<Membership>,
    registry: Arc<Registry>,
    note: Note,
    links: Links,
    vitals_table: VitalsTable,
    members_disagree: Arc<Notify>,
    write_probe: WriteProbe,
    dialer: Dialer,
    faults: (mpsc::UnboundedSender<Error>, mpsc::UnboundedReceiver<Error>),
    closing: watch::Sender<bool>,
    /// The tasks that serve the client and metrics listeners. At shutdown, they are given time to
    /// finish their requests.
    listener_tasks: Vec<JoinHandle<()>>,
    /// The task that serves the other replicas. At shutdown, this task is aborted instead of
    /// awaited, because the replicas' streams never end on their own.
    peers: Option<JoinHandle<()>>,
    background_tasks: Vec<JoinHandle<()>>,
}

// === impl Running ===

impl Running {
    /// Starts the replica and its background tasks. The listeners are not served until `open` is
    /// called.
    pub fn start(
        config: &Config,
        begun: OpenedDirectory,
        advertised: Advertised,
        dialer: Dialer,
        cloud: Provision,
    ) -> Result<Self, Error> {
        let OpenedDirectory {
            directory,
            start,
            members,
            leader_list: told,
            client_endpoints,
            local_member,
        } = begun;
        let registry = Arc::new(Registry::new(&members));
        let note = directory.note();
        if told.members.is_empty() {
            save_members(&note, registry.to_saved_json(&local_member.cluster_id));
        }
        registry.set_leader_list(told);
        let links = Links::default();
        let id = || local_member.clone();
        let engine = Engine::start(EngineOptions {
            directory,
            start,
            transport: Box::new(links.transport()),
            snapshots: Box::new(PeerSnapshots::new(id(), dialer.clone(), links.clone())),
            histories: Box::new(PeerHistories::new(id(), dialer.clone(), links.clone())),
            tick: Duration::from_millis(config.tick_ms),
            snapshot_every_entries: config.snapshot_every_entries,
            snapshot_keep_entries: config.snapshot_keep_entries,
            client_endpoints,
            first_version: config.hold.first(),
            cloud: Some(cloud),
            session_times: config.session_times,
            retention: config.retention,
        })?;
        let facts = engine.backend().reads.facts().clone();
        facts.expire_after(config.facts_stale_after_ms);
        facts.set_default_pool(config.default_pool.as_ref());
        facts.set_allow_few_pods(config.allow_few_pods);
        let vitals_table = VitalsTable::default();
        let disagreed = Arc::new(Notify::new());
        let (membership, replica) =
            peer_handlers(&engine, &registry, &local_member, &vitals_table, &disagreed);
        let (network, feed) = Network::start(engine.backend().reads, engine.applied().subscribe())
            .map_err(|source| super::system("thread", source))?;
        let (policies, policy_feed) =
            NetworkPolicies::start(engine.backend().reads, engine.applied())
                .map_err(|source| super::system("thread", source))?;
        let mut running = Self {
            network,
            policies,
            allows_flows_export: config.allow_flows_export,
            last_backup: super::backups::start(config, &local_member.cluster_id, engine.backend())?,
            engine,
            queries: Queries::start().map_err(|source| super::system("thread", source))?,
            local_member,
            replica,
            membership,
            registry,
            write_probe: WriteProbe::new(&note),
            note,
            links,
            vitals_table,
            members_disagree: disagreed,
            dialer,
            faults: mpsc::unbounded_channel(),
            closing: watch::Sender::new(false),
            listener_tasks: Vec::new(),
            peers: None,
            background_tasks: vec![feed, policy_feed],
        };
        running.spawn_background_tasks(config, advertised);
        Ok(running)
    }

    /// Starts the background tasks. Among other things, they keep the connections to other replicas
    /// in step with the membership, promote learners, and announce this server to the leader.
    fn spawn_background_tasks(&mut self, config: &Config, advertised: Advertised) {
        let follow = self.follow_members();
        self.background_tasks.push(tokio::spawn(follow));
        let membership = Arc::clone(&self.membership);
        let min_voters = config.min_voters;
        self.background_tasks.push(tokio::spawn(async move {
            membership.supervise(min_voters).await
        }));
        let vitals_table = self.vitals_table.clone();
        let backend = self.engine.backend();
        let write_probe = self.write_probe.clone();
        self.background_tasks.push(tokio::spawn(async move {
            vitals_table
                .keep_updated(&backend, || write_probe.pending_for())
                .await
        }));
        let watch = slow_disk::watch(self.engine.backend().reads, self.vitals_table.clone());
        self.background_tasks.push(tokio::spawn(watch));
        let raiser = Raiser::new(self.engine.backend(), config.hold);
        self.background_tasks
            .push(tokio::spawn(async move { raiser.supervise().await }));
        self.background_tasks
            .push(tokio::spawn(reservation_expiry::supervise(
                self.engine.backend(),
            )));
        self.background_tasks
            .push(tokio::spawn(self.engine.backend().auditor.run()));
        let old_claims = berthd_leader::old_claims::supervise(self.engine.backend());
        self.background_tasks.push(tokio::spawn(old_claims));
        let named = berthd_leader::named_addresses::supervise(self.engine.backend());
        self.background_tasks.push(tokio::spawn(named));
        let claim_changes = berthd_leader::claim_changes::supervise(self.engine.backend());
        self.background_tasks.push(tokio::spawn(claim_changes));
        self.background_tasks
            .push(tokio::spawn(self.engine.backend().egress.run()));
        let labels = self.engine.backend().registration.watch_labels();
        self.background_tasks.push(tokio::spawn(labels));
        let refusals = self.engine.backend().refusals.clone();
        let note = self.note.with_file_name(refusals::FILE);
        refusals.load(&note);
        self.background_tasks
            .push(tokio::spawn(refusals.keep_saving(note)));
        self.announce(config, advertised);
    }

    /// Starts a task that announces this server and its endpoints to the leader. The task announces
    /// them again whenever this server and another one disagree about the list of members. If the
    /// cluster rejects this server, the replica stops.
    fn announce(&mut self, config: &Config, advertised: Advertised) {
        let announcement = Announcement {
            local_member: self.local_member.clone(),
            name: config.name.to_string(),
            client: advertised.client,
            peer: advertised.peer,
        };
        let membership = Arc::clone(&self.membership);
        let registry = Arc::clone(&self.registry);
        let dialer = self.dialer.clone();
        let disagreed = Arc::clone(&self.members_disagree);
        let faults = self.faults.0.clone();
        self.background_tasks.push(tokio::spawn(async move {
            let membership = &*membership;
            let dialer = &dialer;
            let made = announcement.announce(membership, &registry, dialer).await;
            let refused = match made {
                Ok(()) => {
                    let repeated = announcement.repeat(&disagreed, membership, &registry, dialer);
                    repeated.await
                }
                Err(refused) => refused,
            };
            if faults.send(refused.into()).is_err() {
                debug!("the cluster's refusal came after the end");
            }
        }));
    }

    /// Returns a task that watches the ledger's list of members. On each change, it updates the
    /// member registry and the connections to other replicas. It also tells raft which data
    /// directory each member must use.
    fn follow_members(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut members = self.engine.members();
        let registry = Arc::clone(&self.registry);
        let links = self.links.clone();
        let local_member = self.local_member.clone();
        let replica = Arc::clone(&self.replica);
        let dialer = self.dialer.clone();
        let handle = self.engine.handle();
        let note = self.note.clone();
        async move {
            loop {
                let registered = members.borrow_and_update().clone();
                // Until the first member is registered in the ledger, keep using the members from
                // the configuration.
                if !registered.rows.is_empty() {
                    registry.update(&registered);
                    handle.set_known_stores(registry.stores());
                }
                let addresses = registry.addresses();
                links.update(&local_member, &dialer, &replica, &addresses);
                if !registered.rows.is_empty() {
                    let note = note.clone();
                    let text = registry.to_saved_json(&local_member.cluster_id);
                    let noted = tokio::task::spawn_blocking(move || save_members(&note, text));
                    // `save_members` logs its own errors, so there is nothing to handle here.
                    noted.await.unwrap_or_default();
                }
                tokio::select! {
                    changed = members.changed() => if changed.is_err() {
                        return;
                    },
                    () = registry.wait_for_change() => {}
                }
            }
        }
    }

    /// Starts two tasks. One keeps the summary of the data directory up to date. The other deletes
    /// volumes on this node that belonged to former members.
    pub fn spawn_disk_maintenance(&mut self, disk: &LocalDisk, config: &Config) {
        let reads = self.engine.backend().reads;
        let summary = upkeep::keep_summary(disk.clone(), reads.clone(), config.is_managed());
        let prune = upkeep::prune_volumes(disk.clone(), reads, self.vitals_table.clone());
        self.background_tasks
            .extend([tokio::spawn(summary), tokio::spawn(prune)]);
    }

    /// Starts serving the client, peer and metrics ports.
    pub fn open(
        &mut self,
        bound: BoundListeners,
        client_certificates: Option<Certificates>,
        disk: LocalDisk,
    ) {
        let metrics = MetricRegistry::new();
        let calls = Calls::register(&metrics);
        let own: Vec<_> = [
            ("client", &client_certificates),
            ("peer", &self.dialer.certificates),
        ]
        .into_iter()
        .filter_map(|(listener, files)| Some((listener, files.clone()?)))
        .collect();
        let forecaster = Forecaster::new(self.engine.backend().reads, self.queries.runtime());
        let findings = LeaderFindings::new(self.engine.backend(), self.policies.clone());
        let gauges = Gauges::register(
            &metrics,
            self.links.clone(),
            Health::register(
                &metrics,
                own.clone(),
                self.last_backup.clone(),
                forecaster.clone(),
                findings.clone(),
            ),
        );
        let admin = AdminService::new(
            self.engine.backend(),
            Arc::clone(&self.membership),
            own,
            self.policies.clone(),
            forecaster,
            findings.clone(),
            self.allows_flows_export,
        );
        let gateway = Gateway {
            routes: listeners::services(&self.engine.backend(), admin, &self.policies, findings)
                .add_service(DisksServer::new(disk)),
            calls: calls.clone(),
            open_at: client_certificates
                .is_none()
                .then(|| bound.client.address.ip()),
        };
        let revocations = Arc::new(Revocations(self.engine.revoked()));
        if let Some(certificates) = client_certificates.clone() {
            let watch = self
                .engine
                .backend()
                .registration
                .watch_locked_out(certificates);
            self.background_tasks.push(tokio::spawn(watch));
        }
        let peer_listener = BoundListener {
            listener: bound.peer,
            certificates: self.dialer.certificates.clone(),
            revocations: Arc::clone(&revocations),
            calls: calls.clone(),
        };
        let peers = peer_listener.peers(
            self.local_member.clone(),
            Arc::clone(&self.replica),
            self.closed(),
        );
        self.peers = Some(self.serve(peers));
        let (reporter, health) = tonic_health::server::health_reporter();
        let secure = client_certificates.clone().filter(|_| bound.metrics_secure);
        let clients = BoundListener {
            listener: bound.client,
            certificates: client_certificates,
            revocations: Arc::clone(&revocations),
            calls,
        };
        let clients = self.serve(clients.clients(
            self.engine.backend(),
            listeners::ClientHandlers {
                routes: gateway.routes.clone(),
                queries: self.queries.clone(),
                network: self.network.clone(),
                policies: self.policies.clone(),
            },
            health,
            self.closed(),
        ));
        let follow = health::follow(reporter, self.engine.role(), self.closed());
        self.background_tasks.push(tokio::spawn(follow));
        let role = self.engine.role();
        let write_probe = self.write_probe.clone();
        let stuck_disks = self.engine.backend().stuck_disks;
        let versions = self.engine.backend().reads.versions().clone();
        let member = self.local_member.member;
        let scrapes = metrics::router(metrics, gauges, self.engine.backend(), move || {
            write_probe.start();
            health::why_not_ready(
                &role.borrow(),
                versions.current(),
                stuck_disks.of(member).is_some(),
            )
        });
        let console = berth_console::router(Arc::new(move |request| gateway.session(request)));
        let scrapes = scrapes.merge(self.queries.wrap_console(console));
        let scrapes =
            listeners::serve_metrics(bound.metrics, secure, revocations, scrapes, self.closed());
        let scrapes = self.serve(scrapes);
        self.listener_tasks = vec![clients, scrapes];
    }

    /// Spawns the task that serves a listener. If it fails, the error is reported as a fault, which
    /// stops the replica.
    fn serve<E: Into<Error>>(
        &self,
        listener: impl Future<Output = Result<(), E>> + Send + 'static,
    ) -> JoinHandle<()> {
        let faults = self.faults.0.clone();
        tokio::spawn(async move {
            if let Err(error) = listener.await
                && faults.send(error.into()).is_err()
            {
                debug!("a door fell after the end");
            }
        })
    }

    fn closed(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut closing = self.closing.subscribe();
        async move {
            // Ignore the error, because a dropped sender also means that the server is shutting
            // down.
            drop(closing.wait_for(|closing| *closing).await);
        }
    }

    /// Waits until the server is ready: a leader is serving, and both this replica and the leader
    /// are registered in the ledger. Returns false if a shutdown signal arrives first.
    pub async fn wait_until_ready(&mut self, signals: &mut Signals) -> Result<bool, Error> {
        let known = wait_until_registered(
            self.engine.role(),
            self.engine.members(),
            self.local_member.member,
        );
        let role = self.engine.role();
        tokio::select! {
            () = known => Ok(true),
            never = report_catching_up(role) => match never {},
            () = signals.first() => Ok(false),
            error = fault(&mut self.engine, &mut self.faults.1) => Err(error),
        }
    }

    /// Waits for an unrecoverable fault in the replica or a listener, and returns it.
    pub async fn wait_for_fault(&mut self) -> Error {
        fault(&mut self.engine, &mut self.faults.1).await
    }

    /// Shuts down: transfers the leadership, lets the requests in progress finish, and stops the
    /// replica's threads.
    pub async fn shut_down(self) {
        let leads = self.engine.role().borrow().leads();
        if leads {
            self.hand_over().await;
        }
        self.closing.send_replace(true);
        let drained = timeout(
            DRAIN_TIMEOUT,
            futures::future::join_all(self.listener_tasks),
        )
        .await;
        if drained.is_err() {
            warn!(
                "some requests did not finish in time for the shutdown and were cancelled; no action is needed on this server"
            );
        }
        for task in self.background_tasks.iter().chain(&self.peers) {
            task.abort();
        }
        let note = self.note.with_file_name(refusals::FILE);
        self.engine.backend().refusals.save(&note).await;
        self.engine.shutdown().await;
        info!("stopped");
    }

    async fn hand_over(&self) {
        let backend = self.engine.backend();
        match timeout(TRANSFER_TIMEOUT, backend.reads.transfer_leadership(None)).await {
            Ok(Ok(to)) => info!(%to, "leadership handed over"),
            Ok(Err(reason)) => {
                info!(%reason, "shutting down without transferring leadership to another server; the other servers, if any, elect a leader by themselves")
            }
            Err(_) => warn!(
                "timed out transferring leadership; shutting down anyway, so the other servers will elect a leader"
            ),
        }
    }
}

/// Saves the members' addresses in the data directory for the next start. A failure is only logged,
/// because correctness does not depend on this file.
fn save_members(note: &Note, text: String) {
    if note.read().as_ref() == Some(&text) {
        return;
    }
    if let Err(error) = note.write(&text) {
        warn!(%error, "cannot save the other servers' addresses in the data directory for the next start; the server keeps running, but check whether its disk is full");
    }
}

/// Builds the two components that handle calls from other replicas. The first manages joins and
/// membership changes. The second gives access to the local replica.
fn peer_handlers(
    engine: &Engine,
    registry: &Arc<Registry>,
    local_member: &LocalMember,
    vitals_table: &VitalsTable,
    disagreed: &Arc<Notify>,
) -> (Arc<Membership>, Arc<dyn Replica>) {
    // The engine validated this cluster ID when it started, so this cannot fail.
    let cluster = ClusterId::new(&local_member.cluster_id).expect("checked");
    let backend = engine.backend();
    let handle = engine.handle();
    let membership = Membership::new(
        backend.clone(),
        handle.clone(),
        Arc::clone(registry),
        cluster,
        vitals_table.clone(),
    );
    let membership = Arc::new(membership);
    let replica = LocalReplica {
        handle,
        registry: Arc::clone(registry),
        membership: Arc::clone(&membership),
        backend,
        vitals_table: vitals_table.clone(),
        pacer: Default::default(),
        disagreed: Arc::clone(disagreed),
    };
    (membership, Arc::new(replica))
}

/// Waits until a leader is reachable, and until both the leader and this replica are registered in
/// the ledger. If the replica stops first, this never returns. The caller learns of that as a
/// fault.
async fn wait_until_registered(
    mut role: watch::Receiver<Role>,
    mut members: watch::Receiver<Registered>,
    me: MemberId,
) {
    loop {
        let now = *role.borrow_and_update();
        let rows = members.borrow_and_update().rows.clone();
        let is_known = |id: u64| rows.iter().any(|row| row.id.0 == id);
        let leader = if now.leads() { Some(me.0) } else { now.leader };
        if health::reaches_a_leader(&now) && is_known(me.0) && leader.is_some_and(is_known) {
            return;
        }
        let changed = tokio::select! {
            changed = role.changed() => changed,
            changed = members.changed() => changed,
        };
        if changed.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Logs periodically that the replica is still catching up with the leader. Nothing is logged while
/// there is no leader, because another task already reports that: the one that announces this
/// server.
async fn report_catching_up(role: watch::Receiver<Role>) -> std::convert::Infallible {
    loop {
        tokio::time::sleep(REMIND_EVERY).await;
        let leader = role.borrow().leader;
        if let Some(leader) = leader {
            info!(
                leader,
                "still catching up with the leader; `berthctl member list` shows the progress"
            );
        }
    }
}

/// Waits for the first fault of the replica, a listener or a background task, and returns it.
async fn fault(engine: &mut Engine, faults: &mut mpsc::UnboundedReceiver<Error>) -> Error {
    tokio::select! {
        stopped = engine.stopped() => Error::Stopped(stopped.to_string()),
        Some(error) = faults.recv() => error,
    }
}
