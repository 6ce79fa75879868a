//! Divides the last addresses of vSwitches among nodes. If each node offered all of them, a burst would place too many pods. Pure.

use berth_domain::id::VSwitchId;
use std::collections::BTreeMap;

/// So many nodes hand their share on in one turn, which the operator can write in one round.
const STEP_MAX: usize = 100;

/// The addresses of the vSwitches that a burst could exhaust. One that is absent has enough.
pub(super) type Stock = BTreeMap<VSwitchId, u32>;

/// Of one node, for one kind of pod.
#[derive(Clone, Debug, Default)]
pub(super) struct Demand {
    /// For so many more pods.
    pub room: u32,
    /// So many of them take nothing from the stock.
    pub own: u32,
    /// How many addresses each other pod may take.
    pub price: u32,
    /// The vSwitch that must have these.
    pub source: Option<VSwitchId>,
    /// The pod may take them from one of these instead.
    pub others: Vec<VSwitchId>,
}

/// Takes each node's share from the stock. If some get nothing, `turn` decides who: a pod may fit only one node.
///
/// Pods that have a choice may empty the vSwitch on which others depend, so those get only what is left. But if pods are pending,
/// they come first, or they might never start.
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
        let addresses: u32 = queue.iter().map(|at| nodes[*at].price).sum();
        if left < addresses {
            let step = (left as usize * queue.len() / addresses as usize).clamp(1, STEP_MAX);
            let first = turn.unwrap_or(0).wrapping_mul(step) % queue.len();
            queue.rotate_left(first);
        }
        while !queue.is_empty() {
            queue.retain(|&at| {
                let gets_one =
                    shares[at] < nodes[at].room && nodes[at].left(stock) >= nodes[at].price;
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
    /// Sets one pod's addresses aside, as far as there are any.
    pub fn take(&self, stock: &mut Stock) {
        for id in self.source.iter().chain(&self.others) {
            stock
                .entry(*id)
                .and_modify(|left| *left = left.saturating_sub(self.price));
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
            price: 1,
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
