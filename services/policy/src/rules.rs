//! Combines all NetworkPolicies that select a pod into that pod's rules.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use berth_proto::v1::{AddressBlocks, PeerRule, PortRange, peer_rule};
use parking_lot::Mutex;

use crate::pod::Pod;
use crate::pod_policy::{RuleGroup, Rules};
use crate::policy::{Clause, Direction, ENTRIES_MAX, Peer, Policy, Ports, Range};
use crate::sets::SetKey;

/// A policy with at least this many entries (peers, prefixes and port ranges) gets its own rule
/// group, which pods can share. Shorter policies are merged, so that the kernel has fewer rules to
/// check.
const LONG_ENTRIES: usize = 64;

/// Caches the rule groups that were compiled from one direction of a long policy. A group stays
/// cached for as long as some pod uses it.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupCache(Arc<Mutex<HashMap<Variant, Weak<RuleGroup>>>>);

/// The cache key for a compiled policy. It holds everything that can make the policy's rules differ
/// between pods.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
struct Variant {
    named_ports: Vec<Option<Vec<Range>>>,
    set_ids: Vec<u64>,
}

/// All caches compare as equal, so that a cache does not affect whether two policies are equal.
impl PartialEq for GroupCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The policies that select one pod in one direction, sorted by name.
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
        let mut policies: Vec<_> = policies
            .into_iter()
            .filter(|policy| policy.selects(pod, direction))
            .collect();
        policies.sort_by_key(|policy| &policy.name);
        Self {
            pod,
            direction,
            policies,
        }
    }

    /// Returns the policies whose rules fit within the pod's limit on entries. The remaining
    /// policies still isolate the pod, but allow no traffic.
    fn within_limit(&self) -> &[&'a Policy] {
        let mut entries = 0;
        let fits = |policy: &&&Policy| {
            entries += policy.entries(self.direction);
            entries <= ENTRIES_MAX
        };
        &self.policies[..self.policies.iter().take_while(fits).count()]
    }

    pub fn clauses(&self) -> impl Iterator<Item = (&'a Policy, &'a Clause)> {
        let direction = self.direction;
        self.within_limit().iter().flat_map(move |&policy| {
            let clauses = policy.clauses(direction).iter();
            clauses.map(move |clause| (policy, clause))
        })
    }

    /// Compiles the selected policies into the pod's rules. Returns `None` if no policy selects the
    /// pod. `set_id` is called to get the ID of each peer set that the rules refer to.
    pub fn compile(&self, mut set_id: impl FnMut(&SetKey) -> u64) -> Option<Rules> {
        self.policies.first()?;
        let allows_all = |clause: &Clause| clause.peer == Peer::Any && clause.ports == Ports::All;
        if self.clauses().any(|(_, clause)| allows_all(clause)) {
            return Some(vec![PeerRule::default()].into());
        }
        let (long, short): (Vec<&Policy>, Vec<_>) = self
            .within_limit()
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
        let cache_mutex = &policy.groups[self.direction as usize].0;
        let mut cache = cache_mutex.lock();
        if let Some(group) = cache.get(&variant).and_then(Weak::upgrade) {
            return group;
        }
        let group = RuleGroup::new(self.merge(clauses.iter(), set_id));
        cache.retain(|_, group| group.strong_count() > 0);
        cache.insert(variant, Arc::downgrade(&group));
        group
    }

    /// Merges clauses into one rule for each peer set, and one rule for each group of IP blocks
    /// with the same ports.
    fn merge<'c>(
        &self,
        clauses: impl Iterator<Item = &'c Clause>,
        mut set_id: impl FnMut(&SetKey) -> u64,
    ) -> Vec<PeerRule> {
        // In these maps, `None` for the ranges means every protocol and port, and `None` for the
        // set means every peer.
        let mut ports_by_set = BTreeMap::<Option<&SetKey>, Option<Vec<Range>>>::new();
        let mut blocks_by_ports = BTreeMap::<Option<Vec<Range>>, Vec<String>>::new();
        for clause in clauses {
            let ranges = clause.ports.ranges(self.pod);
            // Skip a clause if it names a port that the pod does not have. Such a clause has no
            // port ranges, and an empty list in the protobuf message would allow every port.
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

/// Returns the policies whose rules are ignored for this pod because of the [`ENTRIES_MAX`] limit.
/// Policies are counted in order of name, so these are the ones that come after the limit is used
/// up.
pub fn policies_over_limit<'a>(
    policies: &'a [Policy],
    pod: &'a Pod,
    direction: Direction,
) -> Vec<&'a Policy> {
    let selection = Selection::new(policies, pod, direction);
    selection.policies[selection.within_limit().len()..].to_vec()
}

/// Sorts port ranges, and merges those that overlap or are adjacent.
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
