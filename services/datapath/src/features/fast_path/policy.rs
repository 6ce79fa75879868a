//! Converts the pods' NetworkPolicy rules into entries of the eBPF maps declared in `bpf/policy.h`.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;
use std::path::Path;
use std::sync::Arc;

use berth_policy::{Member, PeerSet, Rules};
use berth_proto::v1::peer_rule::Peer;
use berth_proto::v1::{PeerRule, PortRange};
use ipnet::IpNet;

use super::layout::{BLOCKS, BlockKey, MEMBERS, MemberKey, RULES, RuleKey, RuleValue};
use super::mirror::Mirror;
use crate::Error;
use crate::features::policy::Policies;
use crate::kernel::bpf::{Map, mapped};

/// The maximum number of rules that the eBPF programs check for one direction of a pod. Any further
/// rules are left to nftables. It must match `bpf/policy.h`.
const RULES_MAX: usize = 256;
/// The number of bits that precede the address in a key of the `blocks` map: 64 for the set ID and
/// 32 for the IP family.
const BLOCK_BITS: u32 = 96;

/// The kind of peer that a policy rule matches. Mirrors `enum peer` in `bpf/policy.h`.
#[derive(Clone, Copy)]
pub(super) enum PeerKind {
    Any,
    Pods,
    PodsWithPorts,
    Blocks,
}

/// The rule lists, pod sets and IP blocks that the node's pods need in the eBPF policy maps.
/// Building it does no I/O.
#[derive(Debug, Default)]
pub struct Lists {
    rules: BTreeMap<RuleKey, RuleValue>,
    blocks: BTreeMap<u64, Arc<[IpNet]>>,
    ids: HashMap<Rules, u64>,
    sets: BTreeMap<u64, Arc<PeerSet>>,
    is_truncated: bool,
}

/// The eBPF maps that hold the NetworkPolicy rules, with in-memory copies of their contents.
#[derive(Debug)]
pub struct PolicyMaps {
    rules: Mirror<RuleKey, RuleValue>,
    blocks: Mirror<BlockKey, u32>,
    /// The IDs of the IP block lists that the `blocks` map contains, or `None` if its exact
    /// contents are unknown. If the IDs have not changed, a CNI ADD can skip comparing the blocks.
    block_ids: Option<Vec<u64>>,
    members: Map<MemberKey, u32>,
    /// The current contents of the eBPF map `members`, by set ID.
    sets: BTreeMap<u64, Arc<PeerSet>>,
    /// False if some rules or set members did not fit into the eBPF maps. The maps then allow less
    /// than the policies do, but never more.
    pub is_complete: bool,
}

impl Lists {
    /// Adds a list of policy rules and returns its ID, or 0 if `list` is `None`.
    ///
    /// The ID is a hash of the list's content. So pods with the same rules share one list, and a
    /// list never changes while it is in use.
    pub fn add(&mut self, policies: &Policies, list: Option<&Rules>) -> u64 {
        let Some(list) = list else {
            return 0;
        };
        if let Some(id) = self.ids.get(list) {
            return *id;
        }
        let mut rules = Vec::new();
        for PeerRule { peer, ports } in list.iter() {
            match peer {
                None => rules.extend(encode(0, PeerKind::Any, ports)),
                Some(Peer::Set(id)) => rules.extend(self.add_set(policies, *id, ports)),
                Some(Peer::Blocks(_)) => {}
            }
        }
        for blocks in policies.blocks(list) {
            rules.extend(encode(blocks.id, PeerKind::Blocks, &blocks.ports));
            self.blocks.insert(blocks.id, blocks.cidrs);
        }
        self.is_truncated |= rules.len() > RULES_MAX;
        let id = policies.hasher().hash_one(&rules).max(1);
        let keys = (0..RULES_MAX as u32).map(|index| RuleKey {
            list: id,
            index,
            unused: 0,
        });
        self.rules.extend(keys.zip(rules));
        self.ids.insert(list.clone(), id);
        id
    }

    fn block_keys(&self) -> BTreeMap<BlockKey, u32> {
        let lists = self.blocks.iter();
        let keys = lists.flat_map(|(id, cidrs)| cidrs.iter().map(|cidr| (block(*id, *cidr), 1)));
        keys.collect()
    }

    fn add_set(&mut self, policies: &Policies, id: u64, ports: &[PortRange]) -> Vec<RuleValue> {
        let Some(set) = policies.peer_set(id) else {
            return Vec::new();
        };
        self.sets.insert(id, Arc::clone(set));
        if !set.has_ports {
            return encode(id, PeerKind::Pods, ports);
        }
        let any_port = |range: &PortRange| PortRange {
            first: 0,
            last: u16::MAX.into(),
            ..*range
        };
        let ports = Vec::from_iter(ports.iter().map(any_port));
        let mut rules = encode(id, PeerKind::PodsWithPorts, &ports);
        rules.truncate(ports.len());
        rules
    }
}

