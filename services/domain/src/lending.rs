//! What a node's agent is told, so that it can serve pods while no leader answers: which addresses are its own meanwhile, and whose pods
//! have to wait all the same.

mod reserved;

pub use reserved::{
    Pods, Reserved, VM_POD_PREFIX, may_be_of, may_forbid, may_rule, may_select, reserved,
};

use crate::address::Family;
use crate::id::{EniId, NodeId, VSwitchId};
use crate::ledger::Ledger;
use crate::row::{AddressState, Node, VSwitch};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Sets lent to one node at most: a node starts fewer pods in most outages, and what is lent is taken back only by the agent's word.
pub const LENT_SETS_MAX: u32 = 32;

/// One address, or one of each family on the same ENI, that is lent to a node's agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LentSet {
    /// The vSwitch that the addresses belong to.
    pub vswitch: Arc<VSwitch>,
    /// On which ENI; none on a routed network.
    pub eni: Option<EniId>,
    /// IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// Others need it, or its place goes: the agent is to return it.
    pub is_wanted_back: bool,
}

/// How many sets a node's agent has: those that the node keeps warm whatever happens. What may go back to the vSwitch is not lent.
pub fn kept(ledger: &Ledger, node: &Node) -> u32 {
    let pool = node.pool.and_then(|id| ledger.node_pool(id));
    pool.map_or(node.warm_target, |pool| pool.idle.min)
        .min(LENT_SETS_MAX)
}

/// All that is lent to a node's agent. An address without its pair is left out, until it has one.
pub fn of_node(ledger: &Ledger, id: NodeId) -> Vec<LentSet> {
    let Some(node) = ledger.node(id) else {
        return Vec::new();
    };
    let mut places: BTreeMap<(VSwitchId, Option<EniId>), [Vec<IpAddr>; 2]> = BTreeMap::new();
    for (address, state) in ledger.node_standing(id) {
        if let (AddressState::Lent { eni, .. }, Some(vswitch)) =
            (state, ledger.vswitch_containing(address))
        {
            let place = places.entry((vswitch.id, eni)).or_default();
            place[Family::of(address) as usize].push(address);
        }
    }
    let kept = kept(ledger, node) as usize;
    let mut sets = Vec::new();
    for ((vswitch, eni), families) in places {
        let Some(vswitch) = ledger.vswitch(vswitch) else {
            continue;
        };
        let has_to_go = has_to_go(ledger, node, vswitch, eni.as_ref());
        let of = |family| &families[family as usize];
        let count = vswitch.families().map(|family| of(family).len()).min();
        for place in 0..count.unwrap_or(0) {
            sets.push(LentSet {
                vswitch: Arc::clone(vswitch),
                eni: eni.clone(),
                addresses: vswitch.families().map(|family| of(family)[place]).collect(),
                is_wanted_back: has_to_go || sets.len() >= kept,
            });
        }
    }
    sets
}

/// Nothing is free for others in the vSwitch, the node's pool has done with it or the ENI, it is no longer kept warm, or it is
/// limited to namespaces, which an agent does not check.
fn has_to_go(ledger: &Ledger, node: &Node, vswitch: &VSwitch, eni: Option<&EniId>) -> bool {
    let counts = ledger.counts(vswitch.id).unwrap_or_default();
    let is_dry = counts.families().any(|(_, family)| family.free == 0);
    let pool = node.pool.and_then(|id| ledger.node_pool(id));
    let is_closed = pool.is_some_and(|pool| {
        !pool.takes_from(vswitch.id) || eni.is_some_and(|eni| pool.blocked.contains(eni))
    });
    let is_released = eni.is_some() && ledger.cluster_row().is_released;
    let is_warm = vswitch.is_kept_warm(
        ledger.version(),
        ledger.vswitches().filter(|row| node.is_in_zone_of(row)),
    );
    is_dry || is_closed || is_released || !is_warm || !vswitch.namespaces().is_empty()
}

#[cfg(test)]
mod tests;
