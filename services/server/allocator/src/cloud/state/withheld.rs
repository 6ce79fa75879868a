//! Keeps an outdated list from withholding an unknown address again, after `eni delete` has freed it.

use berth_cloud::conductor::SETTLE_MS;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The unknown addresses of the last verdict. For one that is free, it has the time from which a list may withhold it.
#[derive(Debug, Default)]
pub(super) struct Withheld(BTreeMap<IpAddr, Option<u64>>);

impl Withheld {
    /// Takes a verdict's unknown addresses, and those of them that are free. A new one is withheld at once.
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

    /// Whether a list from this time proves that the address is still on its ENI.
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
