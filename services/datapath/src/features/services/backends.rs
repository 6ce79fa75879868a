//! Stores the backends of each Service frontend (an address and port of a Service) in an eBPF map.
//! Each backend occupies a numbered slot. Each map entry is called a page, and holds several slots.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use super::layout::{
    BACKEND_PAGES, BackendPage, BackendValue, PAGE_SLOTS, SlotKey, UNPAGED_BACKENDS,
};
use crate::kernel::bpf::Map;
use crate::model::error::{During, Error};

const EMPTY: BackendPage = BackendPage {
    slots: [BackendValue::UNUSED; PAGE_SLOTS],
};

#[derive(Debug)]
pub struct Backends(Map<SlotKey, BackendPage>);

impl Backends {
    pub fn open(folder: &Path) -> Result<Self, Error> {
        BACKEND_PAGES.open(folder).map(Self)
    }

    /// Copies the backends from an older release's map, which has one entry per slot, and then
    /// unpins that map. The kernel keeps the old map until the programs that use it are replaced.
    pub fn take_over(folder: &Path) -> Result<(), Error> {
        let pin = folder.join(UNPAGED_BACKENDS.name);
        if !pin.exists() {
            return Ok(());
        }
        let old = UNPAGED_BACKENDS.open(folder)?;
        let mut new = Self::open(folder)?;
        for (key, value) in old.entries() {
            new.set(key, value.backend())?;
        }
        fs::remove_file(&pin).during(format_args!("remove {}", pin.display()))
    }

    pub fn set(&mut self, key: SlotKey, backend: Option<SocketAddr>) -> Result<(), Error> {
        let place = key.number % PAGE_SLOTS as u32;
        let first = SlotKey {
            number: key.number - place,
            ..key
        };
        let mut page = self.0.get(&first).unwrap_or(EMPTY);
        page.slots[place as usize] = backend.map_or(BackendValue::UNUSED, |backend| {
            BackendValue::new(key, backend)
        });
        if page == EMPTY {
            self.0.remove(&first)
        } else {
            self.0.insert(&first, &page)
        }
    }

    /// Returns the map key of every page of backends. A page's key is that of its first slot.
    pub fn pages(&self) -> impl Iterator<Item = SlotKey> {
        self.0.keys()
    }

    /// Returns the number and the backend of each slot in the page that starts at `first`.
    pub fn slots(&self, first: SlotKey) -> impl Iterator<Item = (u32, Option<SocketAddr>)> {
        let page = self.0.get(&first).unwrap_or(EMPTY);
        (first.number..).zip(page.slots.map(|slot| slot.backend()))
    }
}
