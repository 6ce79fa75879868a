//! One policy table in the kernel: what was written, and what its counters said.

use crate::Error;
use crate::features::policy::denials::{Counters, Denials};
use crate::kernel::nftables::{Nftables, Table};
use crate::model::error::During;

#[derive(Debug, Default)]
pub struct Filter {
    /// None = an earlier run may have written it.
    written: Option<Table>,
    is_taken_over: bool,
    counters: Counters,
}

impl Filter {
    pub fn is_written(&self) -> bool {
        self.written.is_some()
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
        self.written.as_ref() == Some(table)
    }

    /// Whether it isolates a pod, and so can have denied something.
    pub fn has_rules(&self) -> bool {
        let written = self.written.as_ref();
        written.is_some_and(|table| !table.sets.is_empty())
    }

    pub fn write(&mut self, nftables: &mut Nftables, wanted: Table) -> Result<(), Error> {
        self.is_taken_over = true;
        if !self.has_rules() {
            self.counters = Counters::default();
        }
        // Deleting a table makes the kernel wait, even if there was none.
        if !wanted.chains.is_empty() || nftables.has_table(&wanted.id).unwrap_or(false) {
            nftables.write(self.written.take().as_ref(), &wanted)?;
        }
        self.written = Some(wanted);
        Ok(())
    }

    /// After another program's change, the next write replaces the table.
    pub fn forget_if_changed(&mut self, nftables: &mut Nftables) {
        self.written.take_if(|table| !nftables.is_intact(table));
    }

    pub fn read(&mut self, nftables: &mut Nftables, into: &mut Denials) -> Result<(), Error> {
        let read = self.has_rules().then(|| self.counters.read(nftables, into));
        read.unwrap_or(Ok(())).during("read the denied connections")
    }
}
