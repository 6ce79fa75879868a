//! Builds the source NAT for egress claims, which give selected pods a fixed source address. The
//! outgoing connections of those pods are translated to the claim's address. Any that would leave
//! with another source are dropped. This module does no I/O.
//!
//! The chains are in the same table (`inet berth`) as ordinary masquerading. So a repair can never
//! restore masquerading without also restoring these chains.

pub mod selection;
pub mod translation;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use self::selection::{Selection, accept_to_node, node_set};
use crate::kernel::conntrack::{TCP, Translation};
use crate::kernel::nftables::{Chain, Field, Hook, Rule, Step, Table};
use crate::pods::netfilter::{KEEP_SOURCE_PRIORITY, NEW, POD_LINKS, REPLY};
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
/// The priority of the reject chain. If a pod's egress claim has no address in a connection's IP
/// family, this chain rejects the connection. The chain runs after NetworkPolicies and firewalls,
/// so a denied connection is still dropped without an answer.
const REJECT_PRIORITY: i32 = 200;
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

/// The nftables rules of all egress claims, with those of the oldest claim first. Each list of
/// rules becomes one chain, or one section of a chain.
#[derive(Default)]
struct Rules {
    /// The IP families in which an egress claim selects at least one pod. `true` stands for IPv6,
    /// and `false` for IPv4.
    families: BTreeSet<bool>,
    translations: Vec<Rule>,
    /// Rules that accept correctly translated packets at the start of [`GUARD_CHAIN`]. A claim gets
    /// such a rule only if no older claim selects any of its pods, because the older claim takes
    /// precedence.
    shortcuts: Vec<Rule>,
    /// The rules of [`GUARD_CHAIN`] that accept or drop the packets of pods that a claim selects.
    checks: Vec<Rule>,
    /// The last rules of [`GUARD_CHAIN`]. They drop a packet if NAT gave it the address of a claim
    /// that does not select the packet.
    strangers: Vec<Rule>,
    rejections: Vec<Rule>,
    /// True if a claim selects a pod in an IP family in which the claim has no address.
    lacks_family: bool,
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

/// Returns true if the address is link-local. Egress claims never apply to such an address.
pub fn is_link_local(address: IpAddr) -> bool {
    link_local(address.is_ipv6()).contains(&address)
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

    /// Returns a filter that is true for outdated conntrack entries, whose connections must end. An
    /// entry is outdated if its source address or port is not one that a new connection could get.
    /// `former` lists the addresses that egress claims had earlier.
    pub(crate) fn outdated_filter(&self, former: &[IpAddr]) -> impl Fn(&Translation) -> bool {
        let covered = Vec::from_iter(self.claims.iter().map(EgressClaim::hosts));
        let allowed = Vec::from_iter(self.claims.iter().map(EgressClaim::allowed_hosts));
        move |connection| {
            let seen_as = connection.seen_as;
            let fits = |claim: &EgressClaim| {
                claim.addresses.contains(&seen_as.ip()) && claim.ports.is_own(seen_as.port())
            };
            let was_translated =
                former.contains(&seen_as.ip()) && connection.source != seen_as.ip();
            match self.claims_of(connection, &covered).next() {
                // If this node has no source ports for the claim yet, keep untranslated
                // connections. The destination might be a node whose address we have not learned
                // yet, and connections to nodes need no translation. Keeping the connections is
                // safe, because `GUARD_CHAIN` drops their packets in the meantime.
                Some(claim) => !fits(claim) && (was_translated || !claim.ports.own.is_empty()),
                // No claim applies to the connection any more, so end it if it was translated. But
                // keep the connection if both of these are true:
                // - It has had a reply.
                // - Its claim stopped applying only because the destination is now on a network
                //   that is directly connected to this node.
                None => {
                    was_translated
                        && !(connection.is_answered
                            && self.claims_of(connection, &allowed).any(fits))
                }
            }
        }
    }

    /// Returns the claims that select the connection's pod and destination, oldest first. `hosts`
    /// holds the destinations of each claim.
    fn claims_of(
        &self,
        connection: &Translation,
        hosts: &[Vec<IpNet>],
    ) -> impl Iterator<Item = &EgressClaim> {
        let to = connection.destination.ip();
        let is_inside = self.peers.is_pod(to) || self.nodes.contains(&to) || is_link_local(to);
        let claims = self.claims.iter().zip(hosts);
        claims.filter_map(move |(claim, hosts)| {
            let applies = !is_inside
                && claim.pods.contains_key(&connection.source)
                && hosts.iter().any(|network| network.contains(&to));
            applies.then_some(claim)
        })
    }

    /// Adds the NAT chain and the guard chain to `table`, which must also contain the sets that
    /// list the pod ranges. Adds nothing if no local pod is selected.
    pub(crate) fn add_to(&self, table: &mut Table) {
        let mut rules = Rules::default();
        for place in 0..self.claims.len() {
            for is_ipv6 in [false, true] {
                self.add_claim(table, &mut rules, place, is_ipv6);
            }
        }
        if rules.families.is_empty() {
            return;
        }
        let families = rules.families.iter();
        table
            .sets
            .extend(families.map(|is_ipv6| node_set(&self.nodes, *is_ipv6)));
        let others = self.skip_others(&rules.families);
        if rules.lacks_family {
            // Rejecting needs its own chain in the forward hook, because the kernel cannot reject
            // packets in the postrouting hook.
            let is_known = Rule::from([!Field::ConnectionState.has_any(NEW), Step::Accept]);
            let all = [vec![is_known], others.clone(), rules.rejections].concat();
            let chain = Chain::filter("egress_reject", Hook::Forward, REJECT_PRIORITY, all);
            table.chains.push(chain);
        }
        // Every packet that leaves the node passes this chain, so it must be fast. All rules before
        // `rules.checks` only accept packets, so their order does not affect the result. To save
        // time, the rules for replies and for translated packets come first.
        let replies = Rule::from([Field::ConnectionDirection.is(&[REPLY]), Step::Accept]);
        let guard = [
            vec![replies],
            rules.shortcuts,
            others.clone(),
            rules.checks,
            rules.strangers,
        ];
        let nat = [others, rules.translations];
        table.chains.extend([
            Chain::nat("egress", Hook::Postrouting, NAT_PRIORITY, nat.concat()),
            Chain::filter(
                GUARD_CHAIN,
                Hook::Postrouting,
                GUARD_PRIORITY,
                guard.concat(),
            ),
        ]);
    }

    /// Adds the rules, sets and translation chain of the claim at index `place`, in one IP family.
    fn add_claim(&self, table: &mut Table, rules: &mut Rules, place: usize, is_ipv6: bool) {
        let claim = &self.claims[place];
        let name = name_prefix(place, is_ipv6);
        let Some(selection) = Selection::for_claim(claim, &name, is_ipv6) else {
            return;
        };
        let source = Field::Source { is_ipv6 };
        let original = Field::OriginalSource { is_ipv6 };
        let translate = Step::Goto(translation::chain_name(&name));
        rules.families.insert(is_ipv6);
        rules
            .translations
            .push(selection.rule(source, &[translate]));
        table.chains.push(translation::chain(claim, &name, is_ipv6));
        if let Some(address) = claim.address(is_ipv6) {
            // If an older claim selects one of the same pods, the older claim's rules must run
            // first. So this claim's accept rule cannot go to the start of the chain.
            let shares_pod =
                |older: &EgressClaim| older.pods.keys().any(|pod| claim.pods.contains_key(pod));
            if self.claims[..place].iter().any(shares_pod) {
                rules.checks.push(selection.accept_translated(address));
            } else {
                rules.shortcuts.push(selection.accept_translated(address));
            }
            // Drop any other packet whose source was translated to the claim's address. Allow a
            // packet that already had this source address before NAT, because only the node's own
            // probes send such packets.
            rules.strangers.push(Rule::from([
                Step::family(is_ipv6),
                Step::source(address.into()),
                !original.is_within(address.into()),
                Step::Count,
                Step::Drop,
            ]));
            rules
                .rejections
                .push(selection.rule(source, &[Step::Accept]));
        } else {
            // The claim has no address in this IP family, so reject the connection. TCP gets a
            // reset, because a TCP client may ignore an ICMP error and keep trying.
            rules.rejections.extend([
                selection.rule(
                    source,
                    &[Field::Protocol.is(&[TCP]), Step::Count, Step::Reset],
                ),
                selection.rule(source, &[Step::Count, Step::Prohibit { is_ipv6 }]),
            ]);
            rules.lacks_family = true;
        }
        // Drop the remaining packets of the selected pods. Look for the pod's address in both the
        // original source (from conntrack) and the current source. An invalid packet has no
        // conntrack entry, so only its current source can match.
        let drops =
            [original, source].map(|field| selection.rule(field, &[Step::Count, Step::Drop]));
        rules.checks.extend(drops);
        table.sets.extend(selection.into_sets());
    }

    /// Builds rules that end the chain for every packet of these IP families, except those from a
    /// local pod to an outside host.
    ///
    /// A packet without an input interface continues through the chain too. It may come from a pod,
    /// because IPVS removes that information.
    fn skip_others(&self, families: &BTreeSet<bool>) -> Vec<Rule> {
        let mut rules = vec![
            Rule::from([Field::OutputName.is_named(DEVICE), Step::Accept]),
            Rule::from([Field::OutputName.is_named(POD_LINKS), Step::Accept]),
            Rule::from([
                !Field::InputIndex.is(&[0; 4]),
                !Field::InputName.is_named(POD_LINKS),
                Step::Accept,
            ]),
        ];
        // Put the rules for packets to nodes first, because they match all VXLAN traffic.
        rules.extend(families.iter().copied().map(accept_to_node));
        for &is_ipv6 in families {
            let destination = Field::Destination { is_ipv6 };
            let mut inside = self.peers.matches(is_ipv6, destination);
            inside.push(destination.is_within(link_local(is_ipv6)));
            rules.extend(
                inside
                    .into_iter()
                    .map(|to| Rule::from([Step::family(is_ipv6), to, Step::Accept])),
            );
        }
        rules
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EgressPorts;
    use crate::tests::parse;

    /// Promise: a connection ends if its source address no longer fits its destination. Connections
    /// to nodes, connected networks and excepted hosts keep the node's address, and a working
    /// connection to a connected network keeps the claim's.
    #[test]
    fn only_connections_with_the_wrong_source_end() {
        let shared = "192.168.50.130:2000";
        let masqueraded = "192.168.50.11:2000";
        let claim = EgressClaim {
            addresses: vec![parse("192.168.50.130")],
            except: vec![parse("198.51.100.0/24")],
            connected: vec![parse("10.20.0.0/24")],
            ports: EgressPorts {
                own: vec![1_024..=3_039],
                ..EgressPorts::default()
            },
            pods: [(parse("10.88.0.5"), "billing".into())].into(),
            ..EgressClaim::default()
        };
        let former = claim.addresses.clone();
        let nodes = [parse("192.168.50.100")].into();
        let nat = EgressNat::new(&[claim], &[], &PodRanges::default(), nodes);
        let is_outdated = nat.outdated_filter(&former);
        let ends = |seen_as: &str, to: &str, is_answered| {
            is_outdated(&Translation {
                source: parse("10.88.0.5"),
                seen_as: parse(seen_as),
                destination: (parse::<IpAddr>(to), 443).into(),
                protocol: TCP,
                is_answered,
            })
        };
        for to in ["192.168.50.100", "10.20.0.9", "198.51.100.7"] {
            assert!(!ends(masqueraded, to, true), "{to}");
            assert!(ends(shared, to, false), "{to}");
            assert_eq!(ends(shared, to, true), to != "10.20.0.9", "{to}");
        }
        assert!(ends(masqueraded, "203.0.113.2", true));
        assert!(!ends(shared, "203.0.113.2", true));
    }
}
