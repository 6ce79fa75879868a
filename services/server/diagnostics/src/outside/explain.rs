//! Explains which source address outside hosts see for a pod, and which node announces the pod's
//! address. Only what the pod's node has reported is stated as fact.

use super::{ADD_A_PEER, IPAM_ONLY, NoReport, OutsideView, listed, peer_label, probes, why_down};
use crate::egress::coverage::{NodeClaims, Share, describe, family_of, intersect, list};
use berth_domain::address::NetworkKind;
use berth_domain::id::ClaimName;
use berth_domain::row::{Allocation, Announce, Node, VSwitch};
use berth_proto::v1::BgpState;
use berthd_allocator::sessions::{Expected, OutsideReport};
use berthd_leader::egress::EgressController;
use berthd_leader::outside::masquerading;
use ipnet::IpNet;
use std::net::IpAddr;

const IF_IT_LASTS: &str = "if that lasts, see `berthctl check` and the agent's log";

/// One address of a pod, with its allocation, vSwitch and node.
#[derive(Clone, Copy)]
struct PodAddress<'a> {
    address: IpAddr,
    row: &'a Allocation,
    vswitch: &'a VSwitch,
    node: &'a Node,
    /// The egress claims on the pod's node, or `None` if they are not known.
    egress_claims: Option<&'a NodeClaims>,
}

