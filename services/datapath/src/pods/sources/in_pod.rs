//! Builds the nftables tables that check source addresses inside a pod. A pod needs these tables if
//! its packets bypass the node. The VPC does not check source addresses either, because Berth
//! creates its ENIs without `SourceDestCheck`. This module does no I/O.

use std::net::IpAddr;

use super::id;
use crate::kernel::nftables::{Chain, Family, Field, Hook, Rule, Step, Table, TableId};
use crate::kernel::octets;

const IPV4: u16 = 0x0800;
const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
/// The interface index of `lo`, which is the same in every network namespace.
const LOOPBACK: u32 = 1;
/// The bit of the packet mark that flags a forged packet. The `inet` table sets the bit, and the
/// `netdev` table then drops the packet. The bit is used only inside the pod.
const FORGED: u32 = 0x2000_0000;
/// The name of the chain that checks whether the pod may send a packet.
const OWN_SOURCES: &str = "own_sources";

/// Describes which source addresses one sandbox may use. The default value checks nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodSources {
    /// The names of the pod's interfaces whose packets bypass the node.
    pub interfaces: Vec<String>,
    /// The addresses of all of the sandbox's interfaces. A pod is allowed to use any of these
    /// source addresses on any of its interfaces.
    pub addresses: Vec<IpAddr>,
}

impl PodSources {
    /// Builds the `inet` table, which checks the source address of packets that are routed in the
    /// pod's network namespace.
    ///
    /// The table accepts forwarded packets, so that a VPN gateway or another router keeps working.
    /// To disguise its own packets as forwarded, a pod would have to create an interface, which
    /// needs `NET_ADMIN`. Packets forwarded from `lo` are still checked, because a packet socket is
    /// enough to inject a packet there.
    ///
    /// If `has_frame_table` is true, this table only marks forged packets, and the `netdev` table
    /// drops them. The sender then gets no error, just as when the node drops a forged packet. A
    /// drop in this table would make the program's `send` fail.
    pub fn packet_table(&self, has_frame_table: bool) -> Table {
        let mut table = Table::empty(id());
        if self.interfaces.is_empty() {
            return table;
        }
        let check = |name: &String| {
            let goto = Step::Goto(OWN_SOURCES.into());
            Rule::from([Field::OutputName.is_named(name), goto])
        };
        let checks = self.interfaces.iter().map(check).collect();
        let mut rules = Vec::new();
        for (is_ipv6, is_own) in own_sources(&self.addresses) {
            rules.push(Rule::from([Step::family(is_ipv6), is_own, Step::Accept]));
        }
        rules.push(Rule::from([
            !Field::InputIndex.is(&[0; 4]),
            !Field::InputIndex.is(&LOOPBACK.to_ne_bytes()),
            Step::Accept,
        ]));
        rules.push(if has_frame_table {
            Rule::from([Step::AddMark(FORGED)])
        } else {
            Rule::from([Step::Count, Step::Drop])
        });
        table.chains = vec![
            // Priority 200 makes this chain run after source NAT.
            Chain::filter("sources", Hook::Postrouting, 200, checks),
            Chain::regular(OWN_SOURCES, rules),
        ];
        table
    }

    /// Builds the `netdev` table, which checks frames from packet sockets. Any container can open
    /// such a socket with the default capability `NET_RAW`. The table needs Linux 5.16.
    pub fn frame_table(&self) -> Table {
        // A packet with a route has already been checked by the `inet` table.
        let is_genuine = !Field::Mark.has_any(FORGED);
        let mut rules = vec![Rule::from([Step::HasRoute, is_genuine, Step::Accept])];
        rules.extend(frame_rules(&self.addresses, false));
        let chain =
            |name: &String| Chain::filter(name, Hook::Egress(name.clone()), 0, rules.clone());
        Table {
            chains: self.interfaces.iter().map(chain).collect(),
            ..Table::empty(TableId::new(Family::Netdev, &id().name))
        }
    }
}

/// Builds `netdev` rules that accept only ARP and IP frames whose source is in `addresses`. If
/// `needs_route` is true, the rules also drop IP packets that the kernel has not routed.
pub fn frame_rules(addresses: &[IpAddr], needs_route: bool) -> Vec<Rule> {
    // Check both copies of the EtherType. A packet socket can tell the kernel one type, and write
    // another into the Ethernet header. If we checked only one, the rules could read the source
    // address at the wrong offset.
    let frame = |kind: u16| {
        let types = [Field::EtherType, Field::EtherTypeInHeader];
        Vec::from(types.map(|field| field.is(&kind.to_be_bytes())))
    };
    let mut rules = Vec::new();
    for &address in addresses.iter().filter(|address| address.is_ipv4()) {
        let mut steps = frame(ARP);
        steps.extend([Field::ArpSender.is(&octets(address)), Step::Accept]);
        rules.push(steps.into());
    }
    for (is_ipv6, is_own) in own_sources(addresses) {
        let mut steps = frame(if is_ipv6 { IPV6 } else { IPV4 });
        steps.push(is_own);
        steps.extend(needs_route.then_some(Step::HasRoute));
        steps.push(Step::Accept);
        rules.push(steps.into());
    }
    rules.push(Rule::from([Step::Count, Step::Drop]));
    rules
}

/// Returns one nftables match for each allowed source address of the pod. Each match comes with a
/// flag that is true for IPv6. The source `::` and link-local sources are included, because IPv6
/// neighbour discovery uses them.
fn own_sources(addresses: &[IpAddr]) -> Vec<(bool, Step)> {
    let source = |is_ipv6, prefix: &[u8]| (is_ipv6, Field::Source { is_ipv6 }.is(prefix));
    let mut own = vec![source(true, &[0; 16]), source(true, &[0xfe, 0x80])];
    for &address in addresses {
        own.push(source(address.is_ipv6(), &octets(address)));
    }
    own
}

#[cfg(test)]
mod tests {
    use super::PodSources;
    use crate::tests::{assert_golden, nft, parse};

    /// Promise: the source checks inside a pod are those of the golden file. Without the `netdev`
    /// table, as before Linux 5.16, the `inet` table drops forged packets itself.
    #[test]
    fn the_tables_are_golden() {
        let sources = PodSources {
            interfaces: vec!["eth0".into(), "net1".into()],
            addresses: vec![parse("10.1.0.5"), parse("fd00:1::5"), parse("10.2.0.5")],
        };
        let tables = [
            sources.frame_table(),
            sources.packet_table(true),
            sources.packet_table(false),
        ];
        let text = tables.map(|table| nft::table(&table)).concat();
        assert_golden("sources-in-pod", &text);
    }
}
