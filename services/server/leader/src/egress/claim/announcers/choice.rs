//! Chooses a claim's announcers among the nodes that are able to announce its address. This module
//! does no I/O.

use berth_domain::apply::ANNOUNCERS_MAX;
use berth_domain::id::{NodeId, Zone};

#[derive(Clone, Debug)]
pub struct Candidate {
    pub node: NodeId,
    pub zone: Option<Zone>,
    pub is_connected: bool,
    /// True if the node has reported to this leader. If it has not, `is_announcing` is false, but
    /// the node might in fact be announcing the address.
    pub has_reported: bool,
    pub is_announcing: bool,
}

/// Returns the new list of announcers, which are the nodes that are allowed to announce the egress
/// address. `listed` holds the current announcers that are still eligible, in order of priority.
/// `spare` holds the other connected nodes, with the preferred ones first.
///
/// A node that is announcing the address always stays in the list. New nodes are added at the end,
/// so they start as standbys.
pub fn choose(mut listed: Vec<Candidate>, mut spare: Vec<Candidate>) -> Vec<NodeId> {
    drop_lost(&mut listed, spare.len());
    if listed.len() == ANNOUNCERS_MAX
        && spare.iter().any(|node| adds_zone(node, &listed))
        && let Some(place) = (0..listed.len()).rfind(|place| is_redundant(&listed, *place))
    {
        listed.remove(place);
    }
    while listed.len() < ANNOUNCERS_MAX && !spare.is_empty() {
        let best = spare.iter().position(|node| adds_zone(node, &listed));
        listed.push(spare.remove(best.unwrap_or(0)));
    }
    listed.into_iter().map(|node| node.node).collect()
}

/// Makes room in the list of announcers, by removing nodes that seem to have failed. Does nothing
/// unless the list has reached `ANNOUNCERS_MAX`. `spares` is the number of nodes that are available
/// as replacements.
///
/// A node that has stopped reporting might still be answering for the address in its kernel. For
/// example, its agent might be restarting, or this leader's process might have been paused. So if
/// all announcers have stopped reporting, they are replaced in two steps:
/// 1. Only the last announcer is replaced. The new node probes the remaining announcers.
/// 2. If the new node takes over the address, the remaining announcers have really failed. A later
///    call then removes them too.
fn drop_lost(listed: &mut Vec<Candidate>, spares: usize) {
    let Some((last, earlier)) = listed.split_last() else {
        return;
    };
    if listed.len() < ANNOUNCERS_MAX || spares == 0 || earlier.iter().any(|node| node.is_connected)
    {
        return;
    }
    if last.is_announcing {
        let lost = earlier.len().min(spares);
        listed.drain(..lost);
    } else if !last.is_connected {
        listed.pop();
    }
}

fn adds_zone(node: &Candidate, listed: &[Candidate]) -> bool {
    node.zone.is_some() && listed.iter().all(|known| known.zone != node.zone)
}

/// Returns true if the node at index `place` adds nothing to the list of announcers. That is the
/// case if it is not announcing, and a connected node earlier in the list is in the same zone.
fn is_redundant(listed: &[Candidate], place: usize) -> bool {
    let node = &listed[place];
    let mut earlier = listed[..place].iter();
    node.zone.is_some()
        && node.has_reported
        && !node.is_announcing
        && earlier.any(|known| known.is_connected && known.zone == node.zone)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses nodes such as "1a! 2b? 3": a number, an optional zone, and "!" for a node that
    /// announces, "?" for a silent one, or "~" for one that has not reported yet.
    fn nodes(text: &str) -> Vec<Candidate> {
        let node = |word: &str| {
            let zone = word[1..].trim_end_matches(['!', '?', '~']);
            Candidate {
                node: NodeId(word[..1].parse().expect("a number")),
                zone: (!zone.is_empty()).then(|| Zone::new(zone).expect("a zone")),
                is_connected: !word.ends_with('?'),
                has_reported: !word.ends_with('~'),
                is_announcing: word.ends_with('!'),
            }
        };
        text.split_whitespace().map(node).collect()
    }

    fn chosen(listed: &str, spare: &str) -> Vec<u64> {
        let all = choose(nodes(listed), nodes(spare));
        all.into_iter().map(|node| node.0).collect()
    }

    /// Promise: announcers come from different zones, also if a zone's first node reports late.
    /// Control: nothing changes without labels, without a new zone, or for a node that may
    /// be announcing.
    #[test]
    fn announcers_are_spread_over_zones() {
        assert_eq!(chosen("", "1a 2a 3a 4b 5b 6c"), [1, 4, 6]);
        assert_eq!(chosen("", "1a 2a 3a 4b"), [1, 4, 2]);
        assert_eq!(chosen("1a! 2a 3a", "4a 5b 6c"), [1, 2, 5]);
        assert_eq!(chosen("1a! 2a 5b", "3a 4a 6c"), [1, 5, 6]);

        assert_eq!(chosen("", "1 2 3 4"), [1, 2, 3]);
        assert_eq!(chosen("1! 2 3", "4a"), [1, 2, 3]);
        assert_eq!(chosen("1a! 2a 3b", "4b 5"), [1, 2, 3]);
        assert_eq!(chosen("1a 2a! 3b", "4c"), [1, 2, 3]);
        assert_eq!(chosen("1a~ 2a~ 3b", "4c"), [1, 2, 3]);
    }

    /// Promise: when all announcers are silent, a new one is added at once, and replaces the others
    /// once it has taken over. Control: nothing changes while one is connected, or without a spare.
    #[test]
    fn lost_announcers_are_replaced() {
        assert_eq!(chosen("1a? 2a? 3a?", "4a 5b 6b"), [1, 2, 5]);
        assert_eq!(chosen("1? 2? 5", "4 6"), [1, 2, 5]);
        assert_eq!(chosen("1? 2? 5!", "4 6"), [5, 4, 6]);
        assert_eq!(chosen("1? 2? 5!", "4"), [2, 5, 4]);

        assert_eq!(chosen("1? 2! 3?", "4"), [1, 2, 3]);
        assert_eq!(chosen("1? 2? 3?", ""), [1, 2, 3]);
        assert_eq!(chosen("1?", ""), [1]);
    }
}
