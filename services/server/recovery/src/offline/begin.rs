//! Creates the first member of a new cluster from a ledger and its history. Both a restore and a
//! forced recovery use this.

use super::Error;
use berth_domain::Ledger;
use berth_domain::apply::revision_jump;
use berth_domain::command::{Command, Header, Proposal, Recover, SetClusterVersion};
use berth_domain::event::EventGroup;
use berth_domain::id::{ClusterId, ClusterName, Principal, Reason, RequestId};
use berth_domain::row::RecoveryKind;
use berth_domain::version::LOWEST_SERVED;
use berth_raft::start::{BOOTSTRAP_INDEX, initialize_cluster};
use berth_store::directory::{Directory, Found, Options};
use berth_store::history::{HistoryWriter, Record};
use berthd_replica::backup::copy::LoadedCopy;
use berthd_replica::codec::{SnapshotChunks, encode_clusters};
use berthd_replica::history::record;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use uuid::Uuid;

/// When the new cluster's history is written, it is committed after this many revisions. Their
/// events take a few MiB.
pub(super) const GROUPS_PER_COMMIT: usize = 4_096;

/// The parameters of a recovery, including who requested it and why. They are recorded in the
/// history.
#[derive(Clone, Debug)]
pub struct RecoveryRequest {
    /// The new cluster's id. With `None`, a random id is generated.
    pub cluster: Option<ClusterId>,
    /// Who requested the recovery, for example "offline/anna".
    pub principal: Principal,
    pub reason: Reason,
    /// True if the ledger may not list all nodes, because some may have joined after the backup or
    /// directory was last written.
    pub unknown_nodes: bool,
    /// The current time, in milliseconds since 1970.
    pub wall_ms: u64,
    /// The copy of the settings and static address claims that is kept in Kubernetes. If it is
    /// newer than the data being recovered, its settings and claims are used instead.
    pub copy: Option<LoadedCopy>,
}

/// Describes the cluster that a restore or a forced recovery has created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewCluster {
    /// The new cluster's id.
    pub cluster: ClusterId,
    pub member: u64,
    /// The new cluster's ledger revision right after the recovery.
    pub revision: u64,
    /// How many reports the new cluster needs before it assigns addresses. Each node must report
    /// its running pods, and an administrator may have to confirm that there are no other nodes.
    pub waits_for: usize,
}

/// The new cluster's initial ledger, and the events that record the recovery.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The ledger with which the new cluster starts.
    pub ledger: Ledger,
    /// The event groups that lead from the source's ledger to this one, in order.
    pub groups: Vec<EventGroup>,
}

/// Turns the old cluster's ledger (`source`) into that of a new cluster, by applying the recovery
/// command. The request may include a copy of the claims and settings from Kubernetes. If that copy
/// is newer than `source`, it is applied too.
///
/// # Errors
/// Fails if the ledger refuses the recovery, for example because the new cluster id equals the old
/// one.
pub fn recover_ledger(
    source: Ledger,
    kind: RecoveryKind,
    order: &RecoveryRequest,
) -> Result<Recovered, Error> {
    let Some(copy) = order
        .copy
        .as_ref()
        .filter(|copy| copy.ledger.is_newer_than(&source))
    else {
        return apply_recovery(source, kind, order);
    };
    let Recovered { mut ledger, groups } =
        apply_recovery(copy.ledger.clone().with_pods_of(&source), kind, order)?;
    // A recovery that was not refused always changes a row, so there is at least one event group.
    let recovery = groups.last().expect("a recovery");
    let groups = ledger.rebase(&source, recovery);
    Ok(Recovered { ledger, groups })
}

/// Builds an empty ledger, to be used in place of a backup when there is none. It has the cluster
/// id and creation time of the installation that `copy` belongs to. The history therefore shows a
/// gap from that creation until the recovery.
pub fn empty_ledger_like(copy: &Ledger, order: &RecoveryRequest) -> Recovered {
    let position = copy.position();
    let mut ledger = Ledger::new(position.first_cluster);
    let header = Header {
        ledger_time_ms: 0,
        wall_time_ms: position.founded_wall_ms,
    };
    let command = Command::SetClusterVersion(SetClusterVersion { to: LOWEST_SERVED });
    let groups = ledger.apply(&header, vec![order.proposal(command)]).groups;
    Recovered { ledger, groups }
}

impl RecoveryRequest {
    /// Returns the Kubernetes clusters whose operator reports their state. A new leader must wait
    /// for those reports.
    ///
    /// The result combines the list in `source` with the list in the copy from Kubernetes. `source`
    /// alone may be too old to include every such cluster.
    pub(super) fn with_facts(&self, source: &BTreeSet<ClusterName>) -> BTreeSet<ClusterName> {
        let copied = self.copy.iter().flat_map(|copy| &copy.with_facts);
        source.iter().chain(copied).cloned().collect()
    }

    fn proposal(&self, command: Command) -> Proposal {
        Proposal {
            principal: self.principal.clone(),
            // An empty request ID is always valid.
            request_id: RequestId::new("").expect("allowed"),
            trace_id: None,
            reason: self.reason.clone(),
            facts: None,
            command,
        }
    }
}

