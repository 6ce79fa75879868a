//! What is below the servers: shipped replicas, their disks, the links between them, time, and what a seed or a script does to
//! all of that. The consensus rules R1 to R9 are checked here, at every message, write, commit and election.

pub mod checker;
mod disk;
mod finish;
mod lives;
mod network;
mod node;
mod observed;
mod perform;
pub mod plan;
mod step;

use crate::cluster::Cluster;
use berth_raft::log_store::{Batch, LogStore as _};
use berth_raft::replica::input::{Change, Input};
use berth_raft::status::{Role, Status, StoreId};
use berth_testkit_core::random::Random;
use berthd_replica::machine::LedgerMachine;
use checker::Checker;
use disk::SimulatedDisk;
use network::Network;
use node::{Life, Node};
use plan::Plan;
use std::collections::BTreeMap;

/// A rule that did not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{rule} is broken: {text}")]
pub struct Violation {
    /// The rule's id in the catalogue.
    pub rule: &'static str,
    /// What was seen.
    pub text: String,
}

/// Which process begins.
#[derive(Clone, Debug)]
pub struct Begin {
    /// The member whose process begins.
    pub member: u64,
    /// Unique for this start.
    pub boot: [u8; 16],
    /// The end of its newest snapshot; 0 = its disk is empty.
    pub snapshot: u64,
}

/// What can be seen of the members in a moment.
#[derive(Clone, Copy, Debug)]
pub struct Moment<'a> {
    /// Moments since the beginning.
    pub now: u64,
    /// Members whose process runs, and whether it stands still.
    pub running: &'a [(u64, bool)],
    /// All is healed.
    pub is_calm: bool,
}

/// A cluster under one seed.
pub struct World {
    seed: u64,
    now: u64,
    plan: Plan,
    random: Random,
    nodes: BTreeMap<u64, Node>,
    network: Network,
    checker: Checker,
    /// What stands above the replicas.
    pub cluster: Cluster,
    /// Which stores the members are registered with; handed to every replica.
    known_stores: BTreeMap<u64, StoreId>,
    last_id: u64,
    trace: u64,
    counts: Counts,
    is_calm: bool,
}

/// Ids of the world's own reads, changes and transfers have this bit; those of a server's handle do not.
const OWN_ID: u64 = 1 << 63;

/// What happened in a run, so that a run in which nothing happened is noticed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Packets delivered.
    pub delivered: u64,
    /// Entries applied, on all replicas.
    pub applied: u64,
    pub crashes: u64,
    /// Elections won.
    pub elections: u64,
    pub snapshots_taken: u64,
    /// Snapshots installed from a leader.
    pub snapshots_installed: u64,
    /// Linearizable reads answered.
    pub reads: u64,
    /// Membership changes made.
    pub changes: u64,
    /// Ticks of running replicas.
    pub ticks: u64,
    /// Batches written.
    pub writes: u64,
    /// Snapshot chunks staged.
    pub chunks: u64,
    /// Commands taken from servers.
    pub commands: u64,
    /// Writes that failed, each the end of a process.
    pub disk_errors: u64,
    /// Processes that stood still for a while.
    pub freezes: u64,
    /// Disks lost.
    pub wipes: u64,
    /// Changes of which links are cut.
    pub partitions: u64,
}

// === impl Violation ===

impl Violation {
    /// A broken rule.
    pub fn new(rule: &'static str, text: impl Into<String>) -> Self {
        Violation {
            rule,
            text: text.into(),
        }
    }
}

// === impl World: what is asked of replicas and links ===

impl World {
    /// Hands one input to a member. False if it does not run.
    fn input(&mut self, member: u64, input: Input) -> bool {
        let Some(life) = self.life_mut(member) else {
            return false;
        };
        life.is_dirty = true;
        if let Err(fatal) = life.replica.handle(input) {
            self.stop(member, fatal);
            return false;
        }
        true
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        OWN_ID | self.last_id
    }

    /// Begins a linearizable read on a member.
    pub fn read(&mut self, member: u64) {
        let (id, began_at) = (self.next_id(), self.checker.highest_committed());
        if let Some(life) = self.life_mut(member) {
            life.reads.insert(id, began_at);
        }
        self.input(member, Input::Read(id));
    }

