//! Applies raft entries to the ledger, and takes and restores the ledger's snapshots.

use super::decoding::decode_in_parallel;
use crate::codec::{self, SnapshotChunks, decode_clusters, decode_entry, encode_clusters};
use crate::history::{HistoryPosition, Progress};
use crate::planted::{self, Planted};
use crate::versions::Versions;
use berth_domain::Ledger;
use berth_domain::command::{Bind, BindClaim, Command, Proposal};
use berth_domain::event::EventGroup;
use berth_domain::id::{ClusterId, ClusterName};
use berth_domain::ledger::{self, Position};
use berth_domain::outcome::{Answer, Outcome};
use berth_domain::row::Member;
use berth_domain::version::{ClusterVersion, V13, supported_versions};
use berth_raft::state_machine::{Error, StateMachine};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;

/// One replica's ledger, wrapped as a raft state machine.
#[derive(Debug)]
pub struct LedgerMachine {
    ledger: Ledger,
    /// Tracks how far the history is durable. A snapshot must wait for the history.
    history: Arc<Progress>,
    /// The result of the last snapshot restore. It stays here until the code that notifies the
    /// history takes it out.
    restored: Arc<Mutex<Option<Restored>>>,
    /// The Kubernetes clusters whose last allocation was decided using an operator's reports
    /// (the facts). Before cluster version 13, a new leader waits for these clusters' reports,
    /// because [`Ledger::reporters`] is still empty. The set is derived from the log, and
    /// stored in snapshots.
    ///
    /// From cluster version 13 on, no cluster is added to this set. A cluster is removed from the
    /// set when the leader records its reporter in the ledger.
    with_facts: BTreeSet<ClusterName>,
    /// The shared record of versions, which is updated with the ledger's cluster version after each
    /// entry.
    versions: Versions,
    position: Arc<Mutex<Position>>,
}

/// The state that other components need after the ledger was restored from a snapshot.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The raft index, revision and hash at which the snapshot was taken.
    pub place: HistoryPosition,
    /// The cluster members that are registered in the snapshot.
    pub members: Vec<Arc<Member>>,
    /// The snapshot's identity records, which include the revoked identities.
    pub identities: ledger::Identities,
}

/// A frozen copy of the ledger, from which a snapshot is encoded.
///
/// It also gives access to the history's progress. A snapshot lets raft discard log entries, so it
/// must wait until the events of those entries are durable in the history.
#[derive(Debug)]
pub struct Image {
    ledger: Ledger,
    with_facts: BTreeSet<ClusterName>,
    history: Arc<Progress>,
}

/// The result of applying one raft entry to the ledger.
#[derive(Clone, Debug)]
pub struct Effect {
    /// The UUID that the proposing leader process generated when it started. Together with `batch`,
    /// it identifies the entry.
    pub leader_boot: [u8; 16],
    /// The sequence number that the proposing leader's journal gave to the entry.
    pub batch: u64,
    /// The result of each command in the entry, in order.
    pub answers: Vec<Answer>,
    /// The events that the entry produced, in order. Each command that changed something produces
    /// one group of events. A command that made several allocations produces one group per
    /// allocation.
    pub groups: Arc<[EventGroup]>,
    /// The ledger time at which the next timer in the ledger expires, or `None` if there is none.
    pub next_due_ms: Option<u64>,
}

/// The reason why a ledger could not be restored from a snapshot's chunks.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// This version of the program cannot decode one of the chunks.
    #[error("cannot decode chunk {number} of the snapshot")]
    Chunk {
        /// The chunk's position in the snapshot, starting at 0.
        number: usize,
        #[source]
        source: codec::Error,
    },
    /// The chunk that lists the Kubernetes clusters cannot be decoded.
    #[error("cannot decode the snapshot's list of Kubernetes clusters")]
    Clusters(#[source] codec::Error),
    /// The chunks were decoded, but their records do not form a valid ledger.
    #[error("the snapshot's records do not form a valid ledger")]
    Ledger(#[from] ledger::Error),
    /// The snapshot has a cluster version that this program does not support.
    #[error(
        "the snapshot has cluster version {found}, but this berthd supports only {applies}; run the same release as the other servers",
        applies = supported_versions()
    )]
    Version {
        /// The snapshot's cluster version.
        found: ClusterVersion,
    },
    /// The snapshot belongs to a different cluster.
    #[error(
        "the snapshot belongs to cluster {found}, but this server belongs to cluster {own}; check --data-dir and the peer endpoints in the \
         member list"
    )]
    Cluster {
        found: ClusterId,
        /// The id of the cluster that this replica belongs to.
        own: ClusterId,
    },
}

