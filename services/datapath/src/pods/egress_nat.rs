//! Builds the source NAT for egress claims, which give selected pods a fixed source address. The
//! outgoing connections of those pods are translated to the claim's address. Any that would leave
//! with another source are dropped. This module does no I/O.
//!
//! The chains are in the same table (`inet berth`) as ordinary masquerading. So a repair can never
//! restore masquerading without also restoring these chains.

pub mod translation;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::kernel::conntrack::Translation;
use crate::kernel::nftables::{Chain, Field, Hook, Rule, Set, Step, Table};
use crate::pods::netfilter::{KEEP_SOURCE_PRIORITY, POD_LINKS, REPLY};
use crate::{DEVICE, EgressClaim, PodRanges, Request};

/// The name of the chain that drops a selected pod's outgoing packets if they do not have the
/// egress claim's address as their source.
pub const GUARD_CHAIN: &str = "egress_guard";
/// The priority of the NAT chain for egress claims. The first NAT chain that translates a
/// connection wins. So this chain must run before Berth's chain that preserves the pods' own source
/// addresses.
const NAT_PRIORITY: i32 = KEEP_SOURCE_PRIORITY - 1;
/// The priority of the chain that drops packets with the wrong source address (`GUARD_CHAIN`). It
/// runs after all NAT, and before the connection is counted in the flow records.
const GUARD_PRIORITY: i32 = 200;
/// The IP protocol numbers of ICMP and ICMPv6.
pub const ICMP: [u8; 2] = [1, 58];

/// The input for the source NAT of egress claims. It holds the claims with their selected local
/// pods. It also holds the destinations inside the cluster, because connections to those are not
/// translated.
#[derive(Clone, Debug, Default)]
pub struct EgressNat {
    claims: Vec<EgressClaim>,
    peers: PodRanges,
    nodes: BTreeSet<IpAddr>,
}

/// The nftables sets that identify the connections of one egress claim in one IP family.
pub struct Selection {
    is_ipv6: bool,
    pods: Set,
    destinations: Option<Set>,
}

impl Selection {
    /// Builds the sets for a claim in one IP family. Returns `None` if no connection from this node
    /// can match. `name` is the prefix of the sets' names, and must be unique in the table.
    pub fn for_claim(claim: &EgressClaim, name: &str, is_ipv6: bool) -> Option<Self> {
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

    /// Builds a rule that applies `then` to the claim's connections. `source` is the field in which
    /// to look for a selected pod's address.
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

/// Returns the name prefix for the chains and sets of one egress claim, given the claim's index in
/// the list.
pub fn name_prefix(claim_index: usize, is_ipv6: bool) -> String {
    format!("egress{claim_index}_ipv{}", if is_ipv6 { 6 } else { 4 })
}

/// Returns the link-local range of an IP family. Routers do not forward packets to these addresses.
fn link_local(is_ipv6: bool) -> IpNet {
    if is_ipv6 {
        IpNet::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0).into(), 10)
    } else {
        IpNet::new_assert(Ipv4Addr::new(169, 254, 0, 0).into(), 16)
    }
}

impl EgressNat {
    /// Prepares the NAT for `claims`. A selected address is left out if it now belongs to a
    /// different sandbox. That keeps a new pod from inheriting the claim of the previous pod with
    /// that address.
    pub(crate) fn new(
        claims: &[EgressClaim],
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

    /// Returns true if a tracked connection has a different source address or port than a new
    /// connection would get. `former` lists the addresses of claims that were in use earlier.
    pub(crate) fn is_outdated(&self, connection: &Translation, former: &[IpAddr]) -> bool {
        let to = connection.destination.ip();
        let seen_as = connection.seen_as;
        let is_inside = self.peers.is_pod(to)
            || self.nodes.contains(&to)
            || link_local(to.is_ipv6()).contains(&to);
        let mut claims = self.claims.iter();
        match claims.find(|claim| !is_inside && claim.covers(connection.source, to)) {
            Some(claim) => {
                !(claim.addresses.contains(&seen_as.ip()) && claim.ports.is_own(seen_as.port()))
            }
            None => former.contains(&seen_as.ip()) && connection.source != seen_as.ip(),
        }
    }

    /// Adds the NAT chain and the guard chain to `table`, which must also contain the sets that
    /// list the pod ranges. Adds nothing if no local pod is selected.
    pub(crate) fn add_to(&self, table: &mut Table) {
        let mut translations = Vec::new();
        let mut checks = Vec::new();
        let mut strangers = Vec::new();
        for (place, claim) in self.claims.iter().enumerate() {
            for is_ipv6 in [false, true] {
                let name = name_prefix(place, is_ipv6);
                let Some(selection) = Selection::for_claim(claim, &name, is_ipv6) else {
                    continue;
                };
                let source = Field::Source { is_ipv6 };
                let original = Field::OriginalSource { is_ipv6 };
                translations
                    .push(selection.rule(source, &[Step::Goto(translation::chain_name(&name))]));
                table.chains.push(translation::chain(claim, &name, is_ipv6));
                if let Some(address) = claim.address(is_ipv6).map(IpNet::from) {
                    checks.push(selection.rule(original, &[Step::source(address), Step::Accept]));
                    // Drop any other packet that NAT has given the claim's address. A packet that
                    // had this source from the start is allowed, because only the node's own probes
                    // are sent that way.
                    let is_translated = [
                        Step::family(is_ipv6),
                        Step::source(address),
                        !original.is_within(address),
                    ];
                    strangers.push(Rule::from(
                        [&is_translated[..], &[Step::Count, Step::Drop]].concat(),
                    ));
                }
                // Match by the current source as well, because an invalid packet has no conntrack
                // entry and therefore no original source.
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

    /// Builds rules that end the chain for every packet except those from a local pod to an outside
    /// host.
    ///
    /// A packet without an input interface continues through the chain too. It may come from a pod,
    /// because IPVS removes that information.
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
