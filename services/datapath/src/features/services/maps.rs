//! Reads and writes the pinned eBPF maps that hold the Services' frontends and backends.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;

use super::backends::Backends;
use super::frontend::Frontend;
use super::layout::{self, Cookie, Endpoint, FrontendValue, Member, Name, SlotKey};
use super::table::{Table, Write};
use crate::Error;
use crate::kernel::bpf::{self, Map};

#[derive(Debug)]
pub struct Maps {
    /// The network namespaces for which Services are translated. It maps each namespace's cookie to
    /// a human-readable name.
    pub namespaces: Map<Cookie, Name>,
    node_addresses: Map<Ipv6Addr, u32>,
    frontends: Map<Endpoint, FrontendValue>,
    backends: Backends,
    members: Map<Member, u32>,
}

impl Maps {
    pub fn open(folder: &Path) -> Result<Self, Error> {
        Ok(Self {
            namespaces: layout::NAMESPACES.open(folder)?,
            node_addresses: layout::NODE_ADDRESSES.open(folder)?,
            frontends: layout::FRONTENDS.open(folder)?,
            backends: Backends::open(folder)?,
            members: layout::MEMBERS.open(folder)?,
        })
    }

    pub fn read_table(&self) -> Table {
        let mut table = Table::default();
        for (key, value) in self.frontends.entries() {
            let header = Write::Header(Some(value.header()));
            table.record(key.to_frontend(), [header]);
        }
        // Sort the keys, so that each frontend is recorded in one call. Every call to `record`
        // repacks that frontend's lists.
        for pages in
            sorted(self.backends.pages()).chunk_by(|key, next| key.frontend == next.frontend)
        {
            let slots = pages.iter().flat_map(|first| self.backends.slots(*first));
            let writes = slots.map(|(number, backend)| Write::Slot(number, backend));
            table.record(pages[0].frontend.to_frontend(), writes);
        }
        for keys in sorted(self.members.keys()).chunk_by(|key, next| key.frontend == next.frontend)
        {
            let writes = keys
                .iter()
                .map(|key| Write::Member(key.backend.to_backend(), true));
            table.record(keys[0].frontend.to_frontend(), writes);
        }
        table
    }

    pub fn write(&mut self, frontend: Frontend, write: &Write) -> Result<(), Error> {
        let frontend = Endpoint::of_frontend(frontend);
        match *write {
            Write::Header(Some(ref header)) => self
                .frontends
                .insert(&frontend, &FrontendValue::new(frontend, header)),
            Write::Header(None) => self.frontends.remove(&frontend),
            Write::Slot(number, backend) => {
                self.backends.set(SlotKey { frontend, number }, backend)
            }
            Write::Member(backend, true) => {
                self.members.insert(&Member::new(frontend, backend), &1)
            }
            Write::Member(backend, false) => self.members.remove(&Member::new(frontend, backend)),
        }
    }

    pub fn read_node_addresses(&self) -> BTreeSet<IpAddr> {
        let keys = self.node_addresses.keys();
        keys.map(|key| key.to_canonical()).collect()
    }

    /// Updates the eBPF map of node addresses to `wanted`. `present` is the caller's copy of the
    /// map, and is updated after each successful write.
    pub fn set_node_addresses(
        &mut self,
        present: &mut BTreeSet<IpAddr>,
        wanted: &BTreeSet<IpAddr>,
    ) -> Result<(), Error> {
        for address in &*present - wanted {
            self.node_addresses.remove(&bpf::mapped(address))?;
            present.remove(&address);
        }
        for address in wanted - &*present {
            self.node_addresses.insert(&bpf::mapped(address), &1)?;
            present.insert(address);
        }
        Ok(())
    }
}

fn sorted<K: Ord>(keys: impl Iterator<Item = K>) -> Vec<K> {
    let mut keys = Vec::from_iter(keys);
    keys.sort_unstable();
    keys
}
