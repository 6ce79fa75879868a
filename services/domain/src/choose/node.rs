//! The leader's view of one node's warm (pre-allocated) addresses. It chooses addresses for new
//! pods, and computes how many more to request.

mod surplus;

use super::{AddressSet, Families};
use crate::address::{Family, address, number};
use crate::id::{EniId, NodeId, VSwitchId};
use crate::ledger::{Earmarks, Ledger};
use crate::row::{AddressState, Change, Node};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// More addresses are requested only when a node's warm addresses fall below its target divided by
/// this number. That way, they are requested in batches.
const REFILL_DIVISOR: u32 = 2;

/// Tracks one node's warm (pre-allocated) addresses on the leader. It is built from the ledger, and
/// then updated with every applied change.
#[derive(Clone, Debug)]
pub struct NodeStock {
    node: Arc<Node>,
    /// The warm addresses that are available for new pods, by vSwitch, IP family and ENI.
    warm: BTreeMap<(VSwitchId, Family, Option<EniId>), BTreeSet<u128>>,
    /// Maps each address that is lent to the node's agent to its vSwitch and ENI.
    lent: BTreeMap<u128, (VSwitchId, Option<EniId>)>,
    /// The addresses that were chosen for a pending command, such as an ADD, each with its vSwitch
    /// and ENI.
    set_aside: BTreeMap<u128, (VSwitchId, Option<EniId>)>,
    /// The number of IPv4 and IPv6 addresses on each ENI, whether or not a pod uses them.
    enis: BTreeMap<EniId, [u32; 2]>,
    /// For each vSwitch, the number of address sets that were requested but have not arrived yet. A
    /// set has one address of each IP family.
    requested: BTreeMap<VSwitchId, u32>,
    /// True while a recovery is open. Pods may then be using addresses that look warm.
    recovering: bool,
}

/// The ENIs and addresses to avoid when choosing an address.
#[derive(Clone, Copy, Debug, Default)]
pub struct Barred<'a> {
    /// No address on these ENIs is chosen.
    pub enis: &'a [EniId],
    /// These addresses are not chosen.
    pub addresses: &'a [IpAddr],
    /// Addresses that have one of these earmarks are not chosen.
    pub earmarks: Option<&'a Earmarks>,
}

// === impl Barred ===

impl Barred<'_> {
    fn has(&self, at: u128) -> bool {
        let is_earmarked = |earmarks: &Earmarks| earmarks.get(address(at)).is_some();
        self.addresses.iter().any(|address| number(*address) == at)
            || self.earmarks.is_some_and(is_earmarked)
    }
}

// === impl NodeStock ===

impl NodeStock {
    /// Builds the view of a node from the ledger. Returns `None` if the node does not exist.
    pub fn new(ledger: &Ledger, id: NodeId) -> Option<Self> {
        let node = ledger.node(id)?.clone();
        let mut stock = Self {
            node,
            warm: BTreeMap::new(),
            lent: BTreeMap::new(),
            set_aside: BTreeMap::new(),
            enis: BTreeMap::new(),
            requested: BTreeMap::new(),
            recovering: ledger.is_recovering(),
        };
        for allocation in ledger.node_allocations(id) {
            for address in &allocation.addresses {
                stock.count_on_eni(
                    allocation.eni.as_ref(),
                    Family::of_canonical(*address),
                    true,
                );
            }
        }
        for (address, state) in ledger.node_unbound_addresses(id) {
            if let Some(vswitch) = ledger.vswitch_containing(address) {
                stock.apply_transition(vswitch.id, address, None, Some(&state));
            }
        }
        Some(stock)
    }

    /// Returns the node's row.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Updates the view with a change that the ledger has applied. Changes for other nodes are
    /// ignored.
    pub fn observe(&mut self, change: &Change) {
        match change {
            Change::Recovery { after, .. } => {
                self.recovering = after.as_ref().is_some_and(|row| row.is_open());
            }
            Change::Node {
                id,
                after: Some(after),
                ..
            } if *id == self.node.id => {
                self.node = after.clone();
            }
            Change::Address {
                vswitch,
                address,
                before,
                after,
            } => {
                self.apply_transition(*vswitch, *address, before.as_ref(), after.as_ref());
            }
            // Count assigned addresses through their allocation, because the state `Bound` does not
            // include the ENI.
            Change::Allocation { before, after, .. } => {
                for (row, is_added) in [(before, false), (after, true)] {
                    let row = row.as_ref().filter(|row| row.node == self.node.id);
                    for address in row.iter().flat_map(|row| &row.addresses) {
                        let eni = row.and_then(|row| row.eni.as_ref());
                        self.count_on_eni(eni, Family::of_canonical(*address), is_added);
                    }
                }
            }
            _ => {}
        }
    }

