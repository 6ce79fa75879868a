//! Preserves the source address of Service connections for pods whose packets normally bypass the
//! node.
//!
//! Such a pod sends its Service connections to the node, which translates the Service's address.
//! But the node cannot simply forward the result, because only the pod's own ENI may send packets
//! with the pod's address. If the node masqueraded them instead, the backend's NetworkPolicies and
//! security groups could not identify the client.
//!
//! So these connections take a *detour*. The node sends the translated packet back to the pod. The
//! pod then masquerades it, and sends it out through its ENI. In this diagram, P is the pod's
//! address:
//!
//! ```text
//! pod ─ P→Service ─► node ─ node→backend ─► pod ─ P→backend ─► ENI
//! ```
//!
//! NetworkPolicies need no detour if the backend is on the same node, because the node's own table
//! checks that connection. Security groups always need it, because only the VPC enforces them.

use std::net::IpAddr;

use crate::kernel::nftables::{Chain, Field, Hook, Rule, Step};
use crate::kernel::{Kernel, VIA_POD_MARK, link_sysctl};
use crate::model::attachment::SIDE_LINK;
use crate::pods::netfilter::{DNAT, LOCAL, NEW, REPLY, SIDE_LINKS, SNAT};
use crate::{Error, Request};

/// The conntrack mark bit for a Service connection that the node routes back into its pod, so that
/// it leaves through the pod's ENI. The value must never change, because open connections keep
/// their mark across an upgrade.
const DETOUR: u32 = 0x40;
/// The priority of the chain that selects which connections the node routes back into their pod.
/// The chain runs after DNAT. It also runs after the chain that marks translated packets to leave
/// through the node's own ENI.
const PRIORITY: i32 = -85;
/// Masquerades a connection, and gives it a source port below 30000. By default, these ports are
/// used neither by Linux for client sockets nor by Kubernetes for NodePorts.
const UNDER_EPHEMERAL_PORTS: Step = Step::MasqueradePorts(1_024, 29_999);
/// The name of the chain that handles Service connections to a local pod that has its own security
/// groups.
const NEIGHBOURS: &str = "services_neighbours";

/// Matches replies from a Service backend that a pod passes on to the node.
///
/// This happens if the node routed the request back into the pod, to be sent through the pod's ENI.
/// The reply then takes the same path in reverse.
pub fn is_backend_reply() -> Vec<Step> {
    vec![
        Field::InputName.is_named(SIDE_LINKS),
        Field::ConnectionMark.has_any(DETOUR),
        Field::ConnectionDirection.is(&[REPLY]),
    ]
}

/// Builds the chains that route Service connections back through their pod, so that the backend's
/// NetworkPolicies see the pod's address. The chains belong in the node's policy table.
///
/// `side_links` names the pods' veths to the node, and `pods` lists the pods' addresses.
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
    by_ipvs.extend(pods.iter().copied().map(start_detour_rule));
    let mut by_nat = Vec::from_iter(side_links.iter().map(|link| if_new(leaves_node(link))));
    // A reply has the backend's address as its source, so the usual anti-spoofing check cannot
    // apply. Instead, require that the reply is addressed to the same pod that passed it to the
    // node. The route lookup uses the packet's mark, so that it skips the routing rule of a backend
    // on a shared ENI.
    let is_for_another = vec![
        Field::RoutesBackThroughInputWithMark.is(&[0; 4]),
        Step::Drop,
    ];
    by_nat.push([is_backend_reply(), is_for_another].concat().into());
    [prerouting_chain(PRIORITY, by_nat), ipvs_chain(by_ipvs)]
}

