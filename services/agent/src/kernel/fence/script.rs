//! The fence of one interface, in nft's own language. Pure.
//!
//! Each family has a table of its own inside the pod's network namespace, named after the interface. Its one chain drops what has one of
//! the fenced addresses as its source, unless that address stands in the set that the rule names. There are two such sets, whose
//! elements the kernel takes away after a time. One is *armed* before a renewal is sent; only once the renewal is confirmed the rules
//! name it. So the time runs from before the sending, in the kernel, whatever becomes of the agent in between.

use std::fmt::Write;
use std::net::IpAddr;

/// One of the two sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The first.
    A,
    /// The second.
    B,
}

/// What is fenced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// `CNI_IFNAME`
    pub interface: String,
    /// At most one of each family.
    pub addresses: Vec<IpAddr>,
}

struct Family {
    name: &'static str,
    hook: &'static str,
    /// How a packet names its sender: in IPv4, in IPv6 (neighbour discovery is in it).
    senders: &'static [(&'static str, bool)],
}

/// What the kernel itself sends for IP and for ARP.
const ALWAYS: [Family; 2] = [
    Family {
        name: "inet",
        hook: "hook output",
        senders: &[("ip saddr", false), ("ip6 saddr", true)],
    },
    Family {
        name: "arp",
        hook: "hook output",
        senders: &[("arp saddr ip", false)],
    },
];
/// All frames that leave by the interface, also those that a program has made itself.
const BY_INTERFACE: Family = Family {
    name: "netdev",
    hook: "hook egress",
    senders: &[
        ("ip saddr", false),
        ("arp saddr ip", false),
        ("ip6 saddr", true),
    ],
};

// === impl Side ===

impl Side {
    /// The other one.
    pub fn other(self) -> Self {
        match self {
            Self::A => Self::B,
            Self::B => Self::A,
        }
    }

    fn set(self, is_ipv6: bool) -> &'static str {
        match (self, is_ipv6) {
            (Self::A, false) => "armed-a4",
            (Self::A, true) => "armed-a6",
            (Self::B, false) => "armed-b4",
            (Self::B, true) => "armed-b6",
        }
    }
}

// === impl Script ===

impl Script {
    /// "berth-eth0"
    pub fn table(&self) -> String {
        format!("berth-{}", self.interface)
    }

    /// Whether nft's language can name the table: an interface may be called almost anything.
    pub fn is_sayable(&self) -> bool {
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        self.interface.chars().all(plain)
    }

    /// All of it anew, and closed: nothing is sent from these addresses. `interface_is_there`: some plugins ask for addresses before
    /// they make it.
    pub fn install(&self, interface_is_there: bool) -> String {
        let mut script = String::new();
        for family in &ALWAYS {
            self.add_table(&mut script, family, "");
        }
        if interface_is_there {
            script += &self.add_interface();
        }
        script + &self.open(Side::A, interface_is_there)
    }

    /// The part that needs the interface, without rules: they come when a side is opened.
    pub fn add_interface(&self) -> String {
        let mut script = String::new();
        let device = format!(" device \"{}\"", self.interface);
        self.add_table(&mut script, &BY_INTERFACE, &device);
        script
    }

    /// Lets the time run for this side. The rules must name the other one.
    pub fn arm(&self, side: Side, timeout_ms: u64, interface_is_there: bool) -> String {
        let mut script = String::new();
        let table = self.table();
        for family in families(interface_is_there) {
            for address in self.addresses.iter().filter(|one| family.has(one)) {
                let set = side.set(address.is_ipv6());
                let name = family.name;
                line(&mut script, format_args!("flush set {name} {table} {set}"));
                line(
                    &mut script,
                    format_args!(
                        "add element {name} {table} {set} {{ {address} timeout {timeout_ms}ms }}"
                    ),
                );
            }
        }
        script
    }

    /// The rules name this side from now on.
    pub fn open(&self, side: Side, interface_is_there: bool) -> String {
        let mut script = String::new();
        let table = self.table();
        for family in families(interface_is_there) {
            let name = family.name;
            line(&mut script, format_args!("flush chain {name} {table} send"));
            for (sender, is_ipv6) in family.senders {
                let same = |one: &&IpAddr| one.is_ipv6() == *is_ipv6;
                for address in self.addresses.iter().filter(same) {
                    let set = side.set(*is_ipv6);
                    line(
                        &mut script,
                        format_args!(
                            "add rule {name} {table} send {sender} {address} {sender} != @{set} drop"
                        ),
                    );
                }
            }
        }
        script
    }

