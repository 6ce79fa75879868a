//! Keeps a copy of the eBPF maps for Services, and works out a safe order for updating them while
//! sockets are using them. This module does no I/O.
//!
//! Each frontend (an address and port of a Service) has a header, which holds the number of
//! backends, and one slot per backend. An eBPF program reads the header and then picks one of the
//! slots that it counts. After every single write, each of those slots must hold a backend from
//! either the old or the new list.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::frontend::{Frontend, Target};
use super::packed::Packed;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    pub service: String,
    pub backends: u32,
    pub affinity_seconds: u32,
}

/// A single write to the eBPF maps for one frontend. A value of `None` or `false` deletes the
/// entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    Header(Option<Header>),
    Slot(u32, Option<SocketAddr>),
    Member(SocketAddr, bool),
}

/// The eBPF map entries of one Service frontend. If the agent crashed between two writes, any
/// subset of them may exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entries {
    pub header: Option<Header>,
    pub slots: Vec<Option<SocketAddr>>,
    pub members: BTreeSet<SocketAddr>,
}

/// The compact form in which [`Entries`] are stored while they are not being changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackedEntries {
    header: Option<Header>,
    slots: Packed,
    members: Packed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table(pub BTreeMap<Frontend, PackedEntries>);

impl Table {
    pub fn entries(&self, frontend: Frontend) -> Entries {
        self.0
            .get(&frontend)
            .map(PackedEntries::unpack)
            .unwrap_or_default()
    }

    pub fn record(&mut self, frontend: Frontend, writes: impl IntoIterator<Item = Write>) {
        let mut entries = self.entries(frontend);
        writes.into_iter().for_each(|write| entries.record(write));
        if entries == Entries::default() {
            self.0.remove(&frontend)
        } else {
            self.0.insert(frontend, entries.pack())
        };
    }

    /// Updates the eBPF maps so that `frontend` leads to the backends in `wanted`, or removes it if
    /// `wanted` is `None`. If a write fails, the whole frontend is removed, so that kube-proxy
    /// handles it.
    pub fn set<E>(
        &mut self,
        frontend: Frontend,
        wanted: Option<(&str, &Target)>,
        kernel: &mut impl FnMut(&Write) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut done = Vec::new();
        let mut writes = self.entries(frontend).writes(frontend, wanted).into_iter();
        let outcome = writes.try_for_each(|write| kernel(&write).map(|()| done.push(write)));
        if !done.is_empty() {
            self.record(frontend, done);
        }
        if outcome.is_err() && wanted.is_some() {
            self.set(frontend, None, kernel)?;
        }
        outcome
    }
}

impl PackedEntries {
    pub fn unpack(&self) -> Entries {
        Entries {
            header: self.header.clone(),
            slots: self.slots.slots().collect(),
            members: self.members.backends().collect(),
        }
    }
}

impl Entries {
    fn pack(self) -> PackedEntries {
        PackedEntries {
            header: self.header,
            slots: Packed::with_gaps(self.slots),
            members: Packed::new(&self.members),
        }
    }

    fn record(&mut self, write: Write) {
        match write {
            Write::Header(header) => self.header = header,
            Write::Slot(number, backend) => {
                let number = number as usize;
                self.slots.resize(self.slots.len().max(number + 1), None);
                self.slots[number] = backend;
                while self.slots.pop_if(|last| last.is_none()).is_some() {}
            }
            Write::Member(backend, true) => drop(self.members.insert(backend)),
            Write::Member(backend, false) => drop(self.members.remove(&backend)),
        }
    }

    /// Returns the writes that change these entries to `wanted`. They are ordered so that the eBPF
    /// programs never see a missing entry:
    /// 1. Write the entries that the new header needs.
    /// 2. Write the header.
    /// 3. Remove the entries that only the old header needed.
    fn writes(&self, frontend: Frontend, wanted: Option<(&str, &Target)>) -> Vec<Write> {
        let backends = wanted.map_or(&[][..], |(_, target)| &target.backends);
        let header = wanted.map(|(service, target)| Header {
            service: service.to_owned(),
            backends: backends.len() as u32,
            affinity_seconds: target.affinity_seconds,
        });
        let is_sticky =
            frontend.is_udp() || header.iter().any(|header| header.affinity_seconds > 0);
        let members = BTreeSet::from_iter(backends.iter().copied().filter(|_| is_sticky));
        let joining = members.difference(&self.members);
        let mut writes = Vec::from_iter(joining.map(|backend| Write::Member(*backend, true)));
        writes.extend(self.fill_slots(backends));
        writes.extend((header != self.header).then_some(Write::Header(header)));
        let leaving = self.members.difference(&members);
        writes.extend(leaving.map(|backend| Write::Member(*backend, false)));
        let surplus = (backends.len()..self.slots.len()).rev();
        writes.extend(surplus.map(|number| Write::Slot(number as u32, None)));
        writes
    }

    /// Returns the writes that put `backends` into the slots. A backend keeps its current slot
    /// where possible, so changing one endpoint costs only one write.
    fn fill_slots(&self, backends: &[SocketAddr]) -> impl Iterator<Item = Write> {
        let mut unplaced = BTreeSet::from_iter(backends.iter().copied());
        let free = Vec::from_iter((0..backends.len()).filter(|number| {
            let present = self.slots.get(*number).copied().flatten();
            !present.is_some_and(|backend| unplaced.remove(&backend))
        }));
        let placed = free.into_iter().zip(unplaced);
        placed.map(|(number, backend)| Write::Slot(number as u32, Some(backend)))
    }
}

#[cfg(test)]
mod tests;
