//! Starts a replica from its store, in one of three modes: bootstrap a new cluster, join a cluster,
//! or restart. The checks here keep a replica whose disk was wiped from voting.

use crate::log_store::{
    Batch, HardState, InstallSnapshot, Loaded, LogStore, Membership, SnapshotMeta,
};
use crate::options::{ELECTION_TICKS_MIN, Options};
use crate::replica::output::Output;
use crate::replica::{Fatal, Replica};
use crate::state_machine::StateMachine;
use crate::{log_store, state_machine};
use std::collections::BTreeSet;

/// How a replica starts. The application must state the mode explicitly; it is never guessed from
/// an empty directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// Creates a new cluster. Each initial member starts in this mode once, with the same list of
    /// members.
    Bootstrap {
        /// The ids of all initial members, including this one. All of them are voters.
        members: Vec<u64>,
    },
    /// Joins an existing cluster with a new member id. The replica starts as a learner, and waits
    /// for a snapshot from the leader.
    Join,
    /// Restarts an existing member from the data in its store.
    Recover,
}

/// The reason why a replica could not be started.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Bootstrapping or joining was requested, but the store already contains data.
    #[error("the data directory already has a raft log; start without --bootstrap or --join")]
    NotEmpty,
    /// A restart was requested, but the store is empty. It has lost its data, or never had any.
    #[error(
        "the data directory has no raft log; use --bootstrap for a new cluster, or --rejoin to join as a new member if this server has \
         lost its data"
    )]
    Empty,
    /// The list of initial members contains a duplicate or the id 0, or lacks this member.
    #[error(
        "invalid member ids {members:?}: they must be unique, above 0, and include this server's id {member}"
    )]
    Members {
        member: u64,
        /// The member ids that were given.
        members: Vec<u64>,
    },
    /// An option has a value outside its allowed range.
    #[error("invalid raft setting {option} = {value}: {rule}")]
    Option {
        option: &'static str,
        /// The value that was given.
        value: u64,
        /// A description of the allowed values.
        rule: &'static str,
    },
    /// The stored data is inconsistent, because a write was lost or the directory was modified from
    /// outside.
    #[error(
        "the data directory is inconsistent: {0}; start with --rejoin to move it aside and join as a new member"
    )]
    Inconsistent(String),
    /// The stored snapshot does not match its checksum.
    #[error(
        "the raft snapshot at index {index} is damaged; start with --rejoin to move the data directory aside and join as a new member"
    )]
    DamagedSnapshot { index: u64 },
    /// The log store returned an error.
    #[error("cannot read the data directory")]
    Store(#[from] log_store::Error),
    /// The state machine could not be restored from the stored snapshot.
    #[error(
        "cannot load the ledger from the raft snapshot (run the berthd version that wrote it, or start with --rejoin to join as a new member)"
    )]
    Machine(#[from] state_machine::Error),
    /// Replaying the log entries after the snapshot failed.
    #[error(
        "cannot replay the raft log (run the berthd version that wrote it, or start with --rejoin to join as a new member)"
    )]
    Replay(#[source] Box<Fatal>),
}

/// The log index of a new cluster's initial snapshot. Because it is above 1, the log never contains
/// the first entries. A joining member therefore cannot catch up from the log alone, and always
/// receives a snapshot.
pub const BOOTSTRAP_INDEX: u64 = 5;

/// The raft term of a new cluster's initial snapshot.
pub const BOOTSTRAP_TERM: u64 = 5;

/// Creates a replica from its store. Checks the store, bootstraps a new cluster if requested,
/// restores the newest snapshot, and replays the entries that are known to be committed. The
/// results of the replay are returned by the first call to `Replica::outputs`.
pub fn open<M: StateMachine, S: LogStore>(
    store: &mut S,
    start: &Start,
    machine: M,
    options: Options,
) -> Result<Replica<M>, Error> {
    open_with(store, start, machine, options, &mut |_| {})
}

/// A callback that is called with the replica's pending outputs after each replayed entry. It may
/// remove the `Applied` outputs.
pub(crate) type Replayed<'a, M> = &'a mut dyn FnMut(&mut Vec<Output<M>>);

/// Creates a replica like [`open`], and calls `replayed` after each replayed entry. This lets the
/// caller consume the effect of each entry right away. Collecting all effects first could take more
/// memory than the log itself.
pub(crate) fn open_with<M: StateMachine, S: LogStore>(
    store: &mut S,
    start: &Start,
    mut machine: M,
    options: Options,
    replayed: Replayed<'_, M>,
) -> Result<Replica<M>, Error> {
    check_options(&options)?;
    let mut loaded = store.load()?;
    match (start, loaded.is_empty()) {
        (Start::Bootstrap { .. } | Start::Join, false) => return Err(Error::NotEmpty),
        (Start::Recover, true) => return Err(Error::Empty),
        (Start::Bootstrap { members }, true) => {
            bootstrap(store, &machine, options.member, members)?;
            loaded = store.load()?;
        }
        (Start::Join, true) | (Start::Recover, false) => {}
    }
    check(&mut loaded, &options)?;
    if let Some(meta) = &loaded.snapshot {
        restore(store, &mut machine, meta)?;
        if crate::options::broken!(options, ApplyTwice) {
            let again = loaded
                .entries
                .iter()
                .filter(|entry| entry.index <= meta.index);
            for entry in again.filter(|entry| entry.kind == 0 && !entry.data.is_empty()) {
                machine.apply(entry.index, &entry.data)?;
            }
        }
    }
    Replica::new(options, loaded, machine, replayed)
}

