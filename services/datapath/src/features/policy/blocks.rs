//! Converts the IP blocks (CIDRs) of policy rules into nftables sets. The result is cached, so that
//! a long list is converted once and not again for each pod or CNI ADD.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;

use berth_policy::{PodPolicy, RuleGroup, Rules};
use berth_proto::v1::peer_rule::Peer;
use berth_proto::v1::{PeerRule, PortRange};
use ipnet::IpNet;

use super::Policies;
use crate::kernel::nftables::Set;

/// The IP blocks (CIDRs) of one policy rule, which all allow the same ports. The blocks share one
/// nftables set, so even a long list needs only one lookup per packet.
#[derive(Clone, Debug)]
pub struct Blocks {
    /// A hash of the CIDRs in `cidrs`.
    pub id: u64,
    pub cidrs: Arc<[IpNet]>,
    pub ports: Vec<PortRange>,
    /// The CIDRs as nftables sets: IPv4 at index 0 and IPv6 at index 1.
    pub(super) sets: [Set; 2],
}

impl Policies {
    pub fn blocks(&self, rules: &Rules) -> Vec<Blocks> {
        let groups = rules.groups.iter().map(|group| self.blocks_of(group));
        groups.flat_map(|blocks| blocks.to_vec()).collect()
    }

    /// Converts the IP blocks of new rule groups, and discards those of groups that no pod uses any
    /// more.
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
        let converted = group.rules.iter().filter_map(|PeerRule { peer, ports }| {
            let Some(Peer::Blocks(listed)) = peer else {
                return None;
            };
            let cidrs = Vec::from_iter(listed.cidrs.iter().flat_map(|cidr| cidr.parse::<IpNet>()));
            Some(Blocks {
                id: self.hasher.hash_one(&cidrs),
                sets: [false, true].map(|is_ipv6| block_set(self, &cidrs, is_ipv6)),
                cidrs: cidrs.into(),
                ports: ports.clone(),
            })
        });
        converted.collect()
    }
}

fn block_set(policies: &Policies, cidrs: &[IpNet], is_ipv6: bool) -> Set {
    let mut set = Set::of_networks("", is_ipv6, cidrs);
    set.name = format!("blocks_{:016x}", policies.hasher.hash_one(&set.elements));
    set
}
