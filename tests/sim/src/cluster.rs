//! Everything above the replicas, joined to the world that drives them: servers, callers, the fleet, the oracle.

mod disaster;
mod load;
mod nodes;
mod outside;
mod script;
mod time;

pub use disaster::Backup;

use crate::admin::{Admin, Task};
use crate::audit::Auditor;
use crate::call::CallId;
use crate::cloud::Cloud;
use crate::dataplane::Dataplane;
use crate::desk::Desk;
use crate::facts::Source;
use crate::fleet::{Fleet, Purpose, Stage};
use crate::history::{Committed, Shelf};
use crate::oracle::Oracle;
use crate::panics;
use crate::plan::Plan;
use crate::server::{self, Server, Site};
use crate::wire::Wire;
use crate::world::{Begin, Moment, Violation};
use berth_domain::id::{AttachmentKey, ClusterId, Revision};
use berth_domain::row::Change;
use berth_proto::v1::LedgerPosition;
use berth_raft::driver::seat::Seat;
use berth_store::history::HistoryReader;
use berth_testkit_core::random::Random;
use berthd_allocator::cloud::compare::Audit;
use berthd_replica::codec::{Entry, decode_entry};
use berthd_replica::machine::{Effect, LedgerMachine};
use berthd_replica::planted::{self, Planted};
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::runtime::Runtime;

/// Whose answer a call brings.
pub(crate) enum Owner {
    Fleet(Purpose),
    Admin(Task),
    Reader,
}

pub struct Cluster {
    // Servers hold tasks of the runtime: they go first.
    servers: BTreeMap<u64, Server>,
    runtime: Runtime,
    plan: Plan,
    random: Random,
    store: HistoryReader,
    /// The committed history. Real servers read it from `store`, which stays empty here.
    pub committed: Arc<Committed>,
    shelves: BTreeMap<u64, Shelf>,
    walls: BTreeMap<u64, Arc<AtomicU64>>,
    now: u64,
    /// Moments of the worlds before this one.
    before: u64,
    cluster: ClusterId,
    desk: Desk,
    wire: Wire,
    owners: BTreeMap<CallId, Owner>,
    /// The nodes' side.
    pub fleet: Fleet,
    pub admin: Admin,
    source: Source,
    auditor: Auditor,
    dataplane: Dataplane,
    /// By machine: the ledger that it has served.
    positions: Vec<LedgerPosition>,
    /// The machines that have not reported since the last disaster.
    ahead: BTreeSet<usize>,
    loss: Option<disaster::Loss>,
    cloud: Option<Cloud>,
    /// The leader's last audit of the cloud, once all is healed.
    cloud_audit: Rc<RefCell<Audit>>,
    /// What must be true.
    pub oracle: Oracle,
    /// Entries seen and not yet applied by whoever sees them first.
    entries: BTreeMap<u64, Entry>,
    /// Something that a handler without a result found.
    found: Option<Violation>,
    trace: u64,
    pub counts: Counts,
    is_healed: bool,
    /// A script decides which machines are cut off, and nobody dawdles after a restore.
    pub is_scripted: bool,
    /// This member's history writes nothing until its process ends.
    pub stalled_history: Option<u64>,
    log: bool,
}

/// What happened above the replicas.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Requests that reached a server.
    pub requests: u64,
    /// Answers that reached a caller.
    pub answers: u64,
    /// Answers that a server gave.
    pub answered: u64,
    /// History commits.
    pub commits: u64,
    /// Commands in entries, on every replica.
    pub commands: u64,
    /// Event groups, on every replica.
    pub groups: u64,
    /// Processes that began.
    pub lives: u64,
}

// === impl Cluster ===

