//! Preserves the source address of traffic between pods. This covers Berth's own pods, and the pods
//! of another CNI plugin that runs beside Berth. This module does no I/O.
//!
//! Each plugin masquerades traffic to ranges that it does not know. Even a removed plugin keeps
//! doing so, because its rules stay until a reboot. NetworkPolicies would then see the client's
//! node instead of the client.
//!
//! To prevent that, these chains translate the source to itself, which makes the kernel skip all
//! later NAT chains.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use crate::kernel::nftables::{Chain, Field, Hook, Key, Rule, Set, SetKind, Step, Table, link_key};
use crate::kernel::octets;
use crate::pods::netfilter::{DNAT, KEEP_SOURCE_PRIORITY, LOCAL, POD_LINKS, SIDE_LINKS};
use crate::pods::service_source::KUBE_PROXY_MARK;
use crate::{PodRanges, Request};

/// The names of the IPv4 and IPv6 sets that hold the node's addresses.
const NODE: [&str; 2] = ["node4", "node6"];
/// The names of the IPv4 and IPv6 sets that pair each local pod's veth with its address. The sets
/// detect hairpin connections, in which a pod connects to itself. A set is needed because nftables
/// cannot compare a packet's source with its destination.
const HAIRPINS: [&str; 2] = ["hairpins4", "hairpins6"];
const FROM_POD: &str = "from_pod";
const FROM_BESIDE: &str = "from_beside";
const BETWEEN_PODS: &str = "between_pods";
const KEEP: &str = "keep_source";

/// The pods between which source addresses are preserved.
pub struct PeerSources<'a> {
    /// The ranges of Berth's pods. The table must also contain their sets.
    pub pods: PodRanges,
    /// The pod ranges of the other CNI plugin.
    pub beside: &'a [IpNet],
    pub local_pods: &'a [&'a Request],
    /// True if a pod is running whose record was lost. We then cannot tell whether a connection
    /// between local pods goes from a pod back to itself. Such a hairpin connection must still be
    /// masqueraded.
    pub has_unrecorded: bool,
    pub node_addresses: Vec<IpAddr>,
}

