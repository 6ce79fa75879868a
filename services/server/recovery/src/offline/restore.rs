//! Creates a new cluster from a backup.

use super::archived::{HistoryDonor, LocalFile};
use super::begin::{self, NewCluster, RecoveryRequest, check_empty, recover_ledger};
use super::{Error, Plan};
use berth_domain::id::Revision;
use berth_domain::row::RecoveryKind;
use berth_store::directory::Options;
use berth_store::history::HistoryWriter;
use berthd_replica::backup::copy::LoadedCopy;
use berthd_replica::backup::{self, Backup};
use berthd_replica::history::record;
use std::path::Path;

/// The backup to restore. If it has no history, this also holds a newer backup from which the
/// history is taken.
pub(super) struct Source {
    file: LocalFile,
    donor: Option<HistoryDonor>,
}

impl Source {
    pub fn new(file: LocalFile, backup: &Backup) -> Result<Self, Box<dyn std::error::Error>> {
        let mut donor = None;
        if !backup.has_history() {
            donor = file.find_history_donor(backup)?;
        }
        Ok(Self { file, donor })
    }

    /// Returns a warning for the user if the backup has no history and no newer backup can supply
    /// it.
    pub fn warning(&self, backup: &Backup) -> Option<&'static str> {
        (!backup.has_history() && self.donor.is_none()).then_some(
            "this backup has only the ledger, and no sound newer backup beside it has its history, so the history starts anew; to keep \
             it, put one of the two newest backups into the same place",
        )
    }
}

/// Returns the plan of a restore from `file`: what it would keep, and which nodes would have to
/// report their pods afterwards. Nothing is written.
///
/// # Errors
/// Fails if the file cannot be read or is not a valid backup.
pub(crate) fn restore_plan(
    file: &Path,
    order: &RecoveryRequest,
    watch: &dyn Fn(u64),
) -> Result<Plan, Error> {
    let backup = backup::verify(file, watch)?;
    Plan::compute(&backup.ledger, RecoveryKind::Restored, order)
}

/// Creates the data directory of a new cluster from a verified backup. A directory that is not
/// empty is left untouched. If the backup has no history, the history is taken from the newer
/// backup in `source`, if there is one.
///
/// # Errors
/// Returns `NotEmpty`, `Changed`, or an IO error.
pub(super) fn restore(
    source: &Source,
    backup: Backup,
    directory: &Path,
    order: &RecoveryRequest,
    watch: &dyn Fn(u64),
) -> Result<NewCluster, Error> {
    check_empty(directory)?;
    let before = backup.ledger.revision();
    let recover_ledger = recover_ledger(backup.ledger, RecoveryKind::Restored, order)?;
    let (file, floor) = match &source.donor {
        Some(donor) => (&donor.file, donor.first_revision),
        None => (&source.file, backup.header.history_first_revision),
    };
    begin::create_first_member(
        directory,
        Options::default(),
        &recover_ledger,
        &order.with_facts(&backup.with_facts),
        |history| {
            begin::start_history_at(history, floor)?;
            copy(file.path(), before, history, watch)?;
            let after = Revision(history.through().revision);
            if after != before {
                return Err(Error::Changed { before, after });
            }
            Ok(())
        },
    )
}

/// Creates the data directory of a new cluster without a backup. It uses only the copy of the
/// claims and settings that is kept in Kubernetes. The new cluster has no allocations and no
/// earlier history.
pub(crate) fn restore_copy(
    copy: &LoadedCopy,
    directory: &Path,
    order: &RecoveryRequest,
) -> Result<NewCluster, Error> {
    let founding = begin::empty_ledger_like(&copy.ledger, order);
    let mut recovered = recover_ledger(founding.ledger, RecoveryKind::Restored, order)?;
    recovered.groups.splice(..0, founding.groups);
    begin::create_first_member(
        directory,
        Options::default(),
        &recovered,
        &copy.with_facts,
        |_| Ok(()),
    )
}

/// Copies the backup's history up to revision `until` into the new history. This reads the file a
/// second time, because the history may be too large to keep in memory.
fn copy(
    file: &Path,
    until: Revision,
    history: &mut HistoryWriter,
    watch: &dyn Fn(u64),
) -> Result<(), Error> {
    backup::read(file, watch, &mut |groups: backup::History| {
        let wanted = groups.iter().filter(|(group, _)| group.revision <= until);
        let mut records = wanted.map(|(group, _)| record(0, group));
        records.try_for_each(|record| begin::put(history, record))
    })?;
    history.commit()?;
    Ok(())
}