impl Cluster {
    /// Nothing runs yet.
    pub fn new(seed: u64, plan: Plan, store: HistoryReader, log: bool) -> std::io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()?;
        let fleet = &plan.fleet;
        Ok(Self {
            servers: BTreeMap::new(),
            runtime,
            random: Random::new(seed ^ 0x666c_6565_7421),
            store,
            committed: Arc::default(),
            shelves: BTreeMap::new(),
            walls: BTreeMap::new(),
            now: 0,
            before: 0,
            cluster: server::cluster(),
            desk: Desk::new(plan.moment_ms, plan.fleet.add_patience_ms),
            wire: Wire::new(plan.wire.clone()),
            owners: BTreeMap::new(),
            admin: Admin::new(seed, &plan),
            cloud_audit: Rc::default(),
            cloud: plan
                .cloud
                .as_ref()
                .map(|cloud| Cloud::new(seed, cloud, fleet.nodes, plan.moment_ms)),
            source: Source::new(),
            auditor: Auditor::default(),
            dataplane: Dataplane::new(fleet.nodes),
            positions: vec![LedgerPosition::default(); fleet.nodes],
            ahead: BTreeSet::new(),
            loss: None,
            oracle: Oracle::new(server::cluster(), fleet.cooling_ms)
                .with_shared_from(fleet.pods - fleet.shared_pods),
            fleet: Fleet::new(&plan),
            entries: BTreeMap::new(),
            found: None,
            trace: 0,
            counts: Counts::default(),
            is_healed: false,
            is_scripted: false,
            stalled_history: None,
            log,
            plan,
        })
    }

    /// Events so far: everything that a handler of this crate or a server was given.
    pub fn events(&self) -> u64 {
        let counts = &self.counts;
        counts.requests
            + counts.answers
            + counts.answered
            + counts.commits
            + counts.commands
            + counts.groups
    }

    /// The rule that is still broken: the ledger has not caught up with the cloud since the servers were lost, or the cloud lacks a claim.
    pub fn behind_the_cloud(&self) -> Option<Violation> {
        let cloud = self.cloud.as_ref()?;
        let ledger = self.oracle.ledger();
        let behind = cloud.is_ahead.then(|| cloud.compare(ledger).err());
        behind
            .flatten()
            .or_else(|| cloud.holds_claims(ledger).err())
            .or_else(|| {
                cloud
                    .reports_undecided(ledger, &self.cloud_audit.borrow())
                    .err()
            })
    }

    /// A13: attachments that hold addresses and whose sandboxes are gone, and addresses that stay taken without a reason.
    pub fn leaks(&self) -> Vec<String> {
        let is_alive = |key: &AttachmentKey| {
            let sandbox = self.fleet.sandbox_of(key);
            sandbox.is_some_and(|sandbox| sandbox.stage == Stage::Live)
        };
        let has_facts = self.plan.lag.has_facts && !self.source.is_stopped();
        let undecided = self
            .cloud
            .iter()
            .flat_map(|cloud| cloud.undecided(self.oracle.ledger()));
        let primaries: Vec<_> = undecided.map(|(eni, _)| eni.primary.into()).collect();
        let held = self.oracle.holding().into_iter();
        held.filter(|key| !is_alive(key))
            .map(|key| key.to_string())
            .chain(
                self.oracle
                    .taken_without_reason(&self.fleet, has_facts, &primaries),
            )
            .collect()
    }

    pub(crate) fn say(&self, what: impl FnOnce() -> String) {
        if self.log {
            println!("{:>6}  {}", self.now, what());
        }
    }

    pub(crate) fn note(&mut self, number: u64) {
        for byte in number.to_le_bytes() {
            self.trace = (self.trace ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        }
    }

    fn wall(&mut self, member: u64) -> Arc<AtomicU64> {
        // 2026-01-01; every member's clock is off by something.
        let begin = 1_767_225_600_000 + member * 7_919;
        let wall = self.walls.entry(member);
        Arc::clone(wall.or_insert_with(|| Arc::new(AtomicU64::new(begin))))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _runtime = self.runtime.enter();
        self.servers.clear();
    }
}

// === impl Cluster: what the world says ===

impl Cluster {
    /// A process of a member starts: its machine, and the other end of its handle.
    pub(crate) fn begin_life(&mut self, begin: &Begin) -> (LedgerMachine, Seat<LedgerMachine>) {
        self.counts.lives += 1;
        let wall = self.wall(begin.member);
        let shelf = self.shelves.entry(begin.member).or_default();
        let site = Site {
            runtime: &self.runtime,
            plan: &self.plan,
            store: &self.store,
            committed: &self.committed,
            wall,
            cluster: &self.cluster,
        };
        let (server, machine, seat) = Server::start(
            &site,
            begin,
            shelf,
            self.cloud.as_mut().map(Cloud::provision),
        );
        self.servers.insert(begin.member, server);
        self.say(|| {
            format!(
                "member {} starts with a snapshot to {}",
                begin.member, begin.snapshot
            )
        });
        (machine, seat)
    }

    /// A member's process has ended, with everything it had in memory.
    pub(crate) fn end_life(&mut self, member: u64) {
        self.say(|| format!("member {member} ends"));
        // An actor that is dropped handles what it was sent, and may set timers.
        let _runtime = self.runtime.enter();
        let server = self.servers.remove(&member);
        if let (Some(server), Some(cloud)) = (&server, &mut self.cloud) {
            cloud.life_ended(server.life);
        }
        drop(server);
        self.stalled_history.take_if(|stalled| *stalled == member);
        self.source.member_ended(member);
    }