// === impl LedgerMachine ===

impl LedgerMachine {
    /// Creates the state machine of a cluster, with an empty ledger.
    pub fn new(cluster: ClusterId, history: Arc<Progress>) -> Self {
        let ledger = Ledger::new(cluster);
        Self {
            position: Arc::new(Mutex::new(ledger.position())),
            ledger,
            history,
            restored: Arc::default(),
            with_facts: BTreeSet::new(),
            versions: Versions::new(),
        }
    }

    /// Returns the shared record of cluster versions. This state machine updates it whenever the
    /// ledger's cluster version changes.
    pub fn versions(&self) -> Versions {
        self.versions.clone()
    }

    /// Returns the shared slot that holds the result of the last snapshot restore. The code that
    /// notifies the history takes the value out.
    pub fn restored(&self) -> Arc<Mutex<Option<Restored>>> {
        Arc::clone(&self.restored)
    }

    /// Returns a shared value that holds the ledger's current position, including its revision. The
    /// value is updated before any caller can see the effects of a new entry.
    pub fn position(&self) -> Arc<Mutex<Position>> {
        Arc::clone(&self.position)
    }

    fn publish(&self) {
        self.versions.set_current(self.ledger.version());
        *self.position.lock() = self.ledger.position();
    }

    /// Returns the ledger, for reading.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns the Kubernetes clusters that had a reporter before cluster version 13, and that the
    /// ledger does not record yet.
    pub fn with_facts(&self) -> &BTreeSet<ClusterName> {
        &self.with_facts
    }

    /// Keeps track of which Kubernetes clusters have an operator that reports their state. If a
    /// `Bind` command was decided using such reports, its cluster is added to `with_facts`.
    ///
    /// Returns the positions of the `Bind` commands that would normally use the reports, but did
    /// not. If such a command creates an allocation, its cluster no longer has an operator, and the
    /// caller removes it. Repeated ADDs and binds of existing claims need no reports, so they say
    /// nothing about the operator.
    fn track_clusters_with_facts(&mut self, proposals: &[Proposal]) -> Vec<usize> {
        let mut without = Vec::new();
        for (number, proposal) in proposals.iter().enumerate() {
            // Each load test uses a new cluster name, so these names would accumulate. Forget such
            // a name when the test deletes its vSwitch, whose name starts with the cluster name.
            if let berth_domain::command::Command::DeleteVSwitch(deleted) = &proposal.command {
                let name = deleted.name.as_str();
                self.with_facts.retain(|cluster_name| {
                    !(cluster_name.is_load_test() && name.starts_with(cluster_name.as_str()))
                });
            }
            if let Command::SetReporter(row) = &proposal.command {
                self.with_facts.remove(&row.cluster);
            }
            let bind = proposal.command.decided_bind();
            let Some(bind) = bind.filter(|_| self.ledger.version() < V13) else {
                continue;
            };
            let cluster = &bind.key.cluster;
            let is_known = self.with_facts.contains(cluster);
            match proposal.facts {
                Some(_) if !is_known => {
                    self.with_facts.insert(cluster.clone());
                }
                None if is_known && asks_for_facts(bind) => without.push(number),
                _ => {}
            }
        }
        without
    }
}

fn asks_for_facts(bind: &Bind) -> bool {
    bind.claim == BindClaim::None && !bind.pod.name.as_str().is_empty()
}

impl StateMachine for LedgerMachine {
    type Effect = Effect;
    type Image = Image;

    fn apply(&mut self, index: u64, data: &[u8]) -> Result<Effect, Error> {
        let mut entry = decode_entry(data).map_err(|error| Error {
            index,
            source: Box::new(error),
        })?;
        if planted::has(Planted::ForgetRepeats) {
            forget_repeats(index, &mut entry.proposals);
        }
        let without = self.track_clusters_with_facts(&entry.proposals);
        let applied = self.ledger.apply(&entry.header, entry.proposals);
        for number in without {
            if let Ok(Outcome::Bound {
                allocation,
                created: true,
            }) = &applied.answers[number].result
            {
                self.with_facts.remove(&allocation.key.cluster);
            }
        }
        self.publish();
        Ok(Effect {
            leader_boot: entry.leader_boot,
            batch: entry.batch,
            answers: applied.answers,
            groups: applied.groups.into(),
            next_due_ms: self.ledger.next_due_ms(),
        })
    }

