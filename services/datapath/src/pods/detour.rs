//! Keeps a pod's address on its connections to Services, where its own packets bypass the node.
//!
//! The node translates a Service's address, but only the pod's ENI may send with the pod's address. With the node's address instead, the
//! backend's policies and security groups could not tell who calls. So the node hands the translated packet back, and the pod masquerades
//! it out of its ENI.
//!
//! ```text
//! pod ─ P→Service ─► node ─ node→backend ─► pod ─ P→backend ─► ENI
//! ```
//!
//! Policies need no detour to a backend on the same node, because the node's own table judges that call. Security groups do: only the VPC
//! applies them.

use std::net::IpAddr;

use crate::kernel::nftables::{Chain, Field, Hook, Rule, Step};
use crate::kernel::{Kernel, VIA_POD_MARK, set};
use crate::model::attachment::SIDE_LINK;
use crate::pods::netfilter::{DNAT, LOCAL, NEW, REPLY, SIDE_LINKS, SNAT};
use crate::{Error, Request};

/// A bit of the connection's mark. Open connections have it through an upgrade, so it cannot change.
const DETOUR: u32 = 0x40;
/// Behind DNAT, and behind the chain that marks translated packets for the node's own ENI.
const PRIORITY: i32 = -85;
/// Linux gives a client no such port by default, and Kubernetes no node port.
const UNDER_EPHEMERAL_PORTS: Step = Step::MasqueradePorts(1_024, 29_999);
/// The chain for calls to a pod of this node that has its own security groups.
const NEIGHBOURS: &str = "services_neighbours";

/// Matches the answer of a backend, on its way from the pod to the node.
pub fn is_answer() -> Vec<Step> {
    vec![
        Field::InputName.is_named(SIDE_LINKS),
        Field::ConnectionMark.has_any(DETOUR),
        Field::ConnectionDirection.is(&[REPLY]),
    ]
}

/// The chains of the node's policy table, for the pods with these side links and addresses.
pub fn for_policies(side_links: &[String], pods: &[IpAddr]) -> [Chain; 2] {
    let leaves_node = |link: &String| {
        vec![
            Field::InputName.is_named(link),
            !Field::RouteOutputName.is_named(SIDE_LINKS),
            Step::AddConnectionMark(DETOUR),
        ]
    };
    let stays = Rule::from([Field::OutputName.is_named(SIDE_LINKS), Step::Accept]);
    let mut by_ipvs = vec![stays];
    by_ipvs.extend(pods.iter().copied().map(begin));
    let mut by_nat = Vec::from_iter(side_links.iter().map(|link| if_new(leaves_node(link))));
    // An answer has the backend's source, so it must at least be for the pod that hands it in. Its mark skips a shared backend's rule.
    let is_for_another = vec![Field::HasMarkedPathBack.is(&[0; 4]), Step::Drop];
    by_nat.push([is_answer(), is_for_another].concat().into());
    [on_node(PRIORITY, by_nat), behind_ipvs(by_ipvs)]
}

/// The chains of the node's own table. None unless a pod on a side link has its own security groups.
pub fn for_groups(requests: &[&Request]) -> Vec<Chain> {
    let mut by_nat = Vec::new();
    let mut by_ipvs = Vec::new();
    for pod in requests.iter().filter(|one| one.has_own_groups) {
        let Some(link) = pod.side_link() else {
            continue;
        };
        if pod.can_detour {
            by_nat.push(if_new(vec![
                Field::InputName.is_named(&link),
                Step::AddConnectionMark(DETOUR),
            ]));
            by_ipvs.extend(pod.ips().map(begin));
        }
        let jump = || Step::Jump(NEIGHBOURS.into());
        by_nat.push(if_new(vec![Field::RouteOutputName.is_named(&link), jump()]));
        by_ipvs.push(Rule::from([Field::OutputName.is_named(&link), jump()]));
    }
    if by_nat.is_empty() {
        return Vec::new();
    }
    let neighbours = requests
        .iter()
        .filter(|one| one.can_detour && one.side_link().is_some());
    let neighbours = neighbours.flat_map(|one| one.ips()).map(begin);
    // A call to a shared pod passes the node again. With its first port, IPVS would take the answer for one to translate back.
    let other_port = Rule::from([
        Field::ConnectionMark.has_any(DETOUR),
        Field::OutputName.is_named(SIDE_LINKS),
        UNDER_EPHEMERAL_PORTS,
    ]);
    vec![
        // Behind the policies' chain, whose route lookup the mark would mislead. Rule 510 keeps these pods' answers from other pods.
        on_node(PRIORITY + 1, by_nat),
        behind_ipvs(by_ipvs),
        Chain::regular(NEIGHBOURS, neighbours.collect()),
        // Before kube-proxy's masquerading.
        Chain::nat("services_port", Hook::Postrouting, 98, vec![other_port]),
    ]
}

