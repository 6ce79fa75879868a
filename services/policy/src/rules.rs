//! What all policies that select a pod add up to.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use berth_proto::v1::{AddressBlocks, PeerRule, PortRange, peer_rule};

use crate::pod::Pod;
use crate::pod_policy::{RuleGroup, Rules};
use crate::policy::{Clause, Direction, ENTRIES_MAX, Peer, Policy, Ports, Range};
use crate::sets::SetKey;

/// A policy with so many entries has a group of its own. Shorter ones are merged, which gives the kernel fewer rules.
const LONG_ENTRIES: usize = 64;

/// The groups that one direction of a long policy has been compiled to, while any pod has them.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupCache(Arc<Mutex<HashMap<Variant, Weak<RuleGroup>>>>);

/// All that makes one policy's rules differ between pods.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
struct Variant {
    named_ports: Vec<Option<Vec<Range>>>,
    set_ids: Vec<u64>,
}

/// A cache is no part of its policy's value.
impl PartialEq for GroupCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The policies that select a pod in one direction, in the order of their names.
pub struct Selection<'a> {
    pod: &'a Pod,
    direction: Direction,
    pub policies: Vec<&'a Policy>,
}

impl<'a> Selection<'a> {
    pub fn new(
        policies: impl IntoIterator<Item = &'a Policy>,
        pod: &'a Pod,
        direction: Direction,
    ) -> Self {
        let policies = policies.into_iter();
        let mut policies: Vec<_> = policies.filter(|one| one.selects(pod, direction)).collect();
        policies.sort_by_key(|policy| &policy.name);
        Self {
            pod,
            direction,
            policies,
        }
    }

    /// Those whose rules the pod has room for. The others only isolate it.
    fn fitting(&self) -> &[&'a Policy] {
        let mut entries = 0;
        let fits = |policy: &&&Policy| {
            entries += policy.entries(self.direction);
            entries <= ENTRIES_MAX
        };
        &self.policies[..self.policies.iter().take_while(fits).count()]
    }

    pub fn clauses(&self) -> impl Iterator<Item = (&'a Policy, &'a Clause)> {
        let direction = self.direction;
        self.fitting().iter().flat_map(move |&policy| {
            let clauses = policy.clauses(direction).iter();
            clauses.map(move |clause| (policy, clause))
        })
    }

    /// None if no policy selects the pod. `set_id` is called for each set that the rules name.
    pub fn compile(&self, mut set_id: impl FnMut(&SetKey) -> u64) -> Option<Rules> {
        self.policies.first()?;
        let allows_all = |clause: &Clause| clause.peer == Peer::Any && clause.ports == Ports::All;
        if self.clauses().any(|(_, clause)| allows_all(clause)) {
            return Some(vec![PeerRule::default()].into());
        }
        let (long, short): (Vec<&Policy>, Vec<_>) = self
            .fitting()
            .iter()
            .partition(|policy| policy.entries(self.direction) >= LONG_ENTRIES);
        let clauses = short
            .iter()
            .flat_map(|policy| policy.clauses(self.direction));
        let mut rules = Rules::from(self.merge(clauses, &mut set_id));
        for policy in long {
            rules.groups.push(self.group_of(policy, &mut set_id));
        }
        rules.groups.retain(|group| !group.rules.is_empty());
        Some(rules)
    }

    fn group_of(&self, policy: &Policy, mut set_id: impl FnMut(&SetKey) -> u64) -> Arc<RuleGroup> {
        let clauses = policy.clauses(self.direction);
        let mut variant = Variant::default();
        for clause in clauses {
            let mut has_ports = true;
            if let Ports::Named(..) = clause.ports {
                let ranges = clause.ports.ranges(self.pod);
                has_ports = ranges.as_ref().is_none_or(|ranges| !ranges.is_empty());
                variant.named_ports.push(ranges);
            }
            if has_ports && let Peer::Set(key) = &clause.peer {
                variant.set_ids.push(set_id(key));
            }
        }
        let cache = &policy.groups[self.direction as usize].0;
        let mut cache = cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(group) = cache.get(&variant).and_then(Weak::upgrade) {
            return group;
        }
        let group = RuleGroup::new(self.merge(clauses.iter(), set_id));
        cache.retain(|_, group| group.strong_count() > 0);
        cache.insert(variant, Arc::downgrade(&group));
        group
    }

    /// One rule for each peer set, and one for all address blocks that have the same ports.
    fn merge<'c>(
        &self,
        clauses: impl Iterator<Item = &'c Clause>,
        mut set_id: impl FnMut(&SetKey) -> u64,
    ) -> Vec<PeerRule> {
        // No ranges = every protocol and port. No set = every peer.
        let mut ports_by_set = BTreeMap::<Option<&SetKey>, Option<Vec<Range>>>::new();
        let mut blocks_by_ports = BTreeMap::<Option<Vec<Range>>, Vec<String>>::new();
        for clause in clauses {
            let ranges = clause.ports.ranges(self.pod);
            // A port name that the pod lacks leaves no range, which on the wire would mean every port.
            if ranges.as_ref().is_some_and(Vec::is_empty) {
                continue;
            }
            let set = match &clause.peer {
                Peer::Any => None,
                Peer::Set(key) => Some(key),
                Peer::Blocks(blocks) => {
                    let cidrs = blocks.prefixes().iter().map(ToString::to_string);
                    blocks_by_ports.entry(ranges).or_default().extend(cidrs);
                    continue;
                }
            };
            let known = ports_by_set.entry(set).or_insert(Some(Vec::new()));
            match (known.as_mut(), ranges) {
                (Some(known), Some(more)) => known.extend(more),
                _ => *known = None,
            }
        }
        let of_sets = ports_by_set.into_iter().map(|(set, ranges)| PeerRule {
            peer: set.map(|key| peer_rule::Peer::Set(set_id(key))),
            ports: ranges.map(merge_ranges).unwrap_or_default(),
        });
        let of_blocks = blocks_by_ports.into_iter().map(|(ranges, cidrs)| PeerRule {
            peer: Some(peer_rule::Peer::Blocks(AddressBlocks { cidrs })),
            ports: ranges.map(merge_ranges).unwrap_or_default(),
        });
        of_sets.chain(of_blocks).collect()
    }
}

/// The policies that allow this pod nothing, because those before them have used up its [`ENTRIES_MAX`].
pub fn truncated<'a>(
    policies: &'a [Policy],
    pod: &'a Pod,
    direction: Direction,
) -> Vec<&'a Policy> {
    let selection = Selection::new(policies, pod, direction);
    selection.policies[selection.fitting().len()..].to_vec()
}

/// Ascending, and neither overlapping nor adjacent.
fn merge_ranges(mut ranges: Vec<Range>) -> Vec<PortRange> {
    ranges.sort_unstable();
    ranges.dedup_by(|next, kept| {
        let touches = next.protocol == kept.protocol && next.first <= kept.last.saturating_add(1);
        if touches {
            kept.last = kept.last.max(next.last);
        }
        touches
    });
    let encode = |range: Range| PortRange {
        protocol: range.protocol.into(),
        first: range.first.into(),
        last: range.last.into(),
    };
    ranges.into_iter().map(encode).collect()
}
