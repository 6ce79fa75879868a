//! The proof, with rules as iptables prints them. `tests/cni` has the kernel's own encodings.

use proptest::prelude::*;

use super::*;
use crate::host::rules::legacy::Listing;
use crate::host::rules::values::Values;
use crate::host::rules::{Lookups, expressions};
use crate::kernel::nftables::{IpSet, ListedElement, Nftables, TableId};
use crate::tests::parse;

const ALL_TCP: &str = "TCP packets of 10.88.0.0/16";
const ALL_UDP: &str = "UDP packets of 10.88.0.0/16";
const ALL_PINGS: &str = "pings of 10.88.0.0/16";

/// An ipset's name is its one network.
pub struct Sets;

impl Lookups for Sets {
    fn set(&mut self, table: &TableId, name: &str) -> Option<Vec<ListedElement>> {
        Nftables::open().ok()?.elements(table, name).ok()
    }

    fn ip_set_name(&mut self, _: u16) -> Option<String> {
        None
    }

    fn ip_set(&mut self, name: &str) -> Option<IpSet> {
        Some(IpSet {
            networks: vec![name.parse().ok()?],
            is_exact: true,
        })
    }

    fn link_name(&mut self, _: u32) -> Option<String> {
        None
    }
}

/// For the netlink samples: how many steps the fake kernel's rule has.
pub fn step_count() -> Option<usize> {
    let table = TableId::new(Family::Ip, "filter");
    let rule = Nftables::open().ok()?.rules(&table, None).ok()?.pop()?;
    Some(
        expressions::translate(&rule, &table, false, &mut Sets)
            .pop()?
            .len(),
    )
}

/// Semicolons separate the lines.
fn unproven(rules: &str) -> io::Result<Vec<String>> {
    let text = format!("-P FORWARD ACCEPT; -P INPUT ACCEPT; -P OUTPUT ACCEPT; {rules}");
    let listing = Listing::new(
        &TableId::new(Family::Ip, "filter"),
        &text.replace("; ", "\n"),
    );
    let subnet = parse("10.88.0.0/16");
    let group = Group {
        subnet,
        peers: [subnet].into(),
        veths: "berth+".into(),
        links: ["vxlan.berth".into()].into(),
    };
    let tunnel = Tunnel {
        device: 3,
        local: parse("192.0.2.1"),
        port: 4789,
        uplink: "eth0".into(),
    };
    let mut chains = |_: &Table, name: &str| {
        assert_ne!(name, "UNREACHED");
        Ok(listing.rules(name, &mut Sets).into())
    };
    let mut found = Unproven::default();
    for base in &listing.bases {
        found.check_pods(&group, base, &mut chains)?;
        found.check_tunnel(&tunnel, &[parse("192.0.2.2")], base, &mut chains)?;
    }
    let flows = found.flows.keys().map(ToString::to_string);
    Ok(flows
        .chain(found.veths.into_keys())
        .chain(found.tunnel.map(|_| "tunnel".into()))
        .collect())
}

#[track_caller]
fn costs(rules: &str, expected: &[&str]) {
    assert_eq!(unproven(rules).unwrap(), expected, "{rules}");
}

/// Promise: what holds by the first packet, concerns other packets, or only counts, costs nothing.
#[test]
fn harmless_rules_are_proven() {
    for rules in [
        "-A FORWARD -m conntrack --ctstate NEW -j REJECT --reject-with icmp-port-unreachable",
        "-A FORWARD -p tcp -m tcp --tcp-flags FIN,SYN,RST,ACK SYN -m limit --limit 1/sec -j DROP",
        "-A FORWARD -s 10.88.0.0/16 -m nfacct --nfacct-name pods",
        "-A FORWARD -i docker0 -j UNREACHED; -A UNREACHED -j DROP",
        "-A FORWARD -m set --match-set 10.96.0.0/12 dst -j DROP",
        "-P FORWARD DROP; -A FORWARD -s 10.88.0.0/17 -j ACCEPT; -A FORWARD -s 10.88.128.0/17 -j ACCEPT",
        "-A FORWARD -g X; -A FORWARD -j DROP; -N X",
        "-P INPUT DROP; -A INPUT -s 192.0.2.0/24 -i eth0 -p udp -m udp --dport 4789 -j ACCEPT",
    ] {
        costs(rules, &[]);
    }
}

