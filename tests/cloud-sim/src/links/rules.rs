//! What the VPC forwards, in the languages of `ip` and `nft`. Pure.

use crate::setup::{InboundRule, Source};
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The router's end of one ENI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    pub name: String,
    /// The machine at its other end.
    pub host: String,
    pub mac: String,
    /// The machine has configured it, as `eth0`.
    pub is_primary: bool,
    /// Only a member has one.
    pub trunk: Option<Trunk>,
    pub addresses: Vec<IpAddr>,
    pub gateways: Vec<IpAddr>,
    pub security_groups: Vec<String>,
    /// True if the ENI has `SourceDestCheck`.
    pub checks_sources: bool,
}

/// The ENI that carries a member's frames.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trunk {
    pub port: String,
    pub mac: String,
    /// The member's tag.
    pub vlan: u16,
}

/// A packet passes if a security group of the receiving ENI admits it. If the sending ENI checks
/// sources, the packet's source address must also belong to that ENI.
pub fn filter(ports: &[Port], rules: &[InboundRule], advanced: &BTreeSet<String>) -> String {
    let mut script = "flush ruleset\nadd table inet vpc\nadd chain inet vpc groups\nadd chain inet vpc sources { type filter hook forward priority 0; policy drop; }\n".to_owned();
    // One lookup for all ports, so that measurements favour none of them.
    for (ip, is_ipv6) in [("ip", false), ("ip6", true)] {
        let all = ports
            .iter()
            .flat_map(|port| port.addresses.iter().map(move |address| (port, address)));
        let own = all.filter(|(_, address)| address.is_ipv6() == is_ipv6);
        let own: Vec<String> = own
            .flat_map(|(port, address)| {
                let source = move |mac| format!("{} . {mac} . {address}", port.name);
                port.source_macs().map(source)
            })
            .collect();
        if own.is_empty() {
            continue;
        }
        script += &format!(
            "add rule inet vpc sources iifname . ether saddr . {ip} saddr {{ {} }} jump groups\n",
            own.join(", ")
        );
    }
    let unchecked = ports.iter().filter(|port| !port.checks_sources);
    let unchecked = Vec::from_iter(unchecked.flat_map(|port| {
        let source = move |mac| format!("{} . {mac}", port.name);
        port.source_macs().map(source)
    }));
    if !unchecked.is_empty() {
        script += &format!(
            "add rule inet vpc sources iifname . ether saddr {{ {} }} jump groups\n",
            unchecked.join(", ")
        );
    }
    script + &uplinks(ports) + &security_groups(ports, rules, advanced)
}

/// A group lets everything out. It lets in what its rules admit, the rest of an admitted connection, and, if it is basic, its own members.
fn security_groups(ports: &[Port], rules: &[InboundRule], advanced: &BTreeSet<String>) -> String {
    let groups: BTreeSet<&String> = ports
        .iter()
        .flat_map(|port| &port.security_groups)
        .filter(|group| !advanced.contains(*group))
        .collect();
    let implicit = groups.into_iter().map(|group| InboundRule {
        group: group.clone(),
        source: Source::Group(group.clone()),
        port: None,
    });
    // Without rules both directions are judged alike, so measurements need not pay for connection tracking.
    let replies = (!rules.is_empty()).then(|| "ct state established,related".to_owned());
    implicit
        .chain(rules.iter().cloned())
        .filter_map(|rule| admitted(ports, &rule))
        .chain(replies)
        .map(|packets| format!("add rule inet vpc groups {packets} accept\n"))
        .collect()
}

/// The packets that a rule admits; none if one of its groups is empty.
fn admitted(ports: &[Port], rule: &InboundRule) -> Option<String> {
    let members = |group: &String| {
        let names: Vec<&str> = ports
            .iter()
            .filter(|port| port.security_groups.contains(group))
            .map(|port| port.name.as_str())
            .collect();
        (!names.is_empty()).then(|| format!("{{ {} }}", names.join(", ")))
    };
    let source = match &rule.source {
        Source::Group(group) => format!("iifname {}", members(group)?),
        Source::Cidr(IpNet::V4(cidr)) => format!("ip saddr {cidr}"),
        Source::Cidr(IpNet::V6(cidr)) => format!("ip6 saddr {cidr}"),
    };
    let port = rule.port.map_or(String::new(), |port| {
        format!(" meta l4proto {{ tcp, udp }} th dport {port}")
    });
    Some(format!("{source} oifname {}{port}", members(&rule.group)?))
}

