//! Manages one of Berth's nftables tables: writes it, verifies it and deletes it.

use super::{Nftables, Table, TableId, Transaction, update};
use crate::model::error::{During, Error};

/// Manages one nftables table. The table is in the network namespace of the thread that first uses
/// this value.
#[derive(Debug, Default)]
pub struct ManagedTable {
    /// The nftables socket. It is kept open, because closing it blocks until the kernel has freed
    /// the objects that were deleted.
    socket: Option<Nftables>,
    written: Option<Table>,
    is_owned: bool,
}

impl ManagedTable {
    /// Creates a table that is owned by its socket. Other programs cannot change it, and the kernel
    /// deletes it when this value is dropped or the process exits.
    pub fn owned() -> Self {
        Self {
            is_owned: true,
            ..Self::default()
        }
    }

    /// Returns the table as it was last written to the kernel.
    ///
    /// Returns `None` if we do not know what the kernel has. That happens before the first write,
    /// after a failed write, and after `verify` finds that another program has changed the table.
    pub fn written(&self) -> Option<&Table> {
        self.written.as_ref()
    }

    /// Updates the kernel's table to match `wanted`, in one transaction. Where possible, only the
    /// differences are written. If `wanted` has no chains, the table is deleted.
    pub fn write(&mut self, wanted: Table) -> Result<(), Error> {
        if self.written() == Some(&wanted) {
            return Ok(());
        }
        let known = self.written.take();
        let is_owned = self.is_owned;
        let socket = self.socket()?;
        let is_done = match known.and_then(|known| update::diff_tables(&known, &wanted)) {
            // An incremental update can fail if another program has changed the table. The whole
            // table is then replaced below.
            Some(changes) => socket.commit(changes).is_ok(),
            // Do not try to delete a table that does not exist. The request would block in the
            // kernel even though there is nothing to delete.
            None => wanted.chains.is_empty() && !socket.has_table(&wanted.id).unwrap_or(false),
        };
        if !is_done {
            let mut whole = Transaction::default();
            if is_owned {
                whole.replace_owned_table(&wanted);
            } else {
                whole.replace_table(&wanted);
            }
            let step = format_args!("write the nftables table {}", wanted.id);
            socket.commit(whole).during(step)?;
        }
        self.written = Some(wanted);
        Ok(())
    }

    /// Returns true if the kernel still has the table that was last written. If it does not, the
    /// next write replaces the whole table.
    pub fn verify(&mut self) -> bool {
        let known = self.written.take();
        self.written =
            known.filter(|table| self.socket().is_ok_and(|socket| socket.is_intact(table)));
        self.written.is_some()
    }

    /// Tries to reuse the table that an earlier agent process left in the kernel, so that its sets
    /// keep their counters. Returns true if the table was reused.
    ///
    /// The existing table must have the same chains as `wanted`, with the same number of rules in
    /// each.
    pub fn adopt(&mut self, wanted: &Table) -> Result<bool, Error> {
        let socket = self.socket()?;
        let is_same = socket.is_intact(wanted)
            && wanted.chains.iter().all(|chain| {
                let rules = socket.rules(&wanted.id, Some(&chain.name));
                rules.is_ok_and(|rules| rules.len() == chain.rules.len())
            });
        self.written = is_same.then(|| wanted.clone());
        Ok(is_same)
    }

    /// Verifies the kernel's table and then writes `wanted`. Unlike `write`, this also restores a
    /// table that another program has flushed.
    pub fn repair(&mut self, wanted: Table) -> Result<(), Error> {
        self.verify();
        self.write(wanted)
    }

    /// Makes the next write replace the whole table. That also empties the sets that the table's
    /// rules fill.
    pub fn forget(&mut self) {
        self.written = None;
    }

    /// Returns the nftables socket, and opens it if necessary. Callers use it to read the table's
    /// sets and counters.
    pub fn socket(&mut self) -> Result<&mut Nftables, Error> {
        let socket = self.socket.take().map_or_else(Nftables::open, Ok)?;
        Ok(self.socket.insert(socket))
    }

    /// Gives up the socket and returns it, so that the caller can close it. An open socket would
    /// keep a pod's network namespace alive. The next operation opens a new socket.
    pub fn take_socket(&mut self) -> Option<Nftables> {
        self.socket.take()
    }

    /// Deletes the given tables, skipping those that do not exist.
    pub fn remove(tables: impl IntoIterator<Item = TableId>) -> Result<(), Error> {
        let mut owner = Self::default();
        let mut tables = tables.into_iter();
        tables.try_for_each(|id| owner.write(Table::empty(id)))
    }
}
