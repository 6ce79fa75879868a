//! The state of a vSwitch's `IpAllocator`: its free addresses, the addresses promised (reserved) to
//! nodes, and the queue of waiting requests. The `serve` submodule answers those requests.
//!
//! This code does no I/O. Its methods take the time as an argument, and return the actions to
//! perform as [`Effect`]s.

mod deferred;
mod foreign;
mod forget;
mod ranges;
mod serve;

use super::message::{CreateClaim, VSwitchSnapshot};
use crate::ip_allocator::message::TakeBack;
use crate::term::message::{Ask, Grant, Purpose};
use berth_actors::Reply;
use berth_domain::apply::ADDRESSES_MAX;
use berth_domain::choose::{Families, VSwitchPool};
use berth_domain::command::{Command, Proposal, Reclaim};
use berth_domain::id::{NodeId, Revision};
use berth_domain::outcome::{Answer, Refusal};
use berth_domain::row::{AddressState, Change, NO_NODE, VSwitch};
use berthd_replica::definition::Ranges;
use berthd_replica::failure::Failure;
use berthd_replica::feed::{self, RevisionedChange};
use berthd_replica::journal::{Committed, LedgerClock};
use deferred::Deferred;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of ledger rows that one `Expire` command processes. A full raft entry has the
/// same number of commands, so both take about equally long to apply.
pub(crate) const EXPIRE_ROWS: u32 = 512;
/// The minimum number of warm (pre-allocated) addresses that are reclaimed at once. An exhausted
/// vSwitch will soon need addresses for further pods.
const RECLAIM_BATCH: u32 = 4;
/// The maximum number of address sets that are reclaimed at once. This many fit into one command,
/// even with both IP families.
const RECLAIM_MAX: u32 = (ADDRESSES_MAX / 2) as u32;
/// How many times the ledger may reject the addresses chosen for a claim before the caller gets the
/// error.
const REFUSED_MAX: u32 = 3;
/// The pause after an attempt to free addresses has freed none. It prevents a busy loop when the
/// actor's copy of the ledger is out of date.
const LOOK_AGAIN_AFTER_MS: u64 = 100;
/// How long the vSwitch waits for addresses that a node is releasing in the cloud. Removing a whole
/// ENI takes up to 17 s.
const YIELD_MS: u64 = 30_000;
/// If a node is asked to release addresses but releases none, it is skipped for this long, so that
/// other nodes are asked instead.
const KEEPS_MS: u64 = 2_000;

/// An action that [`IpAllocatorState`] needs its actor to perform.
#[derive(Debug)]
pub enum Effect {
    /// Proposes a command to the ledger. The result must be passed to
    /// [`IpAllocatorState::on_committed`].
    Propose {
        /// The command to propose.
        proposal: Proposal,
        /// Identifies the proposal when its result is passed back.
        tag: Tag,
    },
    /// Reclaims these warm (pre-allocated) addresses from their node. For a node in a pool, its
    /// answer must be passed to [`IpAllocatorState::on_taken`].
    Take {
        node: NodeId,
        /// The addresses to reclaim, from each IP family that has run out.
        addresses: Vec<IpAddr>,
        /// The number of pods that are waiting for these addresses. Any further addresses are for
        /// later pods.
        pods: u32,
    },
    /// Calls [`IpAllocatorState::on_wake`] at this monotonic time.
    WakeAt(u64),
}

/// Identifies what a proposal was for, so that its result can be routed back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tag {
    /// The proposal frees addresses whose cooling period has ended.
    Expire,
    /// The proposal frees a node's warm (pre-allocated) addresses.
    Reclaim,
    /// The proposal deletes the ledger rows of free addresses.
    Forget,
    /// The proposal creates a claim. The number is its key in `claims`.
    Claim(u64),
    /// The proposal frees one warm (pre-allocated) address that was explicitly requested. The
    /// number is its key in `taking_back`.
    TakeBack(u64),
}

