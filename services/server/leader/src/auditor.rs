//! Runs the audit on the leader: collects the reports, compares on another thread, and proposes the result.

mod first_contact;

use crate::dispatch::{Dispatcher, PROPOSE_TIMEOUT_MS, TakenBack};
use crate::reads::Reads;
use berth_domain::Ledger;
use berth_domain::command::{Command, Withhold};
use berth_domain::id::{NetworkName, NodeId, NodeName, Principal, Revision};
use berth_domain::row::{AddressState, NO_NODE};
use berth_domain::version::AUDIT;
use berthd_facts::audit::{Audit, Finding, Gap, Kind, PodKey, Sighting};
use berthd_replica::failure::Failure;
use berthd_replica::request::{Allocate, proposal};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

const ROUND_EVERY: Duration = Duration::from_secs(1);
/// An agent gives a renewal five seconds.
const URGENT_WITHIN: Duration = Duration::from_secs(2);
/// Whoever makes names up gets no more memory.
const LEASE_LISTS_MAX: usize = 20_000;

/// What an agent has found on its node.
#[derive(Clone, Debug, Default)]
pub struct Scan {
    /// In any order.
    pub sightings: Vec<Sighting>,
    /// Why there may be more; empty = these are all.
    pub incomplete: String,
    /// An ADD waits for the comparison.
    pub is_urgent: bool,
}

pub struct Auditor {
    reads: Reads,
    dispatcher: Dispatcher,
    session_ttl_ms: u64,

    /// Locked for a whole round, until its commands are applied.
    term: Arc<tokio::sync::Mutex<Term>>,
    shared: Mutex<Shared>,
}

#[derive(Default)]
pub(crate) struct Term {
    number: u64,
    audit: Audit,
}

/// What ADDs and renewals touch without waiting for a round.
#[derive(Default)]
pub(crate) struct Shared {
    pub is_running: bool,
    /// The term that the rest is of.
    term: u64,
    /// The networks that have had a round since the subnets last changed.
    pub compared: HashSet<NetworkName>,
    /// For the next round, with the time of their arrival.
    scans: BTreeMap<NodeName, (Scan, u64)>,
    leases: BTreeMap<(NodeName, NetworkName), Vec<IpAddr>>,
    changed_leases: BTreeSet<(NodeName, NetworkName)>,
    /// See [`berthd_facts::audit::Verdict::lent`].
    lent: BTreeSet<IpAddr>,
}

impl Shared {
    /// Whether `host-local`'s files have been reported since the last round began.
    pub(crate) fn has_new_leases(&self) -> bool {
        let changed = self.changed_leases.iter();
        let mut lists = changed.filter_map(|place| self.leases.get(place));
        lists.any(|addresses| !addresses.is_empty())
    }

    /// Whether one of these lent addresses has an unknown user.
    pub(crate) fn bars(&self, addresses: &[IpAddr]) -> bool {
        addresses.iter().any(|address| self.lent.contains(address))
    }
}

impl Auditor {
    pub(crate) fn new(dispatcher: Dispatcher, session_ttl_ms: u64) -> Self {
        Self {
            reads: dispatcher.reads.clone(),
            dispatcher,
            session_ttl_ms,
            term: Arc::default(),
            shared: Mutex::default(),
        }
    }

    /// Audits whenever this replica leads, until the process ends.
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

    /// Takes an agent's scan. An urgent one has been compared when this returns.
    pub async fn report_scan(self: &Arc<Self>, node: NodeName, scan: Scan) {
        let is_urgent = scan.is_urgent && self.state().is_running;
        self.state()
            .scans
            .insert(node, (scan, self.reads.facts().now_ms()));
        if is_urgent {
            // After that time the next round does it.
            drop(
                timeout(URGENT_WITHIN, async {
                    self.run_round(self.lock().await).await
                })
                .await,
            );
        }
    }

    /// After a restore: withholds the addresses on a node that its agent has no record of, until its first scan.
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

