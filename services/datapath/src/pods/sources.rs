//! The table `inet berth-sources`, which keeps a pod from sending with another pod's address. rp_filter is loose on many hosts, and
//! IPv6 has none. Pure.

use std::net::IpAddr;

use crate::PodRanges;
use crate::kernel::nftables::{Chain, Family, Field, Hook, Rule, Step, Table, TableId};
use crate::model::attachment::{Mode, Request};
use crate::pods::detour;
use crate::pods::links::POD_GROUP;
use crate::pods::netfilter::{SIDE_LINKS, veth_names};

/// The links of the pods of Flannel, kube-router, kubenet, Weave Net, Calico and the plugin `ptp`. Cilium checks sources itself.
const OTHER_POD_LINKS: [&str; 6] = ["cni0", "kube-bridge", "cbr0", "weave", "cali*", "veth*"];
/// The chain for the packets of Berth's pods whose source has no route back to their link.
const NO_PATH: &str = "without_path";
/// The chain that drops Berth's addresses only. Other sources may be those of a pod that is a router.
const OURS: &str = "berth_addresses";

/// The node's pods and settings, from which the table is built.
pub struct SourceCheck<'a> {
    pub requests: &'a [&'a Request],
    /// Berth's pods on all nodes.
    pub ranges: PodRanges,
    pub has_overlay: bool,
    pub has_side_links: bool,
    /// An announced subnet may have a routing table of its own. nftables' IPv6 lookup does not follow the `throw` routes in it.
    pub has_announced: bool,
    /// A pod runs whose record was lost, in any mode.
    pub has_unrecorded: bool,
    /// Policies may allow any address, so Berth's pods may use only their own.
    pub has_policies: bool,
    pub has_other_network: bool,
}

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-sources")
}

impl SourceCheck<'_> {
    /// Without chains on a node that needs none.
    pub fn table(mut self) -> Table {
        for own in self.requests.iter().flat_map(|one| &one.addresses) {
            self.ranges.add_pod(own.address);
        }
        let rules = self.by_link();
        let mut table = Table::empty(id());
        if rules.is_empty() {
            return table;
        }
        // It runs between connection tracking and DNAT.
        let first = Chain::filter("sources", Hook::Prerouting, -150, rules);
        table.chains.push(first);
        if self.has_other_modes() {
            table
                .chains
                .push(Chain::regular(NO_PATH, self.without_path()));
        }
        if self.has_other_network || self.has_other_modes() && !self.has_policies {
            table.chains.push(Chain::regular(OURS, self.ours()));
            table.sets.extend(self.ranges.sets());
        }
        table
    }

    fn has_other_modes(&self) -> bool {
        self.has_unrecorded || self.requests.iter().any(|one| one.mode != Mode::Overlay)
    }

    fn by_link(&self) -> Vec<Rule> {
        let mut rules = Vec::new();
        if self.has_side_links {
            rules.push(Rule::from(
                [detour::is_answer(), vec![Step::Accept]].concat(),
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

    /// Accepts the pods' own addresses that the kernel finds no way back to, and judges the rest.
    fn without_path(&self) -> Vec<Rule> {
        let mut requests = self.requests.to_vec();
        requests.sort_by_key(|one| &one.owner);
        let mut rules = Vec::new();
        for sandbox in
            requests.chunk_by(|one, other| one.owner.container_id == other.owner.container_id)
        {
            for request in sandbox {
                let mut own = Vec::from_iter(
                    request
                        .ips()
                        .filter(|ip| ip.is_ipv6() && self.has_announced),
                );
                if sandbox.len() > 1 && !self.has_policies {
                    // A pod with several interfaces may answer from one's address through another.
                    own = Vec::from_iter(sandbox.iter().flat_map(|one| one.ips()));
                }
                if let Some((link, _)) = request.node_link() {
                    rules.extend(own.into_iter().map(|address| accept(&link, address)));
                }
            }
        }
        rules.push(if self.has_policies {
            Rule::from([Step::Count, Step::Drop])
        } else {
            Rule::from([Step::Goto(OURS.into())])
        });
        rules
    }

    fn ours(&self) -> Vec<Rule> {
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
