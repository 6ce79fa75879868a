//! Converts a pod's list of NetworkPolicy rules into nftables rules, and builds the sets that those
//! rules use.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_policy::{Member, PeerSet, Rules};
use berth_proto::v1::peer_rule::Peer;
use berth_proto::v1::{PeerRule, PortRange};

use super::Policies;
use crate::kernel::nftables::{Element, Field, Key, Rule, Set, SetKind, Step};
use crate::kernel::octets;

/// Specifies which packet fields hold the peer's address and the connection's server port. The
/// fields differ between ingress and egress, and between requests and replies.
#[derive(Clone, Copy)]
pub struct Layout {
    pub peer_is_source: bool,
    pub port: Field,
}

/// The sets of an nftables table, keyed by name.
pub type Sets = BTreeMap<String, Set>;

/// A lookup of the peer's address in the nftables set of one IP family.
struct Lookup {
    is_ipv6: bool,
    set: Set,
}

/// Converts `list` into nftables rules that each `return` when they match an allowed packet. The
/// sets that the rules use are added to `sets`.
pub fn allow_rules(
    policies: &Policies,
    list: &Rules,
    layout: Layout,
    sets: &mut Sets,
) -> Vec<Rule> {
    let mut matches = Vec::new();
    for PeerRule { peer, ports } in list.iter() {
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
    for blocks in policies.blocks(list) {
        for (set, is_ipv6) in blocks.sets.into_iter().zip([false, true]) {
            matches.extend(Lookup { is_ipv6, set }.matches(&blocks.ports, layout, sets));
        }
    }
    let returning = |steps: Vec<Step>| Rule::from([steps, vec![Step::Return]].concat());
    matches.into_iter().map(returning).collect()
}

/// Classifies a peer set: 0 if it is empty, 1 if its keys include a port, and 2 otherwise.
///
/// The rules that [`allow_rules`] builds depend only on this class, not on the set's members. An
/// empty set has its own class, because no rule is built for it.
pub fn shape(set: &Set) -> u8 {
    match set.key {
        _ if set.elements.is_empty() => 0,
        Key::AddressAndPort { .. } => 1,
        _ => 2,
    }
}

impl Layout {
    pub fn peer(self, is_ipv6: bool) -> Field {
        if self.peer_is_source {
            Field::Source { is_ipv6 }
        } else {
            Field::Destination { is_ipv6 }
        }
    }
}

impl Lookup {
    /// Builds the nftables matches for packets whose peer is in the set and whose port is in
    /// `ports`. A packet needs to satisfy only one of the returned lists.
    ///
    /// An empty set gives no matches, so a single-stack cluster has no rules for the other IP
    /// family.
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

/// Returns one list of nftables steps for each port range. A packet is allowed if it matches any of
/// the lists.
///
/// If `ports` is empty, the result matches every packet. An invalid range is skipped, so it matches
/// nothing.
fn port_matches(ports: &[PortRange], port: Field) -> Vec<Vec<Step>> {
    let steps = |range: &PortRange| {
        let first = range.first.try_into().ok()?;
        let last = range.last.try_into().ok()?;
        Some(vec![protocol(range)?, port.is_between(first, last)])
    };
    match ports {
        [] => vec![Vec::new()],
        ports => ports.iter().filter_map(steps).collect(),
    }
}

/// Converts a peer set into one IPv4 and one IPv6 nftables set. These are hash sets, because the
/// kernel is far slower at updating interval sets.
pub fn peer_sets(id: u64, peers: &PeerSet) -> [Set; 2] {
    let element = |member: &Member| {
        let mut key = octets(member.address);
        if peers.has_ports {
            key.extend(member.port.to_be_bytes().into_iter().chain([0; 2]));
        }
        Element::from(key)
    };
    [false, true].map(|is_ipv6| {
        let members = peers
            .members
            .iter()
            .filter(|member| member.address.is_ipv6() == is_ipv6);
        Set {
            name: format!("pods{}_{id:016x}", if is_ipv6 { 6 } else { 4 }),
            key: if peers.has_ports {
                Key::AddressAndPort { is_ipv6 }
            } else {
                Key::Address { is_ipv6 }
            },
            kind: SetKind::Plain,
            elements: Arc::new(members.map(element).collect()),
        }
    })
}
