//! Converts the ledger to and from a sequence of records in a fixed order, for snapshots and
//! digests.

mod compact;
mod digest;
mod restore;
mod upgrade;
mod vswitch;

pub use crate::row::Record;
pub use upgrade::{UPGRADES, Upgrade};

use super::{Ledger, warm};
use crate::address::{address, number};
use crate::event::Chain;
use crate::id::{ClaimId, ClusterId, ClusterName, NodeId, Revision};
use crate::legacy;
use crate::planted::{self, Planted};
use crate::row::{Recovery, RequestResult, Tombstone};
use crate::stored::{self, stored};
use crate::version::ClusterVersion;
use std::sync::Arc;

/// The newest version of the snapshot format. [`UPGRADES`] converts older snapshots, and newer ones
/// are refused.
pub const STATE_VERSION: u32 = 6;

/// Returns the snapshot format version to write at this cluster version. The digest of the ledger
/// includes this number.
pub fn state_version(version: ClusterVersion) -> u32 {
    legacy::state_version(version).unwrap_or(STATE_VERSION)
}

stored! {
    /// The first record of a snapshot.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SnapshotHeader {
        /// The snapshot's format version, which [`state_version`] derives from the cluster version.
        pub state_version: u32 = 1,
        /// The ID of the cluster that the ledger belongs to.
        pub cluster: ClusterId = 2,
        /// The latest revision that the snapshot includes.
        pub revision: Revision = 3,
        /// The hash of the history up to that revision.
        pub chain: Chain = 4,
        /// The ledger time of the snapshot, in ms. This clock drives every expiry.
        pub ledger_time_ms: u64 = 5 => unhashed,
        /// The wall-clock time of the snapshot, in ms since 1970.
        pub wall_time_ms: u64 = 6 => unhashed,
    }
}

stored! {
    /// A consecutive part of a snapshot's records. Concatenating encoded chunks gives a valid chunk
    /// again.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Chunk {
        /// The records, in the order of [`Records`], so that each row comes after the rows that are
        /// needed to load it.
        pub records: Vec<Record> = 1,
        /// The Kubernetes clusters for which an operator reports state. A new leader must wait for
        /// those reports. This list is not part of the ledger, and is stored by itself in the last
        /// chunk.
        pub clusters_with_facts: Vec<ClusterName> = 2,
    }
}

/// An iterator that lazily produces all records of a ledger. It owns a clone of the ledger, so it
/// can move to another thread.
#[derive(Debug)]
pub struct Records {
    ledger: Ledger,
    /// The records of the current batch that have not been returned yet.
    batch: std::vec::IntoIter<Record>,
    /// The slots of the allocations that have not been returned yet.
    slots: std::vec::IntoIter<u32>,
    part: Part,
    is_compact: bool,
    /// The addresses that need no record of their own, because a [`Record::Bound`] covers them. The
    /// list gets sorted once all allocations have been returned.
    implied: Vec<u128>,
}

/// The sections of a snapshot, in order. Rows within a section are sorted by key, except that
/// allocations are sorted by generation and tombstones by expiry time.
#[derive(Clone, Copy, Debug)]
enum Part {
    Header,
    Cluster,
    VSwitches,
    NodePools,
    PodNetworkings,
    ClaimTemplates,
    Quotas,
    Nodes,
    Members,
    Claims { from: ClaimId },
    Allocations,
    MoreAllocations,
    Addresses { from: u128 },
    Tombstones,
    Requests,
    Recovery,
    Strays,
    Enis,
    Jobs,
    Sessions,
    Identities,
    BgpPeers,
    Acknowledgements,
    Earmarks,
    Reporters,
    End,
}

/// The number of claims or addresses that are converted to records in one batch, so that a large
/// ledger is never in memory twice.
const STRIDE: usize = 4_096;
/// The maximum number of waiting nodes in one snapshot record of a recovery, so that the record
/// fits into a chunk.
const WAITING_MAX: usize = 1_000;

// === impl Records ===

impl Iterator for Records {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        loop {
            if let Some(record) = self.batch.next() {
                return Some(record);
            }
            let (rows, part) = self.fill()?;
            self.batch = rows.into_iter();
            self.part = part;
        }
    }
}