impl PeerSources<'_> {
    pub fn add_to(mut self, table: &mut Table) {
        for own in self
            .local_pods
            .iter()
            .flat_map(|request| &request.addresses)
        {
            self.pods.add_pod(own.address);
        }
        if self.families().next().is_none() {
            return;
        }
        let source = |is_ipv6| Field::Source { is_ipv6 };
        let destination = |is_ipv6| Field::Destination { is_ipv6 };
        let mut first = self.if_pod(source, FROM_POD);
        first.extend(self.if_beside(Step::source, FROM_BESIDE));
        first.extend(self.families().map(keep_outside_client));
        let mut from_pod = self.if_pod(destination, BETWEEN_PODS);
        from_pod.extend(self.if_beside(Step::destination, KEEP));
        table.chains.extend([
            Chain::nat(
                "peer_source",
                Hook::Postrouting,
                KEEP_SOURCE_PRIORITY,
                first,
            ),
            Chain::regular(FROM_POD, from_pod),
            Chain::regular(BETWEEN_PODS, self.between_pods()),
            Chain::regular(KEEP, self.keep_source_rules()),
        ]);
        if !self.beside.is_empty() {
            // Do not preserve the source of the node's own packets. They may come from an address
            // that the node has in the other plugin's range. But NetworkPolicies recognise a node
            // only by the addresses in its Node object.
            let is_node = Field::SourceType.is(&LOCAL.to_ne_bytes());
            let mut rules = vec![Rule::from([is_node, Step::Accept])];
            rules.extend(self.if_pod(destination, KEEP));
            table.chains.push(Chain::regular(FROM_BESIDE, rules));
        }
        let sets = self.families().flat_map(|is_ipv6| self.sets(is_ipv6));
        table.sets.extend(sets);
    }

    /// Returns the IP families of Berth's subnets: `true` for IPv6 and `false` for IPv4.
    fn families(&self) -> impl Iterator<Item = bool> {
        [false, true].into_iter().filter(|is_ipv6| {
            let mut subnets = self.pods.subnets();
            subnets.any(|subnet| subnet.addr().is_ipv6() == *is_ipv6)
        })
    }

    fn if_pod(&self, side: fn(bool) -> Field, chain: &str) -> Vec<Rule> {
        let mut rules = Vec::new();
        for is_ipv6 in self.families() {
            for is_pod in self.pods.matches(is_ipv6, side(is_ipv6)) {
                rules.push(Rule::from([Step::family(is_ipv6), is_pod, goto(chain)]));
            }
        }
        rules
    }

    fn if_beside(&self, side: fn(IpNet) -> Step, chain: &str) -> Vec<Rule> {
        let rule = |cidr: &IpNet| {
            let family = Step::family(cidr.addr().is_ipv6());
            Rule::from([family, side(*cidr), goto(chain)])
        };
        self.beside.iter().map(rule).collect()
    }

    fn between_pods(&self) -> Vec<Rule> {
        // Let packets that still have kube-proxy's mark be masqueraded. The module `service_source`
        // has already removed that mark wherever masquerading is not needed.
        let is_marked = Field::Mark.has_any(KUBE_PROXY_MARK);
        let mut rules = vec![Rule::from([is_marked, Step::Accept])];
        // Let hairpin connections (from a pod to itself) be masqueraded too. They have no mark if
        // they go through a host port or IPVS, so detect them with a set lookup.
        rules.extend(self.families().map(|is_ipv6| {
            let key = vec![Field::OutputName, Field::Source { is_ipv6 }];
            let is_hairpin = Step::lookup(key, HAIRPINS[usize::from(is_ipv6)]);
            Rule::from([Step::family(is_ipv6), is_hairpin, Step::Accept])
        }));
        let ends = [Field::InputName, Field::OutputName].map(|link| link.is_named(POD_LINKS));
        if self.has_unrecorded {
            rules.push([&ends[..], &[Step::Accept]].concat().into());
        }
        // Preserve the source only if the packet enters or leaves through one of Berth's veths. The
        // addresses alone are not enough, because a previous CNI plugin may still have pods in the
        // same subnet.
        rules.extend(ends.map(|is_local| Rule::from([is_local, goto(KEEP)])));
        rules
    }

    /// Builds the rules that preserve the source address.
    ///
    /// Connections that were addressed to the node itself are left out. They go to a NodePort or a
    /// host port, and may need masquerading so that their replies return through this node. Other
    /// Service addresses do not need that. They are translated on the client's node, and the
    /// replies pass through that node anyway.
    fn keep_source_rules(&self) -> Vec<Rule> {
        let rule = |is_ipv6| {
            Rule::from([
                Step::family(is_ipv6),
                !Field::OriginalDestination { is_ipv6 }.is_in(NODE[usize::from(is_ipv6)]),
                Step::RemoveMark(KUBE_PROXY_MARK),
                Step::KeepSource { is_ipv6 },
            ])
        };
        self.families().map(rule).collect()
    }

    fn sets(&self, is_ipv6: bool) -> [Set; 2] {
        let is_meant = |address: &IpAddr| address.is_ipv6() == is_ipv6;
        let node = self.node_addresses.iter().copied().filter(is_meant);
        let mut hairpins = Vec::new();
        for pod in self.local_pods {
            if let Some(veth) = pod.veth() {
                let key = |own| [link_key(&veth.node_name), octets(own)].concat();
                hairpins.extend(pod.ips().filter(is_meant).map(key));
            }
        }
        let set = |names: [&str; 2], key, keys: Vec<Vec<u8>>| Set {
            name: names[usize::from(is_ipv6)].into(),
            key,
            kind: SetKind::Plain,
            elements: Arc::new(keys.into_iter().map(Into::into).collect()),
        };
        [
            set(NODE, Key::Address { is_ipv6 }, node.map(octets).collect()),
            set(HAIRPINS, Key::LinkAndAddress { is_ipv6 }, hairpins),
        ]
    }
}

/// Builds the rule that preserves an outside client's address on connections to a host port, or to
/// a Service with `externalTrafficPolicy: Local`. Flannel's rules would otherwise masquerade them.
fn keep_outside_client(is_ipv6: bool) -> Rule {
    Rule::from([
        Step::family(is_ipv6),
        Field::OutputName.is_named(POD_LINKS),
        Field::ConnectionStatus.has_any(DNAT),
        // Skip packets that have any mark, because a program that needs masquerading requests it
        // with a mark.
        !Field::Mark.has_any(u32::MAX),
        !Field::InputName.is_named(POD_LINKS),
        !Field::InputName.is_named(SIDE_LINKS),
        !Field::SourceType.is(&LOCAL.to_ne_bytes()),
        Step::KeepSource { is_ipv6 },
    ])
}

fn goto(chain: &str) -> Step {
    Step::Goto(chain.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::netfilter;
    use crate::tests::{assert_golden, nft, parse};

    /// Promise: a node without pods has the golden file's rules beside another network, and none while Berth has no subnet.
    #[test]
    fn the_rules_are_golden() {
        let table = |subnets: &[&str]| {
            let mut table = Table::empty(netfilter::id());
            let sources = PeerSources {
                pods: PodRanges {
                    exclusive: subnets.iter().copied().map(parse).collect(),
                    ..PodRanges::default()
                },
                beside: &["10.244.0.0/16", "fd00:244::/32"].map(parse),
                local_pods: &[],
                has_unrecorded: false,
                node_addresses: vec![parse("192.0.2.1")],
            };
            sources.add_to(&mut table);
            table
        };
        assert_eq!(table(&[]).rule_count(), 0);
        let both = table(&["10.88.0.0/16", "fd00:88::/64"]);
        assert_golden("peer-source", &nft::table(&both));
    }
}
