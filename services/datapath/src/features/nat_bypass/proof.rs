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
}

impl Proof {
    pub fn new(
        classes: &Classes,
        is_ipv6: bool,
        bases: &[BaseChain],
        chains: &mut Chains,
    ) -> io::Result<Self> {
        let of_family = |networks: &[IpNet]| {
            let same = networks.iter().copied();
            Values::of_networks(same.filter(|network| network.addr().is_ipv6() == is_ipv6))
        };
        let services = of_family(&classes.service_cidrs);
        let pods = of_family(&classes.subnets).intersection(&services.complement());
        let first_packets = Packets::all(Seen::Elsewhere)
            .with(Field::State, Values::of([NEW]))
            .with(Field::DestinationPort, Values::range(0..=0xffff));
        let mut proof = Self::default();
        proof.pods.destinations.extend(services.networks(is_ipv6));
        let is_skipped = |base: &&BaseChain| {
            base.is_nat
                && base.priority >= PRIORITY
                && matches!(base.hook, Hook::Prerouting | Hook::Output)
        };
        for base in bases.iter().filter(is_skipped) {
            if !pods.is_empty() {
                let to_pods = first_packets
                    .clone()
                    .with(Field::Destination, pods.clone())
                    .with(Field::DestinationType, Values::of([UNICAST]));
                proof.pods.add(base, &to_pods, is_ipv6, chains)?;
            }
            if let Some(port) = classes.tunnel_port {
                let last = if is_ipv6 { u128::MAX } else { u32::MAX.into() };
                let outer = first_packets
                    .clone()
                    .with(Field::Destination, Values::range(0..=last))
                    .with(Field::DestinationType, Values::of([UNICAST, LOCAL]))
                    .with(Field::Protocol, Values::of([Transport::Udp as u8]))
                    .with(Field::DestinationPort, Values::of([port]));
                proof.tunnel.add(base, &outer, is_ipv6, chains)?;
            }
        }
        Ok(proof)
    }

    pub fn obstacle(&self) -> Option<String> {
        let obstacle = self.pods.obstacle.as_ref();
        obstacle.or(self.tunnel.obstacle.as_ref()).cloned()
    }
}

impl Exceptions {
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
