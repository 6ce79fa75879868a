//! Builds the nftables rules inside a pod whose packets bypass the node's network stack. The rules
//! keep the pod from spoofing its source address, and from bypassing its NetworkPolicy filter.

use std::net::IpAddr;

use super::id;
use crate::kernel::nftables::{Chain, Family, Field, Hook, Rule, Step, Table, TableId};
use crate::kernel::octets;

const IPV4: u16 = 0x0800;
const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;

/// A pod's interface whose packets do not pass through the node's network stack.
pub struct Interface {
    pub name: String,
    pub addresses: Vec<IpAddr>,
    pub has_egress_rules: bool,
}

pub fn id_in_pod() -> TableId {
    TableId::new(Family::Netdev, &id().name)
}

/// Builds the `netdev` table that checks the frames leaving these interfaces. A `netdev` table also
/// sees frames from packet sockets, which any container can open with the default `NET_RAW`
/// capability.
pub fn in_pod(interfaces: &[Interface]) -> Table {
    let chain = |interface: &Interface| {
        let hook = Hook::Egress(interface.name.clone());
        Chain::filter(&interface.name, hook, 0, frame_rules(interface))
    };
    Table {
        id: id_in_pod(),
        sets: Vec::new(),
        chains: interfaces.iter().map(chain).collect(),
    }
}

fn frame_rules(interface: &Interface) -> Vec<Rule> {
    let frame = |kind: u16| Field::EtherType.is(&kind.to_be_bytes());
    let ipv4 = Field::Source { is_ipv6: false };
    let ipv6 = Field::Source { is_ipv6: true };
    // Always allow the source `::` and link-local sources, because IPv6 neighbour discovery uses
    // them.
    let mut own = vec![(IPV6, ipv6.is(&[0; 16])), (IPV6, ipv6.is(&[0xfe, 0x80]))];
    let mut rules = Vec::new();
    for &address in &interface.addresses {
        let bytes = octets(address);
        if address.is_ipv6() {
            own.push((IPV6, ipv6.is(&bytes)));
        } else {
            own.push((IPV4, ipv4.is(&bytes)));
            rules.push(Rule::from([
                frame(ARP),
                Field::ArpSender.is(&bytes),
                Step::Accept,
            ]));
        }
    }
    // If the pod has egress rules, accept only packets that the kernel has routed. A packet without
    // a route, such as one from a packet socket, has never been checked against those rules.
    let is_routed = Some(Step::HasRoute).filter(|_| interface.has_egress_rules);
    for (kind, is_own) in own {
        let steps = [frame(kind), is_own].into_iter().chain(is_routed.clone());
        rules.push(Vec::from_iter(steps.chain([Step::Accept])).into());
    }
    rules.push(Rule::from([Step::Count, Step::Drop]));
    rules
}