/// Only new connections take the detour, so none changes its way while it is open.
fn if_new(steps: Vec<Step>) -> Rule {
    let is_new_call = vec![
        Field::ConnectionState.has_any(NEW),
        Field::ConnectionStatus.has_any(DNAT),
    ];
    [is_new_call, steps].concat().into()
}

/// These rules choose among the translated connections from side links.
fn on_node(priority: i32, begins: Vec<Rule>) -> Chain {
    let is_other = !Field::InputName.is_named(SIDE_LINKS);
    // A connection of IPVS shows only by its masquerading.
    let is_untranslated = !Field::ConnectionStatus.has_any(DNAT | SNAT);
    let mut rules = Vec::from([is_other, is_untranslated].map(|is| Rule::from([is, Step::Accept])));
    rules.extend(begins);
    let is_detour = Field::ConnectionMark.has_any(DETOUR);
    rules.push(Rule::from([is_detour, Step::AddMark(VIA_POD_MARK)]));
    Chain::filter("services", Hook::Prerouting, priority, rules)
}

/// These rules choose among the new connections that IPVS has translated. NAT routes them again right after it.
fn behind_ipvs(begins: Vec<Rule>) -> Chain {
    let is_open = !Field::ConnectionState.has_any(NEW);
    let mut rules = vec![Rule::from([is_open, Step::Accept])];
    rules.extend(begins);
    Chain::filter("services_ipvs", Hook::Output, -105, rules)
}

/// Knows the pod by its address, because IPVS' packets have no input link.
fn begin(pod: IpAddr) -> Rule {
    Rule::from([
        Step::family(pod.is_ipv6()),
        Step::source(pod.into()),
        Step::AddConnectionMark(DETOUR),
        Step::AddMark(VIA_POD_MARK),
    ])
}

/// The pod forwards for its node. A confined one forwards nothing else; another may be a router by its own design.
pub fn in_pod(is_confined: bool) -> Vec<Chain> {
    let from_node = || Field::InputName.is_named(SIDE_LINK);
    let forward = vec![
        Rule::from([from_node(), Step::Accept]),
        Rule::from([Field::ConnectionDirection.is(&[REPLY]), Step::Accept]),
        Rule::from([Step::Drop]),
    ];
    // A translation that changes nothing keeps a mesh from redirecting the packet to its proxy.
    let untouched = [false, true].map(|is_ipv6| {
        let is_passing = !Field::DestinationType.is(&LOCAL.to_ne_bytes());
        let keep = Step::KeepDestination { is_ipv6 };
        Rule::from([from_node(), is_passing, Step::family(is_ipv6), keep])
    });
    let masquerade = vec![Rule::from([from_node(), Step::Masquerade])];
    let mut chains = vec![
        Chain::nat("services_in", Hook::Prerouting, -110, untouched.into()),
        Chain::nat("services_out", Hook::Postrouting, 100, masquerade),
    ];
    chains.extend(is_confined.then(|| Chain::filter("services", Hook::Forward, 0, forward)));
    chains
}

/// In the calling thread's namespace, once that has the chains of [`in_pod`].
pub fn enable_forwarding(addresses: &[IpAddr]) -> Result<(), Error> {
    addresses.iter().try_for_each(|address| {
        let family = if address.is_ipv6() {
            "ipv6/conf"
        } else {
            "ipv4/conf"
        };
        Kernel::open()?.add(&set(family, "all", "forwarding", "1"))
    })
}