/// Builds one eBPF rule for each port range, or a single rule for all ports if `ports` is empty. A
/// range without a protocol is skipped, so it matches nothing.
pub(super) fn encode(set: u64, peer: PeerKind, ports: &[PortRange]) -> Vec<RuleValue> {
    let rule = |protocol, first_port, last_port| RuleValue {
        set,
        peer: peer as u32,
        protocol,
        first_port,
        last_port,
    };
    if ports.is_empty() {
        return vec![rule(0, 0, 0)];
    }
    let known = ports
        .iter()
        .filter(|range| range.protocol > 0)
        .map(|range| rule(range.protocol.unsigned_abs(), range.first, range.last));
    known.collect()
}

pub(super) fn block(set: u64, cidr: IpNet) -> BlockKey {
    let is_ipv6 = cidr.addr().is_ipv6();
    BlockKey {
        prefix_bits: BLOCK_BITS + u32::from(cidr.prefix_len()) + if is_ipv6 { 0 } else { 96 },
        set,
        is_ipv6: is_ipv6.into(),
        address: mapped(cidr.network()),
    }
}

pub(super) fn member(set: u64, member: &Member) -> MemberKey {
    MemberKey {
        set,
        address: mapped(member.address),
        port: member.port.into(),
        unused: 0,
    }
}

impl PolicyMaps {
    pub fn open(folder: &Path) -> Result<Self, Error> {
        let members = MEMBERS.open(folder)?;
        let mut sets = BTreeMap::<u64, Arc<PeerSet>>::new();
        for key in members.keys() {
            let address = key.address.to_canonical();
            let port = key.port as u16;
            let set = Arc::make_mut(sets.entry(key.set).or_default());
            set.members.insert(Member { address, port });
        }
        Ok(Self {
            rules: Mirror::new(RULES.open(folder)?),
            blocks: Mirror::new(BLOCKS.open(folder)?),
            block_ids: None,
            members,
            sets,
            is_complete: true,
        })
    }

    /// Updates the pod sets in the eBPF maps, and adds new rule lists and IP blocks. Returns true
    /// if anything changed.
    ///
    /// Returns an error only if a set member cannot be removed. If an insertion fails,
    /// `is_complete` is set to false instead.
    pub fn add(&mut self, lists: &Lists) -> Result<bool, Error> {
        self.is_complete = !lists.is_truncated;
        let mut has_changed = false;
        for (id, wanted) in &lists.sets {
            if !self
                .sets
                .get(id)
                .is_some_and(|set| Arc::ptr_eq(set, wanted))
            {
                self.write_set(*id, wanted)?;
                has_changed = true;
            }
        }
        let mut blocks = Ok(false);
        if !self.has_blocks_of(lists) {
            self.block_ids = None;
            blocks = self.blocks.add(&lists.block_keys());
        }
        for added in [blocks, self.rules.add(&lists.rules)] {
            self.is_complete &= added.is_ok();
            has_changed |= added.unwrap_or(true);
        }
        Ok(has_changed)
    }

    /// Removes the rule lists, IP blocks and pod sets that no pod uses any more. Returns true if it
    /// removed any rules or blocks.
    pub fn retain(&mut self, lists: &Lists) -> Result<bool, Error> {
        let mut has_changed = self.rules.retain(&lists.rules)?;
        if !self.has_blocks_of(lists) {
            let wanted = lists.block_keys();
            self.block_ids = None;
            has_changed |= self.blocks.retain(&wanted)?;
            if self.blocks.keys().eq(wanted.keys()) {
                self.block_ids = Some(lists.blocks.keys().copied().collect());
            }
        }
        let ids = self.sets.keys().copied();
        for id in Vec::from_iter(ids.filter(|id| !lists.sets.contains_key(id))) {
            self.write_set(id, &Arc::default())?;
            self.sets.remove(&id);
        }
        Ok(has_changed)
    }

    fn has_blocks_of(&self, lists: &Lists) -> bool {
        let ids = self.block_ids.as_ref();
        ids.is_some_and(|ids| ids.iter().eq(lists.blocks.keys()))
    }

    fn write_set(&mut self, id: u64, wanted: &Arc<PeerSet>) -> Result<(), Error> {
        let before = self.sets.get(&id).cloned().unwrap_or_default();
        for gone in before.members.difference(&wanted.members) {
            self.members.remove(&member(id, gone))?;
        }
        let new = wanted.members.difference(&before.members);
        let missing = new.skip_while(|added| self.members.insert(&member(id, added), &1).is_ok());
        let mut written = Arc::clone(wanted);
        for unwritten in missing {
            Arc::make_mut(&mut written).members.remove(unwritten);
            self.is_complete = false;
        }
        self.sets.insert(id, written);
        Ok(())
    }
}