    /// A member's disk is lost, with all that its server kept there.
    pub(crate) fn disk_lost(&mut self, member: u64) {
        self.shelves.remove(&member);
    }

    /// A moment goes by, after the replicas' messages have arrived and before their turns. What is returned goes into the trace.
    pub(crate) fn moment(&mut self, moment: &Moment<'_>) -> Result<u64, Violation> {
        self.now = self.before + moment.now;
        self.trace = 0;
        if moment.is_calm && !self.is_healed {
            self.heal();
        }
        if self.plan.static_addresses.is_none() {
            self.callers(moment)?;
            self.packets(moment)?;
        }
        self.audit(moment)?;
        self.arrivals(moment)?;
        self.beside(moment)?;
        self.cloud_moment()?;
        self.run(moment);
        self.leave()?;
        if let Some(text) = panics::taken() {
            return Err(Violation::new("panic", text));
        }
        match self.found.take() {
            Some(violation) => Err(violation),
            None => Ok(self.trace),
        }
    }

    /// A replica is about to apply this entry, of which every replica has the same.
    pub(crate) fn entry(&mut self, index: u64, data: &Bytes) {
        if let Ok(entry) = decode_entry(data) {
            self.counts.commands += entry.proposals.len() as u64;
            self.entries.entry(index).or_insert(entry);
        }
    }

    /// Whether an image that covers this index may be encoded: the history that it waits for is there.
    pub(crate) fn may_encode(&mut self, member: u64, index: u64, applied: Revision) -> bool {
        let hurries = planted::has(Planted::SnapshotBeforeHistory);
        let shelf = self.shelves.get(&member);
        // A change of the members has an index, but never reaches the history.
        hurries || shelf.is_some_and(|shelf| shelf.index >= index || shelf.revision >= applied.0)
    }

    /// A leader's snapshot up to here has come: its member never applies what it covers.
    pub(crate) fn fetched(&mut self, member: u64, index: u64) {
        let shelf = self.shelves.entry(member).or_default();
        shelf.installed = shelf.installed.max(index);
    }

    /// A replica applied an entry; one that starts again applies entries again.
    pub(crate) fn applied(
        &mut self,
        index: u64,
        leads: bool,
        effect: &Effect,
    ) -> Result<(), Violation> {
        self.counts.groups += effect.groups.len() as u64;
        if self.log && leads {
            for group in effect.groups.iter() {
                let (at, now) = (group.revision, self.now);
                let keys = group.changes.iter().filter_map(changed);
                let keys: Vec<String> = keys.collect();
                println!(
                    "{now:>6}  revision {at} at {} ms: {} by {}: {}",
                    group.ledger_time_ms,
                    group.cause,
                    group.principal,
                    keys.join(", ")
                );
            }
        }
        let is_news = self.oracle.applied(index, &effect.groups, &self.fleet)?;
        if is_news {
            self.committed.record(&effect.groups);
            self.dataplane.groups.extend(effect.groups.iter().cloned());
        }
        match self.entries.get(&index).filter(|_| is_news) {
            Some(entry) => self.oracle.entry(entry, &effect.groups),
            None => Ok(()),
        }
    }

    /// A replica's whole state, after every turn that applied something.
    pub(crate) fn check(&mut self, machine: &LedgerMachine) -> Result<(), Violation> {
        // These checks are slow, so runs with static addresses check only every 16th revision.
        let is_sampled = machine.ledger().revision().0.is_multiple_of(16);
        if self.plan.static_addresses.is_some() && !is_sampled {
            return Ok(());
        }
        self.oracle.state(machine.ledger())
    }
}

fn changed(change: &Change) -> Option<String> {
    match change {
        Change::Allocation { key, after, .. } => Some(match after {
            Some(row) => format!("{} has {:?}", key.container, row.addresses),
            None => format!("{} ended", key.container),
        }),
        Change::Claim { after, before, .. } => {
            let name = after
                .as_ref()
                .or(before.as_ref())?
                .name
                .identity
                .to_string();
            Some(format!(
                "claim of {name} {:?}",
                after.as_ref().map(|row| &row.state)
            ))
        }
        Change::Address { address, after, .. } => Some(format!("{address} {after:?}")),
        _ => None,
    }
}