fn apply_recovery(
    mut ledger: Ledger,
    kind: RecoveryKind,
    order: &RecoveryRequest,
) -> Result<Recovered, Error> {
    // A UUID consists of 36 letters, digits and hyphens, so it is always a valid cluster ID.
    let random = || ClusterId::new(&Uuid::new_v4().to_string()).expect("short and plain");
    let recover = Recover {
        cluster: order.cluster.clone().unwrap_or_else(random),
        kind,
        revision_jump: revision_jump(ledger.revision(), order.wall_ms),
        unknown_nodes: order.unknown_nodes,
    };
    let header = Header {
        // The ledger's internal clock continues from where it stopped. That clock may run behind
        // real time, but never ahead of it.
        ledger_time_ms: ledger.ledger_time_ms(),
        wall_time_ms: order.wall_ms,
    };
    let recover = Command::Recover(recover);
    let mut proposals = Vec::new();
    if ledger.version() < LOWEST_SERVED {
        // Raise the cluster version first, so that the recovery follows today's rules. This is
        // safe, because this program is the new cluster's only member.
        let to = LOWEST_SERVED;
        proposals.push(order.proposal(Command::SetClusterVersion(SetClusterVersion { to })));
    }
    proposals.push(order.proposal(recover));
    let applied = ledger.apply(&header, proposals);
    for answer in applied.answers {
        answer.result.map_err(Error::Refused)?;
    }
    Ok(Recovered {
        ledger,
        groups: applied.groups,
    })
}

/// Makes an empty history start at revision `first`, as if all earlier revisions had been deleted
/// for their age.
pub(super) fn start_history_at(history: &mut HistoryWriter, first: u64) -> Result<(), Error> {
    if first > 1 {
        history.skip_to(first)?;
        history.drop_before(first)?;
    }
    Ok(())
}

/// Appends a record to the new history, and commits every `GROUPS_PER_COMMIT` records. Revision
/// numbers skipped since the previous record are marked as never used.
pub(super) fn put(history: &mut HistoryWriter, record: Record) -> Result<(), Error> {
    let reached = history.through().revision + history.buffered() as u64;
    if record.revision > reached + 1 {
        history.commit()?;
        history.skip_to(record.revision)?;
    }
    history.append(vec![record])?;
    if history.buffered() >= GROUPS_PER_COMMIT {
        history.commit()?;
    }
    Ok(())
}

/// Returns true if a directory entry is not part of the store: `lost+found`, the backups, or a
/// folder with data that was moved aside earlier.
pub(super) fn is_outside_store(name: &str) -> bool {
    name == "lost+found" || name == berth_store::directory::BACKUPS || name.starts_with("set-aside")
}

/// Fails unless `path` can hold a new store: it does not exist, is empty, or holds only an
/// unfinished store.
pub(super) fn check_empty(path: &Path) -> Result<(), Error> {
    if Directory::inspect(path)? == Found::Unfinished {
        // An interrupted restore left this unfinished store. It was never valid, so it may be
        // overwritten.
        return Ok(());
    }
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(source) => {
            return Err(Error::Directory {
                path: path.into(),
                source,
            });
        }
    };
    for entry in entries {
        let entry = entry.map_err(|source| Error::Directory {
            path: path.into(),
            source,
        })?;
        let found = entry.file_name().to_string_lossy().into_owned();
        // Allow the lock file, which is all that remains if an earlier creation failed at its first
        // step.
        if !is_outside_store(&found) && found != "lock" {
            return Err(Error::NotEmpty {
                path: path.into(),
                found,
            });
        }
    }
    Ok(())
}

/// Creates the data directory of the new cluster's first member:
/// - calls `history`, which writes the old cluster's history
/// - appends the events that record the recovery
/// - stores the ledger as the raft log's first snapshot
pub(super) fn create_first_member(
    path: &Path,
    options: Options,
    recover_ledger: &Recovered,
    with_facts: &BTreeSet<ClusterName>,
    history: impl FnOnce(&mut HistoryWriter) -> Result<(), Error>,
) -> Result<NewCluster, Error> {
    check_empty(path)?;
    let cluster = recover_ledger.ledger.cluster().clone();
    let member = fresh_member();
    Directory::build(path, cluster.as_str(), member, options, |directory| {
        let (mut writer, reader) = directory.history()?;
        history(&mut writer)?;
        for group in &recover_ledger.groups {
            put(&mut writer, record(BOOTSTRAP_INDEX, group))?;
        }
        writer.complete_through_index(BOOTSTRAP_INDEX);
        writer.commit()?;
        drop((writer, reader));
        let chunks =
            SnapshotChunks::new(recover_ledger.ledger.records()).chain(encode_clusters(with_facts));
        let mut log = directory.log()?;
        initialize_cluster(&mut log, member, &[member], chunks)?;
        Ok::<(), Error>(())
    })?;
    let recovery = recover_ledger.ledger.recovery();
    Ok(NewCluster {
        cluster,
        member,
        revision: recover_ledger.ledger.revision().0,
        waits_for: recovery.map_or(0, |recovery| recovery.waiting.len()),
    })
}

/// Returns a random, non-zero member id, so that it differs from those of the old cluster and of
/// any other restore.
fn fresh_member() -> u64 {
    loop {
        // Shift out the version bits of the UUID, which are not random.
        let id = Uuid::new_v4().as_u64_pair().0 >> 16;
        if id != 0 {
            return id;
        }
    }
}
