//! Read access to this replica's ledger, its history, the Kubernetes state that the operator
//! reports, and the current leader.

use berth_domain::Ledger;
use berth_domain::command::FactsVersion;
use berth_domain::id::{ClusterName, Endpoint, MemberId, Namespace, PodName};
use berth_domain::row::Allocation;
use berth_raft::replica::output::{ReadRefused, TransferRefused};
use berth_raft::status::Role;
use berthd_facts::{Facts, Lookup};
use berthd_replica::costs::Meter;
use berthd_replica::failure::Failure;
use berthd_replica::machine::{Handle, LedgerMachine, ReplicaStatus};
use berthd_replica::planted::{self, Planted};
use berthd_replica::versions::Versions;
use berthd_replica::{backup, history};
use parking_lot::RwLock;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::{oneshot, watch};
use tokio::task::spawn_blocking;

/// How long a caller should wait before retrying when the replica's request queue was full.
const RETRY_AFTER_MS: u64 = 50;

/// Maps each cluster member to the endpoint on which it accepts client connections.
pub(crate) type ClientEndpoints = Arc<RwLock<BTreeMap<MemberId, Endpoint>>>;

/// A query's result with its type erased, so that the channel code is compiled once instead of once
/// for each query.
type Erased = Box<dyn Any + Send>;
type Query = Box<dyn FnOnce(&LedgerMachine) -> Erased + Send>;
type StaleQuery = Box<dyn FnOnce(&LedgerMachine, &ReplicaStatus) -> Erased + Send>;

/// A handle for reading this replica's state. All clones read the same replica.
#[derive(Clone)]
pub struct Reads(pub(crate) Arc<Sources>);

pub(crate) struct Sources {
    pub handle: Handle,
    pub role: watch::Receiver<Role>,
    pub endpoints: ClientEndpoints,
    pub history: history::Reader,
    pub facts: Facts,
    pub versions: Versions,
}

