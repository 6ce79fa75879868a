//! Works out which fast-path packets the node's netfilter rules may affect. The fast path bypasses
//! netfilter, so those packets must be kept off it. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::features::fast_path::exceptions::EXCEPTIONS_MAX;
use crate::features::fast_path::limits::{Exception, Protocol};
use crate::host::rules::evaluate::{Chains, Finding, Packets, Seen, findings};
use crate::host::rules::model::{BaseChain, ESTABLISHED, Field, Hook, LOCAL, NEW, UNICAST};
use crate::host::rules::values::Values;
use crate::model::settings::overlap;

/// If a netfilter rule affects only some ports, just those ports are excluded from the fast path.
/// This is the limit on their number. If the rule matches more ports than this, all ports are
/// excluded.
const PORTS_MAX: u128 = 64;
/// If a netfilter rule affects only some networks, just those networks are excluded from the fast
/// path. This is the limit on their number. If the rule matches more networks than this, the pods'
/// whole subnet is excluded.
const NETWORKS_MAX: usize = 256;
const FIN: u8 = 1;
const SYN: u8 = 2;
const RST: u8 = 4;
const ACK: u8 = 16;

/// Describes the fast-path traffic of all pods that share a subnet and a network mode. It names no
/// individual pod, so the netfilter rules need not be checked again when a pod starts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group {
    pub subnet: IpNet,
    /// The networks with which these pods exchange packets on the fast path.
    pub peers: BTreeSet<IpNet>,
    /// A name pattern that matches the pods' veths, in the syntax of [`Values::of_links`].
    pub veths: String,
    /// The names of the interfaces through which the pods' packets enter and leave the node.
    pub links: BTreeSet<String>,
}

/// Describes the VXLAN packets that the eBPF programs encapsulate and decapsulate themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tunnel {
    pub device: u32,
    pub local: IpAddr,
    pub port: u16,
    pub uplink: String,
}

/// The traffic that must not bypass netfilter, because a rule may affect it. Each entry has a text
/// that explains the cause.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unproven {
    pub(crate) flows: BTreeMap<Exception, String>,
    /// Maps the name of each affected pod veth to the cause.
    pub(crate) veths: BTreeMap<String, String>,
    pub(crate) tunnel: Option<String>,
}

impl Unproven {
    pub(super) fn everything(groups: &BTreeSet<Group>, cause: &str) -> Self {
        let flows = groups
            .iter()
            .flat_map(|group| Exception::all_of(group.subnet));
        Self {
            flows: flows
                .map(|exception| (exception, cause.to_owned()))
                .collect(),
            ..Self::default()
        }
    }

    pub(super) fn check_pods(
        &mut self,
        group: &Group,
        base: &BaseChain,
        chains: &mut Chains,
    ) -> io::Result<()> {
        if matches!(base.hook, Hook::Input | Hook::Output) {
            return Ok(());
        }
        for protocol in Protocol::ALL {
            let stages = stages(protocol, group.subnet.addr().is_ipv6());
            for packets in stages.iter().flat_map(|stage| group.both_directions(stage)) {
                for found in findings(base, packets, chains)? {
                    self.add(group, protocol, &found.packets, &cause(base, &found));
                }
            }
        }
        Ok(())
    }

    pub(super) fn check_tunnel(
        &mut self,
        tunnel: &Tunnel,
        nodes: &[IpAddr],
        base: &BaseChain,
        chains: &mut Chains,
    ) -> io::Result<()> {
        if self.tunnel.is_some() || nodes.is_empty() {
            return Ok(());
        }
        let own = End {
            addresses: Values::of_networks([tunnel.local.into()]),
            kind: LOCAL,
            links: Values::of_links([""]),
        };
        let others = End {
            addresses: Values::of_networks(nodes.iter().copied().map(IpNet::from)),
            kind: UNICAST,
            links: Values::of_links([&tunnel.uplink]),
        };
        // VXLAN packets always have the conntrack state NEW, because no reply is ever sent to their
        // source port.
        let outer = Packets::all(Seen::None)
            .with(Field::Protocol, Values::of([Protocol::Udp.number(false)]))
            .with(Field::State, Values::of([NEW]))
            .with(Field::SourcePort, Values::range(0x8000..=0xffff))
            .with(Field::DestinationPort, Values::of([tunnel.port]));
        let packets = match base.hook {
            Hook::Ingress | Hook::Prerouting | Hook::Input => between(&outer, &others, &own),
            Hook::Output | Hook::Postrouting | Hook::Egress => between(&outer, &own, &others),
            Hook::Forward => return Ok(()),
        };
        self.tunnel = findings(base, packets, chains)?
            .iter()
            .find(|found| !base.is_nat || found.effect.may_translate())
            .map(|found| cause(base, found));
        Ok(())
    }

    /// Keeps `packets` off the fast path, because a netfilter rule may affect them. It does so by
    /// adding exceptions that cover the packets.
    ///
    /// An exception applies to both directions of a flow. So it only needs to name the addresses of
    /// one end, and the ports of one end.
    fn add(&mut self, group: &Group, protocol: Protocol, packets: &Packets, cause: &str) {
        let networks = group.narrower_networks(packets);
        if networks.is_none()
            && let Some(veths) = group.named_veths(packets)
        {
            return self
                .veths
                .extend(veths.into_iter().map(|name| (name, cause.to_owned())));
        }
        let mut networks = networks.unwrap_or_else(|| vec![group.subnet]);
        let ports = [Field::SourcePort, Field::DestinationPort].map(|field| packets.get(field));
        let ports = ports
            .into_iter()
            .find(|ports| protocol != Protocol::Ping && ports.count() <= PORTS_MAX);
        let mut ports = ports.map_or(vec![None], |ports| {
            ports
                .ranges()
                .flatten()
                .map(|port| Some(port as u16))
                .collect()
        });
        // Exceptions for individual ports and networks may fill a quarter of the eBPF map. Beyond
        // that, exclude the whole subnet instead. The rest of the map is needed for exceptions that
        // cover whole subnets or pods, and for old entries during an update.
        if self.flows.len() + networks.len() * ports.len() > EXCEPTIONS_MAX / 4 {
            networks = vec![group.subnet];
            ports = vec![None];
        }
        for network in networks {
            for &port in &ports {
                self.flows
                    .entry(Exception {
                        port,
                        protocol,
                        network,
                    })
                    .or_insert_with(|| cause.to_owned());
            }
        }
    }

