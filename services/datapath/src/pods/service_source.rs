//! Preserves a pod's source address on connections to cluster IPs. This module does no I/O.
//!
//! kube-proxy masquerades clients outside its `--cluster-cidr`, and all clients if
//! `--masquerade-all` is set. For a backend on another node, the NetworkPolicies would then see the
//! client's node instead of the client. A VPC would also apply the node's security groups instead
//! of the pod's.

use std::collections::BTreeSet;

use ipnet::IpNet;

use crate::kernel::MARK;
use crate::kernel::nftables::{Chain, Field, Hook, Rule, Step};
use crate::pods::netfilter::{DNAT, POD_LINKS, SIDE_LINKS, veth_names};
use crate::{PodRanges, Request, Transport};

/// The mark that kube-proxy sets by default on the first packet of a connection that it will
/// masquerade.
pub const KUBE_PROXY_MARK: u32 = 0x4000;
/// The lowest port that a program can bind without privileges.
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

/// Builds the rule that masquerades the UDP flows that have kube-proxy's mark, with a random source
/// port other than `tunnel_port`.
///
/// The overlay drops a pod's datagrams to that port of a node, so the backend's answers would be
/// lost. Flows from privileged ports need no such rule, because the kernel gives them another
/// privileged port.
pub fn masquerade_datagrams(tunnel_port: u16) -> Rule {
    Rule::from([
        Field::Mark.has_any(KUBE_PROXY_MARK),
        Field::Protocol.is(&[Transport::Udp as u8]),
        Field::SourcePort.is_between(FIRST_UNPRIVILEGED_PORT, u16::MAX),
        // Remove the mark, or the tunnel's outer packet would inherit it and be masqueraded too.
        Step::RemoveMark(KUBE_PROXY_MARK),
        masquerade_avoiding(tunnel_port),
    ])
}

/// Masquerades a connection with a random unprivileged source port other than `port`. It uses the
/// ports above `port` or those below it, whichever are more.
pub fn masquerade_avoiding(port: u16) -> Step {
    if port < FIRST_UNPRIVILEGED_PORT.midpoint(u16::MAX) {
        Step::MasqueradeRandomlyIn(FIRST_UNPRIVILEGED_PORT.max(port + 1), u16::MAX)
    } else {
        Step::MasqueradeRandomlyIn(FIRST_UNPRIVILEGED_PORT, port - 1)
    }
}

/// Builds the chains that preserve the source address of Service connections from routed and
/// overlay pods.
///
/// The source is preserved only if the backend is in a client's own subnet or in `peers`. Other
/// backends are not known to have a route back to the pod.
pub fn to_pods(callers: &[&Request], mut peers: PodRanges, service_cidrs: &[IpNet]) -> Vec<Chain> {
    for own in callers.iter().flat_map(|request| &request.addresses) {
        peers.add_pod(own.address);
    }
    let mut all = Vec::new();
    let mut remote = Vec::new();
    for is_ipv6 in [false, true] {
        for to_pod in peers.matches(is_ipv6, Field::Destination { is_ipv6 }) {
            for mut call in service_matches(callers, service_cidrs, is_ipv6) {
                call.push(to_pod.clone());
                remote.push(keep_source(&call, is_ipv6));
                all.push(call);
            }
        }
    }
    chains(all, remote)
}

/// Builds the chains that preserve the source address of Service connections from pods on shared
/// ENIs.
///
/// The source is preserved for every backend. The node does not know the VPC's other subnets, so it
/// could not list them, and the VPC can route any reply anyway.
pub fn to_anywhere(callers: &[&Request], service_cidrs: &[IpNet]) -> Vec<Chain> {
    let mut all = Vec::new();
    let mut remote = Vec::new();
    for is_ipv6 in [false, true] {
        for mut call in service_matches(callers, service_cidrs, is_ipv6) {
            all.push(call.clone());
            // Preserve the source only if another program has marked the packet, as kube-proxy does
            // to request masquerading. Unmarked packets are left to `ipMasq` and other masquerading
            // rules. A packet with Berth's own mark does not leave through the pod's ENI, so it
            // must be masqueraded.
            call.extend([
                Field::ConnectionStatus.has_any(DNAT),
                Field::Mark.has_any(!MARK),
                !Field::Mark.has_any(MARK),
            ]);
            remote.push(keep_source(&call, is_ipv6));
        }
    }
    chains(all, remote)
}

fn chains(calls: Vec<Vec<Step>>, late_rules: Vec<Rule>) -> Vec<Chain> {
    if calls.is_empty() {
        return Vec::new();
    }
    // Add a second chain just before kube-proxy's masquerading. The prerouting chain is not always
    // enough, because IPVS chooses the backend later, and kube-proxy may use a different mark. The
    // chain must also precede the overlay's, which masquerades UDP flows at priority 99.
    let late = Chain::nat("service_source_late", Hook::Postrouting, 98, late_rules);
    vec![unmark(calls), late]
}

/// Returns the nftables matches for connections from these pods to cluster IPs. If the Service
/// CIDRs are unknown, the result matches every destination.
fn service_matches(callers: &[&Request], service_cidrs: &[IpNet], is_ipv6: bool) -> Vec<Vec<Step>> {
    if callers.is_empty() {
        return Vec::new();
    }
    let routes = callers.iter().flat_map(|request| &request.routes);
    let cidrs = routes
        .filter(|route| route.via_node)
        .map(|route| route.to)
        .chain(service_cidrs.iter().map(IpNet::trunc));
    // Leave out routes to single addresses. Such a route leads to a node-local DNS cache, not to a
    // Service CIDR.
    let cidrs =
        cidrs.filter(|to| to.addr().is_ipv6() == is_ipv6 && to.prefix_len() < to.max_prefix_len());
    let dialed = |cidr| Some(Field::OriginalDestination { is_ipv6 }.is_within(cidr));
    let mut targets = Vec::from_iter(BTreeSet::from_iter(cidrs).into_iter().map(dialed));
    if targets.is_empty() {
        targets.push(None);
    }
    let links = veth_names(callers.iter().copied()).iter();
    let all = links.flat_map(|links| {
        targets.iter().map(move |target| {
            let mut call = vec![Field::InputName.is_named(links), Step::family(is_ipv6)];
            call.extend(target.clone());
            call
        })
    });
    all.collect()
}

/// Builds the chain that removes the mark with which kube-proxy requests masquerading. A pod's
/// connection to itself keeps the mark, because it needs masquerading.
///
/// The chain runs after DNAT. It runs before the chain that would see the mark and route the packet
/// away from the pod's shared ENI.
fn unmark(calls: Vec<Vec<Step>>) -> Chain {
    let others = [
        !Field::Mark.has_any(KUBE_PROXY_MARK),
        !Field::RoutesBackThroughInput.is(&[0; 4]),
    ];
    let mut rules = Vec::from(others.map(|is| Rule::from([is, Step::Accept])));
    for mut call in calls {
        call.push(Step::RemoveMark(KUBE_PROXY_MARK));
        rules.push(call.into());
    }
    Chain::filter("service_source", Hook::Prerouting, -95, rules)
}

/// Builds the rule that preserves the source of matching connections that leave the node. It also
/// removes kube-proxy's mark, or kube-proxy would masquerade the outer VXLAN packet.
fn keep_source(call: &[Step], is_ipv6: bool) -> Rule {
    let steps = [
        !Field::OutputName.is_named(POD_LINKS),
        !Field::OutputName.is_named(SIDE_LINKS),
        Step::RemoveMark(KUBE_PROXY_MARK),
        Step::KeepSource { is_ipv6 },
    ];
    [call, &steps].concat().into()
}
