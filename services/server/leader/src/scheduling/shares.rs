//! Divides the remaining addresses of nearly exhausted vSwitches among the nodes. If every node
//! advertised all of them, the scheduler could place more pods than there are addresses. This
//! module does no I/O.

use berth_domain::id::VSwitchId;
use std::collections::BTreeMap;

/// When there are too few addresses for all nodes, the nodes take turns to offer them. At most this
/// many nodes hand over to others in one turn, because the operator can update this many Nodes in
/// one round.
const STEP_MAX: usize = 100;

/// Maps each vSwitch that a burst of new pods could exhaust to its number of available addresses. A
/// vSwitch that is not in the map has enough.
pub(super) type Stock = BTreeMap<VSwitchId, u32>;

/// How many pods of one kind a node can take, and which addresses they would need.
#[derive(Clone, Debug, Default)]
pub(super) struct Demand {
    /// The number of additional pods that fit on the node.
    pub room: u32,
    /// How many of these pods need no address from a scarce vSwitch, for example because the node
    /// already has one for them.
    pub own: u32,
    /// The number of addresses that each of the other pods (those not counted in `own`) may take
    /// from a vSwitch.
    pub addresses_per_pod: u32,
    /// The vSwitch that must have enough addresses for these pods.
    pub source: Option<VSwitchId>,
    /// Other vSwitches from which a pod may take its addresses instead of `source`.
    pub others: Vec<VSwitchId>,
}

/// Returns how many pods each node may accept, and subtracts their addresses from `stock`.
///
/// If there are too few addresses for all nodes, `turn` rotates which nodes get them. This matters
/// because a pod may fit on only one node.
///
/// Some pods can choose between vSwitches, and may exhaust the only vSwitch that other pods can
/// use. Pods without a choice therefore normally get only what is left. But if `turn` is set, pods
/// are pending. Those without a choice then come first, because they might otherwise never start.
pub(super) fn divide(stock: &mut Stock, nodes: &[Demand], turn: Option<usize>) -> Vec<u32> {
    let mut shares = Vec::from_iter(nodes.iter().map(|node| node.own.min(node.room)));
    let mut queues: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (at, node) in nodes
        .iter()
        .enumerate()
        .filter(|(at, node)| shares[*at] < node.room)
    {
        queues
            .entry((node.left(stock), node.source))
            .or_default()
            .push(at);
    }
    let mut queues = Vec::from_iter(queues);
    if turn.is_none() {
        queues.reverse();
    }
    for ((left, _), mut queue) in queues {
        let addresses: u32 = queue.iter().map(|at| nodes[*at].addresses_per_pod).sum();
        if left < addresses {
            let step = (left as usize * queue.len() / addresses as usize).clamp(1, STEP_MAX);
            let first = turn.unwrap_or(0).wrapping_mul(step) % queue.len();
            queue.rotate_left(first);
        }
        while !queue.is_empty() {
            queue.retain(|&at| {
                let gets_one = shares[at] < nodes[at].room
                    && nodes[at].left(stock) >= nodes[at].addresses_per_pod;
                if gets_one {
                    nodes[at].take(stock);
                    shares[at] += 1;
                }
                gets_one
            });
        }
    }
    shares
}

impl Demand {
    /// Subtracts one pod's addresses from each vSwitch that the pod might use, without going below
    /// zero.
    pub fn take(&self, stock: &mut Stock) {
        for id in self.source.iter().chain(&self.others) {
            stock
                .entry(*id)
                .and_modify(|left| *left = left.saturating_sub(self.addresses_per_pod));
        }
    }

    fn left(&self, stock: &Stock) -> u32 {
        self.source
            .and_then(|id| stock.get(&id).copied())
            .unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: VSwitchId = VSwitchId(1);

    fn node(room: u32) -> Demand {
        Demand {
            room,
            addresses_per_pod: 1,
            source: Some(SMALL),
            ..Demand::default()
        }
    }

    fn shares(free: u32, nodes: &[Demand], turn: Option<usize>) -> Vec<u32> {
        divide(&mut [(SMALL, free)].into(), nodes, turn)
    }

    /// Promise: the nodes together offer exactly the addresses that there are, less those that pods with a choice may take.
    #[test]
    fn no_address_is_offered_twice() {
        assert_eq!(shares(9, &[140, 2, 140, 0].map(node), None), [4, 2, 3, 0]);
        let with_choice = Demand {
            source: Some(VSwitchId(2)),
            others: vec![SMALL],
            ..node(7)
        };
        assert_eq!(shares(9, &[node(7), with_choice], None), [2, 7]);
    }

    /// Promise: the last address is offered on each node in turn, and shares stay as they are while every node has one.
    #[test]
    fn the_last_address_goes_round() {
        let two = [7, 7].map(node);
        assert_eq!(shares(1, &two, Some(0)), [1, 0]);
        assert_eq!(shares(1, &two, Some(1)), [0, 1]);
        assert_eq!(shares(2, &[7; 4].map(node), Some(1)), [0, 0, 1, 1]);
        assert_eq!(shares(3, &two, Some(1)), shares(3, &two, Some(0)));
    }
}
