//! Maintains the *Service table*, the nftables table that replaces kube-proxy. The table redirects
//! connections from a Service's address to one of its backends. It stays in the kernel when the
//! agent exits.

mod action;
mod contents;
mod entry;
mod hooks;
mod maps;
mod stale;

pub use hooks::NatScope;

use std::collections::BTreeSet;

use super::catalog::{Catalog, SharedCatalog};
use super::frontend::Frontend;
use crate::kernel::conntrack::services::{delete_udp_flows, tune_like_kube_proxy};
use crate::kernel::nftables::{Family, ManagedTable, Nftables, Table, TableId};
use crate::model::error::{During, Error};
use contents::{CHECKSUM, Contents, Previous};
use entry::Entry;
use stale::Stale;

/// The table's name, which does not describe the table. Keep it: an agent of 0.9.0 knows the table
/// by this name. Under another name, a rollback would leave the table in the kernel with outdated
/// Service rules.
const NAME: &str = "berth-nat-bypass";

/// Writes the Service table in the calling thread's network namespace.
#[derive(Debug, Default)]
pub struct NatTable {
    table: ManagedTable,
    contents: Contents,
    scope: NatScope,
    stale: Stale,
    /// False until `write` has been called for the first time.
    has_started: bool,
}

fn id() -> TableId {
    TableId::new(Family::Inet, NAME)
}

impl NatTable {
    /// Returns true if the table exists in the kernel, even if an earlier agent process wrote it.
    pub fn exists() -> Result<bool, Error> {
        Nftables::open()?
            .has_table(&id())
            .during("list the nftables tables")
    }

    /// Deletes the table from the kernel, if it exists.
    pub fn remove() -> Result<(), Error> {
        ManagedTable::remove([id()])
    }

    /// Returns a line about the table for `berth-agent inspect`, or `None` if it does not exist.
    pub fn describe() -> Option<String> {
        let line = format!(
            "Service table: replaces kube-proxy on this node; `nft list table {}` shows it.\n",
            id()
        );
        Self::exists().ok()?.then_some(line)
    }

    /// Checks whether another program has flushed or deleted the table. If so, the next `write`
    /// restores it.
    pub fn verify(&mut self) {
        self.table.verify();
    }

    /// Updates the table to match the catalog, in one transaction. `changed` must list the
    /// frontends that may have changed since the previous call. A failed call also counts as a
    /// previous call, so its frontends need not be listed again.
    pub fn write(
        &mut self,
        catalog: &SharedCatalog,
        mut changed: BTreeSet<Frontend>,
        scope: NatScope,
    ) -> Result<(), Error> {
        let is_first = !std::mem::replace(&mut self.has_started, true);
        let is_known = self.table.written().is_some();
        let previous = {
            let catalog = catalog.lock();
            if !is_known {
                changed.extend(catalog.frontends());
            }
            self.update_contents(&catalog, changed)
        };
        if is_known && previous.entries.is_empty() && scope == self.scope {
            return Ok(());
        }
        let (table, checksum) = self.contents.table(id(), &scope);
        self.scope = scope;
        let contents = &self.contents;
        if self.table.update(table.clone(), &|changes, id| {
            contents.write_changes(changes, id, &previous)
        }) {
            return Ok(());
        }
        drop(previous);
        if is_first && self.adopt(&table, checksum) {
            // The previous agent may have stopped before it could delete outdated session
            // affinities. So schedule a check of every frontend's affinities.
            self.stale.affinities.extend(self.contents.frontends());
            return Ok(());
        }
        let contents = &self.contents;
        self.table
            .replace(table, &|changes, id| contents.write_all(changes, id))?;
        tune_like_kube_proxy();
        Ok(())
    }

    fn update_contents(&mut self, catalog: &Catalog, changed: BTreeSet<Frontend>) -> Previous {
        let mut previous = Previous::default();
        for frontend in changed {
            let target = catalog.nat_target(frontend);
            let entry = target
                .as_ref()
                .map(|(kind, target)| Entry::new(frontend, *kind, target));
            let old = self.contents.get(frontend);
            if frontend.is_udp() && (old.is_some() || entry.is_some()) {
                let serving = target.map(|(_, target)| target.serving);
                self.stale.udp.insert(frontend, serving.unwrap_or_default());
            }
            if let Some(old) = old {
                self.stale.note_affinities(frontend, old, entry.as_ref());
            }
            self.contents.set(frontend, entry, &mut previous);
        }
        previous
    }

    /// If an earlier agent process has left a table with the desired contents, reuses that table
    /// and returns true. Replacing the table would lose the session affinities, and the kernel
    /// would briefly need memory for two tables.
    fn adopt(&mut self, wanted: &Table, checksum: Vec<u8>) -> bool {
        let has_checksum = |socket: &mut Nftables| {
            socket
                .element_keys(&wanted.id, CHECKSUM)
                .is_ok_and(|keys| keys == [checksum])
        };
        self.table.socket().is_ok_and(has_checksum) && self.table.adopt(wanted).unwrap_or(false)
    }

    /// Deletes the session affinities and UDP conntrack entries that are outdated because the table
    /// has changed. After an error, the next call tries again.
    pub fn delete_stale(&mut self) -> Result<(), Error> {
        let Self {
            table,
            contents,
            stale,
            ..
        } = self;
        // Delete the affinities first, or a UDP flow would return to its old backend.
        for is_ipv6 in families(&stale.affinities) {
            let deleted =
                table
                    .socket()?
                    .delete_entries(&id(), &maps::affinities(is_ipv6), |entry| {
                        let pair =
                            maps::decode_dialed(entry.key).zip(maps::decode_backend(entry.data));
                        pair.is_some_and(|(dialed, backend)| {
                            stale.is_affinity_stale(contents, dialed, backend)
                        })
                    });
            deleted.during("delete outdated session affinities")?;
        }
        stale.clear_affinities();
        for is_ipv6 in families(stale.udp.keys()) {
            delete_udp_flows(is_ipv6, |flow| stale.is_flow_stale(contents, flow))
                .during("delete the conntrack entries of outdated UDP flows")?;
        }
        stale.udp.clear();
        Ok(())
    }
}

/// Returns the IP families that occur in `frontends`: `false` for IPv4 and `true` for IPv6.
fn families<'a>(frontends: impl IntoIterator<Item = &'a Frontend>) -> BTreeSet<bool> {
    frontends
        .into_iter()
        .map(|frontend| frontend.address.is_ipv6())
        .collect()
}
