//! A forced recovery creates a new cluster from one member's data directory, after the other
//! members are permanently lost.
//!
//! It applies the member's whole log, not only the part that the member knows to be committed. The
//! later entries may have been committed without this member learning of it, and their callers may
//! have been told that they succeeded. Raft guarantees that such entries are in the log of every
//! member that could win an election.
//!
//! As a result, entries that were never committed take effect too. That is allowed, because their
//! callers got no answer.

use super::begin::{self, NewCluster, RecoveryRequest, recover_ledger};
use super::{Error, Plan, summary_of};
use berth_disks::Summary;
use berth_domain::Ledger;
use berth_domain::event::{Chain, EventGroup};
use berth_domain::id::{ClusterId, ClusterName, Revision};
use berth_domain::row::RecoveryKind;
use berth_raft::log_store::{Loaded, LogStore};
use berth_raft::state_machine::StateMachine;
use berth_store::directory::{Directory, Identity, Options};
use berth_store::history::{HistorySource, HistoryWriter, Record, Through};
use berthd_replica::codec::hex;
use berthd_replica::history::{Progress, record};
use berthd_replica::machine::LedgerMachine;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// The entry type that raft-rs uses for entries with commands. The other types are membership
/// changes.
const KIND_NORMAL: u8 = 0;

/// The state of a surviving member's data directory. It is used to choose the best source for a
/// recovery. That is the member with the highest last term, and among those the one with the
/// highest last index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Survivor {
    /// The id of the cluster that the directory belongs to.
    pub cluster_id: String,
    /// The id of the member that the directory belongs to.
    pub member_id: u64,
    /// The raft term of the last entry in the member's log.
    pub last_term: u64,
    pub last_index: u64,
    /// The highest log index that the member knew to be committed.
    pub commit_index: u64,
    /// The ledger's revision after the member's whole log has been applied.
    pub revision: u64,
    /// The history's running hash at `revision`, in hexadecimal.
    pub chain: String,
    /// The ids of the cluster's voters, according to this member.
    pub voters: Vec<u64>,
    /// The revision ranges that are missing from the member's history, because it was still
    /// fetching them.
    pub missing_history: Vec<(u64, u64)>,
    /// A summary of the data. An automatic recovery compares such summaries to choose its source.
    pub summary: Summary,
}

/// A member's data directory that has been opened and replayed, as the source of a forced recovery.
pub(super) struct SourceDirectory {
    pub survivor: Survivor,
    pub ledger: Ledger,
    with_facts: BTreeSet<ClusterName>,
    /// The events that are not in the stored history yet. They were produced by replaying the log.
    tail: Vec<EventGroup>,
    reader: HistorySource,
    /// Keeps the directory locked while it is being read.
    _directory: Directory,
}

/// Reads a member's data directory, and returns a description of its state. No server may be
/// running on it.
///
/// # Errors
/// Fails if the directory cannot be opened, or if this version of the program cannot read all of
/// it.
pub fn inspect_survivor(directory: &Path, options: Options) -> Result<Survivor, Error> {
    Ok(read(directory, options)?.survivor)
}

/// Returns the plan of a forced recovery from this directory: what it would keep, and which reports
/// it would wait for.
///
/// # Errors
/// Returns the same errors as [`survivor`].
pub(crate) fn force_plan(
    directory: &Path,
    options: Options,
    order: &RecoveryRequest,
) -> Result<Plan, Error> {
    let old = read(directory, options)?;
    Plan::compute(&old.ledger, RecoveryKind::Forced, order)
}

/// The options of a forced recovery.
#[derive(Clone, Copy, Debug)]
pub struct ForceOptions<'a> {
    /// The data directory for the new cluster's first member. It must be empty or not exist.
    pub into: &'a Path,
    /// The recovery's parameters, including who requested it and why.
    pub order: &'a RecoveryRequest,
    /// The id of the cluster to abandon, as typed by the user for confirmation.
    pub confirmed: &'a str,
    /// If true, continues even if part of the member's history is missing.
    pub without_history: bool,
}

/// Creates the first member of a new cluster from the member's data in `directory`, which is left
/// unchanged.
///
/// # Errors
/// Returns `Unconfirmed`, `NotEmpty`, `Gap` (unless `without_history` is set), or an IO error.
pub(crate) fn force(
    directory: &Path,
    options: Options,
    force_options: &ForceOptions<'_>,
) -> Result<NewCluster, Error> {
    let ForceOptions {
        into,
        order,
        confirmed,
        without_history,
    } = *force_options;
    begin::check_empty(into)?;
    let old = read(directory, options)?;
    if confirmed != old.survivor.cluster_id {
        return Err(Error::Unconfirmed {
            given: confirmed.into(),
            cluster: old.survivor.cluster_id,
        });
    }
    let reader = old.reader;
    if let Some((first, last)) = old.survivor.missing_history.first().copied()
        && !without_history
    {
        return Err(Error::Gap { first, last });
    }
    let recover_ledger = recover_ledger(old.ledger, RecoveryKind::Forced, order)?;
    begin::create_first_member(
        into,
        options,
        &recover_ledger,
        &order.with_facts(&old.with_facts),
        |history| {
            copy(&reader, &old.survivor.missing_history, history)?;
            let mut tail = old.tail.iter().map(|group| record(0, group));
            tail.try_for_each(|record| begin::put(history, record))?;
            history.commit()?;
            Ok(())
        },
    )
}

