//! The rules inside a pod whose packets bypass the node. They keep it from sending with another's address, and past its filter.

use std::net::IpAddr;

use super::id;
use crate::kernel::nftables::{Chain, Family, Field, Hook, Rule, Step, Table, TableId};
use crate::kernel::octets;

const IPV4: u16 = 0x0800;
const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;

/// A pod's interface whose packets bypass the node.
pub struct Interface {
    pub name: String,
    pub addresses: Vec<IpAddr>,
    pub has_egress_rules: bool,
}

pub fn id_in_pod() -> TableId {
    TableId::new(Family::Netdev, &id().name)
}

/// It sees the frames of packet sockets too, which every container with the default NET_RAW can open.
pub fn in_pod(interfaces: &[Interface]) -> Table {
    let chain = |one: &Interface| {
        let hook = Hook::Egress(one.name.clone());
        Chain::filter(&one.name, hook, 0, frame_rules(one))
    };
    Table {
        id: id_in_pod(),
        sets: Vec::new(),
        chains: interfaces.iter().map(chain).collect(),
    }
}

fn frame_rules(interface: &Interface) -> Vec<Rule> {
    let frame = |kind: u16| Field::EtherType.is(&kind.to_be_bytes());
    let (ipv4, ipv6) = (
        Field::Source { is_ipv6: false },
        Field::Source { is_ipv6: true },
    );
    // Neighbour discovery also sends from :: and from link-local addresses.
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
    // Only a packet that the kernel has routed has passed the egress rules.
    let is_routed = Some(Step::HasRoute).filter(|_| interface.has_egress_rules);
    for (kind, is_own) in own {
        let steps = [frame(kind), is_own].into_iter().chain(is_routed.clone());
        rules.push(Vec::from_iter(steps.chain([Step::Accept])).into());
    }
    rules.push(Rule::from([Step::Count, Step::Drop]));
    rules
}
