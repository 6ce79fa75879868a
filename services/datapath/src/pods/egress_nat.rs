//! Translates selected pods' calls to an egress claim's address, and drops those that would leave with another. Pure.
//!
//! The chains are in the pods' table, so that no repair brings masquerading back without them.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::kernel::conntrack::{TCP, Translation, UDP};
use crate::kernel::nftables::{Chain, Field, Hook, Rule, Set, Step, Table};
use crate::pods::netfilter::{KEEP_SOURCE_PRIORITY, POD_LINKS, REPLY};
use crate::pods::service_source::KUBE_PROXY_MARK;
use crate::{DEVICE, EgressIp, PodRanges, Request};

/// The chain that drops a selected pod's packets with another source.
pub const GUARD_CHAIN: &str = "egress_guard";
/// The first NAT chain that translates decides, and a pod of an announced subnet would keep its own address.
const NAT_PRIORITY: i32 = KEEP_SOURCE_PRIORITY - 1;
/// The guard runs behind all NAT, and before flows count a call.
const GUARD_PRIORITY: i32 = 200;
/// The protocol numbers of ICMP and ICMPv6.
pub const ICMP: [u8; 2] = [1, 58];

/// The node's selected pods, and the destinations that are not outside.
#[derive(Clone, Debug, Default)]
pub struct EgressNat {
    claims: Vec<EgressIp>,
    peers: PodRanges,
    nodes: BTreeSet<IpAddr>,
}

/// The sets by which rules find one claim's calls in one family.
pub struct Selection {
    is_ipv6: bool,
    pods: Set,
    destinations: Option<Set>,
}

impl Selection {
    /// None if the claim has no such calls on this node. `name` is unique in the table.
    pub fn of(claim: &EgressIp, name: &str, is_ipv6: bool) -> Option<Self> {
        let pods = Set::of_addresses(&format!("{name}_pods"), is_ipv6, claim.pods.keys());
        let destinations = (!claim.destinations.is_empty())
            .then(|| Set::of_networks(&format!("{name}_to"), is_ipv6, &claim.destinations));
        let is_filled = |set: &Set| !set.elements.is_empty();
        let has_calls = is_filled(&pods) && destinations.iter().all(is_filled);
        has_calls.then_some(Self {
            is_ipv6,
            pods,
            destinations,
        })
    }

    /// A rule for the calls whose `source` field has a selected pod's address.
    pub fn rule(&self, source: Field, then: &[Step]) -> Rule {
        let is_ipv6 = self.is_ipv6;
        let mut steps = vec![Step::family(is_ipv6), source.is_in(&self.pods.name)];
        let destinations = self.destinations.iter();
        steps.extend(destinations.map(|set| Field::Destination { is_ipv6 }.is_in(&set.name)));
        steps.extend_from_slice(then);
        steps.into()
    }

    pub fn into_sets(self) -> impl Iterator<Item = Set> {
        self.destinations.into_iter().chain([self.pods])
    }
}

/// The stem of the names of one claim's chains and sets.
pub fn stem(place: usize, is_ipv6: bool) -> String {
    format!("egress{place}_ipv{}", if is_ipv6 { 6 } else { 4 })
}

/// No router forwards these.
fn link_local(is_ipv6: bool) -> IpNet {
    if is_ipv6 {
        IpNet::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0).into(), 10)
    } else {
        IpNet::new_assert(Ipv4Addr::new(169, 254, 0, 0).into(), 16)
    }
}

impl EgressNat {
    /// An address that another sandbox has by now is left out, so its next holder inherits nothing.
    pub(crate) fn new(
        claims: &[EgressIp],
        requests: &[&Request],
        peers: &PodRanges,
        nodes: BTreeSet<IpAddr>,
    ) -> Self {
        let mut claims = claims.to_vec();
        for claim in &mut claims {
            claim.pods.retain(|address, container_id| {
                let mut holders = requests
                    .iter()
                    .filter(|request| request.ips().any(|own| own == *address));
                holders.all(|request| request.owner.container_id == *container_id)
            });
        }
        let peers = peers.clone();
        Self {
            claims,
            peers,
            nodes,
        }
    }

