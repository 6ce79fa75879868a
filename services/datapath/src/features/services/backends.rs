//! Stores the backends of each Service frontend (an address and port of a Service) in an eBPF map.
//! Each backend occupies a numbered slot. Each map entry is called a page, and holds several slots.

use std::net::SocketAddr;
use std::path::Path;

use super::layout::{BACKEND_PAGES, BackendPage, BackendValue, PAGE_SLOTS, SlotKey};
use crate::kernel::bpf::Map;
use crate::model::error::Error;

const EMPTY: BackendPage = BackendPage {
    slots: [BackendValue::UNUSED; PAGE_SLOTS],
};

#[derive(Debug)]
pub struct Backends(Map<SlotKey, BackendPage>);

impl Backends {
    pub fn open(folder: &Path) -> Result<Self, Error> {
        BACKEND_PAGES.open(folder).map(Self)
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
