//! Finds the connections that another program's NAT rule may affect, and that therefore must not
//! skip the NAT chains. This module does no I/O.

use std::collections::BTreeSet;
use std::io;

use ipnet::IpNet;

use super::{PRIORITY, Scope};
use crate::Transport;
use crate::host::rules::evaluate::{Chains, Packets, Seen, findings};
use crate::host::rules::model::{BaseChain, Field, Hook, LOCAL, NEW, UNICAST};
use crate::host::rules::values::Values;

/// If a NAT rule matches only some ports, just those ports are excluded from the bypass. This is
/// the limit on their number. If the rule matches more ports than this, all connections to the
/// rule's destinations must pass the NAT chains.
const PORTS_MAX: u128 = 64;

/// The kinds of traffic for which the NAT rules are checked. They are described by subnets and
/// ports, so a new pod or node does not require a new check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Classes {
    subnets: Vec<IpNet>,
    service_cidrs: Vec<IpNet>,
    tunnel_port: Option<u16>,
}

/// The result of checking one IP family's NAT rules. It lists the traffic that must not skip those
/// rules, separately for connections to pods and for the tunnel's packets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Proof {
    pub pods: Exceptions,
    pub tunnel: Exceptions,
}

/// The connections that must still pass through other programs' NAT chains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Exceptions {
    pub destinations: Vec<IpNet>,
    pub ports: BTreeSet<u16>,
    /// Describes a NAT rule that may affect all traffic of this kind, if there is such a rule. In
    /// that case, none of this traffic may skip the NAT chains.
    pub obstacle: Option<String>,
}

impl Classes {
    pub fn from_scope(scope: &Scope) -> Self {
        Self {
            subnets: scope.pods.subnets().collect(),
            service_cidrs: scope.service_cidrs.clone(),
            tunnel_port: scope.tunnel_port,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.subnets.is_empty() && self.tunnel_port.is_none()
    }

    /// Returns the set of all packets that can open a connection to a pod, or `None` if there are
    /// no pod addresses in this IP family.
    fn to_pods(&self, is_ipv6: bool) -> Option<Packets> {
        let services = addresses(&self.service_cidrs, is_ipv6);
        let pods = addresses(&self.subnets, is_ipv6).intersection(&services.complement());
        (!pods.is_empty()).then(|| {
            first_packets()
                .with(Field::Destination, pods)
                .with(Field::DestinationType, Values::of([UNICAST]))
        })
    }

    /// Returns the set of all packets that can start a flow of the VXLAN tunnel, or `None` if there
    /// is no tunnel.
    fn of_tunnel(&self, is_ipv6: bool) -> Option<Packets> {
        let port = self.tunnel_port?;
        let last = if is_ipv6 { u128::MAX } else { u32::MAX.into() };
        let outer = first_packets()
            .with(Field::Destination, Values::range(0..=last))
            .with(Field::DestinationType, Values::of([UNICAST, LOCAL]))
            .with(Field::Protocol, Values::of([Transport::Udp as u8]))
            .with(Field::DestinationPort, Values::of([port]));
        Some(outer)
    }
}

fn first_packets() -> Packets {
    Packets::all(Seen::Elsewhere)
        .with(Field::State, Values::of([NEW]))
        .with(Field::DestinationPort, Values::range(0..=0xffff))
}

/// Returns all addresses of the given IP family that lie in `networks`.
fn addresses(networks: &[IpNet], is_ipv6: bool) -> Values {
    let all = networks.iter().copied();
    Values::of_networks(all.filter(|network| network.addr().is_ipv6() == is_ipv6))
}

/// Returns true if `base` is one of the NAT chains that the bypass skips.
fn is_skipped(base: &BaseChain) -> bool {
    base.is_nat && base.priority >= PRIORITY && matches!(base.hook, Hook::Prerouting | Hook::Output)
}

impl Proof {
    pub fn new(
        classes: &Classes,
        is_ipv6: bool,
        bases: &[BaseChain],
        chains: &mut Chains,
    ) -> io::Result<Self> {
        let mut proof = Self::default();
        let services = addresses(&classes.service_cidrs, is_ipv6);
        proof.pods.destinations.extend(services.networks(is_ipv6));
        for base in bases.iter().filter(|base| is_skipped(base)) {
            if let Some(class) = classes.to_pods(is_ipv6) {
                proof.pods.add(base, &class, is_ipv6, chains)?;
            }
            if let Some(class) = classes.of_tunnel(is_ipv6) {
                proof.tunnel.add(base, &class, is_ipv6, chains)?;
            }
        }
        Ok(proof)
    }