/// One vSwitch's free and reserved addresses, and the requests that are waiting for addresses.
#[derive(Debug)]
pub struct IpAllocatorState {
    row: Arc<VSwitch>,
    pool: Pool,
    deferred: Deferred,
    foreign: foreign::Avoidance,
    forgetting: forget::Forgetting,
    /// The addresses that are reserved for each node, and that it has neither used nor returned
    /// yet.
    promised: BTreeMap<NodeId, BTreeSet<IpAddr>>,
    clock: LedgerClock,
    /// The requests that are waiting for addresses, oldest first.
    queue: VecDeque<Waiting>,
    /// The new claims that have been proposed to the ledger, by proposal number.
    claims: BTreeMap<u64, Claiming>,
    /// The warm (pre-allocated) addresses that are being taken back from their nodes, because
    /// someone requested exactly these addresses. The key is the proposal's number.
    taking_back: BTreeMap<u64, TakeBack>,
    number: u64,
    expiring: bool,
    /// The warm (pre-allocated) addresses that are being reclaimed from nodes.
    reclaiming: Vec<IpAddr>,
    /// The number of nodes that have not yet answered a request to release addresses.
    unanswered_nodes: usize,
    /// The nodes that recently released no addresses, each with the time until which it is skipped.
    skipped_nodes: BTreeMap<NodeId, u64>,
    /// The time until which attempts to free addresses are paused, because the last attempt has not
    /// freed any yet.
    paused_until_ms: u64,
    /// Some nodes may already be unassigning addresses in the cloud for this vSwitch. While they
    /// do, no further node is asked to release addresses before this time.
    yielded_until_ms: u64,
}

/// The vSwitch's addresses, which must first be loaded from the ledger.
#[derive(Debug)]
enum Pool {
    /// The addresses are being loaded. The list has the ledger changes that have arrived meanwhile.
    Loading(Vec<RevisionedChange>),
    /// The addresses are loaded, and are updated with every change. Changes up to the given
    /// revision were already in the snapshot.
    Ready(Box<VSwitchPool>, Revision),
}

/// A request for addresses that is waiting to be served.
#[derive(Debug)]
struct Waiting {
    families: Families,
    ranges: Option<Ranges>,
    count: u32,
    give_up_at_ms: u64,
    who: Requester,
}

#[derive(Debug)]
enum Requester {
    Node {
        node: NodeId,
        purpose: Purpose,
        reply: Reply<Grant>,
    },
    Claim(Claiming),
}

#[derive(Debug)]
struct Claiming {
    proposal: Proposal,
    give_up_at_ms: u64,
    reply: Reply<Committed>,
    refused: u32,
    addresses: Vec<IpAddr>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// The number of requests that are waiting for addresses.
    pub waiting: usize,
    /// The number of addresses that are reserved, but not yet in use.
    pub promised: usize,
}

// === impl IpAllocatorState ===

impl IpAllocatorState {
    /// Creates the state. It serves no request until [`IpAllocatorState::on_loaded`] provides the
    /// vSwitch's addresses.
    pub fn new(row: Arc<VSwitch>, clock: LedgerClock) -> Self {
        Self {
            row,
            pool: Pool::Loading(Vec::new()),
            deferred: Deferred::default(),
            foreign: foreign::Avoidance::default(),
            forgetting: forget::Forgetting::default(),
            promised: BTreeMap::new(),
            clock,
            queue: VecDeque::new(),
            claims: BTreeMap::new(),
            taking_back: BTreeMap::new(),
            number: 0,
            expiring: false,
            reclaiming: Vec::new(),
            unanswered_nodes: 0,
            skipped_nodes: BTreeMap::new(),
            paused_until_ms: 0,
            yielded_until_ms: 0,
        }
    }