    fn freeze(&self) -> Image {
        Image {
            ledger: self.ledger.clone(),
            with_facts: self.with_facts.clone(),
            history: Arc::clone(&self.history),
        }
    }

    /// Encodes a snapshot. First waits until the history is durable up to the snapshot's revision.
    /// A restart replays only the entries after the snapshot, so it could not recreate earlier
    /// events that were lost in a crash.
    fn encode(image: Image) -> Box<dyn Iterator<Item = Vec<u8>> + Send> {
        let chunks = std::iter::once(()).flat_map(move |()| {
            if !planted::has(Planted::SnapshotBeforeHistory) {
                image.history.await_revision(image.ledger.revision());
            }
            // Leave the first chunk uncompressed. A program that does not know a later compression
            // can then still read the cluster version from it, and report that it is too old.
            let stored = |(number, chunk)| {
                if number > 0 {
                    codec::compress_chunk(chunk)
                } else {
                    chunk
                }
            };
            SnapshotChunks::new(image.ledger.compact_records())
                .enumerate()
                .map(stored)
                .chain(encode_clusters(&image.with_facts))
        });
        Box::new(chunks)
    }

    fn restore(
        &mut self,
        index: u64,
        chunks: &mut dyn Iterator<Item = Vec<u8>>,
    ) -> Result<(), Error> {
        let restored = restore(chunks, self.ledger.cluster());
        (self.ledger, self.with_facts) = restored.map_err(|error| Error {
            index,
            source: Box::new(error),
        })?;
        self.publish();
        let place = HistoryPosition {
            index,
            revision: self.ledger.revision(),
            chain: self.ledger.chain(),
        };
        let members = self.ledger.members().cloned().collect();
        *self.restored.lock() = Some(Restored {
            place,
            members,
            identities: Arc::clone(self.ledger.identities()),
        });
        Ok(())
    }

    fn digest(&self) -> [u8; 32] {
        self.ledger.digest()
    }
}

/// Implements the deliberate bug `ForgetRepeats`: gives each bind a unique boot id, so that the
/// ledger never recognizes a repeated ADD.
fn forget_repeats(index: u64, proposals: &mut [Proposal]) {
    for (place, proposal) in proposals.iter_mut().enumerate() {
        if let Command::Bind(bind) = &mut proposal.command
            && let Ok(boot) = berth_domain::id::BootId::new(&format!("{index}-{place}"))
        {
            bind.boot = boot;
        }
    }
}

/// Builds a ledger from snapshot chunks, and fails unless it belongs to the cluster `own`.
fn restore(
    chunks: &mut dyn Iterator<Item = Vec<u8>>,
    own: &ClusterId,
) -> Result<(Ledger, BTreeSet<ClusterName>), RestoreError> {
    let (ledger, with_facts) = ledger_from_chunks(chunks)?;
    if ledger.cluster() == own {
        Ok((ledger, with_facts))
    } else {
        Err(RestoreError::Cluster {
            found: ledger.cluster().clone(),
            own: own.clone(),
        })
    }
}

/// Builds a ledger from snapshot chunks. Also returns the Kubernetes clusters that have an operator
/// which reports their state. The records are streamed, so that a large snapshot is not in memory
/// twice.
pub(crate) fn ledger_from_chunks(
    chunks: &mut dyn Iterator<Item = Vec<u8>>,
) -> Result<(Ledger, BTreeSet<ClusterName>), RestoreError> {
    let mut broken = None;
    let mut with_facts = Ok(Vec::new());
    let mut chunks = chunks.inspect(|chunk| {
        if let Ok(names) = &mut with_facts {
            match decode_clusters(chunk) {
                Ok(found) => names.extend(found),
                Err(error) => with_facts = Err(error),
            }
        }
    });
    let ledger = decode_in_parallel(&mut chunks, |chunks| {
        let records = chunks.map_while(|(number, records)| match records {
            Ok(records) => Some(records),
            Err(source) => {
                broken = Some(RestoreError::Chunk { number, source });
                None
            }
        });
        Ledger::from_records(records.flatten())
    });
    if let Some(error) = broken {
        return Err(error);
    }
    let ledger = ledger?;
    let with_facts = with_facts.map_err(RestoreError::Clusters)?;
    let found = ledger.version();
    if !supported_versions().contains(found) {
        return Err(RestoreError::Version { found });
    }
    Ok((ledger, with_facts.into_iter().collect()))
}

#[cfg(test)]
mod tests;
