//! Finds the warm (pre-allocated) addresses that a node without ENIs should give back. These are
//! the addresses above the node's target, and those from a vSwitch that its pods no longer use.

use super::NodeStock;
use crate::address::{Family, address};
use crate::apply::ADDRESSES_MAX;
use crate::id::VSwitchId;
use std::collections::BTreeMap;
use std::net::IpAddr;

// === impl NodeStock ===

impl NodeStock {
    /// Returns the vSwitch from which the node has the most warm addresses, including those lent to
    /// its agent.
    pub fn main_vswitch(&self) -> Option<VSwitchId> {
        let mut counts: BTreeMap<VSwitchId, usize> = BTreeMap::new();
        for ((vswitch, ..), numbers) in &self.warm {
            *counts.entry(*vswitch).or_default() += numbers.len();
        }
        for (vswitch, _) in self.lent.values() {
            *counts.entry(*vswitch).or_default() += 1;
        }
        let most = counts.into_iter().max_by_key(|(_, count)| *count);
        most.map(|(vswitch, _)| vswitch)
    }

    /// Sets aside surplus warm addresses and returns them, so that the caller can free them.
    ///
    /// The node keeps addresses only from the vSwitch `home`, and only up to its target. One call
    /// returns addresses from a single vSwitch, and no more than fit into one command.
    pub fn take_surplus(&mut self, home: Option<VSwitchId>) -> Option<(VSwitchId, Vec<IpAddr>)> {
        if self.recovering {
            return None;
        }
        let target = self.node.warm_target.saturating_sub(self.lent_sets()) as usize;
        let mut found: BTreeMap<VSwitchId, Vec<u128>> = BTreeMap::new();
        for ((vswitch, _, eni), numbers) in &self.warm {
            let kept = if home == Some(*vswitch) { target } else { 0 };
            if eni.is_none() && numbers.len() > kept {
                let some = found.entry(*vswitch).or_default();
                some.extend(numbers.iter().skip(kept));
            }
        }
        let (vswitch, mut numbers) = found.pop_first()?;
        numbers.truncate(ADDRESSES_MAX);
        for number in &numbers {
            let family = Family::of(address(*number));
            self.warm_mut(vswitch, family, None).remove(number);
            self.set_aside.insert(*number, (vswitch, None));
        }
        self.warm.retain(|_, numbers| !numbers.is_empty());
        Some((vswitch, numbers.into_iter().map(address).collect()))
    }
}