    /// Takes what `host-local`'s files name on a node without an agent. If that has changed, the ADD waits for a round.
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

    /// What the audit has found, and what it cannot compare. Blocks.
    pub fn findings(&self, ledger: &Ledger) -> (Vec<Finding>, Vec<Gap>) {
        let term = self.term.blocking_lock();
        match term.number == self.reads.role().term {
            true => (
                term.audit.findings(ledger),
                term.audit.gaps(ledger, self.reads.facts().now_ms()),
            ),
            false => Default::default(),
        }
    }

    /// `berthctl import host-local` requests the addresses that its node's pods use. Frees those that are withheld, and keeps them for it.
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

    /// Frees an address that is withheld only on the word of the pod that now asks for it.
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

    /// Frees a withheld address if the audit `allows` it, and keeps it for the caller.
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
        match is_allowed {
            true => {
                self.dispatcher
                    .reclaim(address, vswitch, NO_NODE, end)
                    .await
            }
            false => None,
        }
    }

    /// Withholds what an agent returns for that reason. As a warm address it could be bound before the next round.
    pub(crate) async fn withhold_returned(
        &self,
        node: NodeId,
        returned: &[IpAddr],
        at: Revision,
    ) -> Result<(), Failure> {
        let mut addresses = returned.to_vec();
        addresses.retain(|address| self.state().lent.contains(address));
        if addresses.is_empty()
            || self
                .reads
                .read_stale(|ledger, _| ledger.version() < AUDIT)
                .await?
        {
            return Ok(());
        }
        self.propose(Command::Withhold(Withhold {
            addresses,
            returned_by: node,
            returned_at: at,
        }))
        .await
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, Shared> {
        let term = self.reads.role().term;
        // Its parts are replaced whole.
        let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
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
                    audit: Audit::default(),
                },
            );
            // A large one takes long to drop.
            spawn_blocking(move || drop(former));
            term.audit.set_session_ttl(self.session_ttl_ms);
        }
        term
    }

    /// Returns the lock if the round's commands are applied.
    pub(crate) async fn run_round(
        self: &Arc<Self>,
        mut term: OwnedMutexGuard<Term>,
    ) -> Option<OwnedMutexGuard<Term>> {
        self.reads
            .require_leader()
            .ok()
            .filter(|()| term.number == self.reads.role().term)?;
        let auditor = Arc::clone(self);
        let told = spawn_blocking(move || {
            auditor.load_reports(&mut term.audit);
            term
        });
        let mut term = told.await.ok()?;
        if term.audit.is_idle() {
            return Some(term);
        }
        // Frozen after the reports were taken, so it has every bind that they show.
        let ledger = self
            .reads
            .read_stale(|ledger, _| ledger.clone())
            .await
            .ok()?;
        // The audit forgets a node that is not registered, so that node's next list must count as new.
        self.state()
            .leases
            .retain(|(node, _), _| ledger.node_named(node).is_some());
        let now_ms = self.reads.facts().now_ms();
        let (verdict, term) = spawn_blocking(move || (term.audit.compare(&ledger, now_ms), term))
            .await
            .ok()?;
        self.state().lent = verdict.lent;
        for command in verdict.commands {
            if let Err(failure) = self.propose(command).await {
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
            match scan.incomplete.is_empty() {
                true => audit.report_node(node, scan.sightings, at_ms),
                false => audit.report_part(node, scan.sightings, scan.incomplete, at_ms),
            }
        }
        for (addresses, (node, network)) in leases {
            audit.report_leases(node, network.as_str(), &addresses);
        }
        self.reads.facts().tell(audit);
    }

    async fn propose(&self, command: Command) -> Result<(), Failure> {
        let principal = Principal::new("berthd/audit").expect("plain"); // fixed text within the limit
        self.dispatcher
            .propose(
                proposal(&principal, None, None, command),
                PROPOSE_TIMEOUT_MS,
            )
            .await?
            .result?;
        Ok(())
    }
}
