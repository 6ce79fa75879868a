//! How members' processes and disks begin and end, and the world with them.

use super::checker::Checker;
use super::network::Network;
use super::node::{Life, Node};
use super::observed::Observed;
use super::plan::{Plan, TICK_MOMENTS};
use super::{Begin, Counts, Violation, World, store_id, write};
use crate::cluster::{Backup, Cluster};
use crate::plan::Comeback;
use berth_raft::log_store::Membership;
use berth_raft::replica::input::Input;
use berth_raft::start::{self, Start};
use berth_testkit_core::random::Random;
use std::collections::BTreeMap;

/// FNV-1a's offset basis.
const EMPTY_TRACE: u64 = 0xcbf2_9ce4_8422_2325;

impl World {
    /// Bootstraps members 1 to `plan.members`.
    pub fn new(seed: u64, plan: Plan, cluster: Cluster) -> Result<Self, Violation> {
        let mut world = World {
            seed,
            now: 0,
            random: Random::new(seed),
            nodes: BTreeMap::new(),
            network: Network::default(),
            checker: Checker::default(),
            cluster,
            known_stores: BTreeMap::new(),
            last_id: 0,
            trace: EMPTY_TRACE,
            counts: Counts::default(),
            is_calm: false,
            plan,
        };
        let members = world.add_first_members();
        for member in &members {
            let start = Start::Bootstrap {
                members: members.clone(),
            };
            world
                .start(*member, &start)
                .map_err(|e| not_started(*member, &e))?;
        }
        Ok(world)
    }

    /// All members are lost, and new ones start from the backup. Time and counts begin again; machines and pods go on.
    pub fn restore(
        &mut self,
        seed: u64,
        backup: Backup,
        comeback: Comeback,
    ) -> Result<(), Violation> {
        for member in self.running() {
            self.cluster.end_life(member);
        }
        let chunks = self
            .cluster
            .begin_anew(backup, comeback, self.plan.members)?;
        self.seed = seed;
        self.now = 0;
        self.random = Random::new(seed);
        self.nodes.clear();
        self.network = Network::default();
        self.checker = Checker::default();
        self.known_stores.clear();
        self.last_id = 0;
        self.trace = EMPTY_TRACE;
        self.counts = Counts::default();
        let members = self.add_first_members();
        for member in &members {
            let mut disk = self.nodes[member].disk.clone();
            start::initialize_cluster(&mut disk, *member, &members, chunks.iter().cloned())
                .and_then(|()| self.start(*member, &Start::Recover))
                .map_err(|e| not_started(*member, &e))?;
        }
        Ok(())
    }

    fn add_first_members(&mut self) -> Vec<u64> {
        let members: Vec<u64> = (1..=self.plan.members).collect();
        self.checker.begin(Membership {
            voters: members.clone(),
            ..Membership::default()
        });
        for member in &members {
            self.add_node(*member);
            self.known_stores.insert(*member, store_id(*member, 0));
        }
        members
    }

    /// A member with an empty disk, not running.
    pub(super) fn add_node(&mut self, member: u64) {
        let options = self.plan.options.clone();
        self.nodes
            .insert(member, Node::new(member, store_id(member, 0), options));
    }

    /// Starts a member's process.
    fn start(&mut self, member: u64, start: &Start) -> Result<(), start::Error> {
        let (seed, now) = (self.seed, self.now);
        let tick_moments = TICK_MOMENTS + self.random.below(3) - 1;
        let Some(node) = self.nodes.get_mut(&member) else {
            return Err(start::Error::Empty);
        };
        let options = node.next_options(seed);
        let snapshot = node.disk.durable().snapshot.map_or(0, |meta| meta.index);
        let (machine, seat) = self.cluster.begin_life(&Begin {
            member,
            boot: options.boot,
            snapshot,
        });
        let machine = Observed::new(machine);
        let mut replica = start::open(&mut node.disk.clone(), start, machine, options)?;
        replica
            .handle(Input::KnownStores(self.known_stores.clone()))
            .map_err(|fatal| start::Error::Replay(Box::new(fatal)))?;
        node.life = Some(Life::new(replica, seat, now, tick_moments));
        node.stopped = None;
        Ok(())
    }

    /// The power of one member goes. Its disk keeps what was synced.
    pub fn crash(&mut self, member: u64) -> Result<(), Violation> {
        let Some(node) = self.nodes.get_mut(&member) else {
            return Ok(());
        };
        let Some(life) = node.life.take() else {
            return Ok(());
        };
        // The write under way reached the disk, or it did not.
        if let Some((_, batch)) = life.writes.front()
            && self.random.chance(500)
        {
            write(&node.disk, batch)?;
            self.checker.durable_monotone(member, node.disk.durable())?;
        }
        node.disk.crash(&mut self.random);
        drop(life);
        self.process_ended(member);
        self.counts.crashes += 1;
        self.note(&[7, member]);
        let disks = self.disks();
        self.checker.still_held(&disks)
    }

    /// A crashed member starts again on its own disk.
    pub fn restart(&mut self, member: u64) -> Result<(), Violation> {
        let Some(node) = self.nodes.get(&member) else {
            return Ok(());
        };
        let durable = node.disk.durable();
        let start = if durable.snapshot.is_some() {
            Start::Recover
        } else {
            Start::Join
        };
        if durable.snapshot.is_some() {
            self.checker.disk_agrees(member, &durable)?;
        }
        self.note(&[8, member]);
        self.start(member, &start)
            .map_err(|error| not_started(member, &error))
    }

    /// A member's directory is lost while it is down; what starts there next has another store.
    pub(super) fn wipe(&mut self, member: u64) -> Result<(), Violation> {
        self.crash(member)?;
        if let Some(node) = self.nodes.get_mut(&member) {
            let until_then = node.disk.copy();
            node.disk.wipe();
            node.store = store_id(member, node.boots);
            self.checker.disk_wiped(member, until_then);
            self.cluster.disk_lost(member);
        }
        Ok(())
    }

    /// Whether this member's disk was lost.
    pub fn is_wiped(&self, member: u64) -> bool {
        self.nodes
            .get(&member)
            .is_some_and(|node| node.store != store_id(member, 0))
    }

    /// Stops a member's process for a while, as SIGSTOP does.
    pub fn freeze(&mut self, member: u64, moments: u64) {
        let until = self.now + moments;
        if let Some(life) = self.life_mut(member) {
            life.frozen_until = until;
        }
    }
}

fn not_started(member: u64, error: &start::Error) -> Violation {
    Violation::new("R8", format!("member {member} did not start: {error:?}"))
}
