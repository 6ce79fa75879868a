//! One policy table in the kernel, and what its counters said.

use crate::Error;
use crate::features::policy::denials::{Counters, Denials};
use crate::kernel::nftables::{ManagedTable, Table};
use crate::model::error::During;

#[derive(Debug, Default)]
pub struct Filter {
    pub table: ManagedTable,
    is_taken_over: bool,
    counters: Counters,
    /// The last denials of sets that have been deleted.
    unread: Denials,
}

impl Filter {
    pub fn is_written(&self) -> bool {
        self.table.written().is_some()
    }

    /// This run has written the table, or tried to. So it has no rules of an earlier run that must stay.
    pub fn is_taken_over(&self) -> bool {
        self.is_taken_over
    }

    /// Another program has changed the table, or the last write has failed.
    pub fn is_lost(&self) -> bool {
        self.is_taken_over && !self.is_written()
    }

    pub fn is(&self, table: &Table) -> bool {
        self.table.written() == Some(table)
    }

    /// Whether it isolates a pod, and so can have denied something.
    pub fn has_rules(&self) -> bool {
        let written = self.table.written();
        written.is_some_and(|table| !table.sets.is_empty())
    }

    pub fn write(&mut self, wanted: Table) -> Result<(), Error> {
        self.is_taken_over = true;
        if !self.has_rules() {
            self.counters = Counters::default();
        } else if wanted.sets.is_empty()
            && let Ok(socket) = self.table.socket()
        {
            // The sets go with the last isolated pod. A failed reading must not keep the old rules.
            drop(self.counters.read(socket, &mut self.unread));
        }
        self.table.write(wanted)
    }

    pub fn read(&mut self, into: &mut Denials) -> Result<(), Error> {
        into.ingress.append(&mut self.unread.ingress);
        into.egress.append(&mut self.unread.egress);
        if !self.has_rules() {
            return Ok(());
        }
        let read = self.counters.read(self.table.socket()?, into);
        read.during("read the denied connections")
    }
}