    /// Queues a node's request for free addresses, and serves it right away if possible.
    pub(crate) fn on_ask(&mut self, ask: Ask, now_ms: u64, out: &mut Vec<Effect>) {
        self.queue.push_back(Waiting {
            families: ask.families,
            ranges: ask.ranges,
            count: ask.count.max(1),
            give_up_at_ms: ask.give_up_at_ms,
            who: Requester::Node {
                node: ask.node,
                purpose: ask.purpose,
                reply: ask.reply,
            },
        });
        self.serve(now_ms, out);
    }

    /// Queues a request to choose addresses for a new claim, and serves it right away if possible.
    pub(crate) fn on_claim(&mut self, create: CreateClaim, now_ms: u64, out: &mut Vec<Effect>) {
        self.enqueue_claim(Claiming {
            proposal: create.proposal,
            give_up_at_ms: create.give_up_at_ms,
            reply: create.reply,
            refused: 0,
            addresses: Vec::new(),
        });
        self.serve(now_ms, out);
    }

    /// Proposes to free an address that is warm (pre-allocated) on a node, because it was
    /// explicitly requested.
    pub(crate) fn on_take_back(&mut self, take: TakeBack, out: &mut Vec<Effect>) {
        let reclaim = Reclaim {
            vswitch: self.row.id,
            node: take.node,
            addresses: vec![take.address],
        };
        self.number += 1;
        let tag = Tag::TakeBack(self.number);
        self.taking_back.insert(self.number, take);
        self.propose(Command::Reclaim(reclaim), tag, out);
    }

    /// Returns the addresses in `taking_back` that these ledger changes have freed.
    fn taken_back(&self, changes: &[RevisionedChange]) -> Vec<IpAddr> {
        if self.taking_back.is_empty() {
            return Vec::new();
        }
        let freed = changes.iter().filter_map(|(_, change)| match change {
            Change::Address {
                address,
                after: Some(AddressState::Free { .. }),
                ..
            } => Some(*address),
            _ => None,
        });
        let wanted = |address: &IpAddr| {
            let mut wanted = self.taking_back.values().map(|take| take.address);
            wanted.any(|wanted| wanted == *address)
        };
        freed.filter(wanted).collect()
    }

    /// Reserves an address that was just taken back from its node, so that no other request gets
    /// it.
    fn keep_taken_back(&mut self, address: IpAddr) {
        let is_kept = match &mut self.pool {
            Pool::Ready(pool, _) => pool.set_aside(address),
            Pool::Loading(_) => true,
        };
        if is_kept {
            self.promised.entry(NO_NODE).or_default().insert(address);
        }
    }

    fn enqueue_claim(&mut self, claiming: Claiming) {
        self.queue.push_back(Waiting {
            families: Families::of(&self.row),
            ranges: None,
            count: 1,
            give_up_at_ms: claiming.give_up_at_ms,
            who: Requester::Claim(claiming),
        });
    }

    /// Makes reserved addresses that a node did not use available again, and serves waiting
    /// requests with them.
    pub(crate) fn on_give_back(
        &mut self,
        node: NodeId,
        addresses: &[IpAddr],
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) {
        if node == NO_NODE {
            // Cancel any pending take-back of these addresses. Its requester gave up before the
            // address was freed.
            let wanted = |take: &TakeBack| !addresses.contains(&take.address);
            self.taking_back.retain(|_, take| wanted(take));
        }
        self.give_back(node, addresses);
        self.serve(now_ms, out);
    }

    /// Frees all addresses that are reserved for a node, because the node's actor has ended.
    pub(crate) fn on_node_ended(&mut self, node: NodeId, now_ms: u64, out: &mut Vec<Effect>) {
        // Drop the node's waiting requests. Addresses granted to them would never be used or
        // returned.
        self.queue.retain(|waiting| waiting.node() != node);
        let left: Vec<IpAddr> = self.promised.remove(&node).into_iter().flatten().collect();
        self.give_back(node, &left);
        self.serve(now_ms, out);
    }

    fn give_back(&mut self, node: NodeId, addresses: &[IpAddr]) {
        if let Some(promised) = self.promised.get_mut(&node) {
            addresses.iter().for_each(|address| {
                promised.remove(address);
            });
        }
        if let Pool::Ready(pool, _) = &mut self.pool {
            pool.give_back(addresses);
        }
    }