    /// Nothing is sent any more, whichever side the rules name.
    pub fn close(&self, interface_is_there: bool) -> String {
        let mut script = String::new();
        let table = self.table();
        for family in families(interface_is_there) {
            for side in [Side::A, Side::B] {
                for address in self.addresses.iter().filter(|one| family.has(one)) {
                    let (name, set) = (family.name, side.set(address.is_ipv6()));
                    line(&mut script, format_args!("flush set {name} {table} {set}"));
                }
            }
        }
        script
    }

    /// Takes away what nft's listing of all tables has of it; empty if there is nothing.
    pub fn lift(&self, tables: &str) -> String {
        let mut script = String::new();
        let table = self.table();
        for Family { name, .. } in families(true) {
            let own = format!("table {name} {table}");
            if tables.lines().any(|line| line == own) {
                line(&mut script, format_args!("delete {own}"));
            }
        }
        script
    }

    /// Which side the rules name, in nft's listing of the inet table; none if it is not ours any more.
    pub fn open_side(&self, listing: &str) -> Option<Side> {
        let named = |side: &Side| {
            let sets = [side.set(false), side.set(true)];
            sets.iter().any(|set| listing.contains(&format!("@{set}")))
        };
        [Side::A, Side::B].into_iter().find(named)
    }

    fn add_table(&self, script: &mut String, family: &Family, device: &str) {
        let Family { name, hook, .. } = family;
        let table = self.table();
        // Added first, so that there is always one to delete: nft has no "delete if it is there" before 1.0.9.
        line(script, format_args!("add table {name} {table}"));
        line(script, format_args!("delete table {name} {table}"));
        line(script, format_args!("add table {name} {table}"));
        for side in [Side::A, Side::B] {
            for (is_ipv6, kind) in [(false, "ipv4_addr"), (true, "ipv6_addr")] {
                let set = side.set(is_ipv6);
                line(
                    script,
                    format_args!("add set {name} {table} {set} {{ type {kind}; flags timeout; }}"),
                );
            }
        }
        line(
            script,
            format_args!(
                "add chain {name} {table} send {{ type filter {hook}{device} priority 0; }}"
            ),
        );
    }
}

// === impl Family ===

impl Family {
    fn has(&self, address: &IpAddr) -> bool {
        let mut kinds = self.senders.iter().map(|(_, is_ipv6)| *is_ipv6);
        kinds.any(|is_ipv6| is_ipv6 == address.is_ipv6())
    }
}

fn families(interface_is_there: bool) -> impl Iterator<Item = &'static Family> {
    let by_interface = interface_is_there.then_some(&BY_INTERFACE);
    ALWAYS.iter().chain(by_interface)
}

fn line(script: &mut String, text: std::fmt::Arguments<'_>) {
    // Writing to a String cannot fail.
    writeln!(script, "{text}").unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use super::{Script, Side};

    fn script() -> Script {
        Script {
            interface: "eth0".into(),
            addresses: vec![
                "198.51.100.7".parse().expect("an address"),
                "fd00::7".parse().expect("an address"),
            ],
        }
    }

    /// Promise: every rule drops, and only what one of the pod's own fenced addresses sends.
    #[test]
    fn rules_concern_the_fenced_addresses_alone() {
        let script = script().open(Side::B, true);
        let rules: Vec<&str> = script
            .lines()
            .filter(|line| line.starts_with("add rule"))
            .collect();
        assert_eq!(rules.len(), 6);
        for rule in rules {
            assert!(
                rule.ends_with(" drop") && rule.contains("!= @armed-b"),
                "{rule}"
            );
            assert!(
                rule.contains(" 198.51.100.7 ") || rule.contains(" fd00::7 "),
                "{rule}"
            );
        }
    }

    /// Promise: arming one side never touches the rules, nor the side that they name.
    #[test]
    fn arming_opens_nothing() {
        let script = script().arm(Side::B, 45_000, true);
        assert!(!script.contains("rule") && !script.contains("armed-a"));
        assert_eq!(script.matches("timeout 45000ms").count(), 5);
    }

    /// Promise: what is lifted is ours, and there.
    #[test]
    fn only_what_is_there_is_lifted() {
        let tables = "table ip nat\ntable inet berth-eth0\ntable arp berth-eth01\n";
        assert_eq!(script().lift(tables), "delete table inet berth-eth0\n");
        assert_eq!(script().lift("table ip nat\n"), "");
    }

    /// Promise: after a restart the agent finds out which side is open.
    #[test]
    fn the_open_side_is_read_back() {
        let script = script();
        for side in [Side::A, Side::B] {
            let listing = script.open(side, false);
            assert_eq!(script.open_side(&listing), Some(side));
        }
        assert_eq!(
            script.open_side("table inet berth-eth0 { set armed-a4 }"),
            None
        );
    }
}
