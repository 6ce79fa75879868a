//! An index that finds rows by the beginning of a name, in any letter case. It serves searches for
//! a workload, for a pattern such as `web-*`, and for a pod whose namespace is not given.

use super::sorted::Sorted;
use crate::id::Owners;
use crate::workload::split;

/// How many bytes of a name the index stores. Together with the row's 4-byte slot number, an entry
/// takes 16 bytes.
const PREFIX_BYTES: usize = 12;

/// An index of rows by name prefix. The upper 96 bits of each key are the first bytes of a name.
/// The lowest 32 bits are the row's slot, which is its position in storage.
#[derive(Clone, Debug, Default)]
pub(super) struct Prefixes(Sorted<u128, ()>);

impl Prefixes {
    pub(super) fn insert(&mut self, name: &str, owners: Option<&Owners>, slot: u32) {
        for name in indexed_names(name, owners) {
            self.0.insert(key(name, 0) | u128::from(slot), ());
        }
    }

    pub(super) fn remove(&mut self, name: &str, owners: Option<&Owners>, slot: u32) {
        for name in indexed_names(name, owners) {
            self.0.remove(&(key(name, 0) | u128::from(slot)));
        }
    }

    /// Returns the storage slots of the rows that match `prefix`. A row matches if its own name or
    /// its workload's name begins with `prefix`. Only the first `PREFIX_BYTES` bytes are compared,
    /// so the result can include other rows. It can also contain duplicates.
    pub(super) fn slots(&self, prefix: &str) -> impl Iterator<Item = u32> {
        let last = key(prefix, u8::MAX);
        let entries = self.0.from(key(prefix, 0));
        entries.map_while(move |(key, ())| (key <= last).then_some(key as u32))
    }
}

/// Returns the names under which a row is indexed: its name, and the names of the workloads that
/// own it. An owner is left out if the row's name begins with the owner's name, as with the pod
/// `web-0` of the StatefulSet `web`. A search for that owner finds the row anyway.
fn indexed_names<'a>(name: &'a str, owners: Option<&'a Owners>) -> impl Iterator<Item = &'a str> {
    let owners = owners
        .into_iter()
        .flat_map(Owners::iter)
        .map(|owner| split(owner).1);
    std::iter::once(name).chain(owners.filter(move |owner| !name.starts_with(owner)))
}

/// Builds a key from the first bytes of `name`, and fills the rest of it with `padding`.
fn key(name: &str, padding: u8) -> u128 {
    let mut bytes = [padding; 16];
    for (byte, letter) in bytes[..PREFIX_BYTES].iter_mut().zip(name.bytes()) {
        *byte = letter.to_ascii_lowercase();
    }
    u128::from_be_bytes(bytes)
}