    /// Applies ledger changes to this vSwitch and its addresses, and then serves waiting requests.
    pub(crate) fn on_changed(
        &mut self,
        changes: Vec<RevisionedChange>,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) {
        for (_, change) in &changes {
            match change {
                Change::VSwitch {
                    after: Some(row), ..
                } => self.row = Arc::clone(row),
                Change::Address { address, .. } => {
                    // The ledger now has a new state for the address, so the reservation is no
                    // longer needed. Also drop the entries of nodes that have no reservations left.
                    // Otherwise this loop would visit every node on every change.
                    self.promised.retain(|_, promised| {
                        promised.remove(address);
                        !promised.is_empty()
                    })
                }
                _ => {}
            }
        }
        let taken_back = self.taken_back(&changes);
        match &mut self.pool {
            Pool::Loading(kept) => kept.extend(changes),
            Pool::Ready(pool, seen) => feed::changes_after(changes, *seen)
                .iter()
                .for_each(|change| self.deferred.observe(pool, change)),
        }
        for address in taken_back {
            self.keep_taken_back(address);
        }
        self.serve(now_ms, out);
    }

    /// Installs a snapshot of the vSwitch's addresses, and replays the changes that arrived while
    /// it was loading. Existing reservations are kept. Returns false if the vSwitch no longer
    /// exists.
    pub(crate) fn on_loaded(
        &mut self,
        snapshot: VSwitchSnapshot,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) -> bool {
        let Some(mut pool) = snapshot.pool else {
            return false;
        };
        if let Pool::Loading(kept) = &mut self.pool {
            let kept = feed::changes_after(std::mem::take(kept), snapshot.revision);
            kept.iter().for_each(|change| pool.observe(change));
            for address in self.promised.values().flatten() {
                // Ignore a failure. It means that the address is in use by now, and needs no
                // reservation.
                pool.set_aside(*address);
            }
            self.pool = Pool::Ready(Box::new(pool), snapshot.revision);
        }
        self.serve(now_ms, out);
        true
    }

    /// Discards the loaded addresses, for example because choices from them were repeatedly
    /// rejected. Requests wait until the caller has loaded them again. Returns false if a load is
    /// already in progress.
    pub fn reload(&mut self) -> bool {
        let is_ready = matches!(self.pool, Pool::Ready(..));
        if is_ready {
            self.pool = Pool::Loading(Vec::new());
            self.deferred.clear();
            self.forgetting.addresses.clear();
        }
        is_ready
    }

    /// Handles the answer of a node with ENIs that was asked to release warm (pre-allocated)
    /// addresses. `has_yielded` is true if the node is releasing any. They must first be unassigned
    /// in the cloud, which takes a while.
    pub(crate) fn on_taken(
        &mut self,
        node: NodeId,
        has_yielded: bool,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) {
        self.record_reclaim_answer();
        if has_yielded {
            self.yielded_until_ms = now_ms + YIELD_MS;
            // Pause briefly. The released addresses become visible here only once the node's cloud
            // jobs have started. Without the pause, we would meanwhile reclaim more addresses than
            // we need.
            self.paused_until_ms = now_ms + LOOK_AGAIN_AFTER_MS;
        } else {
            self.skipped_nodes.insert(node, now_ms + KEEPS_MS);
        }
        self.serve(now_ms, out);
    }

    /// Proposes the command that frees a node's warm (pre-allocated) addresses. This is for nodes
    /// without ENIs, where no cloud call is needed.
    pub(crate) fn reclaim_of(
        &mut self,
        node: NodeId,
        addresses: Vec<IpAddr>,
        out: &mut Vec<Effect>,
    ) {
        let vswitch = self.row.id;
        let reclaim = Reclaim {
            vswitch,
            node,
            addresses,
        };
        self.propose(Command::Reclaim(reclaim), Tag::Reclaim, out);
    }

