//! Guards against a stale ENI listing. After `berthctl eni delete` has freed an address, a listing
//! may still show it on the deleted ENI. That must not cause the address to be marked as foreign
//! (used outside Berth) again.

use berth_cloud::conductor::SETTLE_MS;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The addresses that the last audit found on ENIs in the cloud, but not in the ledger. If such an
/// address has since been freed, its value is a time. Only a listing that began after that time may
/// mark the address as used outside Berth again.
#[derive(Debug, Default)]
pub(super) struct Withheld(BTreeMap<IpAddr, Option<u64>>);

impl Withheld {
    /// Updates the map after an audit. `unknown` contains the addresses that are on ENIs in the
    /// cloud, but not in the ledger. `free` is the subset that the ledger considers free. An
    /// address that is seen for the first time may be marked as foreign (used outside Berth)
    /// immediately.
    pub fn update<'a>(
        &mut self,
        unknown: impl Iterator<Item = &'a IpAddr>,
        free: &BTreeSet<IpAddr>,
        now_ms: u64,
    ) {
        let before = std::mem::take(&mut self.0);
        for address in unknown {
            let due_ms = before.get(address).filter(|_| free.contains(address));
            self.0.insert(
                *address,
                due_ms.map(|due_ms| due_ms.unwrap_or(now_ms + SETTLE_MS)),
            );
        }
    }

    /// Returns true if a listing that began at `listed_ms` is recent enough to prove that the
    /// address is still on its ENI.
    pub fn is_due(&self, address: &IpAddr, listed_ms: u64) -> bool {
        self.0.get(address).copied().flatten() <= Some(listed_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a list that may be older than an ENI's deletion does not withhold its address again. Controls: the first list and a later one do.
    #[test]
    fn only_a_new_list_withholds_again() {
        let address = IpAddr::from([10, 1, 9, 8]);
        let free = BTreeSet::from([address]);
        let mut withheld = Withheld::default();
        let withholds = |now_ms| {
            withheld.update(free.iter(), &free, now_ms);
            withheld.is_due(&address, now_ms)
        };
        assert_eq!(
            [0, 5, 6, 5 + SETTLE_MS].map(withholds),
            [true, false, false, true]
        );
    }
}