    /// Finds the packets that may have skipped a new NAT rule. `self` is an earlier check of the
    /// rules, which allowed certain packets to skip the NAT chains. This returns the subsets of
    /// those packets that a current rule might affect. If the rules have not changed since that
    /// check, the result is empty.
    pub fn find_missed(
        &self,
        classes: &Classes,
        is_ipv6: bool,
        bases: &[BaseChain],
        chains: &mut Chains,
    ) -> io::Result<Vec<Packets>> {
        let to_pods = classes.to_pods(is_ipv6);
        let of_tunnel = classes.of_tunnel(is_ipv6);
        let allowed = [
            to_pods.and_then(|class| self.pods.remove_from(class, is_ipv6)),
            of_tunnel.and_then(|class| self.tunnel.remove_from(class, is_ipv6)),
        ];
        let mut missed = Vec::new();
        for class in allowed.iter().flatten() {
            for base in bases.iter().filter(|base| is_skipped(base)) {
                let found = findings(base, class.clone(), chains)?;
                missed.extend(found.into_iter().map(|finding| finding.packets));
            }
        }
        Ok(missed)
    }

    pub fn obstacle(&self) -> Option<String> {
        let obstacle = self.pods.obstacle.as_ref();
        obstacle.or(self.tunnel.obstacle.as_ref()).cloned()
    }
}

impl Exceptions {
    /// Returns the part of the packet set `class` that is allowed to bypass NAT. That part leaves
    /// out all packets to `self.destinations` or `self.ports`. Returns `None` if no packets remain,
    /// or if `self.obstacle` rules out the bypass altogether.
    fn remove_from(&self, mut class: Packets, is_ipv6: bool) -> Option<Packets> {
        let destinations = addresses(&self.destinations, is_ipv6);
        let ports = Values::of(self.ports.iter().copied());
        for (field, excepted) in [
            (Field::Destination, destinations),
            (Field::DestinationPort, ports),
        ] {
            let rest = class.get(field).intersection(&excepted.complement());
            if rest.is_empty() {
                return None;
            }
            class = class.with(field, rest);
        }
        self.obstacle.is_none().then_some(class)
    }

    fn add(
        &mut self,
        base: &BaseChain,
        class: &Packets,
        is_ipv6: bool,
        chains: &mut Chains,
    ) -> io::Result<()> {
        for found in findings(base, class.clone(), chains)? {
            let destinations = found.packets.get(Field::Destination);
            let ports = found.packets.get(Field::DestinationPort);
            let has_fewer_ports = ports != class.get(Field::DestinationPort);
            let is_everywhere = destinations == class.get(Field::Destination);
            let is_wide = is_everywhere || destinations.count() > PORTS_MAX;
            if is_wide && has_fewer_ports && ports.count() <= PORTS_MAX {
                self.ports
                    .extend(ports.ranges().flatten().map(|port| port as u16));
            } else if is_everywhere {
                let cause = format!(
                    "chain {} of {} may {}",
                    found.chain, base.table, found.effect
                );
                self.obstacle.get_or_insert(cause);
            } else {
                self.destinations.extend(destinations.networks(is_ipv6));
            }
        }
        Ok(())
    }
}