    /// Returns the exception that keeps the most traffic off the fast path, so that it can be
    /// reported to the user.
    ///
    /// Exceptions that only concern hosts outside the cluster are ignored. For example, Docker's
    /// rules for its own containers cause such exceptions.
    pub(crate) fn broadest_exception(
        &self,
        groups: &BTreeSet<Group>,
    ) -> Option<(&Exception, &String)> {
        let subnets = || {
            groups
                .iter()
                .flat_map(|group| group.peers.iter().chain([&group.subnet]))
                .filter(|subnet| subnet.prefix_len() > 0)
        };
        let of_pods = self
            .flows
            .iter()
            .filter(|(exception, _)| subnets().any(|subnet| overlap(*subnet, exception.network)));
        of_pods.min_by_key(|(exception, _)| {
            (
                exception.port.is_some(),
                exception.protocol,
                exception.network.prefix_len(),
            )
        })
    }
}

fn cause(base: &BaseChain, found: &Finding) -> String {
    format!(
        "chain {} of {} may {}",
        found.chain, base.table, found.effect
    )
}

/// Returns two classes of packets for a protocol: those sent before a flow's first reply, and those
/// sent from then on.
fn stages(protocol: Protocol, is_ipv6: bool) -> [Packets; 2] {
    let stage = |seen, state: u8| {
        Packets::all(seen)
            .with(Field::Protocol, Values::of([protocol.number(is_ipv6)]))
            .with(Field::State, Values::of([state]))
            .with(Field::SourcePort, Values::range(0..=0xffff))
            .with(Field::DestinationPort, Values::range(0..=0xffff))
    };
    let flags = |valid: &[u8]| {
        Values::of((0..=u8::MAX).filter(|flags| valid.contains(&(flags & (FIN | SYN | RST | ACK)))))
    };
    let later = stage(Seen::None, ESTABLISHED);
    match protocol {
        Protocol::Tcp => [
            stage(Seen::All, NEW).with(Field::TcpFlags, flags(&[SYN])),
            later.with(
                Field::TcpFlags,
                flags(&[SYN | ACK, ACK, FIN | ACK, RST, RST | ACK]),
            ),
        ],
        Protocol::Udp => [stage(Seen::Samples, NEW), later],
        Protocol::Ping => {
            let types: [u16; 2] = if is_ipv6 { [128, 129] } else { [8, 0] };
            [stage(Seen::Samples, NEW), later].map(|packets| {
                packets.with(Field::SourcePort, Values::of(types.map(|kind| kind << 8)))
            })
        }
    }
}

struct End {
    addresses: Values,
    kind: u8,
    links: Values,
}

fn between(packets: &Packets, from: &End, to: &End) -> Packets {
    packets
        .clone()
        .with(Field::Source, from.addresses.clone())
        .with(Field::SourceType, Values::of([from.kind]))
        .with(Field::InLink, from.links.clone())
        .with(Field::Destination, to.addresses.clone())
        .with(Field::DestinationType, Values::of([to.kind]))
        .with(Field::OutLink, to.links.clone())
}

impl Group {
    /// Restricts `packets` to this group's traffic. Returns the packets that the pods send,
    /// followed by the packets that they receive.
    ///
    /// The other end may also be a pod on this node, so its possible interfaces include the pods'
    /// veths.
    fn both_directions(&self, packets: &Packets) -> [Packets; 2] {
        let pods = End {
            addresses: Values::of_networks([self.subnet]),
            kind: UNICAST,
            links: Values::of_links([&self.veths]),
        };
        let peers = End {
            addresses: Values::of_networks(self.peers.iter().copied()),
            kind: UNICAST,
            links: Values::of_links(&self.links).union(&pods.links),
        };
        [
            between(packets, &pods, &peers),
            between(packets, &peers, &pods),
        ]
    }

    /// Chooses the networks that an exception for `packets` should name. These are either the
    /// source networks or the destination networks, whichever include fewer of the group's pods.
    ///
    /// Returns `None` if both include all the pods, or if there are too many networks to list.
    fn narrower_networks(&self, packets: &Packets) -> Option<Vec<IpNet>> {
        let pods = Values::of_networks([self.subnet]);
        let ends = [Field::Source, Field::Destination].map(|field| packets.get(field));
        let end = ends
            .into_iter()
            .filter(|end| !end.covers(&pods))
            .min_by_key(|end| (end.intersection(&pods).count(), end.count()))?;
        let networks = Vec::from_iter(
            end.networks(self.subnet.addr().is_ipv6())
                .take(NETWORKS_MAX + 1),
        );
        (networks.len() <= NETWORKS_MAX).then_some(networks)
    }

    fn named_veths(&self, packets: &Packets) -> Option<Vec<String>> {
        let veths = Values::of_links([&self.veths]);
        let ends = [Field::InLink, Field::OutLink].map(|field| packets.get(field));
        ends.into_iter()
            .filter(|end| veths.covers(end))
            .find_map(Values::links)
    }
}