impl Reads {
    /// Runs a linearizable read, which only succeeds on the leader. The query runs on the raft
    /// thread, so keep it short and paginate long lists.
    pub async fn read<R: Send + 'static>(
        &self,
        query: impl FnOnce(&Ledger) -> R + Send + 'static,
    ) -> Result<R, Failure> {
        typed(
            self.query(Box::new(|machine| Box::new(query(machine.ledger()))))
                .await,
        )
    }

    /// Runs a query on the state that this replica has applied so far, which may be stale. The
    /// query runs on the raft thread, so keep it short.
    pub async fn read_stale<R: Send + 'static>(
        &self,
        query: impl FnOnce(&Ledger, &ReplicaStatus) -> R + Send + 'static,
    ) -> Result<R, Failure> {
        let query: StaleQuery =
            Box::new(|machine, status| Box::new(query(machine.ledger(), status)));
        typed(self.query_stale(query).await)
    }

    /// Like [`Self::read_stale`], but for a query that reads many rows. The query runs on a
    /// snapshot of the ledger and on another thread, so it does not delay ADDs.
    pub async fn read_frozen<R: Send + 'static>(
        &self,
        query: impl FnOnce(&Ledger, &ReplicaStatus) -> R + Send + 'static,
    ) -> Result<R, Failure> {
        let frozen = self.read_stale(|ledger, status| (ledger.clone(), status.clone()));
        let (ledger, status) = frozen.await?;
        let work: Box<dyn FnOnce() -> Erased + Send> =
            Box::new(move || Box::new(query(&ledger, &status)));
        let meter = Meter::of_task();
        typed(
            spawn_blocking(move || meter.measure(work))
                .await
                .map_err(|_| stopping()),
        )
    }

    /// Returns a snapshot of the whole state for a backup, after a linearizable read.
    pub async fn freeze(&self) -> Result<(Ledger, BTreeSet<ClusterName>), Failure> {
        let query: Query =
            Box::new(|machine| Box::new((machine.ledger().clone(), machine.with_facts().clone())));
        typed(self.query(query).await)
    }

    /// Returns a snapshot of the whole state that this replica has applied, for a backup. On a
    /// follower it may be slightly out of date.
    pub async fn freeze_stale(&self) -> Result<backup::Source, Failure> {
        let history = self.history().clone();
        let query: StaleQuery = Box::new(move |machine, status| {
            Box::new(backup::Source {
                ledger: machine.ledger().clone(),
                with_facts: machine.with_facts().clone(),
                member: status.member,
                history,
            })
        });
        typed(self.query_stale(query).await)
    }

    async fn query(&self, query: Query) -> Result<Erased, Failure> {
        if planted::has(Planted::StaleRead) {
            return self
                .query_stale(Box::new(|machine, _| query(machine)))
                .await;
        }
        let meter = Meter::of_task();
        let query = move |machine: &LedgerMachine| meter.measure(|| query(machine));
        let (done, answer) = oneshot::channel();
        // Ignore a failure to send the result, because the caller may have been cancelled.
        let asked = self
            .0
            .handle
            .read(Box::new(|machine| drop(done.send(machine.map(query)))));
        asked.map_err(|_| inbox_full())?;
        let answer = answer.await.map_err(|_| stopping())?;
        answer.map_err(|refused| self.read_refused(refused))
    }

    async fn query_stale(&self, query: StaleQuery) -> Result<Erased, Failure> {
        let (done, answer) = oneshot::channel();
        let meter = Meter::of_task();
        let asked = self.0.handle.inspect(Box::new(move |machine, status| {
            drop(done.send(meter.measure(|| query(machine, status))))
        }));
        asked.map_err(|_| inbox_full())?;
        answer.await.map_err(|_| stopping())
    }

    pub fn history(&self) -> &history::Reader {
        &self.0.history
    }

    pub fn facts(&self) -> &Facts {
        &self.0.facts
    }

    /// Returns the record of which cluster versions each member supports.
    pub fn versions(&self) -> &Versions {
        &self.0.versions
    }

    pub fn pod_facts(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
        name: &PodName,
    ) -> Lookup {
        self.0.facts.pod(cluster, namespace, name)
    }

    /// Checks whether Kubernetes reports this allocation's pod as deleted or finished, and returns
    /// the version of the operator's report that shows it. Returns `None` if the pod still runs, or
    /// if there is no up-to-date report.
    pub(crate) fn pod_deleted_at(&self, row: &Allocation) -> Option<FactsVersion> {
        let pod = &row.pod;
        if pod.name.as_str().is_empty() || pod.uid.as_str().is_empty() {
            return None;
        }
        match self.pod_facts(&row.key.cluster, &pod.namespace, &pod.name) {
            Lookup::Gone(version) => Some(version),
            // If the UIDs differ, our pod is gone and a new pod has its name. If `no_address` is
            // set, our pod has finished, because it had an address and no longer needs one.
            Lookup::Known(fact, version) => {
                (fact.uid != pod.uid.as_str() || fact.no_address).then_some(version)
            }
            Lookup::NoSource | Lookup::Missing(_) => None,
        }
    }

    /// Returns this replica's raft role, including the current leader. Its `ready` flag is set once
    /// the leader's actors have started.
    pub fn role(&self) -> Role {
        *self.0.role.borrow()
    }

    /// Waits until this replica is no longer the leader, and returns the error that pending calls
    /// should fail with.
    pub async fn wait_until_not_leader(&self) -> Failure {
        let mut role = self.0.role.clone();
        match role.wait_for(|role| !role.leads()).await {
            Ok(_) => self.not_leader(),
            Err(_) => stopping(),
        }
    }

    /// Transfers the leadership to the member `to`, or to the member with the longest log if `to`
    /// is `None`. Returns the new leader.
    pub async fn transfer_leadership(&self, to: Option<MemberId>) -> Result<MemberId, Failure> {
        let (done, answer) = oneshot::channel();
        let on_result = Box::new(move |result| {
            if done.send(result).is_err() {
                tracing::debug!("whoever asked for the hand-over has gone away");
            }
        });
        let asked = self
            .0
            .handle
            .transfer_leadership(to.map(|member| member.0), on_result);
        asked.map_err(|_| inbox_full())?;
        match answer.await {
            Ok(Ok(leader)) => Ok(MemberId(leader)),
            Ok(Err(TransferRefused::NotLeader)) => Err(self.not_leader()),
            Ok(Err(refused)) => Err(Failure::Unavailable {
                reason: refused.to_string(),
            }),
            Err(_) => Err(stopping()),
        }
    }

    /// Returns an error unless this replica is the leader and its actors have started.
    pub fn require_leader(&self) -> Result<(), Failure> {
        let role = self.role();
        if !role.leads() {
            return Err(self.not_leader());
        }
        if !role.ready {
            return Err(Failure::Unavailable {
                reason: "the leader is still starting; try again".into(),
            });
        }
        Ok(())
    }

    fn read_refused(&self, refused: ReadRefused) -> Failure {
        match refused {
            ReadRefused::NotLeader | ReadRefused::LeadershipLost => self.not_leader(),
            ReadRefused::NotReady => Failure::Unavailable {
                reason: "the leader is still starting; try again".into(),
            },
            ReadRefused::Busy => inbox_full(),
            ReadRefused::Stopping => stopping(),
        }
    }

    /// Returns the `NotLeader` error that a follower replies with. It includes the leader's
    /// endpoint if that is known.
    pub fn not_leader(&self) -> Failure {
        let role = self.role();
        let endpoints = self.0.endpoints.read();
        let leader = role.leader.filter(|_| !role.leads()).map(MemberId);
        let endpoint = leader.and_then(|leader| endpoints.get(&leader));
        Failure::NotLeader {
            leader_endpoint: endpoint
                .map(ToString::to_string)
                .filter(|text| !text.is_empty()),
        }
    }
}

fn typed<R: 'static>(result: Result<Erased, Failure>) -> Result<R, Failure> {
    // The downcast cannot fail, because each caller asks for the type that its own query boxed.
    Ok(*result?.downcast().expect("the query's own type"))
}

impl std::fmt::Debug for Reads {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Reads")
            .field("role", &self.role())
            .finish_non_exhaustive()
    }
}

pub(crate) fn inbox_full() -> Failure {
    Failure::Busy {
        what: "its request queue is full",
        retry_after_ms: RETRY_AFTER_MS,
    }
}

pub(crate) fn stopping() -> Failure {
    Failure::Unavailable {
        reason: "this server is shutting down; try another one".into(),
    }
}