impl OutsideView<'_> {
    /// Returns sentences that explain how outside hosts see and reach each of the pod's addresses.
    /// Every sentence must contain the address that it is about, because the console picks the
    /// sentences for an address by searching for it.
    pub fn explain(&self, pod: &ClaimName, egress: &EgressController) -> Vec<String> {
        let ledger = self.ledger;
        let rows = pod
            .pod()
            .map(|name| ledger.pod_allocations(&pod.cluster, &pod.namespace, name));
        let mut all = Vec::new();
        for row in rows.iter().flatten() {
            let Some((vswitch, node)) = ledger.vswitch(row.vswitch).zip(ledger.node(row.node))
            else {
                continue;
            };
            let egress_claims = NodeClaims::for_pod(ledger, egress, row);
            for &address in &row.addresses {
                all.extend(self.sentences(PodAddress {
                    address,
                    row,
                    vswitch,
                    node,
                    egress_claims: egress_claims.as_ref(),
                }));
            }
        }
        all
    }

    fn sentences(&self, pod: PodAddress<'_>) -> Vec<String> {
        let PodAddress {
            address,
            vswitch,
            node,
            ..
        } = pod;
        let unknown = |why: String| {
            format!("How hosts outside the cluster see {address} is not known: {why}.")
        };
        let only = match self.report(node) {
            _ if pod.row.is_standby => format!(
                "The pod is a standby in a live migration, so {address} meets the outside on the node where the guest runs."
            ),
            report if vswitch.kind == NetworkKind::Vpc => in_vpc(pod, report.ok()),
            Ok(report) if report.has(&Expected::Forwarded(address)) => {
                let mut all = self.sources(pod, report);
                all.extend(self.announced(pod, report));
                if vswitch.outside.is_announced() {
                    all.push(probes::sentence(report, address));
                }
                return all;
            }
            Ok(_) if !self.has_reported(pod) => unknown(format!(
                "node {} has not reported on this pod yet; ask again in 15 s",
                node.name
            )),
            Ok(_) | Err(NoReport::NoAgent) => ipam_only(pod),
            Err(why) => unknown(why.text(node)),
        };
        vec![only]
    }

    /// Returns sentences that say which source address each outside host sees.
    fn sources(&self, pod: PodAddress<'_>, report: &OutsideReport) -> Vec<String> {
        let address = pod.address;
        let Some(egress_claims) = pod.egress_claims else {
            return vec![format!(
                "How hosts outside the cluster see {address} is not known: node {} has not reported to this leader which egress claims \
                 it applies; {IF_IT_LASTS}.",
                pod.node.name
            )];
        };
        // Egress claims apply only to a pod's primary interface. For a secondary interface, use an
        // empty container ID, which matches no claim.
        let is_selectable = pod.row.key.is_of_cluster_network();
        let container_id = if is_selectable {
            pod.row.key.container.as_str()
        } else {
            ""
        };
        let coverage = egress_claims.coverage(container_id, &[family_of(address)]);
        let mut all = Vec::from_iter(
            coverage
                .shares
                .iter()
                .map(|share| seen_as_claim(pod, share)),
        );
        if !coverage.uncovered.is_empty() {
            let translated = self.translated(pod.node, address);
            all.push(translated.unwrap_or_else(|| seen_as(pod, report, &coverage.uncovered)));
        }
        if !coverage.connected.is_empty() {
            all.push(format!(
                "Node {} is directly connected to {}, so an egress claim translates calls from {address} to those hosts only if its \
                 destinations name them.",
                pod.node.name,
                list(&coverage.connected)
            ));
        }
        all
    }

    fn has_reported(&self, pod: PodAddress<'_>) -> bool {
        let session = self.ledger.open_session(pod.node.id);
        session.is_some_and(|session| {
            self.sessions
                .has_reported(session.epoch, pod.row.generation)
        })
    }

    fn announced(&self, pod: PodAddress<'_>, report: &OutsideReport) -> Vec<String> {
        let address = pod.address;
        let node = &pod.node.name;
        let vswitch = &pod.vswitch.name;
        let protocol = if address.is_ipv4() { "ARP" } else { "ND" };
        vec![match pod.vswitch.outside.announce {
            Announce::Bgp => return self.by_bgp(pod, report),
            _ if report.has(&Expected::OnLink(address)) => {
                format!("Node {node} announces {address} on the link, by {protocol}.")
            }
            Announce::Link => format!(
                "Node {node} should announce {address} on the link, but has not reported that it does; {IF_IT_LASTS}."
            ),
            Announce::None => {
                let has_overlay = pod
                    .node
                    .endpoint
                    .as_ref()
                    .is_some_and(|endpoint| endpoint.vxlan_port != 0);
                let hosts = if has_overlay {
                    "outside hosts"
                } else {
                    "hosts beyond the pod's link"
                };
                format!(
                    "vSwitch {vswitch} is not announced, so {hosts} can call {address} only with a route through a node."
                )
            }
        }]
    }

    fn by_bgp(&self, pod: PodAddress<'_>, report: &OutsideReport) -> Vec<String> {
        let address = pod.address;
        let node = &pod.node.name;
        let mut all = match report.route_to(address) {
            _ if self.has_no_router(pod.node, report, pod.vswitch) => vec![format!(
                "Node {node} cannot announce {address}, because it has no BGP peer for its vSwitch and no route table; {ADD_A_PEER}."
            )],
            Some(prefix) => self.recipients(pod, report, &self.route(pod, prefix)),
            None => vec![format!(
                "Node {node} should announce {address} by BGP, but has not reported that it does; {IF_IT_LASTS}."
            )],
        };
        if !self.exports(pod.node, report, pod.vswitch) || report.route_to(address).is_none() {
            all.push(
                match listed(self.announcers(address, pod.vswitch).map(|node| &node.name)).as_str()
                {
                    "" => format!("No node reports that it announces {address}."),
                    others => format!("Other nodes announce a route to {address}: {others}."),
                },
            );
        }
        all
    }

    /// Describes the BGP route to a pod's address. For a static address it includes the route's
    /// MED, as in "10.0.3.9/32 (MED 4294967293)".
    fn route(&self, pod: PodAddress<'_>, prefix: IpNet) -> String {
        match pod.row.claim {
            _ if prefix != IpNet::from(pod.address) => {
                format!("{} as part of {prefix}", pod.address)
            }
            Some(_) => format!(
                "{prefix} (MED {})",
                (u32::MAX - 1).saturating_sub(self.ledger.handover(pod.address))
            ),
            None => prefix.to_string(),
        }
    }

    fn recipients(&self, pod: PodAddress<'_>, report: &OutsideReport, route: &str) -> Vec<String> {
        let node = pod.node;
        let name = &node.name;
        let mut up = Vec::new();
        let mut all = Vec::new();
        for peer in self.peers_for(node, pod.vswitch) {
            let session = self.bgp_session(node, peer);
            let peer = peer_label(peer);
            match (session.state(), session.error.as_str()) {
                (BgpState::Established, "") => up.push(peer),
                (BgpState::Established, error) => all.push(format!("Node {name} offers {route} by BGP to {peer}, which may not get all routes: {error}.")),
                _ => all.push(format!("Node {name} cannot announce {route} to {peer}, because the BGP session is not up: {}.", why_down(&session))),
            }
        }
        if !up.is_empty() {
            all.insert(
                0,
                format!("Node {name} announces {route} by BGP to {}.", up.join(", ")),
            );
        }
        if report.route_table != 0 {
            all.push(format!("Node {name} writes {route} into route table {}, for its routing daemon to announce.", report.route_table));
        }
        all
    }
}