    /// Handles a timer by trying to serve the waiting requests again.
    pub(crate) fn on_wake(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        self.serve(now_ms, out);
    }

    /// Handles the result of a proposal, according to what the proposal was for.
    pub(crate) fn on_committed(
        &mut self,
        tag: Tag,
        committed: Committed,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) {
        use berth_domain::outcome::Outcome;
        let helped =
            matches!(&committed, Ok(Answer { result: Ok(Outcome::Rows(rows)), .. }) if *rows > 0);
        match tag {
            Tag::Expire => self.expiring = false,
            Tag::Reclaim => self.record_reclaim_answer(),
            Tag::Forget => return self.on_forgotten(helped, now_ms, out),
            Tag::Claim(number) => return self.on_claim_committed(number, committed, now_ms, out),
            Tag::TakeBack(number) => {
                if let Some(take) = self.taking_back.remove(&number) {
                    take.reply.answer(helped);
                }
                return;
            }
        }
        if !helped {
            self.paused_until_ms = now_ms + LOOK_AGAIN_AFTER_MS;
        }
        self.serve(now_ms, out);
    }

    fn on_claim_committed(
        &mut self,
        number: u64,
        committed: Committed,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) {
        let Some(mut claiming) = self.claims.remove(&number) else {
            return;
        };
        let taken = match &committed {
            // Do not give the addresses back in these two cases. If the claim was created, the
            // resulting ledger change ends their reservation. If the outcome is unknown, this
            // server is no longer the leader, so the reservation ends anyway.
            Ok(Answer { result: Ok(_), .. }) => return claiming.reply.answer(committed),
            Err(failure) if !failure.is_certain() => return claiming.reply.answer(committed),
            Ok(Answer {
                result: Err(refusal),
                ..
            }) => matches!(
                refusal,
                Refusal::Taken { .. } | Refusal::AddressInUse { .. }
            ),
            Err(_) => false,
        };
        self.give_back(NO_NODE, &std::mem::take(&mut claiming.addresses));
        claiming.refused += 1;
        if taken && claiming.refused < REFUSED_MAX {
            self.enqueue_claim(claiming);
        } else {
            claiming.reply.answer(committed);
        }
        self.serve(now_ms, out);
    }

    /// Fails all waiting requests, because the leader's term has ended or the vSwitch was deleted.
    pub fn end(&mut self, failure: &Failure) {
        for waiting in self.queue.drain(..) {
            waiting.refuse(failure.clone());
        }
    }

    /// Returns how many more pods could get addresses right now, with one address per IP family.
    /// Returns `None` while the addresses are being loaded.
    pub fn free_sets(&self) -> Option<u64> {
        let Pool::Ready(pool, _) = &self.pool else {
            return None;
        };
        let sets = self.deferred.free_sets(pool, Families::of(&self.row));
        Some(u64::try_from(sets).unwrap_or(u64::MAX))
    }

    pub fn observe(&self) -> Observation {
        Observation {
            waiting: self.queue.len(),
            promised: self.promised.values().map(BTreeSet::len).sum(),
        }
    }
}

// === impl Waiting ===

impl Waiting {
    /// Returns the node for which the addresses are reserved, or `NO_NODE` for a claim.
    fn node(&self) -> NodeId {
        match &self.who {
            Requester::Node { node, .. } => *node,
            Requester::Claim(_) => NO_NODE,
        }
    }

    fn pods(&self) -> u32 {
        match &self.who {
            Requester::Node {
                purpose: Purpose::Later,
                ..
            } => 0,
            Requester::Node { .. } | Requester::Claim(_) => self.count,
        }
    }

    fn refuse(self, failure: Failure) {
        match self.who {
            Requester::Node { reply, .. } => reply.answer(Grant {
                sets: Vec::new(),
                shortage: Some(failure),
            }),
            Requester::Claim(claiming) => claiming.reply.answer(Err(failure)),
        }
    }
}
