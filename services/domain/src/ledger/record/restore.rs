//! Loads a ledger from its records. It takes whatever a ledger can write, also a state that breaks a rule.

use super::{Record, SnapshotHeader, UPGRADES, Upgrade, upgrade, vswitch};
use crate::address::{address, number};
use crate::ledger::{Error, Ledger, warm};
use crate::reference::{self, Target};
use crate::row::Change;
use crate::version::BASE;
use std::sync::Arc;

// === impl Ledger ===

impl Ledger {
    /// A ledger of the records of one.
    pub fn from_records(records: impl IntoIterator<Item = Record>) -> Result<Self, Error> {
        Self::from_older_records(records, UPGRADES)
    }

    /// The same, with the steps from older forms given.
    pub(super) fn from_older_records(
        records: impl IntoIterator<Item = Record>,
        upgrades: &[Upgrade],
    ) -> Result<Self, Error> {
        let mut records = records.into_iter();
        let Some(Record::Header(header)) = records.next() else {
            return Err(Error::Header);
        };
        let steps = upgrade::steps(upgrades, header.state_version)?;
        let mut ledger = Self::headed(&header);
        let mut records = records
            .filter_map(|record| upgrade::apply(steps, record))
            .peekable();
        ledger.attachments.set_bulk_load(true);
        while records.peek().is_some() {
            let some: Vec<Record> = records.by_ref().take(warm::TOGETHER).collect();
            ledger.warm_records(&some);
            some.into_iter()
                .try_for_each(|record| ledger.install_record(record))?;
        }
        ledger.attachments.set_bulk_load(false);
        ledger.is_of_its_form(&header)?;
        ledger.copy_changed_at = header.revision;
        Ok(ledger)
    }

    fn headed(header: &SnapshotHeader) -> Self {
        let mut ledger = Self::new(header.cluster.clone());
        ledger.revision = header.revision;
        ledger.chain = header.chain;
        ledger.set_time(header.ledger_time_ms, header.wall_time_ms);
        ledger
    }

    /// A snapshot that lost its cluster record must not set the cluster back to the first version.
    fn is_of_its_form(&self, header: &SnapshotHeader) -> Result<(), Error> {
        let version = header.state_version;
        let what = match (version > 1, self.version() > BASE) {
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
            // Each record names some of the nodes that it waits for.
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
            *row = Arc::new(vswitch::joined(known, row));
        }
        self.install(&[change]);
        Ok(())
    }

    /// An address is stored by its vSwitch and its allocation, so no ledger can write or hold one without them. Any other dangling
    /// reference loads, and rule A20 reports it.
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