/// The sources of an uplink are those that the router routes to it. Such a router is the outside host too, so the check comes
/// before routing.
fn uplinks(ports: &[Port]) -> String {
    let uplinks = ports.iter().filter(|port| port.is_uplink());
    let names: Vec<&str> = uplinks.map(|port| port.name.as_str()).collect();
    if names.is_empty() {
        return String::new();
    }
    format!(
        "add chain inet vpc routes {{ type filter hook prerouting priority 0; }}\n\
         add rule inet vpc routes icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept\n\
         add rule inet vpc routes iifname != lo fib saddr . iif oif missing drop\n\
         add rule inet vpc sources iifname {{ {} }} jump groups\n",
        names.join(", ")
    )
}

impl Port {
    /// Whether somebody else made the link, with addresses that the cloud does not know.
    pub fn is_uplink(&self) -> bool {
        self.addresses.is_empty()
    }

    /// A member sends from its trunk's MAC, as with Terway on the real VPC. Pods that an older Berth started use the member's own.
    fn source_macs(&self) -> impl Iterator<Item = &String> {
        let trunk = self.trunk.iter().map(|trunk| &trunk.mac);
        trunk.chain([&self.mac])
    }

    /// Makes it, with its other end in this namespace under this name.
    pub fn plug(&self, namespace: &str, inner: &str) -> String {
        let name = &self.name;
        let mut script = match &self.trunk {
            Some(Trunk { port, vlan, .. }) => {
                format!("link add link {port} name {name} type vlan id {vlan}\n")
            }
            None => format!(
                "link add {name} type veth peer name {inner} address {} netns {namespace}\n",
                self.mac
            ),
        };
        script += &format!("link set {name} up\n");
        script.extend(self.gateways.iter().map(|gateway| address(*gateway, name)));
        script
    }

    /// A VPC knows which ENI has an address; it never asks. A member's frames go to its trunk's MAC, which every VLAN link on
    /// the trunk receives, whatever its own MAC.
    pub fn routes(&self, before: &[IpAddr]) -> String {
        let name = &self.name;
        let mac = self.trunk.as_ref().map_or(&self.mac, |trunk| &trunk.mac);
        let gone = before
            .iter()
            .filter(|address| !self.addresses.contains(address))
            .map(|address| format!("route del {address} dev {name}\n"));
        let new = self
            .addresses
            .iter()
            .filter(|address| !before.contains(address));
        gone.chain(new.map(|address| {
            format!("route append {address} dev {name}\nneigh replace {address} lladdr {mac} dev {name}\n")
        }))
        .collect()
    }

    /// What the machine's own DHCP client would do.
    pub fn configure(&self) -> String {
        let mut script = "link set lo up\nlink set eth0 up\n".to_owned();
        script.extend(self.addresses.iter().map(|own| address(*own, "eth0")));
        script.extend(self.gateways.iter().map(|gateway| {
            format!("route add {gateway} dev eth0\nroute add default via {gateway} dev eth0\n")
        }));
        script
    }
}

fn address(address: IpAddr, link: &str) -> String {
    format!(
        "addr add {address} dev {link} {}\n",
        if address.is_ipv6() {
            "nodad noprefixroute"
        } else {
            ""
        }
    )
}

#[cfg(test)]
mod tests {
    use super::{Port, Trunk, filter};
    use std::collections::BTreeSet;

    const TRUNK_MAC: &str = "00:16:3e:00:00:01";
    const MEMBER_MAC: &str = "00:16:3e:00:00:02";

    /// Promise: a member may send from its trunk's MAC or its own, and receives at the trunk's. No other ENI may use that MAC.
    #[test]
    fn a_member_uses_its_trunks_mac() {
        let plain = Port {
            name: "eni2".into(),
            host: "i-1".into(),
            mac: MEMBER_MAC.into(),
            is_primary: false,
            trunk: None,
            addresses: vec![[10, 1, 0, 7].into()],
            gateways: Vec::new(),
            security_groups: Vec::new(),
            checks_sources: true,
        };
        let member = Port {
            trunk: Some(Trunk {
                port: "eni1".into(),
                mac: TRUNK_MAC.into(),
                vlan: 5,
            }),
            ..plain.clone()
        };
        assert!(
            member
                .routes(&[])
                .contains(&format!("lladdr {TRUNK_MAC} dev eni2"))
        );
        let sources = filter(&[member], &[], &BTreeSet::new());
        for mac in [TRUNK_MAC, MEMBER_MAC] {
            assert!(
                sources.contains(&format!("eni2 . {mac} . 10.1.0.7")),
                "{sources}"
            );
        }
        assert!(plain.routes(&[]).contains(MEMBER_MAC));
        assert!(!filter(&[plain], &[], &BTreeSet::new()).contains(TRUNK_MAC));
    }
}
