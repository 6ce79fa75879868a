//! The proof, with rules as iptables prints them. `tests/cni` sends packets through the table.

use super::*;
use crate::features::fast_path::foreign_rules::tests::Sets;
use crate::host::rules::evaluate::Chains;
use crate::host::rules::legacy::Listing;
use crate::kernel::conntrack::untranslated::FirstPacket;
use crate::kernel::nftables::TableId;
use crate::tests::parse;

const KUBE_PROXY: &str = "-A PREROUTING -j SERVICES; -A OUTPUT -j SERVICES; -N SERVICES; \
    -A SERVICES -d 10.96.0.1/32 -p tcp -m tcp --dport 443 -j DNAT --to-destination 192.0.2.1:6443; \
    -A SERVICES -p tcp -m addrtype --dst-type LOCAL -m tcp --dport 30080 -j DNAT --to-destination 10.88.0.9:80";

/// Calls `check` with the traffic of a node with an overlay, and with `rules` beside kube-proxy's.
/// Semicolons separate the lines of `rules`.
fn with_rules<T>(
    rules: &str,
    check: impl FnOnce(&Classes, bool, &[BaseChain], &mut Chains) -> io::Result<T>,
) -> T {
    let text = format!("-P PREROUTING ACCEPT; -P OUTPUT ACCEPT; {rules}; {KUBE_PROXY}");
    let listing = Listing::new(&TableId::new(Family::Ip, "nat"), &text.replace("; ", "\n"));
    let mut scope = Scope {
        tunnel_port: Some(4789),
        ..Scope::default()
    };
    scope.pods.exclusive.insert(parse("10.88.0.0/16"));
    let mut chains = |_: &Table, name: &str| Ok(listing.rules(name, &mut Sets).into());
    check(
        &Classes::from_scope(&scope),
        false,
        &listing.bases,
        &mut chains,
    )
    .unwrap()
}

/// Describes the exceptions that `rules` cause.
fn exceptions(rules: &str) -> String {
    let proof = with_rules(rules, Proof::new);
    let mut words = Vec::new();
    for (class, found) in [("pods", proof.pods), ("tunnel", proof.tunnel)] {
        let mut own = BTreeSet::from_iter(found.destinations.iter().map(ToString::to_string));
        own.extend(found.ports.iter().map(ToString::to_string));
        own.extend(found.obstacle.map(|_| "all".to_owned()));
        words.extend(own.iter().map(|word| format!("{class} {word}")));
    }
    words.join(", ")
}

/// Promise: a connection skips the chains only if no rule there may concern it, and a rule costs only what it names. kube-proxy's
/// own rules cost nothing (the control).
#[test]
fn a_rule_that_may_concern_a_connection_is_an_exception() {
    for (rules, expected) in [
        ("-N UNUSED", ""),
        (
            "-A SERVICES -d 10.88.3.3/32 -p tcp -m tcp --dport 80 -j DNAT --to-destination 10.88.0.9:80",
            "pods 10.88.3.3/32",
        ),
        (
            "-A PREROUTING -p udp -m udp --dport 53 -j REDIRECT --to-ports 15053",
            "pods 53",
        ),
        ("-A OUTPUT -p tcp -j REDIRECT --to-ports 15001", "pods all"),
        (
            "-A PREROUTING -p tcp -m mark --mark 0x539 -j REDIRECT --to-ports 15006",
            "pods all",
        ),
        (
            "-A OUTPUT -d 10.88.1.0/24 -p icmp -j LOG",
            "pods 10.88.1.0/24",
        ),
        (
            "-A OUTPUT -d 192.0.2.2/32 -j DNAT --to-destination 198.51.100.2",
            "tunnel 192.0.2.2/32",
        ),
    ] {
        assert_eq!(exceptions(rules), expected, "{rules}");
    }
}

/// Promise: a new rule restarts only the UDP flows that it may match and that could skip it. A rule
/// that the earlier proof already knew restarts nothing (the control).
#[test]
fn only_flows_that_missed_a_rule_are_restarted() {
    const KNOWN: &str = "-A PREROUTING -d 10.88.0.1/32 -j DNAT --to-destination 10.88.0.9";
    let earlier = with_rules(KNOWN, Proof::new);
    let flows = [
        "10.88.0.1:53",
        "10.88.0.2:53",
        "10.88.0.2:80",
        "192.0.2.2:4789",
    ];
    for (rule, expected) in [
        ("-N UNUSED", &[][..]),
        ("-A OUTPUT -p tcp -j REDIRECT --to-ports 15001", &[]),
        ("-A PREROUTING -s 10.88.9.0/24 -j REDIRECT", &[]),
        (
            "-A PREROUTING -p udp -m udp --dport 53 -j REDIRECT",
            &flows[1..2],
        ),
        ("-A PREROUTING -d 10.88.0.0/24 -j REDIRECT", &flows[1..3]),
        (
            "-A OUTPUT -d 192.0.2.2/32 -j DNAT --to-destination 198.51.100.2",
            &flows[3..],
        ),
    ] {
        let missed = with_rules(
            &format!("{KNOWN}; {rule}"),
            |classes, is_ipv6, bases, chains| earlier.find_missed(classes, is_ipv6, bases, chains),
        );
        let restarted = flows.into_iter().filter(|flow| {
            let server: std::net::SocketAddr = parse(flow);
            let first = FirstPacket {
                source: parse("10.88.1.1"),
                destination: server.ip(),
                protocol: crate::Transport::Udp as u8,
                port: server.port(),
            };
            missed.iter().any(|class| missed::contains(class, &first))
        });
        assert_eq!(Vec::from_iter(restarted), expected, "{rule}");
    }
}

/// Promise: a node with ENIs serves its whole VPC, but only if it can leave the Services out.
#[test]
fn a_vpc_counts_only_beside_known_services() {
    let block = |services: &[&str]| {
        let mut scope = Scope {
            service_cidrs: services.iter().map(|text| parse(text)).collect(),
            ..Scope::default()
        };
        scope.add_vpc_of(parse("172.20.8.0/22"));
        scope.pods.subnets().next().unwrap().to_string()
    };
    assert_eq!(block(&["172.21.0.0/20"]), "172.16.0.0/12");
    assert_eq!(block(&["fd00:96::/108"]), "172.20.8.0/22");
}