/// Promise: a rule costs only the protocol, the port, the address or the link that it names.
#[test]
fn exceptions_are_narrow() {
    costs(
        "-A FORWARD -p tcp -m tcp --dport 25 -j DROP",
        &["TCP packets of 10.88.0.0/16 on port 25"],
    );
    costs(
        "-A FORWARD -d 10.88.0.7/32 -p udp -j LOG",
        &["UDP packets of 10.88.0.7/32"],
    );
    costs(
        "-A FORWARD -p icmp -m icmp --icmp-type 0 -j DROP",
        &[ALL_PINGS],
    );
    costs("-A FORWARD -o berth7 -j DROP", &["berth7"]);
    costs(
        "-P INPUT DROP; -A INPUT -m state --state ESTABLISHED -j ACCEPT",
        &["tunnel"],
    );
    costs("-A OUTPUT -p udp -j DSCP --set-dscp 0x2e", &["tunnel"]);
}

/// Promise: no effect is missed behind an unknown condition, a partial accept, a return or a misleading comment.
#[test]
fn doubt_is_no_proof() {
    for rules in [
        "-A FORWARD -j NEWFANGLED",
        "-A FORWARD -m newfangled ! --odd -j DROP",
        "-A FORWARD -j MARK --set-xmark 0x1/0x1",
        "-P FORWARD DROP; -A FORWARD -m limit --limit 1/sec -j ACCEPT",
        "-P FORWARD DROP; -A FORWARD -s 10.88.0.0/17 -d 10.88.0.0/17 -j ACCEPT",
        "-P FORWARD DROP; -A FORWARD -g X; -A FORWARD -j ACCEPT; -N X",
        "-A FORWARD -j X; -A FORWARD -j DROP; -A X -m length --length 9 -j RETURN; -A X -j ACCEPT",
        r#"-A FORWARD -m comment --comment "a \" -j ACCEPT " -j DROP"#,
    ] {
        costs(rules, &[ALL_TCP, ALL_UDP, ALL_PINGS]);
    }
    assert!(unproven("-A FORWARD -j X; -A X -j X").is_err());
}

/// Promise: a rule for a flow's beginning counts if it needs more than the first packet or a sample.
#[test]
fn first_packets_are_not_always_enough() {
    costs(
        "-A FORWARD -p tcp -m tcp --tcp-flags SYN,RST SYN -j TCPMSS --set-mss 900",
        &[ALL_TCP],
    );
    costs(
        "-A FORWARD -p tcp -m state --state NEW -m connlimit --connlimit-above 2 -j DROP",
        &[ALL_TCP],
    );
    costs(
        "-A FORWARD -m state --state NEW -j X; -A X -m limit --limit 1/sec -j RETURN; -A X -j DROP",
        &[ALL_UDP, ALL_PINGS],
    );
}

/// Promise: a proof outlasts a few failed reads, but no more.
#[test]
fn a_busy_lock_is_waited_out() {
    let mut last = LastProof::default();
    let bypass = Bypass::default();
    let busy = || Err(io::Error::other("busy"));
    assert!(last.update(&bypass, busy()).is_err());
    last.update(&bypass, Ok(Unproven::default())).unwrap();
    let holds = [(); 4].map(|()| last.update(&bypass, busy()).is_ok());
    assert_eq!(holds, [true, true, true, false]);
}

proptest! {
    /// Promise: the operations on ranges agree with those on single numbers.
    #[test]
    fn ranges_are_sets(ends: [[[u8; 2]; 3]; 2], number: u8) {
        let [one, other] = ends.map(|all| Values::from_iter(all.map(|[first, last]| first.into()..=last.into())));
        let [in_one, in_other] = ends.map(|all| all.iter().any(|[first, last]| (*first..=*last).contains(&number)));
        assert_eq!(one.intersection(&other).contains(number.into()), in_one && in_other);
        assert_eq!(one.union(&other).contains(number.into()), in_one || in_other);
        assert_eq!(one.complement().contains(number.into()), !in_one);
        assert_eq!(Values::of_networks(one.networks(false)), one);
        assert_eq!(Values::of_networks(one.complement().networks(true)), one.complement());
    }
}
