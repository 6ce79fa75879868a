//! Manages one NetworkPolicy table in the kernel, and reads its counters of denied packets.

use crate::Error;
use crate::features::policy::denials::{Counters, Denials};
use crate::kernel::nftables::{ManagedTable, Table};
use crate::model::error::During;

#[derive(Debug, Default)]
pub struct Filter {
    pub table: ManagedTable,
    is_taken_over: bool,
    counters: Counters,
    /// The denied packets that were read from the table's sets just before those sets were deleted.
    unread: Denials,
}

impl Filter {
    pub fn is_written(&self) -> bool {
        self.table.written().is_some()
    }

    /// Returns true if this process has written the table, or has tried to. From then on, there is
    /// no need to preserve the rules that an earlier agent process left in it.
    pub fn is_taken_over(&self) -> bool {
        self.is_taken_over
    }

    /// Returns true if another program has changed the table, or if the last write failed.
    pub fn is_lost(&self) -> bool {
        self.is_taken_over && !self.is_written()
    }

    pub fn is(&self, table: &Table) -> bool {
        self.table.written() == Some(table)
    }

    /// Returns true if the table isolates at least one pod, and so may have denied packets.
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
            // The last isolated pod is going away, so this write deletes the sets that count denied
            // packets. Read them one last time. Ignore errors, because a failed read must not keep
            // the old rules in place.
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