    pub fn change(&mut self, member: u64, change: Change) {
        let id = self.next_id();
        self.input(member, Input::Change { id, change });
    }

    fn transfer(&mut self, member: u64) {
        let id = self.next_id();
        self.input(member, Input::Transfer { id, to: None });
    }

    /// Cuts a member off from everybody.
    pub fn isolate(&mut self, member: u64) {
        let members: Vec<u64> = self.nodes.keys().copied().collect();
        self.network.isolate(member, &members);
    }

    /// Keeps what is sent in one direction from now on, until [`Self::deliver_held`].
    pub fn hold(&mut self, from: u64, to: u64) {
        self.network.hold(from, to);
    }

    pub fn deliver_held(&mut self) {
        self.network.deliver_held(self.now);
    }

    /// All links between members are whole again.
    pub fn reconnect(&mut self) {
        self.network.heal();
    }

    /// Cuts one direction.
    pub fn cut(&mut self, from: u64, to: u64) {
        self.network.cut(from, to);
    }
}

// === impl World: what can be seen ===

impl World {
    /// Moments since the beginning.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// Members whose process runs.
    fn running(&self) -> Vec<u64> {
        self.nodes
            .values()
            .filter(|node| node.life.is_some())
            .map(|node| node.member)
            .collect()
    }

    /// The ready leader of the highest term.
    pub fn leader(&self) -> Option<u64> {
        let lives = self
            .nodes
            .values()
            .filter_map(|node| node.life.as_ref().map(|life| (node.member, life)));
        lives
            .filter(|(_, life)| life.replica.role().ready)
            .max_by_key(|(_, life)| life.replica.role().term)
            .map(|(member, _)| member)
    }

    /// A member's role; the default if it does not run.
    fn role(&self, member: u64) -> Role {
        self.life(member)
            .map_or_else(Role::default, |life| life.replica.role())
    }

    /// Everybody that ever was, in order.
    pub fn everybody(&self) -> impl Iterator<Item = u64> {
        self.nodes.keys().copied()
    }

    /// A member's numbers, if it runs.
    pub fn status(&self, member: u64) -> Option<Status> {
        self.life(member).map(|life| life.replica.status())
    }

    /// A member's machine, if it runs.
    pub fn machine(&self, member: u64) -> Option<&LedgerMachine> {
        self.life(member).map(|life| &life.replica.machine().inner)
    }

    /// Why a member refused to go on, if it did.
    pub fn stopped(&self, member: u64) -> Option<&str> {
        self.nodes.get(&member)?.stopped.as_deref()
    }

    /// What happened so far.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// How many checks of the rules were made.
    pub fn checks(&self) -> u64 {
        self.checker.checks
    }

    /// A hash over everything that happened, in order: equal for equal seeds, on every machine.
    pub fn trace_hash(&self) -> u64 {
        self.trace
    }

    fn disks(&self) -> BTreeMap<u64, SimulatedDisk> {
        self.nodes
            .iter()
            .map(|(member, node)| (*member, node.disk.clone()))
            .collect()
    }

    fn life(&self, member: u64) -> Option<&Life> {
        self.nodes.get(&member)?.life.as_ref()
    }

    fn life_mut(&mut self, member: u64) -> Option<&mut Life> {
        self.nodes.get_mut(&member)?.life.as_mut()
    }

    /// FNV-1a over a few numbers.
    fn note(&mut self, numbers: &[u64]) {
        for byte in numbers.iter().flat_map(|number| number.to_le_bytes()) {
            self.trace = (self.trace ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        }
    }
}

/// The store a member has after so many boots.
fn store_id(member: u64, generation: u64) -> StoreId {
    let mut store = [0x5a; 16];
    store[..8].copy_from_slice(&member.to_be_bytes());
    store[8..].copy_from_slice(&generation.to_be_bytes());
    store
}

fn write(disk: &SimulatedDisk, batch: &Batch) -> Result<(), Violation> {
    disk.clone().write(batch).map_err(|error| {
        let why = std::error::Error::source(&error)
            .map(ToString::to_string)
            .unwrap_or_default();
        Violation::new("R8", format!("{error}: {why}"))
    })
}
