//! Creates a new cluster from a backup.

use super::begin::{self, NewCluster, RecoveryRequest, check_empty, recover_ledger};
use super::{Error, Plan};
use berth_domain::row::RecoveryKind;
use berth_store::directory::Options;
use berth_store::history::HistoryWriter;
use berthd_replica::backup::copy::LoadedCopy;
use berthd_replica::backup::{self, Backup};
use berthd_replica::history::record;
use std::path::Path;

/// What a restore would leave waiting for whom. Nothing is written.
///
/// # Errors
/// The file's.
pub(crate) fn restore_plan(
    file: &Path,
    order: &RecoveryRequest,
    watch: &dyn Fn(u64),
) -> Result<Plan, Error> {
    let backup = backup::verify(file, watch)?;
    Plan::of(&backup.ledger, RecoveryKind::Restored, order)
}

/// Makes the directory out of a backup that was verified. A directory that is not empty stays as it is.
///
/// # Errors
/// `NotEmpty`, `Changed`, or the disk's own.
pub(crate) fn restore(
    file: &Path,
    backup: Backup,
    directory: &Path,
    order: &RecoveryRequest,
    watch: &dyn Fn(u64),
) -> Result<NewCluster, Error> {
    check_empty(directory)?;
    let before = backup.ledger.revision();
    let floor = backup.header.history_first_revision;
    let recover_ledger = recover_ledger(backup.ledger, RecoveryKind::Restored, order)?;
    begin::make(
        directory,
        Options::default(),
        &recover_ledger,
        &order.with_facts(&backup.with_facts),
        |history| {
            begin::leave_out(history, floor)?;
            let again = copy(file, history, watch)?;
            let after = again.ledger.revision();
            match after == before {
                true => Ok(()),
                false => Err(Error::Changed { before, after }),
            }
        },
    )
}

/// Makes the directory out of the copy alone, without pods and history.
pub(crate) fn restore_copy(
    copy: &LoadedCopy,
    directory: &Path,
    order: &RecoveryRequest,
) -> Result<NewCluster, Error> {
    let founding = begin::founding(&copy.ledger, order);
    let mut recovered = recover_ledger(founding.ledger, RecoveryKind::Restored, order)?;
    recovered.groups.splice(..0, founding.groups);
    begin::make(
        directory,
        Options::default(),
        &recovered,
        &copy.with_facts,
        |_| Ok(()),
    )
}

/// The file is read once more: its history may be larger than the memory.
fn copy(file: &Path, history: &mut HistoryWriter, watch: &dyn Fn(u64)) -> Result<Backup, Error> {
    let read = backup::read(file, watch, &mut |groups: backup::History| {
        let mut records = groups.iter().map(|(group, _)| record(0, group));
        records.try_for_each(|record| begin::put(history, record))
    });
    let backup = read?;
    history.commit()?;
    Ok(backup)
}