fn check_options(options: &Options) -> Result<(), Error> {
    let refuse = |option, value, rule| {
        Err(Error::Option {
            option,
            value,
            rule,
        })
    };
    if options.member == 0 {
        return refuse("member", 0, "ids start at 1");
    }
    if options.election_ticks < ELECTION_TICKS_MIN {
        return refuse(
            "election_ticks",
            options.election_ticks as u64,
            "must be at least 3",
        );
    }
    if options.heartbeat_ticks == 0 || options.heartbeat_ticks >= options.election_ticks {
        return refuse(
            "heartbeat_ticks",
            options.heartbeat_ticks as u64,
            "must be at least 1 and less than election_ticks",
        );
    }
    if options.snapshot_every_entries == 0 {
        return refuse("snapshot_every_entries", 0, "must be at least 1");
    }
    Ok(())
}

fn bootstrap<M: StateMachine, S: LogStore>(
    store: &mut S,
    machine: &M,
    member: u64,
    members: &[u64],
) -> Result<(), Error> {
    initialize_cluster(store, member, members, M::encode(machine.freeze()))
}

/// Initializes an empty store as a new cluster, with the `encoded` chunks as its first snapshot.
/// [`Start::Bootstrap`] uses this with an empty state machine. Call it directly to create a cluster
/// from another cluster's state, and then start with [`Start::Recover`].
///
/// # Errors
/// Returns `NotEmpty` if the store has data, `Members` if the member list is invalid, or the
/// store's error.
pub fn initialize_cluster<S: LogStore>(
    store: &mut S,
    member: u64,
    members: &[u64],
    encoded: impl Iterator<Item = Vec<u8>>,
) -> Result<(), Error> {
    if !store.load()?.is_empty() {
        return Err(Error::NotEmpty);
    }
    let unique: BTreeSet<u64> = members.iter().copied().collect();
    if unique.len() != members.len() || unique.contains(&0) || !unique.contains(&member) {
        return Err(Error::Members {
            member,
            members: members.to_vec(),
        });
    }
    let membership = Membership {
        voters: unique.into_iter().collect(),
        ..Membership::default()
    };
    let mut checksum = 0;
    let mut chunks = 0;
    for chunk in encoded {
        checksum = crc32c::crc32c_append(checksum, &chunk);
        store.stage_chunk(BOOTSTRAP_INDEX, chunks, &chunk)?;
        chunks += 1;
    }
    let meta = SnapshotMeta {
        index: BOOTSTRAP_INDEX,
        term: BOOTSTRAP_TERM,
        membership: membership.clone(),
        chunks,
        crc: checksum,
    };
    store.write(&Batch {
        hard_state: Some(HardState {
            term: BOOTSTRAP_TERM,
            vote: 0,
            commit: BOOTSTRAP_INDEX,
        }),
        membership: Some(membership),
        snapshot: Some(InstallSnapshot {
            meta,
            reset_log: true,
        }),
        must_sync: true,
        ..Batch::default()
    })?;
    Ok(())
}

/// Checks that the loaded snapshot and log fit together without gaps.
///
/// Also clamps the commit index between the snapshot's index and the end of the log. The stored
/// commit index is written lazily, so it may be too low. raft-rs would panic if it were below the
/// applied index.
fn check(loaded: &mut Loaded, options: &Options) -> Result<(), Error> {
    let wrong = |text: String| Err(Error::Inconsistent(text));
    let last_index = loaded.truncated_index + loaded.entries.len() as u64;
    if loaded.snapshot.is_none() && !loaded.is_empty() {
        return wrong("it has a raft log but no snapshot".to_owned());
    }
    let snapshot_index = loaded.snapshot.as_ref().map_or(0, |meta| meta.index);
    if snapshot_index < loaded.truncated_index {
        let truncated = loaded.truncated_index;
        return wrong(format!(
            "the raft log starts after index {truncated}, but the snapshot ends at {snapshot_index}"
        ));
    }
    if last_index < snapshot_index {
        return wrong(format!(
            "the raft log ends at index {last_index}, before the snapshot at {snapshot_index}"
        ));
    }
    for (expected, entry) in (loaded.truncated_index + 1..).zip(&loaded.entries) {
        if entry.index != expected {
            return wrong(format!(
                "raft log entry {expected} is missing (found entry {} instead)",
                entry.index
            ));
        }
    }
    if !crate::options::broken!(*options, TrustCommit) {
        loaded.hard_state.commit = loaded.hard_state.commit.clamp(snapshot_index, last_index);
    }
    Ok(())
}

fn restore<M: StateMachine, S: LogStore>(
    store: &S,
    machine: &mut M,
    meta: &SnapshotMeta,
) -> Result<(), Error> {
    let mut checksum = 0;
    let mut failed = None;
    let mut chunks =
        (0..meta.chunks).map_while(|number| match store.read_chunk(meta.index, number) {
            Ok(chunk) => {
                checksum = crc32c::crc32c_append(checksum, &chunk);
                Some(chunk.to_vec())
            }
            Err(error) => {
                failed = Some(error);
                None
            }
        });
    let restored = machine.restore(meta.index, &mut chunks);
    // Read any chunks that the state machine did not consume, because the checksum covers all of
    // them.
    chunks.by_ref().for_each(drop);
    drop(chunks);
    if let Some(error) = failed {
        return Err(error.into());
    }
    if checksum != meta.crc {
        return Err(Error::DamagedSnapshot { index: meta.index });
    }
    Ok(restored?)
}
