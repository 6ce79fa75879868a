//! Runs the audit on the leader. The audit compares the addresses that nodes and Kubernetes report
//! as in use with the ledger. This module collects the reports, runs the comparison on a blocking
//! thread, and proposes the resulting commands.

mod first_contact;

use crate::dispatch::{Dispatcher, PROPOSE_TIMEOUT_MS, TakenBack};
use crate::reads::Reads;
use berth_domain::Ledger;
use berth_domain::command::{Command, Withhold};
use berth_domain::id::{NetworkName, NodeId, NodeName, Principal, Reason, Revision};
use berth_domain::row::{AddressState, NO_NODE};
use berthd_facts::audit::{Audit, Finding, Gap, Kind, PodKey, Sighting};
use berthd_replica::failure::Failure;
use berthd_replica::feed::Applied;
use berthd_replica::request::{Allocate, proposal};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::TryRecvError;
use tokio::sync::{OwnedMutexGuard, broadcast};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

/// The interval between two rounds of the audit.
const ROUND_EVERY: Duration = Duration::from_secs(1);
/// The longest time that a session renewal waits for an audit round, if the agent marked its
/// address scan as urgent. It must stay well below the agent's renewal timeout of five seconds.
const URGENT_WITHIN: Duration = Duration::from_secs(2);
/// The longest time that a question about a withheld address waits for a running audit round.
const REASON_WITHIN: Duration = Duration::from_millis(500);
/// The maximum number of stored `host-local` lease lists (one per node and network). It keeps a
/// client from exhausting memory by inventing names.
const LEASE_LISTS_MAX: usize = 20_000;

/// The addresses that an agent has found in use on its node.
#[derive(Clone, Debug, Default)]
pub struct Scan {
    /// The addresses found, in no particular order.
    pub sightings: Vec<Sighting>,
    /// The reason why the scan may have missed addresses. Empty if the scan is complete.
    pub incomplete: String,
    /// True if an ADD on the node is waiting until this scan has been compared with the ledger.
    pub is_urgent: bool,
}

/// Runs the audit. The audit finds addresses that are in use but not recorded in the ledger, and
/// keeps Berth from assigning them.
pub struct Auditor {
    reads: Reads,
    dispatcher: Dispatcher,
    session_ttl_ms: u64,
    applied: broadcast::Sender<Applied>,

    /// The audit's state for the current raft term. It stays locked for a whole audit round, until
    /// the round's commands are applied.
    term: Arc<tokio::sync::Mutex<Term>>,
    shared: Mutex<Shared>,
}

#[derive(Default)]
pub(crate) struct Term {
    number: u64,
    audit: Audit,
    /// Receives the ledger's changes. It is `None` while the audit is not running, because an idle
    /// receiver would keep all unread changes in memory.
    applied: Option<broadcast::Receiver<Applied>>,
}