/// Builds the chains that route Service connections back through their pod, so that security groups
/// apply to them. The chains belong in the table `inet berth`.
///
/// They are needed only if some pod has both a direct interface to the VPC and its own security
/// groups. Otherwise the result is empty.
pub fn for_groups(requests: &[&Request]) -> Vec<Chain> {
    let mut by_nat = Vec::new();
    let mut by_ipvs = Vec::new();
    for pod in requests.iter().filter(|request| request.has_own_groups) {
        let Some(link) = pod.side_link() else {
            continue;
        };
        if pod.can_detour {
            by_nat.push(if_new(vec![
                Field::InputName.is_named(&link),
                Step::AddConnectionMark(DETOUR),
            ]));
            by_ipvs.extend(pod.ips().map(start_detour_rule));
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
        .filter(|request| request.can_detour && request.side_link().is_some())
        .flat_map(|request| request.ips())
        .map(start_detour_rule);
    // Give the connection a different source port. If the backend is a local pod on a shared ENI,
    // the connection passes through the node a second time. With the original port, IPVS would
    // recognise the reply on that pass, and wrongly translate it back.
    let other_port = Rule::from([
        Field::ConnectionMark.has_any(DETOUR),
        Field::OutputName.is_named(SIDE_LINKS),
        UNDER_EPHEMERAL_PORTS,
    ]);
    vec![
        // Run after the corresponding chain in the NetworkPolicy table, because the mark that is
        // set here would change that chain's route lookup. These pods cannot pass replies to other
        // pods, because routing rule 510 sends the replies back to the same pod.
        prerouting_chain(PRIORITY + 1, by_nat),
        ipvs_chain(by_ipvs),
        Chain::regular(NEIGHBOURS, neighbours.collect()),
        // Priority 98 makes this chain run before kube-proxy's masquerading.
        Chain::nat("services_port", Hook::Postrouting, 98, vec![other_port]),
    ]
}

/// Builds a rule that applies `steps` only to new DNAT connections. Existing connections are left
/// alone, so that none changes its path while it is open.
fn if_new(steps: Vec<Step>) -> Rule {
    let is_new_call = vec![
        Field::ConnectionState.has_any(NEW),
        Field::ConnectionStatus.has_any(DNAT),
    ];
    [is_new_call, steps].concat().into()
}

/// Builds the prerouting chain that marks packets so that the node routes them back into their pod.
/// The rules in `begins` select the Service connections that get this treatment.
fn prerouting_chain(priority: i32, begins: Vec<Rule>) -> Chain {
    let is_other = !Field::InputName.is_named(SIDE_LINKS);
    // Test for SNAT as well as DNAT. IPVS does not set the DNAT status, so its connections can be
    // recognised only by their masquerading.
    let is_untranslated = !Field::ConnectionStatus.has_any(DNAT | SNAT);
    let mut rules = Vec::from([is_other, is_untranslated].map(|is| Rule::from([is, Step::Accept])));
    rules.extend(begins);
    let is_detour = Field::ConnectionMark.has_any(DETOUR);
    rules.push(Rule::from([is_detour, Step::AddMark(VIA_POD_MARK)]));
    Chain::filter("services", Hook::Prerouting, priority, rules)
}

/// Builds the output chain that handles new connections that IPVS has translated. The rules in
/// `begins` mark the connections that must be routed back into their pod.
///
/// The packets have already been routed at this point. But the NAT hook runs right after this
/// chain, and routes marked packets again.
fn ipvs_chain(begins: Vec<Rule>) -> Chain {
    let is_open = !Field::ConnectionState.has_any(NEW);
    let mut rules = vec![Rule::from([is_open, Step::Accept])];
    rules.extend(begins);
    Chain::filter("services_ipvs", Hook::Output, -105, rules)
}

/// Builds the rule that marks a connection from `pod` to be routed back through that pod. It
/// matches by source address, because packets from IPVS have no input interface.
fn start_detour_rule(pod: IpAddr) -> Rule {
    Rule::from([
        Step::family(pod.is_ipv6()),
        Step::source(pod.into()),
        Step::AddConnectionMark(DETOUR),
        Step::AddMark(VIA_POD_MARK),
    ])
}

/// Builds the nftables chains inside a pod that forward and masquerade the Service connections that
/// the node sends back to it.
///
/// If `is_confined` is true, the pod may forward nothing else. Pass false for a pod that may
/// legitimately act as a router.
pub fn in_pod(is_confined: bool) -> Vec<Chain> {
    let from_node = || Field::InputName.is_named(SIDE_LINK);
    let forward = vec![
        Rule::from([from_node(), Step::Accept]),
        Rule::from([Field::ConnectionDirection.is(&[REPLY]), Step::Accept]),
        Rule::from([Step::Drop]),
    ];
    // Translate the destination to itself, so that a service mesh's NAT rules cannot redirect the
    // packet to its proxy.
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

/// Enables IP forwarding in the calling thread's network namespace, for the families of
/// `addresses`. Install the chains from [`in_pod`] first.
pub fn enable_forwarding(addresses: &[IpAddr]) -> Result<(), Error> {
    addresses.iter().try_for_each(|address| {
        let family = if address.is_ipv6() {
            "ipv6/conf"
        } else {
            "ipv4/conf"
        };
        Kernel::open()?.add(&link_sysctl(family, "all", "forwarding", "1"))
    })
}