/// Describes the source address seen by hosts that an egress claim covers.
fn seen_as_claim(pod: PodAddress<'_>, share: &Share<'_>) -> String {
    let address = pod.address;
    let node = &pod.node.name;
    let claim = &share.claim.claim;
    let hosts = describe(&share.hosts, &[family_of(address)]);
    let mut blocks = share.claim.blocks.iter();
    match share.address(address) {
        None => format!(
            "Calls from {address} to {hosts} are refused, because egress claim {claim} has no address of that IP family. To let them leave as from an unselected pod, \
             add {} to the claim's `except`.",
            family_of(address)
        ),
        Some(shared) if blocks.any(|block| node.matches_lenient(&block.node)) => format!(
            "{} see {shared} instead of {address}, because egress claim {claim} selects the pod.",
            subject(&share.hosts, address)
        ),
        Some(_) => format!(
            "Calls from {address} to {hosts} are dropped, because node {node} has no ports of egress claim {claim}; if that lasts, see \
             `berthctl check`."
        ),
    }
}

/// Describes `hosts` as the capitalized subject of a sentence, such as "Hosts outside the cluster".
/// `address` is the pod's address, and determines the IP family.
fn subject(hosts: &[IpNet], address: IpAddr) -> String {
    let family = [family_of(address)];
    if hosts == family {
        return "Hosts outside the cluster".into();
    }
    let mut text = describe(hosts, &family);
    text[..1].make_ascii_uppercase();
    text
}

/// Describes the source address seen by hosts that no egress claim covers.
fn seen_as(pod: PodAddress<'_>, report: &OutsideReport, hosts: &[IpNet]) -> String {
    let address = pod.address;
    let outside = &pod.vswitch.outside;
    let seen = if report.has(&Expected::Masqueraded(address, true)) {
        masqueraded(pod, hosts)
    } else {
        format!(
            "{} see the pod's own address, {address}.",
            subject(hosts, address)
        )
    };
    if masquerading(outside, address).is_none_or(|wanted| report.has(&wanted)) {
        seen
    } else {
        format!(
            "{seen} That is the node's last report, and vSwitch {} now says otherwise; {IF_IT_LASTS}.",
            pod.vswitch.name
        )
    }
}

fn masqueraded(pod: PodAddress<'_>, hosts: &[IpNet]) -> String {
    let PodAddress {
        address,
        vswitch,
        node,
        ..
    } = pod;
    let mut node_address = node
        .endpoint
        .iter()
        .flat_map(|endpoint| &endpoint.addresses);
    let node_address =
        node_address.find(|node_address| node_address.is_ipv4() == address.is_ipv4());
    let node_address = node_address.map_or_else(String::new, |node_address| {
        format!(" ({node_address} on its uplink)")
    });
    let exempt = vswitch
        .outside
        .exempt
        .iter()
        .flat_map(|destination| intersect(&[*destination], hosts));
    let exempt = match listed(exempt).as_str() {
        "" => String::new(),
        exempt => format!(" Exempt destinations see the pod's own address: {exempt}."),
    };
    format!(
        "{} see the address of node {}{node_address}, because it masquerades {address}.{exempt}",
        subject(hosts, address),
        node.name
    )
}

fn in_vpc(pod: PodAddress<'_>, report: Option<&OutsideReport>) -> String {
    let address = pod.address;
    let caveat = match report {
        Some(report) if report.has(&Expected::Masqueraded(address, true)) => {
            return masqueraded(pod, &[family_of(address)]);
        }
        Some(_) => "",
        None => ", unless the conflist masquerades it",
    };
    format!(
        "Hosts in the VPC see the pod's own address, {address}{caveat}. The cloud routes it, so nobody announces it; beyond the VPC, its \
         gateways decide what is seen."
    )
}

fn ipam_only(pod: PodAddress<'_>) -> String {
    let ignored = if pod.vswitch.outside.is_set() {
        format!(
            ", and the settings of vSwitch {} have no effect",
            pod.vswitch.name
        )
    } else {
        String::new()
    };
    format!(
        "Berth does not forward {} on node {}: {IPAM_ONLY}. So the network's main plugin decides what hosts outside the cluster see{ignored}.",
        pod.address, pod.node.name
    )
}
