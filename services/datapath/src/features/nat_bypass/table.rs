//! Builds the nftables table `inet berth-nat-shortcut`, which lets connections skip other programs'
//! NAT chains. This module does no I/O.

use super::proof::{Exceptions, Proof};
use super::{PRIORITY, Scope, lease};
use crate::Transport;
use crate::kernel::nftables::{Chain, Family, Field, Hook, Rule, Set, Step, Table, TableId};
use crate::pods::netfilter::LOCAL;

/// The names of the chains for connections to pods, for IPv4 and for IPv6.
pub(super) const TO_PODS: [&str; 2] = ["to_pods4", "to_pods6"];
/// The names of the chains for the tunnel's packets, for IPv4 and for IPv6.
pub(super) const TUNNEL: [&str; 2] = ["tunnel4", "tunnel6"];

pub(super) fn id() -> TableId {
    TableId::new(Family::Inet, "berth-nat-shortcut")
}

/// Builds the bypass table. It is empty if no connection may skip the other NAT chains.
pub(super) fn build(scope: &Scope, proofs: &[Option<Proof>; 2]) -> Table {
    let mut table = Table::empty(id());
    let mut rules = Vec::new();
    for (proof, is_ipv6) in proofs.iter().zip([false, true]) {
        let Some(proof) = proof else {
            continue;
        };
        let destination = Field::Destination { is_ipv6 };
        let version = if is_ipv6 { 6 } else { 4 };
        // Exclude local destinations. A LAN or VPC range also contains the node's own address,
        // whose NodePorts and host ports need NAT.
        let is_remote = !Field::DestinationType.is(&LOCAL.to_ne_bytes());
        let to_pods = scope
            .pods
            .matches(is_ipv6, destination)
            .into_iter()
            .map(|to_pod| vec![to_pod, is_remote.clone()]);
        let name = TO_PODS[usize::from(is_ipv6)];
        rules.extend(add_class(&mut table, name, is_ipv6, to_pods, &proof.pods));
        let nodes = Set::of_addresses(&format!("nodes{version}"), is_ipv6, &scope.nodes);
        let outer = scope.tunnel_port.map(|port| {
            vec![
                Field::Protocol.is(&[Transport::Udp as u8]),
                Field::DestinationPort.is(&port.to_be_bytes()),
                destination.is_in(&nodes.name),
            ]
        });
        let name = TUNNEL[usize::from(is_ipv6)];
        rules.extend(add_class(&mut table, name, is_ipv6, outer, &proof.tunnel));
        table.sets.push(nodes);
    }
    if rules.is_empty() {
        return Table::empty(table.id);
    }
    table.sets.extend(scope.pods.sets());
    table.sets.push(lease::set());
    let own = [vec![lease::renewal_rule()], rules.clone()].concat();
    table.chains.extend([
        Chain::nat("arriving", Hook::Prerouting, PRIORITY, rules),
        Chain::nat("own", Hook::Output, PRIORITY, own),
    ]);
    table
}

/// Adds a chain that lets connections skip other programs' NAT chains, by translating their
/// destination to itself. Connections in `exceptions` are left alone.
///
/// Returns the rules that jump to the new chain, one for each entry of `matches`.
fn add_class(
    table: &mut Table,
    name: &str,
    is_ipv6: bool,
    matches: impl IntoIterator<Item = Vec<Step>>,
    exceptions: &Exceptions,
) -> Vec<Rule> {
    let jump = |steps| {
        [
            vec![Step::family(is_ipv6)],
            steps,
            vec![Step::Jump(name.into())],
        ]
        .concat()
    };
    let jumps = Vec::from_iter(matches.into_iter().map(jump).map(Rule::from));
    if jumps.is_empty() || exceptions.obstacle.is_some() {
        return Vec::new();
    }
    let excepted = Set::of_networks(&format!("{name}_except"), is_ipv6, &exceptions.destinations);
    let ports = exceptions.ports.iter();
    let mut rules =
        Vec::from_iter(ports.map(|port| {
            Rule::from([Field::DestinationPort.is(&port.to_be_bytes()), Step::Return])
        }));
    rules.push(Rule::from([
        lease::is_valid(),
        Step::family(is_ipv6),
        !Field::Destination { is_ipv6 }.is_in(&excepted.name),
        Step::KeepDestination { is_ipv6 },
    ]));
    table.sets.push(excepted);
    table.chains.push(Chain::regular(name, rules));
    jumps
}
