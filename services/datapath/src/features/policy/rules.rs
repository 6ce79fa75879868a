//! One pod's list of rules as nftables matches, and the sets that they look into.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::Arc;

use berth_policy::{Member, PeerSet};
use berth_proto::v1::peer_rule::Peer;
use berth_proto::v1::{PeerRule, PortRange, RuleList};
use ipnet::IpNet;

use super::Policies;
use crate::kernel::nftables::{Element, Field, Key, Rule, Set, SetKind, Step};
use crate::kernel::octets;

/// Where a packet has the peer's address, and the port that the connection was opened to.
#[derive(Clone, Copy)]
pub struct Layout {
    pub peer_is_source: bool,
    pub port: Field,
}

/// The sets of a table, by their names.
pub type Sets = BTreeMap<String, Set>;

/// A peer's address in one family, as a set has it.
struct Lookup {
    is_ipv6: bool,
    set: Set,
}

/// Each rule returns for an allowed packet. The sets that they use are added to `sets`.
pub fn allowing(
    policies: &Policies,
    list: &RuleList,
    layout: Layout,
    sets: &mut Sets,
) -> Vec<Rule> {
    let mut matches = Vec::new();
    for PeerRule { peer, ports } in &list.rules {
        match peer {
            None => matches.extend(port_matches(ports, layout.port)),
            Some(Peer::Set(id)) => {
                let both = policies.sets.get(id).cloned().into_iter().flatten();
                for (set, is_ipv6) in both.zip([false, true]) {
                    matches.extend(Lookup { is_ipv6, set }.matches(ports, layout, sets));
                }
            }
            Some(Peer::Blocks(_)) => {}
        }
    }
    for (ports, cidrs) in blocks_by_ports(list) {
        for is_ipv6 in [false, true] {
            let set = block_set(policies, &cidrs, is_ipv6);
            matches.extend(Lookup { is_ipv6, set }.matches(ports, layout, sets));
        }
    }
    let returning = |steps: Vec<Step>| Rule::from([steps, vec![Step::Return]].concat());
    matches.into_iter().map(returning).collect()
}

/// The peer sets that the list names.
pub fn set_ids(list: &RuleList) -> impl Iterator<Item = u64> {
    list.rules.iter().filter_map(|rule| match rule.peer {
        Some(Peer::Set(id)) => Some(id),
        _ => None,
    })
}

/// [`allowing`] gives the same rules while this stays the same for each peer set. 0 = no rule looks into it.
pub fn shape(set: &Set) -> u8 {
    match set.key {
        _ if set.elements.is_empty() => 0,
        Key::AddressAndPort { .. } => 1,
        _ => 2,
    }
}

/// Blocks with the same ports share one set, so a long list of them costs one lookup.
pub fn blocks_by_ports(list: &RuleList) -> Vec<(&[PortRange], Vec<IpNet>)> {
    let mut blocks: Vec<(&[PortRange], Vec<IpNet>)> = Vec::new();
    for PeerRule { peer, ports } in &list.rules {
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

impl Layout {
    pub fn peer(self, is_ipv6: bool) -> Field {
        match self.peer_is_source {
            true => Field::Source { is_ipv6 },
            false => Field::Destination { is_ipv6 },
        }
    }
}

impl Lookup {
    /// None for an empty set, so a cluster with one family has no rules for the other.
    fn matches(self, ports: &[PortRange], layout: Layout, sets: &mut Sets) -> Vec<Vec<Step>> {
        let Self { is_ipv6, set } = self;
        if set.elements.is_empty() {
            return Vec::new();
        }
        let mut fields = vec![layout.peer(is_ipv6)];
        let ports = if set.key == (Key::AddressAndPort { is_ipv6 }) {
            fields.push(layout.port);
            ports
                .iter()
                .filter_map(protocol)
                .map(|is| vec![is])
                .collect()
        } else {
            port_matches(ports, layout.port)
        };
        let peer = [Step::family(is_ipv6), Step::lookup(fields, &set.name)];
        sets.insert(set.name.clone(), set);
        let with_peer = |port: Vec<Step>| [&port[..], &peer].concat();
        ports.into_iter().map(with_peer).collect()
    }
}

fn protocol(range: &PortRange) -> Option<Step> {
    let number = u8::try_from(range.protocol)
        .ok()
        .filter(|known| *known != 0);
    Some(Field::Protocol.is(&[number?]))
}

/// Alternatives. A range that is none matches nothing.
fn port_matches(ports: &[PortRange], port: Field) -> Vec<Vec<Step>> {
    let steps = |range: &PortRange| {
        let (first, last) = (range.first.try_into().ok()?, range.last.try_into().ok()?);
        Some(vec![protocol(range)?, port.is_between(first, last)])
    };
    match ports {
        [] => vec![Vec::new()],
        ports => ports.iter().filter_map(steps).collect(),
    }
}

/// For IPv4 and for IPv6. They are hash sets: the kernel changes an interval set far more slowly.
pub fn peer_sets(id: u64, peers: &PeerSet) -> [Set; 2] {
    let element = |member: &Member| {
        let mut key = octets(member.address);
        if peers.has_ports {
            key.extend(member.port.to_be_bytes().into_iter().chain([0; 2]));
        }
        Element::from(key)
    };
    [false, true].map(|is_ipv6| {
        let members = peers.members.iter();
        let members = members.filter(|member| member.address.is_ipv6() == is_ipv6);
        Set {
            name: format!("pods{}_{id:016x}", if is_ipv6 { 6 } else { 4 }),
            key: match peers.has_ports {
                true => Key::AddressAndPort { is_ipv6 },
                false => Key::Address { is_ipv6 },
            },
            kind: SetKind::Plain,
            elements: Arc::new(members.map(element).collect()),
        }
    })
}

fn block_set(policies: &Policies, cidrs: &[IpNet], is_ipv6: bool) -> Set {
    let same = cidrs.iter().filter(|cidr| cidr.addr().is_ipv6() == is_ipv6);
    let mut elements = BTreeSet::new();
    for block in IpNet::aggregate(&same.copied().collect()) {
        let first = octets(block.network());
        // A block that begins where the last one ended continues its range.
        if !elements.remove(&Element::range_end(first.clone())) {
            elements.insert(Element::from(first));
        }
        elements.extend(successor(octets(block.broadcast())).map(Element::range_end));
    }
    Set {
        name: format!("blocks_{:016x}", policies.hasher.hash_one(&elements)),
        key: Key::Address { is_ipv6 },
        kind: SetKind::Ranges,
        elements: Arc::new(elements),
    }
}

/// None after the last address. A range without an end reaches that far.
fn successor(mut address: Vec<u8>) -> Option<Vec<u8>> {
    let at = address.iter().rposition(|byte| *byte != u8::MAX)?;
    address[at] += 1;
    address[at + 1..].fill(0);
    Some(address)
}