impl Records {
    fn fill(&mut self) -> Option<(Vec<Record>, Part)> {
        let ledger = &self.ledger;
        Some(match self.part {
            Part::Header => (vec![Record::Header(ledger.header())], Part::Cluster),
            Part::Cluster => (ledger.cluster_record(), Part::VSwitches),
            Part::VSwitches => (vswitch::records(ledger), Part::NodePools),
            Part::NodePools => (
                ledger.node_pools().cloned().map(Record::NodePool).collect(),
                Part::PodNetworkings,
            ),
            Part::PodNetworkings => {
                let rows = ledger
                    .pod_networkings()
                    .cloned()
                    .map(Record::PodNetworking)
                    .collect();
                (rows, Part::ClaimTemplates)
            }
            Part::ClaimTemplates => {
                let rows = ledger.claim_templates().cloned();
                (rows.map(Record::ClaimTemplate).collect(), Part::Quotas)
            }
            // Quotas come before allocations, so that the loader can count each allocation as it
            // arrives.
            Part::Quotas => (
                ledger.quotas().cloned().map(Record::Quota).collect(),
                Part::Nodes,
            ),
            Part::Nodes => (
                ledger.nodes().cloned().map(Record::Node).collect(),
                Part::Members,
            ),
            Part::Members => (
                ledger.members().cloned().map(Record::Member).collect(),
                Part::Claims { from: ClaimId(0) },
            ),
            Part::Claims { from } => {
                let rows: Vec<_> = ledger.claims_from(from).take(STRIDE).cloned().collect();
                let next = rows.last().map(|claim| ClaimId(claim.id.0 + 1));
                let part = next.map_or(Part::Allocations, |from| Part::Claims { from });
                (rows.into_iter().map(Record::Claim).collect(), part)
            }
            Part::Allocations => {
                self.slots = slots_by_generation(ledger).into_iter();
                self.allocations()
            }
            Part::MoreAllocations => self.allocations(),
            Part::Addresses { from } => addresses(ledger, from, &self.implied),
            Part::Tombstones if planted::has(Planted::SnapshotWithoutRequests) => {
                (tombstones(ledger), Part::Recovery)
            }
            Part::Tombstones => (tombstones(ledger), Part::Requests),
            Part::Requests => (requests(ledger), Part::Recovery),
            Part::Recovery => {
                let last = ledger.recovery().into_iter();
                (last.flat_map(parts).collect(), Part::Strays)
            }
            Part::Strays => (
                ledger.strays().cloned().map(Record::Stray).collect(),
                Part::Enis,
            ),
            Part::Enis => (
                ledger.enis().cloned().map(Record::Eni).collect(),
                Part::Jobs,
            ),
            Part::Jobs => (
                ledger.jobs().cloned().map(Record::Job).collect(),
                Part::Sessions,
            ),
            Part::Sessions => {
                let rows = ledger.sessions_from(NodeId(0)).cloned();
                (rows.map(Record::Session).collect(), Part::Identities)
            }
            Part::Identities => {
                let rows = ledger.identities().values().cloned();
                (rows.map(Record::Identity).collect(), Part::BgpPeers)
            }
            Part::BgpPeers => {
                let rows = ledger.bgp_peers().cloned();
                (rows.map(Record::BgpPeer).collect(), Part::Acknowledgements)
            }
            Part::Acknowledgements => {
                let rows = ledger.acknowledgements().values().cloned();
                (rows.map(Record::Acknowledgement).collect(), Part::Earmarks)
            }
            Part::Earmarks => {
                let rows = ledger.earmarks().iter().cloned();
                (rows.map(Record::Earmark).collect(), Part::Reporters)
            }
            Part::Reporters => {
                let rows = ledger.reporters().values().cloned();
                (rows.map(Record::Reporter).collect(), Part::End)
            }
            Part::End => return None,
        })
    }

    /// Returns the next small batch of allocation records. Small batches are still in the CPU cache
    /// when they are encoded.
    fn allocations(&mut self) -> (Vec<Record>, Part) {
        let ledger = &self.ledger;
        let slots = self.slots.by_ref().take(warm::BATCH_SIZE);
        let (slots, rows): (Vec<_>, Vec<_>) = slots
            .filter_map(|slot| Some((slot, ledger.attachments.at(slot)?.allocation()?)))
            .unzip();
        warm::touch_rows(&rows);
        let mut records = Vec::with_capacity(rows.len());
        for (slot, row) in slots.into_iter().zip(rows) {
            if self.is_compact && ledger.implies_address_rows(slot, row) {
                self.implied
                    .extend(row.addresses.iter().copied().map(number));
                records.push(Record::Bound(Arc::clone(row)));
            } else {
                records.push(Record::Allocation(Arc::clone(row)));
            }
        }
        if !self.slots.as_slice().is_empty() {
            return (records, Part::MoreAllocations);
        }
        self.implied.sort_unstable();
        self.implied.dedup();
        (records, Part::Addresses { from: 0 })
    }
}

