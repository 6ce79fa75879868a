//! Manages one of Berth's nftables tables: writes it, verifies it and deletes it.

use std::borrow::Cow;

use tracing::warn;

use super::{Fill, Nftables, Table, TableId, Transaction, update};
use crate::model::error::{During, Error};

/// Manages one nftables table. The table is in the network namespace of the thread that first uses
/// this value.
#[derive(Debug, Default)]
pub struct ManagedTable {
    /// The nftables socket. It is kept open, because closing it blocks until the kernel has freed
    /// the objects that were deleted.
    socket: Option<Nftables>,
    written: Option<Table>,
    workarounds: Workarounds,
}

/// The ways in which a table must be adapted, because this kernel lacks some nftables features.
#[derive(Clone, Copy, Debug, Default)]
struct Workarounds {
    /// True if the table is written as [an `ip` and an `ip6` table](super::split), because the
    /// kernel has rejected it in the family `inet`.
    is_split: bool,
    /// True if the kernel lacks the `reject` expression, so the table [drops packets instead of
    /// rejecting them](super::reject).
    lacks_reject: bool,
}

impl ManagedTable {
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
        let parts = kernel_tables(&wanted, self.workarounds);
        let changes = known.and_then(|known| {
            update::diff_tables(&kernel_tables(&known, self.workarounds), &parts)
        });
        let socket = self.socket()?;
        let is_done = match changes {
            // An incremental update can fail if another program has changed the table. The whole
            // table is then replaced below.
            Some(changes) => socket.commit(changes).is_ok(),
            // Do not try to delete a table that does not exist. The request would block in the
            // kernel even though there is nothing to delete.
            None => wanted.chains.is_empty() && !socket.has_table(&wanted.id).unwrap_or(false),
        };
        if !is_done {
            return self.replace(wanted, &|_, _| {});
        }
        self.written = Some(wanted);
        Ok(())
    }

    /// Updates the table incrementally, in one transaction. The transaction contains the
    /// differences between the last written table and `wanted`. The callback `fill` can add changes
    /// to set elements.
    ///
    /// Returns false if the update is not possible or fails. The caller must then
    /// [replace](Self::replace) the table.
    pub fn update(&mut self, wanted: Table, fill: Fill) -> bool {
        let changes = self.written.take().and_then(|known| {
            let old = kernel_tables(&known, self.workarounds);
            update::diff_tables_and_fill(&old, &kernel_tables(&wanted, self.workarounds), fill)
        });
        let commit = |changes| {
            self.socket()
                .is_ok_and(|socket| socket.commit(changes).is_ok())
        };
        let is_done = changes.is_some_and(commit);
        self.written = is_done.then_some(wanted);
        is_done
    }

    /// Replaces the whole table with `wanted`, in one transaction. The callback `fill` can add set
    /// elements to that transaction.
    pub fn replace(&mut self, wanted: Table, fill: Fill) -> Result<(), Error> {
        self.written = None;
        self.commit_with_workarounds(&wanted, fill)?;
        self.written = Some(wanted);
        Ok(())
    }

    /// Replaces the whole table. If the kernel lacks a feature, this retries with a workaround. If
    /// no workaround exists, the error names the missing feature.
    fn commit_with_workarounds(&mut self, wanted: &Table, fill: Fill) -> Result<(), Error> {
        let mut written = self.commit_whole(wanted, fill);
        if written.is_err()
            && !self.workarounds.is_split
            && self.socket()?.lacks_inet_fib_for(wanted)
        {
            self.workarounds.is_split = true;
            written = self.commit_whole(wanted, fill);
        }
        if written.is_err() && self.lacks_reject_for(wanted)? {
            warn!(
                "the node's kernel cannot reject packets (CONFIG_NFT_REJECT), so forbidden calls time out instead of failing at once; run \
                 `modprobe -a nft_reject_inet nft_reject_ipv4 nft_reject_ipv6` on the node, and restart berth-agent"
            );
            self.workarounds.lacks_reject = true;
            written = self.commit_whole(wanted, fill);
        }
        let Err(error) = written else {
            return Ok(());
        };
        let parts = kernel_tables(wanted, self.workarounds);
        Err(error.caused_by(self.socket()?.missing_features(&parts)))
    }

    fn lacks_reject_for(&mut self, wanted: &Table) -> Result<bool, Error> {
        let parts = kernel_tables(wanted, self.workarounds);
        let socket = self.socket()?;
        Ok(parts.iter().any(|part| socket.lacks_reject_for(part)))
    }

    fn commit_whole(&mut self, wanted: &Table, fill: Fill) -> Result<(), Error> {
        let step = format!("write the nftables table {}", wanted.id);
        let parts = kernel_tables(wanted, self.workarounds);
        let mut changes = Transaction::default();
        for part in parts.iter() {
            changes.replace_table(part);
            fill(&mut changes, &part.id);
        }
        // An `inet` table has two possible forms in the kernel: a single table, or a pair of `ip`
        // and `ip6` tables. An earlier write may have used the other form. Delete that form in the
        // same transaction, so that every packet goes through exactly one form.
        let socket = self.socket()?;
        for present in socket.locate(&wanted.id).during(&step)? {
            if parts.iter().all(|part| part.id != present) {
                changes.delete_table(&present);
            }
        }
        socket.commit(changes).during(step)
    }

    /// Returns true if the kernel still has the table that was last written. If it does not, the
    /// next write replaces the whole table.
    pub fn verify(&mut self) -> bool {
        let known = self.written.take();
        self.written = known.filter(|table| {
            let parts = kernel_tables(table, self.workarounds);
            self.socket()
                .is_ok_and(|socket| parts.iter().all(|part| socket.is_intact(part)))
        });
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

/// Returns the tables that represent `table` in the kernel. Without workarounds, that is the table
/// itself.
fn kernel_tables(table: &Table, workarounds: Workarounds) -> Cow<'_, [Table]> {
    let mut parts = match workarounds.is_split.then(|| table.halves()).flatten() {
        Some(halves) => Cow::Owned(halves.into()),
        None => Cow::Borrowed(std::slice::from_ref(table)),
    };
    if workarounds.lacks_reject {
        for part in parts.to_mut() {
            part.replace_rejects_with_drops();
        }
    }
    parts
}