    /// Whether a tracked connection has another source than a new one would get. `former`: the addresses of earlier claims.
    pub(crate) fn is_outdated(&self, connection: &Translation, former: &[IpAddr]) -> bool {
        let to = connection.destination.ip();
        let seen_as = connection.seen_as;
        let is_inside = self.peers.is_pod(to)
            || self.nodes.contains(&to)
            || link_local(to.is_ipv6()).contains(&to);
        let mut claims = self.claims.iter();
        match claims.find(|claim| !is_inside && claim.covers(connection.source, to)) {
            Some(claim) => {
                let mut ports = claim.own_ports.iter();
                !(claim.addresses.contains(&seen_as.ip())
                    && ports.any(|own| own.contains(&seen_as.port())))
            }
            None => former.contains(&seen_as.ip()) && connection.source != seen_as.ip(),
        }
    }

    /// The table needs the sets of the peers. It gets nothing while no pod of this node is selected.
    pub(crate) fn add_to(&self, table: &mut Table) {
        let mut translations = Vec::new();
        let mut checks = Vec::new();
        let mut strangers = Vec::new();
        for (place, claim) in self.claims.iter().enumerate() {
            for is_ipv6 in [false, true] {
                let name = stem(place, is_ipv6);
                let Some(selection) = Selection::of(claim, &name, is_ipv6) else {
                    continue;
                };
                let source = Field::Source { is_ipv6 };
                let original = Field::OriginalSource { is_ipv6 };
                translations.push(selection.rule(source, &[Step::Goto(name.clone())]));
                table.chains.push(translation(claim, &name, is_ipv6));
                if let Some(address) = claim.address(is_ipv6).map(IpNet::from) {
                    checks.push(selection.rule(original, &[Step::source(address), Step::Accept]));
                    // Only the node's own probes have the address to begin with.
                    let is_translated = [
                        Step::family(is_ipv6),
                        Step::source(address),
                        !original.is_within(address),
                    ];
                    strangers.push(Rule::from(
                        [&is_translated[..], &[Step::Count, Step::Drop]].concat(),
                    ));
                }
                // An invalid packet has no connection, and so no original source.
                checks.extend(
                    [original, source]
                        .map(|field| selection.rule(field, &[Step::Count, Step::Drop])),
                );
                table.sets.extend(selection.into_sets());
            }
        }
        if translations.is_empty() {
            return;
        }
        let others = self.skip_others(table);
        let replies = Rule::from([Field::ConnectionDirection.is(&[REPLY]), Step::Accept]);
        let guard = [vec![replies], others.clone(), checks, strangers].concat();
        table.chains.extend([
            Chain::nat(
                "egress",
                Hook::Postrouting,
                NAT_PRIORITY,
                [others, translations].concat(),
            ),
            Chain::filter(GUARD_CHAIN, Hook::Postrouting, GUARD_PRIORITY, guard),
        ]);
    }

    /// Ends a chain for all but packets from this node's pods to outside hosts. IPVS leaves no input link.
    fn skip_others(&self, table: &mut Table) -> Vec<Rule> {
        let mut rules = vec![
            Rule::from([Field::OutputName.is_named(DEVICE), Step::Accept]),
            Rule::from([Field::OutputName.is_named(POD_LINKS), Step::Accept]),
            Rule::from([
                !Field::InputIndex.is(&[0; 4]),
                !Field::InputName.is_named(POD_LINKS),
                Step::Accept,
            ]),
        ];
        for is_ipv6 in [false, true] {
            let destination = Field::Destination { is_ipv6 };
            let name = if is_ipv6 {
                "egress_nodes6"
            } else {
                "egress_nodes4"
            };
            let mut inside = self.peers.matches(is_ipv6, destination);
            inside.extend([
                destination.is_in(name),
                destination.is_within(link_local(is_ipv6)),
            ]);
            rules.extend(
                inside
                    .into_iter()
                    .map(|to| Rule::from([Step::family(is_ipv6), to, Step::Accept])),
            );
            table
                .sets
                .push(Set::of_addresses(name, is_ipv6, &self.nodes));
        }
        rules
    }
}

/// Only these protocols have something like a port, by which the answers find this node.
fn translation(claim: &EgressIp, name: &str, is_ipv6: bool) -> Chain {
    let mut rules = Vec::new();
    if let Some((address, ports)) = claim.address(is_ipv6).zip(claim.own_ports.as_ref()) {
        rules.extend([TCP, UDP, ICMP[usize::from(is_ipv6)]].map(|protocol| {
            Rule::from([
                Step::family(is_ipv6),
                Field::Protocol.is(&[protocol]),
                Step::RemoveMark(KUBE_PROXY_MARK),
                Step::Snat(address, *ports.start(), *ports.end()),
            ])
        }));
    }
    rules.push(Rule::from([Step::Count, Step::Drop]));
    Chain::regular(name, rules)
}