pub(super) fn read(path: &Path, options: Options) -> Result<SourceDirectory, Error> {
    let directory = Directory::open(path, options)?;
    let identity = directory.identity().clone();
    let cluster = ClusterId::new(&identity.cluster_id).map_err(|error| Error::Option {
        option: "data-dir",
        reason: error.to_string(),
    })?;
    let mut log = directory.log()?;
    let loaded = log.load()?;
    if loaded.is_empty() {
        return Err(Error::Nothing { path: path.into() });
    }
    let history = directory.history_source()?;
    let through = history.through();
    let Replayed {
        machine,
        tail,
        snapshot_revision,
    } = replay_log(&log, &loaded, cluster, through)?;
    let gaps = history.gaps();
    let mut missing: Vec<(u64, u64)> = gaps.iter().map(|gap| (gap.first, gap.last)).collect();
    if snapshot_revision > through.revision {
        // The history ends before the snapshot, so the revisions in between are missing too. This
        // happens if the member installed a snapshot from the leader, and stopped before it
        // recorded that gap.
        missing.push((through.revision + 1, snapshot_revision));
    }
    let ledger = machine.ledger().clone();
    Ok(SourceDirectory {
        survivor: Survivor::of(&identity, &loaded, &ledger, missing),
        with_facts: machine.with_facts().clone(),
        ledger,
        tail,
        reader: history,
        _directory: directory,
    })
}

struct Replayed {
    machine: LedgerMachine,
    tail: Vec<EventGroup>,
    snapshot_revision: u64,
}

/// Restores the snapshot and applies all log entries after it. Also collects the event groups that
/// are newer than the stored history.
fn replay_log<S: LogStore>(
    log: &S,
    loaded: &Loaded,
    cluster: ClusterId,
    through: Through,
) -> Result<Replayed, Error> {
    let mut machine = LedgerMachine::new(cluster, Arc::new(Progress::new(Revision(u64::MAX))));
    let mut applied = 0;
    if let Some(meta) = &loaded.snapshot {
        let chunks = (0..meta.chunks)
            .map(|number| log.read_chunk(meta.index, number))
            .map(|chunk| chunk.map(Vec::from))
            .collect::<Result<Vec<Vec<u8>>, _>>()?;
        machine.restore(meta.index, &mut chunks.into_iter())?;
        applied = meta.index;
    }
    let snapshot_revision = machine.ledger().revision().0;
    let mut tail = Vec::new();
    for entry in &loaded.entries {
        if entry.index <= applied || entry.kind != KIND_NORMAL || entry.data.is_empty() {
            continue;
        }
        let effect = machine.apply(entry.index, &entry.data)?;
        for group in effect.groups.iter() {
            if group.revision.0 > through.revision {
                tail.push(group.clone());
            } else if group.revision.0 == through.revision && group.chain != Chain(through.chain) {
                return Err(Error::Contradiction {
                    revision: group.revision,
                });
            }
        }
    }
    Ok(Replayed {
        machine,
        tail,
        snapshot_revision,
    })
}

// === impl Survivor ===

impl Survivor {
    fn of(
        identity: &Identity,
        loaded: &Loaded,
        ledger: &Ledger,
        missing_history: Vec<(u64, u64)>,
    ) -> Self {
        let last = loaded.entries.last().map(|entry| (entry.term, entry.index));
        let snapshot = loaded.snapshot.as_ref().map(|meta| (meta.term, meta.index));
        let (last_term, last_index) = last.or(snapshot).unwrap_or_default();
        Self {
            cluster_id: identity.cluster_id.clone(),
            member_id: identity.member_id,
            last_term,
            last_index,
            commit_index: loaded.hard_state.commit,
            revision: ledger.revision().0,
            chain: hex(&ledger.chain().0),
            voters: loaded.membership.voters.clone(),
            summary: Summary {
                index: loaded.hard_state.commit,
                has_whole_history: missing_history.is_empty(),
                ..summary_of(ledger, identity.member_id, &loaded.membership)
            },
            missing_history,
        }
    }
}

/// Copies the source's history into the new one. If the history has gaps, copies only the part
/// after the last gap.
fn copy(
    reader: &HistorySource,
    missing: &[(u64, u64)],
    history: &mut HistoryWriter,
) -> Result<(), Error> {
    let behind = missing.iter().map(|(_, last)| last + 1).max();
    let first = behind.unwrap_or(1).max(reader.floor());
    begin::start_history_at(history, first)?;
    // Reset each record's raft index, because it refers to the old cluster's log.
    reader.read(first, |record| {
        begin::put(history, Record { index: 0, ..record })
    })
}

impl fmt::Display for Survivor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "cluster      {}", self.cluster_id)?;
        writeln!(
            f,
            "member       {}, voters {:?}",
            self.member_id, self.voters
        )?;
        writeln!(
            f,
            "log          last term {}, last index {}, known committed {}",
            self.last_term, self.last_index, self.commit_index
        )?;
        writeln!(f, "revision     {}, hash {}", self.revision, &self.chain)?;
        for (first, last) in &self.missing_history {
            writeln!(f, "history      missing revisions {first} to {last}")?;
        }
        write!(
            f,
            "Compare all members' directories, and recover from the one with the highest last term. If several have it, use the one with \
             the highest last index."
        )
    }
}
