//! Decodes the parts of a session renewal that describe the node's network. Invalid data here never
//! makes the renewal fail.

use crate::grpc::decode::{self, Decoded};
use berth_conventions::reason::Reason;
use berth_domain::address::parse;
use berth_domain::id::Revision;
use berth_domain::id::{EthernetAddress, MacAddress, NodeName};
use berth_domain::row::NodeEndpoint;
use berth_proto::v1;
use berth_proto::v1::ProbeResult;
use berthd_allocator::sessions::{NetworkProblem, OutsideReport, Probe};
use ipnet::IpNet;
use std::net::IpAddr;

/// The maximum number of network problems accepted from one renewal. It is documented in
/// sessions.proto.
const PROBLEMS_MAX: usize = 20;
/// The maximum length of a problem's reason. It becomes the reason of a Kubernetes event, which is
/// limited to 128 bytes.
const REASON_BYTES_MAX: usize = 64;
/// The maximum length of a problem's message. It becomes part of a Kubernetes event's message,
/// which is limited to 1,024 bytes.
const MESSAGE_BYTES_MAX: usize = 900;
/// The maximum length of the cause of a failed address probe. It is shorter than other messages,
/// because the event that shows it also lists addresses.
const CAUSE_BYTES_MAX: usize = 500;
/// The maximum length of each list of addresses in an `OutsideReport`. It is enough for 2,000
/// dual-stack pods on one node.
const PREFIXES_MAX: usize = 4_096;
/// The maximum number of networks, and of MAC addresses, accepted in a node's endpoint.
const NETWORKS_MAX: usize = 32;
/// The maximum number of BGP sessions accepted from one node's report.
const BGP_SESSIONS_MAX: usize = 256;
/// The length at which the name of a BGP peer or a router is truncated.
const NAME_BYTES_MAX: usize = 253;

pub(in crate::grpc) fn endpoint(reported: &v1::NodeEndpoint) -> Decoded<NodeEndpoint> {
    let addresses = reported
        .addresses
        .iter()
        .map(|text| decode::address("endpoint", text));
    let port = reported.vxlan_port;
    let no_port = |_| decode::invalid("endpoint", format_args!("{port} is not a valid UDP port"));
    let endpoint = NodeEndpoint {
        addresses: addresses.collect::<Decoded<_>>()?,
        vxlan_port: port.try_into().map_err(no_port)?,
        networks: prefixes(&reported.networks).take(NETWORKS_MAX).collect(),
        macs: macs(&reported.macs),
        tunnel_epoch: reported.tunnel_epoch.map(Revision),
    };
    endpoint.check().map(|()| endpoint)
}

fn macs(texts: &[String]) -> Vec<MacAddress> {
    let texts = texts.iter().take(NETWORKS_MAX);
    let valid = texts.flat_map(|text| text.parse::<EthernetAddress>());
    valid
        .flat_map(|mac| MacAddress::new(&mac.to_string()))
        .collect()
}

pub(super) fn problems(reported: &[v1::NetworkProblem]) -> Vec<NetworkProblem> {
    let decode_one = |problem: &v1::NetworkProblem| {
        let reason: String = problem
            .reason
            .chars()
            .filter(char::is_ascii_alphanumeric)
            .take(REASON_BYTES_MAX)
            .collect();
        Some(NetworkProblem {
            reason: if reason.is_empty() {
                Reason::NetworkProblem.name().into()
            } else {
                reason
            },
            message: plain(&problem.message, MESSAGE_BYTES_MAX),
            // Drop a problem whose peer is not a valid node name. Such a peer has no running agent,
            // so the problem would never be shown.
            peer: decode::optional_name("peer", &problem.peer, NodeName::parse_lenient).ok()?,
        })
    };
    reported
        .iter()
        .take(PROBLEMS_MAX)
        .filter_map(decode_one)
        .collect()
}

pub(super) fn outside(reported: &v1::OutsideReport) -> OutsideReport {
    let session = |message: &v1::BgpSession| v1::BgpSession {
        node: String::new(),
        peer: plain(&message.peer, NAME_BYTES_MAX),
        state: plain(&message.state, REASON_BYTES_MAX),
        error: plain(&message.error, MESSAGE_BYTES_MAX),
        ..*message
    };
    let on_link = reported.on_link.iter().take(PREFIXES_MAX);
    OutsideReport {
        forwarded: prefixes(&reported.forwarded).collect(),
        masqueraded: prefixes(&reported.masqueraded).collect(),
        on_link: on_link
            .filter_map(|text| parse::address(text).ok())
            .collect(),
        bgp_prefixes: prefixes(&reported.bgp_prefixes).collect(),
        bgp_sessions: reported
            .bgp_sessions
            .iter()
            .take(BGP_SESSIONS_MAX)
            .map(session)
            .collect(),
        route_table: reported.route_table,
        probes: reported
            .probes
            .iter()
            .take(PREFIXES_MAX)
            .filter_map(probe)
            .collect(),
    }
}

fn probe(reported: &v1::AddressProbe) -> Option<(IpAddr, Probe)> {
    let router = plain(&reported.router, NAME_BYTES_MAX);
    let cause = plain(&reported.cause, CAUSE_BYTES_MAX);
    let probe = match reported.result() {
        ProbeResult::Reached if cause.is_empty() => Probe::Reached { router },
        ProbeResult::Reached => Probe::PartlyReached { router, cause },
        ProbeResult::NotReached => Probe::NotReached { cause },
        _ => Probe::NotVerified { cause },
    };
    Some((parse::address(&reported.address).ok()?, probe))
}

fn prefixes(texts: &[String]) -> impl Iterator<Item = IpNet> {
    texts
        .iter()
        .take(PREFIXES_MAX)
        .filter_map(|text| parse::network(text).ok())
}

/// Truncates a text from a node and replaces its control characters, because it will be shown on
/// terminals and in events.
fn plain(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].replace(char::is_control, " ")
}
