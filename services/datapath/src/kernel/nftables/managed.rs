//! The owner of one of Berth's tables. It writes, checks and deletes it.

use super::{Nftables, Table, TableId, Transaction, update};
use crate::model::error::{During, Error};

/// One table in the namespace of the thread that first uses it.
#[derive(Debug, Default)]
pub struct ManagedTable {
    /// The socket stays open, because closing it waits until the kernel has freed what was deleted.
    socket: Option<Nftables>,
    written: Option<Table>,
    is_owned: bool,
}

impl ManagedTable {
    /// A table that ends with this value or its process, and that no other program can change.
    pub fn owned() -> Self {
        Self {
            is_owned: true,
            ..Self::default()
        }
    }

    /// What the kernel has. None = an earlier run may have written the table, another program has changed it, or a write has failed.
    pub fn written(&self) -> Option<&Table> {
        self.written.as_ref()
    }

    /// Makes the kernel's table equal to `wanted`, in one transaction that holds only the changes. A table without chains is deleted.
    pub fn write(&mut self, wanted: Table) -> Result<(), Error> {
        if self.written() == Some(&wanted) {
            return Ok(());
        }
        let known = self.written.take();
        let is_owned = self.is_owned;
        let socket = self.socket()?;
        let is_done = match known.and_then(|known| update::between(&known, &wanted)) {
            // The changes fail if another program has touched the table.
            Some(changes) => socket.commit(changes).is_ok(),
            // Deleting a table makes the kernel wait, even if there was none.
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

    /// Whether the kernel still has what was written. If not, the next write replaces the table.
    pub fn verify(&mut self) -> bool {
        let known = self.written.take();
        self.written = known.filter(|table| self.socket().is_ok_and(|it| it.is_intact(table)));
        self.written.is_some()
    }

    /// Takes an earlier run's table for `wanted`, if it has the same chains with as many rules. Its sets then keep what they have
    /// counted. Returns whether it did.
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

    /// Writes the table, also if another program has flushed it.
    pub fn repair(&mut self, wanted: Table) -> Result<(), Error> {
        self.verify();
        self.write(wanted)
    }

    /// Lets the next write replace the table, which also empties the sets that its rules fill.
    pub fn forget(&mut self) {
        self.written = None;
    }

    /// The socket through which the table's sets and counters are read.
    pub fn socket(&mut self) -> Result<&mut Nftables, Error> {
        let socket = self.socket.take().map_or_else(Nftables::open, Ok)?;
        Ok(self.socket.insert(socket))
    }

    /// Gives up the socket, which would keep a pod's namespace alive. The next use opens another one.
    pub fn close(&mut self) -> Option<Nftables> {
        self.socket.take()
    }

    /// Deletes those of the tables that exist.
    pub fn remove(tables: impl IntoIterator<Item = TableId>) -> Result<(), Error> {
        let mut owner = Self::default();
        let mut tables = tables.into_iter();
        tables.try_for_each(|id| owner.write(Table::empty(id)))
    }
}