fn slots_by_generation(ledger: &Ledger) -> Vec<u32> {
    let mut rows: Vec<_> = ledger
        .attachments
        .iter()
        .filter_map(|(slot, row)| Some((row.allocation()?.generation, slot)))
        .collect();
    rows.sort_unstable();
    rows.iter().map(|(_, slot)| *slot).collect()
}

fn addresses(ledger: &Ledger, from: u128, implied: &[u128]) -> (Vec<Record>, Part) {
    let start = implied.partition_point(|number| *number < from);
    let mut implied = implied[start..].iter().copied().peekable();
    let places = ledger.addresses.span(from, u128::MAX).take(STRIDE);
    let mut last = None;
    let mut rows = Vec::with_capacity(STRIDE);
    for (number, place) in places {
        last = Some(number);
        if implied.next_if_eq(&number).is_some() {
            continue;
        }
        let vswitch = ledger.vswitches.containing(number);
        if let (Some(vswitch), Some(state)) = (vswitch, ledger.state_of(place)) {
            let address = address(number);
            rows.push(Record::Address {
                vswitch,
                address,
                state,
            });
        }
    }
    let part = match last.and_then(|last: u128| last.checked_add(1)) {
        Some(from) => Part::Addresses { from },
        None => Part::Tombstones,
    };
    (rows, part)
}

fn tombstones(ledger: &Ledger) -> Vec<Record> {
    let mut rows: Vec<&Tombstone> = ledger
        .attachments
        .iter()
        .filter_map(|(_, row)| row.tombstone())
        .collect();
    rows.sort_by_key(|row| (row.expires_at_ms, &row.key));
    rows.into_iter().cloned().map(Record::Tombstone).collect()
}

/// Splits a recovery into records that each fit into a snapshot chunk. Each record lists some of
/// the nodes that the recovery waits for.
fn parts(row: &Arc<Recovery>) -> Vec<Record> {
    let waiting: Vec<NodeId> = row.waiting.iter().copied().collect();
    if waiting.len() <= WAITING_MAX {
        return vec![Record::Recovery(row.clone())];
    }
    let part = |some: &[NodeId]| {
        Record::Recovery(Arc::new(Recovery {
            waiting: some.iter().copied().collect(),
            ..(**row).clone()
        }))
    };
    waiting.chunks(WAITING_MAX).map(part).collect()
}

fn requests(ledger: &Ledger) -> Vec<Record> {
    let mut rows: Vec<&Arc<RequestResult>> = ledger.requests.iter().collect();
    rows.sort_by_key(|row| (&row.principal, &row.id));
    rows.into_iter().cloned().map(Record::Request).collect()
}

// === impl Chunk ===

impl Chunk {
    /// Encodes the chunk as it is stored in snapshots and backups.
    pub fn to_bytes(&self) -> Vec<u8> {
        stored::to_bytes(self)
    }

    /// Appends a record to an encoded chunk.
    pub fn append(bytes: &mut Vec<u8>, record: &Record) {
        let mut to = stored::Output::appending_to(std::mem::take(bytes));
        to.one(1, record);
        *bytes = to.into_bytes();
    }

    /// Decodes a chunk from a snapshot or backup.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, stored::Error> {
        stored::from_bytes(bytes, "a snapshot's chunk")
    }
}

// === impl Ledger ===

impl Ledger {
    pub(super) fn header(&self) -> SnapshotHeader {
        SnapshotHeader {
            state_version: state_version(self.version()),
            cluster: self.cluster.clone(),
            revision: self.revision,
            chain: self.chain,
            ledger_time_ms: self.ledger_time_ms,
            wall_time_ms: self.wall_time_ms,
        }
    }

    /// Returns the record with the cluster-wide state. Returns nothing at cluster version 1, whose
    /// snapshot format has no such record.
    pub(super) fn cluster_record(&self) -> Vec<Record> {
        let is_there = state_version(self.version()) > 1;
        is_there
            .then_some(Record::Cluster(self.cluster_row))
            .into_iter()
            .collect()
    }

    /// Returns all rows of the current state as records, in a fixed order.
    pub fn records(&self) -> Records {
        Records {
            ledger: self.clone(),
            batch: Vec::new().into_iter(),
            slots: Vec::new().into_iter(),
            part: Part::Header,
            is_compact: false,
            implied: Vec::new(),
        }
    }
}
