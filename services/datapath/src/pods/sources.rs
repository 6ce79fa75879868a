//! Builds the nftables table `inet berth-sources`, which keeps a pod from sending packets with
//! another pod's address. `rp_filter` is not enough, because it is loose on many hosts and does not
//! exist for IPv6. This module does no I/O.

pub mod in_pod;

use std::net::IpAddr;

use crate::PodRanges;
use crate::kernel::nftables::{Chain, Family, Field, Hook, Rule, Step, Table, TableId};
use crate::model::attachment::{Mode, Request};
use crate::pods::detour;
use crate::pods::links::POD_GROUP;
use crate::pods::netfilter::{SIDE_LINKS, veth_names};

/// The names of the pod interfaces and bridges of Flannel, kube-router, kubenet, Weave Net, Calico
/// and the `ptp` plugin. Cilium is not listed, because it checks source addresses itself.
const OTHER_POD_LINKS: [&str; 6] = ["cni0", "kube-bridge", "cbr0", "weave", "cali*", "veth*"];
/// The name of the chain that handles possibly spoofed packets from Berth's pods. It gets a packet
/// if the route back to its source address does not use the interface on which the packet arrived.
const NO_PATH: &str = "without_path";
/// The name of the chain that drops a spoofed packet only if its source is in Berth's pod ranges.
/// Other sources are allowed, because the sending pod may be acting as a router.
const OURS: &str = "berth_addresses";

/// The node's pods and settings, from which the anti-spoofing table is built.
pub struct SourceCheck<'a> {
    pub requests: &'a [&'a Request],
    /// The address ranges of Berth's pods on all nodes.
    pub ranges: PodRanges,
    pub has_overlay: bool,
    pub has_side_links: bool,
    /// True if any subnet is announced by ARP, ND or BGP.
    ///
    /// Such a subnet may have its own routing table, whose `throw` routes the IPv6 route lookup in
    /// nftables does not follow. The reverse-path check could then fail for genuine packets, so the
    /// pods' IPv6 addresses are accepted explicitly.
    pub has_announced: bool,
    /// True if a pod is running whose record was lost. That pod may be in any network mode.
    pub has_unrecorded: bool,
    /// True if NetworkPolicies are enforced. A policy can grant access to any address, so Berth's
    /// pods must then be limited to their own source addresses.
    pub has_policies: bool,
    pub has_other_network: bool,
}

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-sources")
}

impl SourceCheck<'_> {
    /// Builds the anti-spoofing table. It has no chains if the node needs no source checks.
    pub fn table(mut self) -> Table {
        for own in self.requests.iter().flat_map(|request| &request.addresses) {
            self.ranges.add_pod(own.address);
        }
        let rules = self.rules_by_link();
        let mut table = Table::empty(id());
        if rules.is_empty() {
            return table;
        }
        // Priority -150 makes this chain run after connection tracking and before DNAT.
        let first = Chain::filter("sources", Hook::Prerouting, -150, rules);
        table.chains.push(first);
        if self.has_other_modes() {
            table
                .chains
                .push(Chain::regular(NO_PATH, self.without_path()));
        }
        if self.has_other_network || self.has_other_modes() && !self.forbids_routers() {
            table
                .chains
                .push(Chain::regular(OURS, self.drop_pod_sources()));
            table.sets.extend(self.ranges.sets());
        }
        table
    }

    fn has_other_modes(&self) -> bool {
        self.has_unrecorded
            || self
                .requests
                .iter()
                .any(|request| request.mode != Mode::Overlay)
    }

    /// Returns true if Berth's pods are restricted to their own source addresses, and so cannot act
    /// as routers.
    ///
    /// Pods on ENIs are always restricted. Their node does not know the VPC's other subnets
    /// (vSwitches). So the node cannot tell whether a foreign source address belongs to another
    /// pod.
    fn forbids_routers(&self) -> bool {
        let is_on_eni =
            |request: &&Request| request.mode.eni().is_some() && request.veth().is_some();
        self.has_policies || self.requests.iter().any(is_on_eni)
    }

    fn rules_by_link(&self) -> Vec<Rule> {
        let mut rules = Vec::new();
        if self.has_side_links {
            rules.push(Rule::from(
                [detour::is_backend_reply(), vec![Step::Accept]].concat(),
            ));
        }
        if self.has_overlay {
            let from_pod = Field::InputGroup.is(&POD_GROUP.to_ne_bytes());
            rules.push(Rule::from([from_pod, is_forged(), Step::Count, Step::Drop]));
        }
        let check = |links, chain: &str| {
            Rule::from([
                Field::InputName.is_named(links),
                is_forged(),
                Step::Goto(chain.into()),
            ])
        };
        if self.has_other_modes() {
            let veths = veth_names(self.requests.iter().copied()).iter().copied();
            let links = veths.chain(self.has_side_links.then_some(SIDE_LINKS));
            rules.extend(links.map(|links| check(links, NO_PATH)));
        }
        if self.has_other_network {
            rules.extend(OTHER_POD_LINKS.map(|links| check(links, OURS)));
        }
        rules
    }

    /// Builds the rules for packets that fail the reverse-path check. That can happen legitimately,
    /// so the rules first accept a pod's own addresses in those cases.
    ///
    /// If pods may be routers, other packets are dropped only if their source is in Berth's pod
    /// ranges. Otherwise, all other packets are dropped.
    fn without_path(&self) -> Vec<Rule> {
        let mut requests = self.requests.to_vec();
        requests.sort_by_key(|request| &request.owner);
        let mut rules = Vec::new();
        for sandbox in
            requests.chunk_by(|left, right| left.owner.container_id == right.owner.container_id)
        {
            for request in sandbox {
                let mut own = Vec::from_iter(
                    request
                        .ips()
                        .filter(|ip| ip.is_ipv6() && self.has_announced),
                );
                if sandbox.len() > 1 && !self.has_policies {
                    // Accept all of the sandbox's addresses on each of its interfaces. A pod with
                    // several interfaces may send a reply through one interface with the address of
                    // another as its source.
                    own = Vec::from_iter(sandbox.iter().flat_map(|sibling| sibling.ips()));
                }
                if let Some((link, _)) = request.node_link() {
                    rules.extend(own.into_iter().map(|address| accept(&link, address)));
                }
            }
        }
        rules.push(if self.forbids_routers() {
            Rule::from([Step::Count, Step::Drop])
        } else {
            Rule::from([Step::Goto(OURS.into())])
        });
        rules
    }

    fn drop_pod_sources(&self) -> Vec<Rule> {
        let mut rules = Vec::new();
        for is_ipv6 in [false, true] {
            for is_pods in self.ranges.matches(is_ipv6, Field::Source { is_ipv6 }) {
                rules.push(Rule::from([
                    Step::family(is_ipv6),
                    is_pods,
                    Step::Count,
                    Step::Drop,
                ]));
            }
        }
        rules
    }
}

fn accept(link: &str, address: IpAddr) -> Rule {
    Rule::from([
        Field::InputName.is_named(link),
        Step::family(address.is_ipv6()),
        Step::source(address.into()),
        Step::Accept,
    ])
}

fn is_forged() -> Step {
    Field::HasReversePath.is(&[0; 4])
}
