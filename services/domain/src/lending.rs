//! Computes what a node's agent needs to know to start pods while no leader is reachable. The agent
//! must know which addresses are lent to it, and which pods must still wait for a leader.

mod reserved;

pub use reserved::{
    Pods, PodsNeedingLeader, VM_POD_PREFIX, may_belong_to, may_forbid_static, may_restrict_address,
    may_select, names_namespaces, pods_needing_leader,
};

use crate::address::Family;
use crate::id::{EniId, NodeId, VSwitchId};
use crate::ledger::Ledger;
use crate::row::{AddressState, Node, VSwitch};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of address sets that are lent to one node. It is low because a lent address
/// can be taken back only with the agent's consent. In most outages, a node starts fewer pods than
/// this.
pub const LENT_SETS_MAX: u32 = 32;

/// The addresses for one pod that are lent to a node's agent: one for each IP family, on the same
/// ENI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LentSet {
    /// The vSwitch that the addresses belong to.
    pub vswitch: Arc<VSwitch>,
    /// The ENI that carries the addresses, or `None` on a routed network.
    pub eni: Option<EniId>,
    /// The addresses, with IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// True if the agent should return the addresses, for example because other nodes need them or
    /// their ENI is being phased out.
    pub is_wanted_back: bool,
}

/// Returns how many address sets should be lent to the node's agent. This is the minimum number of
/// pre-allocated addresses that the node keeps. Addresses beyond that minimum are not lent, because
/// the servers may want them back.
pub fn target_lent_sets(ledger: &Ledger, node: &Node) -> u32 {
    let pool = node.pool.and_then(|id| ledger.node_pool(id));
    pool.map_or(node.warm_target, |pool| pool.idle.min)
        .min(LENT_SETS_MAX)
}

/// Returns the address sets that are lent to a node's agent. With dual stack, an address is omitted
/// until it has a partner of the other family.
///
/// An address that was lent before its vSwitch gained an IP family never gets a partner. It forms a
/// set of its own, which the agent must return.
pub fn lent_sets_of_node(ledger: &Ledger, id: NodeId) -> Vec<LentSet> {
    let Some(node) = ledger.node(id) else {
        return Vec::new();
    };
    let mut places: BTreeMap<(VSwitchId, Option<EniId>), [Vec<IpAddr>; 2]> = BTreeMap::new();
    for (address, state) in ledger.node_unbound_addresses(id) {
        if let (AddressState::Lent { eni, .. }, Some(vswitch)) =
            (state, ledger.vswitch_containing(address))
        {
            let place = places.entry((vswitch.id, eni)).or_default();
            place[Family::of(address) as usize].push(address);
        }
    }
    let kept = target_lent_sets(ledger, node) as usize;
    let mut sets = Vec::new();
    let mut singles = Vec::new();
    for ((vswitch, eni), families) in places {
        let Some(vswitch) = ledger.vswitch(vswitch) else {
            continue;
        };
        let has_to_go = must_return(ledger, node, vswitch, eni.as_ref());
        let addresses_of = |family| &families[family as usize];
        let count = vswitch
            .families()
            .map(|family| addresses_of(family).len())
            .min();
        let count = count.unwrap_or(0);
        for place in 0..count {
            sets.push(LentSet {
                vswitch: Arc::clone(vswitch),
                eni: eni.clone(),
                addresses: vswitch
                    .families()
                    .map(|family| addresses_of(family)[place])
                    .collect(),
                is_wanted_back: has_to_go || sets.len() >= kept,
            });
        }
        if vswitch.added_family().is_some() {
            let unpaired = families
                .iter()
                .flat_map(|addresses| addresses.iter().skip(count));
            singles.extend(unpaired.map(|address| LentSet {
                vswitch: Arc::clone(vswitch),
                eni: eni.clone(),
                addresses: vec![*address],
                is_wanted_back: true,
            }));
        }
    }
    sets.extend(singles);
    sets
}

/// Returns true if the agent should return its lent addresses from this vSwitch and ENI. That is
/// the case if:
/// - the vSwitch has no free addresses left,
/// - the vSwitch or the ENI is being phased out, or all ENIs are being returned,
/// - the vSwitch's addresses are no longer pre-allocated, or
/// - the vSwitch is restricted to some namespaces, which an agent does not check.
fn must_return(ledger: &Ledger, node: &Node, vswitch: &VSwitch, eni: Option<&EniId>) -> bool {
    let counts = ledger.counts(vswitch.id).unwrap_or_default();
    let is_exhausted = counts.families().any(|(_, family)| family.free == 0);
    let pool = node.pool.and_then(|id| ledger.node_pool(id));
    let is_closed = pool.is_some_and(|pool| {
        !pool.takes_from(vswitch.id) || eni.is_some_and(|eni| pool.blocked.contains(eni))
    });
    let is_released = eni.is_some() && ledger.cluster_row().is_released;
    let is_warm = vswitch.is_kept_warm(
        ledger.version(),
        ledger.vswitches().filter(|row| node.is_in_zone_of(row)),
    );
    is_exhausted || is_closed || is_released || !is_warm || !vswitch.namespaces().is_empty()
}

#[cfg(test)]
mod tests;
