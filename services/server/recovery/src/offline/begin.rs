//! Creates a new cluster's first member from a ledger and its history, for a restore and for a forced recovery.

use super::Error;
use berth_domain::Ledger;
use berth_domain::apply::revision_jump;
use berth_domain::command::{Command, Header, Proposal, Recover, SetClusterVersion};
use berth_domain::event::EventGroup;
use berth_domain::id::{ClusterId, ClusterName, Principal, Reason, RequestId};
use berth_domain::row::RecoveryKind;
use berth_domain::version::INTEGRITY;
use berth_raft::start::{BOOTSTRAP_INDEX, found};
use berth_store::directory::{Directory, Found, Options};
use berth_store::history::{HistoryWriter, Record};
use berthd_replica::backup::copy::LoadedCopy;
use berthd_replica::codec::{SnapshotChunks, encode_clusters};
use berthd_replica::history::record;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use uuid::Uuid;

/// Event groups in one commit of the new history: some MiB.
pub(super) const GROUPS_PER_COMMIT: usize = 4_096;

/// What is ordered, by whom and why; all of it goes into the history.
#[derive(Clone, Debug)]
pub struct RecoveryRequest {
    /// The new cluster's id; none = a random one.
    pub cluster: Option<ClusterId>,
    /// Who orders it: "admin/anna".
    pub principal: Principal,
    pub reason: Reason,
    /// Nodes may have joined since that the ledger does not know.
    pub unknown_nodes: bool,
    /// Now, ms since 1970.
    pub wall_ms: u64,
    /// The claims and settings that replace the source's, if they are newer.
    pub copy: Option<LoadedCopy>,
}

/// What was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewCluster {
    /// The new cluster.
    pub cluster: ClusterId,
    pub member: u64,
    /// The revision of the recovery.
    pub revision: u64,
    /// Reports that are waited for.
    pub waits_for: usize,
}

/// A ledger that goes on as the new cluster's, and the groups that say so.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// As it goes on.
    pub ledger: Ledger,
    /// The events that lead from the source to this ledger, in order.
    pub groups: Vec<EventGroup>,
}

/// Lets the ledger go on as another cluster's.
///
/// # Errors
/// What the ledger refuses: an id that is the old one.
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
    let recovery = groups.last().expect("a recovery"); // it was not refused, so it has changed a row
    let groups = ledger.rebase(&source, recovery);
    Ok(Recovered { ledger, groups })
}

/// The copy's installation as it was founded. It stands in for a backup, so that the history shows a gap from then on.
pub fn founding(copy: &Ledger, order: &RecoveryRequest) -> Recovered {
    let position = copy.position();
    let mut ledger = Ledger::new(position.first_cluster);
    let header = Header {
        ledger_time_ms: 0,
        wall_time_ms: position.founded_wall_ms,
    };
    let command = Command::SetClusterVersion(SetClusterVersion { to: INTEGRITY });
    let groups = ledger.apply(&header, vec![order.proposal(command)]).groups;
    Recovered { ledger, groups }
}

impl RecoveryRequest {
    /// The clusters whose facts a new leader awaits. The source may be older than a cluster's first facts.
    pub(super) fn with_facts(&self, source: &BTreeSet<ClusterName>) -> BTreeSet<ClusterName> {
        let copied = self.copy.iter().flat_map(|copy| &copy.with_facts);
        source.iter().chain(copied).cloned().collect()
    }

    fn proposal(&self, command: Command) -> Proposal {
        Proposal {
            principal: self.principal.clone(),
            request_id: RequestId::new("").expect("allowed"), // the empty text is one of those allowed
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
    let random = || ClusterId::new(&Uuid::new_v4().to_string()).expect("short and plain"); // a uuid is 36 letters, digits and '-'
    let recover = Recover {
        cluster: order.cluster.clone().unwrap_or_else(random),
        kind,
        revision_jump: revision_jump(ledger.revision(), order.wall_ms),
        unknown_nodes: order.unknown_nodes,
    };
    let header = Header {
        // Ledger time goes on where it stood: late, never early.
        ledger_time_ms: ledger.ledger_time_ms(),
        wall_time_ms: order.wall_ms,
    };
    let recover = Command::Recover(recover);
    let mut proposals = Vec::new();
    if ledger.version() < INTEGRITY {
        // The new cluster's only member is this program, and the nodes' reports, the repairs and the cloud's gate need this version.
        let to = INTEGRITY;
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

/// A history that begins with this revision: what was before it is not known here.
pub(super) fn leave_out(history: &mut HistoryWriter, first: u64) -> Result<(), Error> {
    if first > 1 {
        history.skip_to(first)?;
        history.drop_before(first)?;
    }
    Ok(())
}

/// The next record; revisions between it and the one before it never were.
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

/// Whether a directory's entry belongs to its mount point, or holds data that were set aside.
pub(super) fn is_beside_data(name: &str) -> bool {
    name == "lost+found" || name.starts_with("set-aside")
}

/// Refuses whatever is not an empty or a new directory.
pub(super) fn check_empty(path: &Path) -> Result<(), Error> {
    if Directory::inspect(path)? == Found::Unfinished {
        // Left by a restore that was cut short: nothing in it ever counted.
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
        // A creation that fails at its first step leaves only the lock file.
        if !is_beside_data(&found) && found != "lock" {
            return Err(Error::NotEmpty {
                path: path.into(),
                found,
            });
        }
    }
    Ok(())
}

/// Makes the directory: the history as `history` writes it, the recovery behind it, and the ledger as the log's beginning.
pub(super) fn make(
    path: &Path,
    options: Options,
    recover_ledger: &Recovered,
    with_facts: &BTreeSet<ClusterName>,
    history: impl FnOnce(&mut HistoryWriter) -> Result<(), Error>,
) -> Result<NewCluster, Error> {
    check_empty(path)?;
    let (cluster, member) = (recover_ledger.ledger.cluster().clone(), fresh_member());
    Directory::build(path, cluster.as_str(), member, options, |directory| {
        let (mut writer, reader) = directory.history()?;
        history(&mut writer)?;
        for group in &recover_ledger.groups {
            put(&mut writer, record(BOOTSTRAP_INDEX, group))?;
        }
        writer.reach(BOOTSTRAP_INDEX);
        writer.commit()?;
        drop((writer, reader));
        let chunks = SnapshotChunks::new(recover_ledger.ledger.records());
        let chunks = chunks.chain(encode_clusters(with_facts));
        let mut log = directory.log()?;
        found(&mut log, member, &[member], chunks)?;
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

/// Of no member of the old cluster, and of none of another restore.
fn fresh_member() -> u64 {
    loop {
        // A version 4 uuid's fixed bits are shifted away.
        let id = Uuid::new_v4().as_u64_pair().0 >> 16;
        if id != 0 {
            return id;
        }
    }
}
