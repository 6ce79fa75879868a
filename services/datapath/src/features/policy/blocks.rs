//! The address blocks of the rules in the kernel's form. A long list is converted once, and not for each pod or ADD.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;

use berth_policy::{PodPolicy, RuleGroup, Rules};
use berth_proto::v1::peer_rule::Peer;
use berth_proto::v1::{PeerRule, PortRange};
use ipnet::IpNet;

use super::Policies;
use crate::kernel::nftables::Set;

/// The blocks of one group that have the same ports. They share a set, so a long list costs one lookup.
#[derive(Clone, Debug)]
pub struct Blocks {
    /// A hash of the prefixes.
    pub id: u64,
    pub cidrs: Arc<[IpNet]>,
    pub ports: Vec<PortRange>,
    /// For IPv4 and for IPv6.
    pub(super) sets: [Set; 2],
}

impl Policies {
    pub fn blocks(&self, rules: &Rules) -> Vec<Blocks> {
        let groups = rules.groups.iter().map(|group| self.blocks_of(group));
        groups.flat_map(|blocks| blocks.to_vec()).collect()
    }

    /// Converts the groups that are new, and forgets those that no pod has.
    pub(super) fn convert_blocks(&mut self) {
        let sent = self.state.iter().flat_map(|state| state.pods.values());
        let mut blocks = HashMap::new();
        for group in sent.chain(self.local.values()).flat_map(PodPolicy::groups) {
            blocks
                .entry(group.id)
                .or_insert_with(|| self.blocks_of(group));
        }
        self.blocks = blocks;
    }

    fn blocks_of(&self, group: &RuleGroup) -> Arc<[Blocks]> {
        if let Some(known) = self.blocks.get(&group.id) {
            return Arc::clone(known);
        }
        let converted = by_ports(group).into_iter().map(|(ports, cidrs)| Blocks {
            id: self.hasher.hash_one(&cidrs),
            sets: [false, true].map(|is_ipv6| block_set(self, &cidrs, is_ipv6)),
            cidrs: cidrs.into(),
            ports: ports.to_vec(),
        });
        converted.collect()
    }
}

/// Servers of earlier releases send a rule for each block.
fn by_ports(group: &RuleGroup) -> Vec<(&[PortRange], Vec<IpNet>)> {
    let mut blocks: Vec<(&[PortRange], Vec<IpNet>)> = Vec::new();
    for PeerRule { peer, ports } in &group.rules {
        if let Some(Peer::Blocks(listed)) = peer {
            let cidrs = listed.cidrs.iter().flat_map(|cidr| cidr.parse::<IpNet>());
            match blocks.iter_mut().find(|(known, _)| known == ports) {
                Some((_, known)) => known.extend(cidrs),
                None => blocks.push((ports, cidrs.collect())),
            }
        }
    }
    blocks
}

fn block_set(policies: &Policies, cidrs: &[IpNet], is_ipv6: bool) -> Set {
    let mut set = Set::of_networks("", is_ipv6, cidrs);
    set.name = format!("blocks_{:016x}", policies.hasher.hash_one(&set.elements));
    set
}