impl Term {
    /// Passes the ledger's changes that are waiting in `applied` to the audit.
    fn report_ledger_changes(&mut self, applied: &mut broadcast::Receiver<Applied>) {
        for _ in 0..applied.len() {
            match applied.try_recv() {
                Ok(Applied::Groups(groups)) => groups
                    .iter()
                    .for_each(|group| self.audit.report_ledger_change(group)),
                // Some changes were missed. That needs no handling here, because the audit detects
                // the gap in the revisions, and then compares all addresses again.
                Ok(Applied::Snapshot) | Err(TryRecvError::Lagged(_)) => {}
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
    }
}

/// The part of the audit's state that ADDs and session renewals can access without waiting for a
/// running round.
#[derive(Default)]
pub(crate) struct Shared {
    pub is_running: bool,
    /// The raft term that the following fields belong to. They are reset when a new term begins.
    term: u64,
    /// The networks for which an audit round has run since the subnets last changed.
    pub compared: HashSet<NetworkName>,
    /// The latest scan from each node, with its arrival time. The next audit round consumes them.
    scans: BTreeMap<NodeName, (Scan, u64)>,
    leases: BTreeMap<(NodeName, NetworkName), Vec<IpAddr>>,
    changed_leases: BTreeSet<(NodeName, NetworkName)>,
    /// Addresses that are lent to an agent for new pods, but that something outside the ledger
    /// already uses. Copied from [`berthd_facts::audit::RoundOutcome::lent`].
    lent: BTreeSet<IpAddr>,
}

impl Shared {
    /// Returns true if a node has reported a changed, non-empty list of `host-local` leases since
    /// the last audit round began.
    pub(crate) fn has_new_leases(&self) -> bool {
        let changed = self.changed_leases.iter();
        let mut lists = changed.filter_map(|place| self.leases.get(place));
        lists.any(|addresses| !addresses.is_empty())
    }

    /// Returns true if any of `addresses` is lent to an agent but must not be given to a pod. That
    /// is the case when the audit has found that something else already uses the address.
    pub(crate) fn blocks_any(&self, addresses: &[IpAddr]) -> bool {
        addresses.iter().any(|address| self.lent.contains(address))
    }
}

impl Auditor {
    pub(crate) fn new(
        dispatcher: Dispatcher,
        session_ttl_ms: u64,
        applied: broadcast::Sender<Applied>,
    ) -> Self {
        Self {
            reads: dispatcher.reads.clone(),
            dispatcher,
            session_ttl_ms,
            applied,
            term: Arc::default(),
            shared: Mutex::default(),
        }
    }

    /// Returns a future that never ends, and runs an audit round every second while this replica is
    /// the leader.
    pub fn run(self: Arc<Self>) -> impl Future<Output = ()> {
        self.state().is_running = true;
        async move {
            let mut ticks = berthd_replica::ticker::every(ROUND_EVERY);
            loop {
                ticks.tick().await;
                self.run_round(self.lock().await).await;
            }
        }
    }

    /// Stores an agent's scan for the next audit round. For an urgent scan, runs a round
    /// immediately and waits up to `URGENT_WITHIN` for it.
    pub async fn report_scan(self: &Arc<Self>, node: NodeName, scan: Scan) {
        let is_urgent = scan.is_urgent && self.state().is_running;
        self.state()
            .scans
            .insert(node, (scan, self.reads.facts().now_ms()));
        if is_urgent {
            // Ignore a timeout: the next periodic round then compares the scan.
            drop(
                timeout(URGENT_WITHIN, async {
                    self.run_round(self.lock().await).await
                })
                .await,
            );
        }
    }

    /// Blocks addresses that are in use on a node although the node's agent has no record of them.
    /// This is needed after a restore from backup. The addresses stay blocked until the agent sends
    /// its first regular scan.
    pub(crate) async fn withhold_unrecorded(
        self: &Arc<Self>,
        node: NodeName,
        addresses: Vec<IpAddr>,
    ) {
        let sighting = |address| Sighting {
            address,
            sandbox: 0,
            kind: Kind::Host,
            user: String::new(),
        };
        let scan = Scan {
            is_urgent: !addresses.is_empty(),
            sightings: addresses.into_iter().map(sighting).collect(),
            incomplete:
                "its berth-agent waits for the end of the recovery; see `berthctl recover status`"
                    .into(),
        };
        self.report_scan(node, scan).await;
    }

    /// Records the addresses in the `host-local` plugin's lease files, as sent with an ADD from a
    /// node without an agent. If the list has changed, the ADD will wait for an audit round.
    pub fn report_leases(&self, request: &Allocate, addresses: Vec<IpAddr>) {
        let place = (request.node.clone(), request.key.network.clone());
        let mut shared = self.state();
        let known = shared.leases.get(&place);
        if known == Some(&addresses) || known.is_none() && shared.leases.len() >= LEASE_LISTS_MAX {
            return;
        }
        if known.is_some() || !addresses.is_empty() {
            shared.compared.remove(&request.key.network);
        }
        shared.changed_leases.insert(place.clone());
        shared.leases.insert(place, addresses);
    }

    /// Returns the problems that the audit has found, and the places that it could not check for
    /// lack of data. Blocks the thread while an audit round is running.
    pub fn findings(&self, ledger: &Ledger) -> (Vec<Finding>, Vec<Gap>) {
        let term = self.term.blocking_lock();
        if term.number == self.reads.role().term {
            (
                term.audit.findings(ledger),
                term.audit.gaps(ledger, self.reads.facts().now_ms()),
            )
        } else {
            Default::default()
        }
    }

    /// Frees the requested addresses that the audit has blocked, and reserves them for this
    /// request.
    ///
    /// This is for `berthctl import host-local`. It requests addresses that the node's pods already
    /// use, so the audit may have blocked them as in use.
    pub async fn free_for_import(&self, request: &Allocate) -> Vec<TakenBack> {
        let end = Instant::now() + Duration::from_millis(request.deadline_ms);
        let mut kept = Vec::new();
        for address in request.requested.iter().copied() {
            let allows =
                |audit: &mut Audit, now_ms| audit.allow_import(address, &request.node, now_ms);
            kept.extend(self.take_withheld(address, end, allows).await);
        }
        kept
    }

    /// Unblocks an address for the pod that already uses it, and reserves the address for this
    /// request. Does so only if that pod is the sole reason why the audit blocked the address.
    pub(crate) async fn free_for_pod(
        &self,
        address: IpAddr,
        request: &Allocate,
        end: Instant,
    ) -> Option<TakenBack> {
        if !self.state().is_running {
            return None;
        }
        let pod = PodKey {
            cluster: request.key.cluster.clone(),
            namespace: request.pod.namespace.clone(),
            name: request.pod.name.clone(),
        };
        let allows =
            |audit: &mut Audit, now_ms| audit.allow_pod(address, &pod, Some(&request.node), now_ms);
        self.take_withheld(address, end, allows).await
    }

    /// Frees an address that the audit has blocked, and reserves it for the caller. Returns `None`
    /// if the address is not blocked, is in a cloud vSwitch, or `allows` returns false.
    pub(crate) async fn take_withheld(
        &self,
        address: IpAddr,
        end: Instant,
        allows: impl FnOnce(&mut Audit, u64) -> bool,
    ) -> Option<TakenBack> {
        let withheld_in = self.reads.read_stale(move |ledger, _| {
            let is_withheld = ledger.address_state(address) == Some(AddressState::Foreign);
            ledger
                .vswitch_containing(address)
                .filter(|row| is_withheld && row.cloud.is_none())
                .map(|row| row.id)
        });
        let vswitch = withheld_in.await.ok()??;
        let is_allowed = allows(&mut self.lock().await.audit, self.reads.facts().now_ms());
        if is_allowed {
            self.dispatcher
                .reclaim(address, vswitch, NO_NODE, end)
                .await
        } else {
            None
        }
    }

    /// Blocks any of the addresses that an agent has returned if the audit found that something
    /// else uses them. Otherwise they would go back to the node's pre-allocated addresses, and a
    /// pod could get one before the next audit round.
    pub(crate) async fn withhold_returned(
        &self,
        node: NodeId,
        returned: &[IpAddr],
        at: Revision,
    ) -> Result<(), Failure> {
        let mut addresses = returned.to_vec();
        addresses.retain(|address| self.state().lent.contains(address));
        if addresses.is_empty() {
            return Ok(());
        }
        let reason = self.withheld_reason(&addresses).await;
        let command = Command::Withhold(Withhold {
            addresses,
            returned_by: node,
            returned_at: at,
        });
        self.propose(command, reason).await
    }

    /// Returns why the audit withholds `addresses` now. Returns `None` if it knows no user of them,
    /// if this replica is not the leader, or if an audit round takes too long.
    pub async fn withheld_reason(&self, addresses: &[IpAddr]) -> Option<String> {
        let term = timeout(REASON_WITHIN, self.lock()).await.ok()?;
        term.audit.withheld_reason(addresses)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, Shared> {
        let term = self.reads.role().term;
        let mut shared = self.shared.lock();
        if shared.term < term {
            *shared = Shared {
                is_running: shared.is_running,
                term,
                ..Shared::default()
            };
        }
        shared
    }

    pub(crate) async fn lock(&self) -> OwnedMutexGuard<Term> {
        let mut term = Arc::clone(&self.term).lock_owned().await;
        let number = self.reads.role().term;
        if term.number != number {
            let former = std::mem::replace(
                &mut *term,
                Term {
                    number,
                    ..Term::default()
                },
            );
            // Drop the previous term's audit on a blocking thread, because freeing a large one
            // takes a long time.
            spawn_blocking(move || drop(former));
            term.audit.set_session_ttl(self.session_ttl_ms);
        }
        term
    }

    /// Runs one audit round and proposes its commands. Returns the lock if all commands were
    /// applied, or `None` if the round failed or this replica is not the leader.
    pub(crate) async fn run_round(
        self: &Arc<Self>,
        mut term: OwnedMutexGuard<Term>,
    ) -> Option<OwnedMutexGuard<Term>> {
        let applied = term.applied.take();
        self.reads
            .require_leader()
            .ok()
            .filter(|()| term.number == self.reads.role().term)?;
        let auditor = Arc::clone(self);
        let loading = spawn_blocking(move || {
            auditor.load_reports(&mut term.audit);
            term
        });
        let mut term = loading.await.ok()?;
        if term.audit.is_idle() {
            return Some(term);
        }
        let mut applied = applied.unwrap_or_else(|| self.applied.subscribe());
        // Take the ledger snapshot after loading the reports, so that the snapshot contains every
        // allocation that appears in a report.
        let ledger = self
            .reads
            .read_stale(|ledger, _| ledger.clone())
            .await
            .ok()?;
        // Drop the lease lists of nodes that are not registered. The audit forgets such nodes, so
        // the next list from one of them must be treated as new.
        self.state()
            .leases
            .retain(|(node, _), _| ledger.node_named(node).is_some());
        let now_ms = self.reads.facts().now_ms();
        let comparing = spawn_blocking(move || {
            term.report_ledger_changes(&mut applied);
            term.applied = Some(applied);
            (term.audit.compare(&ledger, now_ms), term)
        });
        let (verdict, term) = comparing.await.ok()?;
        self.state().lent = verdict.lent;
        for command in verdict.commands {
            let reason = match &command {
                Command::Withhold(withhold) => term.audit.withheld_reason(&withhold.addresses),
                _ => None,
            };
            if let Err(failure) = self.propose(command, reason).await {
                tracing::debug!(%failure, "the audit's result is not stored yet; the next round repeats it");
                return None;
            }
        }
        Some(term)
    }

    fn load_reports(&self, audit: &mut Audit) {
        let mut shared = self.state();
        let scans = std::mem::take(&mut shared.scans);
        let changed = std::mem::take(&mut shared.changed_leases).into_iter();
        let leases: Vec<_> = changed
            .filter_map(|place| Some((shared.leases.get(&place)?.clone(), place)))
            .collect();
        drop(shared);
        for (node, (scan, at_ms)) in scans {
            if scan.incomplete.is_empty() {
                audit.report_node(node, scan.sightings, at_ms)
            } else {
                audit.report_partial_scan(node, scan.sightings, scan.incomplete, at_ms)
            }
        }
        for (addresses, (node, network)) in leases {
            audit.report_leases(node, network.as_str(), &addresses);
        }
        self.reads.facts().update_audit(audit);
    }

    /// Proposes one of the audit's commands. The history records `reason` with the event.
    async fn propose(&self, command: Command, reason: Option<String>) -> Result<(), Failure> {
        // The name is a short constant, so it is always valid.
        let principal = Principal::new("berthd/audit").expect("plain");
        let mut proposal = proposal(&principal, None, None, command);
        let reason = reason.unwrap_or_default();
        let shortened = &reason[..reason.floor_char_boundary(Reason::LIMIT)];
        proposal.reason = Reason::new(shortened).unwrap_or(proposal.reason);
        self.dispatcher
            .propose(proposal, PROPOSE_TIMEOUT_MS)
            .await?
            .result?;
        Ok(())
    }
}
