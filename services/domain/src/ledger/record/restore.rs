//! A ledger out of records. A damaged snapshot must not make one that only looks whole.

use super::{Record, SnapshotHeader, UPGRADES, Upgrade, upgrade, vswitch};
use crate::address::{address, number};
use crate::id::NodeId;
use crate::ledger::{Error, Ledger, warm};
use crate::row::{AddressState, Allocation, Change, NO_NODE};
use crate::version::BASE;
use std::fmt::Display;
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
        while records.peek().is_some() {
            let some: Vec<Record> = records.by_ref().take(warm::TOGETHER).collect();
            ledger.warm_records(&some);
            some.into_iter()
                .try_for_each(|record| ledger.install_record(record))?;
        }
        ledger.is_of_its_form(&header)?;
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
        self.check_names(&record)?;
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

    fn has_place_for(&self, row: &Allocation) -> bool {
        let vswitch = self.node(row.node).and(self.vswitch(row.vswitch));
        let mut addresses = row.addresses.iter().map(|at| address(number(*at)));
        vswitch.is_some_and(|vswitch| addresses.all(|at| vswitch.contains(at)))
    }

    /// A damaged snapshot must not make a ledger that only looks whole.
    fn check_names(&self, record: &Record) -> Result<(), Error> {
        let known_node = |node: NodeId| self.node(node).is_some();
        let (what, name, whole): (_, &dyn Display, _) = match record {
            Record::Claim(row) => (
                "claim",
                &row.name,
                self.vswitch(row.vswitch).is_some() && { row.name.template() }
                    .is_none_or(|template| self.claim_template(&template).is_some()),
            ),
            Record::ClaimTemplate(row) => (
                "claim template",
                &row.name,
                self.vswitch(row.vswitch).is_some(),
            ),
            Record::Allocation(row) => (
                "allocation",
                &row.key,
                known_node(row.node) && self.vswitch(row.vswitch).is_some(),
            ),
            Record::Bound(row) => ("allocation", &row.key, self.has_place_for(row)),
            Record::Address {
                vswitch,
                address,
                state,
            } => {
                let named = match state {
                    AddressState::Bound { key, .. } => self.allocation(key).is_some(),
                    AddressState::Held { claim, .. } | AddressState::Disputed { claim } => {
                        self.claim(*claim).is_some()
                    }
                    AddressState::Idle { node, .. } | AddressState::Lent { node, .. } => {
                        // A detached ENI's spare primary address is idle on no node.
                        *node == NO_NODE || known_node(*node)
                    }
                    _ => true,
                };
                let inside = self
                    .vswitch(*vswitch)
                    .is_some_and(|row| row.contains(*address));
                ("address", address, named && inside)
            }
            Record::Recovery(row) => ("recovery", &row.number, row.cluster == self.cluster),
            Record::Session(row) => ("session", &row.epoch, known_node(row.node)),
            Record::Stray(row) => ("stray", &row.key, known_node(row.node)),
            Record::NodePool(row) => (
                "node pool",
                &row.name,
                row.vswitches.iter().all(|id| self.vswitch(*id).is_some()),
            ),
            Record::PodNetworking(row) => (
                "PodNetworking",
                &row.name,
                row.spec
                    .vswitches
                    .iter()
                    .all(|id| self.vswitch(*id).is_some()),
            ),
            Record::Node(row) => (
                "node",
                &row.name,
                row.pool.is_none_or(|pool| self.node_pool(pool).is_some()),
            ),
            Record::Eni(row) => ("ENI", &row.number, self.vswitch(row.vswitch).is_some()),
            Record::Job(row) => ("job", &row.id, self.eni(row.eni).is_some()),
            _ => return Ok(()),
        };
        whole.then_some(()).ok_or_else(|| Error::Dangling {
            what,
            name: name.to_string(),
        })
    }
}

#[cfg(test)]
mod tests;
