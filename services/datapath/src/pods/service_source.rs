//! Keeps a pod's address on its calls to cluster IPs. Pure.
//!
//! kube-proxy masquerades callers outside its `--cluster-cidr`, and everybody with `--masquerade-all`. The policies of a backend on another
//! node would then judge the caller's node, and a VPC would apply the node's security groups.

use std::collections::BTreeSet;

use ipnet::IpNet;

use crate::kernel::MARK;
use crate::kernel::nftables::{Chain, Field, Hook, Rule, Step};
use crate::pods::netfilter::{DNAT, POD_LINKS, SIDE_LINKS, veth_names};
use crate::{PodRanges, Request};

/// kube-proxy's default mark for the first packet of a connection that it will masquerade.
pub const KUBE_PROXY_MARK: u32 = 0x4000;

/// For routed and overlay pods. Only pods in their own subnets or among `peers` are known to have a route back.
pub fn to_pods(callers: &[&Request], mut peers: PodRanges, service_cidrs: &[IpNet]) -> Vec<Chain> {
    for own in callers.iter().flat_map(|one| &one.addresses) {
        peers.add_pod(own.address);
    }
    let mut all = Vec::new();
    let mut remote = Vec::new();
    for is_ipv6 in [false, true] {
        for to_pod in peers.matches(is_ipv6, Field::Destination { is_ipv6 }) {
            for mut call in calls(callers, service_cidrs, is_ipv6) {
                call.push(to_pod.clone());
                remote.push(keep_source(&call, is_ipv6));
                all.push(call);
            }
        }
    }
    chains(all, remote)
}

/// For pods on shared ENIs, whose node does not know the other vSwitches. The VPC routes every answer.
pub fn to_anywhere(callers: &[&Request], service_cidrs: &[IpNet]) -> Vec<Chain> {
    let (mut all, mut remote) = (Vec::new(), Vec::new());
    for is_ipv6 in [false, true] {
        for mut call in calls(callers, service_cidrs, is_ipv6) {
            all.push(call.clone());
            // Unmarked packets are left to `ipMasq` and other masquerading. Those with Berth's mark have missed the pod's ENI.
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
    // IPVS chooses the backend after prerouting, and kube-proxy may have another mark. So this comes just before its masquerading.
    let late = Chain::nat("service_source_late", Hook::Postrouting, 99, late_rules);
    vec![unmark(calls), late]
}

/// The matches for calls to cluster IPs. If the Service CIDRs are not known, they match every destination.
fn calls(callers: &[&Request], service_cidrs: &[IpNet], is_ipv6: bool) -> Vec<Vec<Step>> {
    if callers.is_empty() {
        return Vec::new();
    }
    let routes = callers.iter().flat_map(|one| &one.routes);
    let cidrs = routes.filter(|route| route.via_node).map(|route| route.to);
    let cidrs = cidrs.chain(service_cidrs.iter().map(IpNet::trunc));
    // A single address is that of a node-local DNS cache.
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

/// Behind DNAT, and before the mark chooses a shared pod's route. A pod that is led to itself needs the masquerading.
fn unmark(calls: Vec<Vec<Step>>) -> Chain {
    let others = [
        !Field::Mark.has_any(KUBE_PROXY_MARK),
        !Field::HasPathBack.is(&[0; 4]),
    ];
    let mut rules = Vec::from(others.map(|is| Rule::from([is, Step::Accept])));
    for mut call in calls {
        call.push(Step::RemoveMark(KUBE_PROXY_MARK));
        rules.push(call.into());
    }
    Chain::filter("service_source", Hook::Prerouting, -95, rules)
}

/// With the mark, kube-proxy would masquerade the tunnel's own packet.
fn keep_source(call: &[Step], is_ipv6: bool) -> Rule {
    let steps = [
        !Field::OutputName.is_named(POD_LINKS),
        !Field::OutputName.is_named(SIDE_LINKS),
        Step::RemoveMark(KUBE_PROXY_MARK),
        Step::KeepSource { is_ipv6 },
    ];
    [call, &steps].concat().into()
}