    fn apply_transition(
        &mut self,
        vswitch: VSwitchId,
        address: IpAddr,
        before: Option<&AddressState>,
        after: Option<&AddressState>,
    ) {
        let family = Family::of_canonical(address);
        self.lent.remove(&number(address));
        if let Some(AddressState::Lent { node, eni, .. }) = after
            && *node == self.node.id
        {
            self.lent.insert(number(address), (vswitch, eni.clone()));
        }
        if let Some((eni, warm)) = self.locate_on_node(before) {
            self.count_on_eni(eni.as_ref(), family, false);
            if warm {
                self.set_aside.remove(&number(address));
                self.warm_mut(vswitch, family, eni).remove(&number(address));
            }
        }
        if let Some((eni, warm)) = self.locate_on_node(after) {
            self.count_on_eni(eni.as_ref(), family, true);
            if warm {
                self.warm_mut(vswitch, family, eni).insert(number(address));
            }
        }
        self.warm.retain(|_, numbers| !numbers.is_empty());
    }

    /// Checks whether an address in this state is on this node without being assigned to a pod. If
    /// so, returns the address's ENI, and whether a new pod can get the address.
    fn locate_on_node(&self, state: Option<&AddressState>) -> Option<(Option<EniId>, bool)> {
        match state? {
            AddressState::Idle { node, eni } if *node == self.node.id => Some((eni.clone(), true)),
            AddressState::Lent { node, eni, .. }
            | AddressState::Cooling {
                node: Some(node),
                eni,
                ..
            } if *node == self.node.id => Some((eni.clone(), false)),
            AddressState::Held { on: Some(on), .. } if on.node == self.node.id => {
                Some((Some(on.eni.clone()), false))
            }
            _ => None,
        }
    }

    fn warm_mut(
        &mut self,
        vswitch: VSwitchId,
        family: Family,
        eni: Option<EniId>,
    ) -> &mut BTreeSet<u128> {
        self.warm.entry((vswitch, family, eni)).or_default()
    }

    fn count_on_eni(&mut self, eni: Option<&EniId>, family: Family, is_added: bool) {
        let Some(eni) = eni else { return };
        let load = self.enis.entry(eni.clone()).or_default();
        let count = &mut load[family as usize];
        *count = if is_added {
            *count + 1
        } else {
            count.saturating_sub(1)
        };
        if *load == [0, 0] {
            self.enis.remove(eni);
        }
    }

    /// Chooses one warm address of each IP family, all on the same ENI, and sets them aside for the
    /// caller. Returns `None` if there is no complete set.
    pub fn take(
        &mut self,
        vswitch: VSwitchId,
        families: Families,
    ) -> Option<(Option<EniId>, AddressSet)> {
        self.take_except(vswitch, families, Barred::default())
    }

    /// Like `take`, but avoids the ENIs and addresses in `barred`. It prefers the fullest ENI, so
    /// that other ENIs become empty sooner.
    pub fn take_except(
        &mut self,
        vswitch: VSwitchId,
        families: Families,
        barred: Barred<'_>,
    ) -> Option<(Option<EniId>, AddressSet)> {
        let eni = self.fullest_complete_eni(vswitch, families, barred)?;
        let mut set = AddressSet::with_capacity(2);
        for family in families.iter() {
            let warm = self.warm_mut(vswitch, family, eni.clone());
            let number = warm.iter().copied().find(|at| !barred.has(*at))?;
            warm.remove(&number);
            self.set_aside.insert(number, (vswitch, eni.clone()));
            set.push(address(number));
        }
        self.warm.retain(|_, numbers| !numbers.is_empty());
        Some((eni, set))
    }

    /// Returns true if [`Self::take_except`] would find addresses.
    pub fn has_any_except(
        &self,
        vswitch: VSwitchId,
        families: Families,
        barred: Barred<'_>,
    ) -> bool {
        self.fullest_complete_eni(vswitch, families, barred)
            .is_some()
    }

    /// Returns the fullest ENI that has an available address of each IP family, apart from those in
    /// `barred`. `Some(None)` means that there are such addresses, but they are on no ENI.
    fn fullest_complete_eni(
        &self,
        vswitch: VSwitchId,
        families: Families,
        barred: Barred<'_>,
    ) -> Option<Option<EniId>> {
        let enis: BTreeSet<Option<EniId>> = self
            .warm_counts(vswitch)
            .map(|(_, eni, _)| eni.clone())
            .collect();
        let complete = |eni: &Option<EniId>| {
            let has = |family| {
                let warm = self.warm.get(&(vswitch, family, eni.clone()));
                warm.is_some_and(|warm| warm.iter().any(|at| !barred.has(*at)))
            };
            let is_open = eni.as_ref().is_none_or(|eni| !barred.enis.contains(eni));
            is_open && families.iter().all(has)
        };
        let in_order = enis.into_iter().rev().filter(complete);
        in_order
            .max_by_key(|eni| eni.as_ref().map_or([0, 0], |eni| self.load_of(eni)))
            .filter(|_| !self.recovering)
    }

