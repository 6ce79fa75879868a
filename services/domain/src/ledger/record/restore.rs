//! Loads a ledger from snapshot records. The loader accepts any snapshot that a ledger could have
//! written, even if its state violates an invariant.

use super::{Record, SnapshotHeader, UPGRADES, Upgrade, upgrade, vswitch};
use crate::address::{address, number};
use crate::ledger::{Error, Ledger, warm};
use crate::legacy;
use crate::reference::{self, Target};
use crate::row::Change;
use std::sync::Arc;

// === impl Ledger ===

impl Ledger {
    /// Builds a ledger from the records of a snapshot.
    pub fn from_records(records: impl IntoIterator<Item = Record>) -> Result<Self, Error> {
        Self::from_older_records(records, UPGRADES)
    }

    /// Like `from_records`, but uses the given steps to convert older snapshot formats.
    pub(super) fn from_older_records(
        records: impl IntoIterator<Item = Record>,
        upgrades: &[Upgrade],
    ) -> Result<Self, Error> {
        let mut records = records.into_iter();
        let Some(Record::Header(header)) = records.next() else {
            return Err(Error::Header);
        };
        let steps = upgrade::steps(upgrades, header.state_version)?;
        let mut ledger = Self::from_header(&header);
        let mut records = records
            .filter_map(|record| upgrade::apply(steps, record))
            .peekable();
        ledger.attachments.set_bulk_load(true);
        while records.peek().is_some() {
            let some: Vec<Record> = records.by_ref().take(warm::BATCH_SIZE).collect();
            ledger.prefetch_records(&some);
            some.into_iter()
                .try_for_each(|record| ledger.install_record(record))?;
        }
        ledger.attachments.set_bulk_load(false);
        ledger.check_format(&header)?;
        ledger.copy_changed_at = header.revision;
        Ok(ledger)
    }

    fn from_header(header: &SnapshotHeader) -> Self {
        let mut ledger = Self::new(header.cluster.clone());
        ledger.revision = header.revision;
        ledger.chain = header.chain;
        ledger.set_time(header.ledger_time_ms, header.wall_time_ms);
        ledger
    }

    /// Checks that the cluster version matches the snapshot's format. Otherwise a snapshot that
    /// lost its cluster record would reset the cluster to version 1.
    fn check_format(&self, header: &SnapshotHeader) -> Result<(), Error> {
        let version = header.state_version;
        let what = match (version > 1, !legacy::omits_version(self.version())) {
            (true, false) => "no cluster version above 1",
            (false, true) => "a cluster version above 1",
            _ => return Ok(()),
        };
        Err(Error::Form { version, what })
    }

    fn install_record(&mut self, record: Record) -> Result<(), Error> {
        self.check_storable(&record)?;
        if let Record::Bound(row) = &record {
            self.install_bound(row);
            return Ok(());
        }
        let mut change = Change::of_record(record).ok_or(Error::Header)?;
        if let Change::Recovery {
            after: Some(row), ..
        } = &mut change
        {
            // A recovery can be split into several records, so merge their lists of waiting nodes.
            let known = self.recovery().filter(|known| known.number == row.number);
            if let Some(known) = known.filter(|known| !known.waiting.is_empty()) {
                Arc::make_mut(row).waiting.extend(&known.waiting);
            }
        }
        if let Change::VSwitch {
            after: Some(row), ..
        } = &mut change
            && let Some(known) = self.vswitch(row.id)
        {
            *row = Arc::new(vswitch::merge_part(known, row));
        }
        self.install(&[change]);
        Ok(())
    }

    /// Rejects records that cannot be stored in a ledger at all, such as an address without its
    /// vSwitch or allocation. Records with other dangling references are loaded, and invariant A20
    /// reports them.
    fn check_storable(&self, record: &Record) -> Result<(), Error> {
        let contains = |id, at| {
            self.vswitch(id)
                .is_some_and(|row| row.contains(address(number(at))))
        };
        let is_storable = match record {
            Record::Bound(row) => row.addresses.iter().all(|at| contains(row.vswitch, *at)),
            Record::Address {
                vswitch, address, ..
            } => {
                contains(*vswitch, *address)
                    && !reference::targets(record).iter().any(|target| {
                        matches!(target, Target::Allocation(_)) && !target.exists(self)
                    })
            }
            Record::Recovery(row) => row.cluster == self.cluster,
            _ => true,
        };
        if is_storable {
            return Ok(());
        }
        let (row, _) = reference::describe(record);
        Err(Error::Dangling { row })
    }
}

#[cfg(test)]
mod tests;
