//! The daemons' configurations. Route selection, timers and graceful restart keep their defaults, as at most users' sites.

use std::net::IpAddr;

use super::{Peering, ROUTER_ASN};
use crate::paths::office::{ROUTER, node_number, on_lan};

fn bird_head(number: u8) -> String {
    let id = on_lan(number)[0];
    format!(
        "log stderr all; debug protocols {{ states, events }}; router id {id}; protocol device {{}}\n"
    )
}

pub fn bird(peering: Peering, nodes: &[IpAddr]) -> String {
    let password = peering.password.map(|word| format!("password \"{word}\";"));
    let (password, asn) = (password.unwrap_or_default(), peering.nodes_asn);
    let mut text = bird_head(ROUTER);
    text +=
        "protocol kernel { ipv4 { export all; }; }\nprotocol kernel { ipv6 { export all; }; }\n";
    for (at, node) in nodes.iter().enumerate() {
        text += &format!(
            "protocol bgp node{at} {{ local as {ROUTER_ASN}; neighbor {node} as {asn}; direct; passive; {password} \
             ipv4 {{ import all; export all; }}; ipv6 {{ import all; export all; }}; }}\n"
        );
    }
    text
}

pub fn frr(peering: Peering, nodes: &[IpAddr]) -> String {
    let (id, asn) = (on_lan(ROUTER)[0], peering.nodes_asn);
    let mut text = format!(
        "router bgp {ROUTER_ASN}\n bgp router-id {id}\n bgp log-neighbor-changes\n no bgp ebgp-requires-policy\n"
    );
    for node in nodes {
        text += &format!(" neighbor {node} remote-as {asn}\n neighbor {node} passive\n");
        if let Some(password) = peering.password {
            text += &format!(" neighbor {node} password {password}\n");
        }
        text += &format!(
            " address-family ipv6 unicast\n  neighbor {node} activate\n exit-address-family\n"
        );
    }
    text
}

/// For BIRD on a node: the manual's example, with the office's addresses.
pub fn exporter(at: usize, manual: &str) -> String {
    let (asn, router) = (Peering::EXTERNAL.nodes_asn, on_lan(ROUTER)[0]);
    let mut blocks = manual
        .split("```")
        .filter_map(|block| block.strip_prefix("text"));
    let example = blocks
        .find(|block| block.contains("krt_metric"))
        .expect("the manual has it");
    let neighbor = format!("{router} as {ROUTER_ASN}; connect delay time 1");
    bird_head(node_number(at))
        + &example
            .replace("64512", &asn.to_string())
            .replace("198.51.100.1 as 64513", &neighbor)
}