    /// Returns the number of IPv4 and IPv6 addresses on the ENI, whether or not a pod uses them.
    pub fn load_of(&self, eni: &EniId) -> [u32; 2] {
        self.enis.get(eni).copied().unwrap_or_default()
    }

    /// Returns the warm addresses on the ENI that are available for new pods, in order.
    pub fn warm_on(&self, eni: &EniId) -> Vec<IpAddr> {
        let here = |((_, _, on), _): &(&(VSwitchId, Family, Option<EniId>), &BTreeSet<u128>)| {
            on.as_ref() == Some(eni)
        };
        let rows = self.warm.iter().filter(here);
        rows.flat_map(|(_, numbers)| numbers.iter().copied().map(address))
            .collect()
    }

    /// Looks up addresses that the agent offers for a pod, and returns their vSwitch and ENI. All
    /// of them must be lent to this node's agent, and have the same vSwitch and ENI. Otherwise the
    /// result is `None`.
    pub fn lent_at(&self, addresses: &[IpAddr]) -> Option<&(VSwitchId, Option<EniId>)> {
        let mut places = addresses.iter().map(|at| self.lent.get(&number(*at)));
        let first = places.next()??;
        places.all(|place| place == Some(first)).then_some(first)
    }

    /// Returns the addresses that are lent to the node's agent, each with its ENI.
    pub fn lent(&self) -> impl Iterator<Item = (IpAddr, Option<&EniId>)> {
        self.lent
            .iter()
            .map(|(at, (_, eni))| (address(*at), eni.as_ref()))
    }

    /// Returns how many address sets (one address of each IP family) are lent to the node's agent,
    /// across all vSwitches.
    pub fn lent_sets(&self) -> u32 {
        let count_of = |family| {
            let lent = self.lent.keys();
            lent.filter(|at| Family::of_canonical(address(**at)) == family)
                .count()
        };
        let most = Family::ALL.into_iter().map(count_of).max();
        u32::try_from(most.unwrap_or(0)).unwrap_or(u32::MAX)
    }

    fn warm_counts(&self, id: VSwitchId) -> impl Iterator<Item = (Family, &Option<EniId>, usize)> {
        let rows = self
            .warm
            .iter()
            .filter(move |((vswitch, ..), _)| *vswitch == id);
        rows.map(|((_, family, eni), numbers)| (*family, eni, numbers.len()))
    }

    /// Makes addresses available again that were chosen for a command but not used.
    pub fn give_back(&mut self, addresses: &[IpAddr]) {
        for address in addresses {
            if let Some((vswitch, eni)) = self.set_aside.remove(&number(*address)) {
                self.warm_mut(vswitch, Family::of_canonical(*address), eni)
                    .insert(number(*address));
            }
        }
    }

    /// Returns how many warm addresses of this vSwitch and IP family are available for new pods.
    pub fn warm(&self, vswitch: VSwitchId, family: Family) -> usize {
        let rows = self
            .warm_counts(vswitch)
            .filter(|(row_family, ..)| *row_family == family);
        rows.map(|(.., count)| count).sum()
    }

    /// Returns how many address sets to request from the vSwitch to reach the node's target of warm
    /// addresses. To batch the requests, it returns 0 as long as at least half of the target is
    /// available or already requested.
    pub fn sets_to_request(&self, vswitch: VSwitchId, families: Families) -> u32 {
        let target = self.node.warm_target;
        let warm = families
            .iter()
            .map(|family| self.warm(vswitch, family))
            .min()
            .unwrap_or(0);
        let asked = self.requested.get(&vswitch).copied().unwrap_or(0);
        let have = u32::try_from(warm)
            .unwrap_or(u32::MAX)
            .saturating_add(asked)
            .saturating_add(self.lent_sets());
        if have < target.div_ceil(REFILL_DIVISOR) && !self.recovering {
            (target - have).min(self.room(families))
        } else {
            0
        }
    }

    /// Records that `count` address sets were requested from the vSwitch.
    pub fn record_request(&mut self, vswitch: VSwitchId, count: u32) {
        *self.requested.entry(vswitch).or_default() += count;
    }

    /// Records that `count` requested address sets have arrived or were refused.
    pub fn record_response(&mut self, vswitch: VSwitchId, count: u32) {
        let asked = self.requested.entry(vswitch).or_default();
        *asked = asked.saturating_sub(count);
    }

    /// Returns how many more addresses of each IP family fit on the node's ENIs, or `u32::MAX` if
    /// the node has no limit.
    pub fn room(&self, families: Families) -> u32 {
        let capacity = self
            .node
            .eni_slots
            .saturating_mul(self.node.addresses_per_eni);
        if capacity == 0 {
            return u32::MAX;
        }
        let used = |family: Family| self.enis.values().map(|load| load[family as usize]).sum();
        let left = families
            .iter()
            .map(|family| capacity.saturating_sub(used(family)));
        left.min().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests;
