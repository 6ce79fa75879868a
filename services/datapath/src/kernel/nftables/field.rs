//! The packet fields that nftables rules can match, and the expressions that load them. This module
//! does no I/O.

use ipnet::IpNet;

use super::Step;
use super::expression::Expression;
use crate::kernel::netlink::Attributes;
use crate::kernel::octets;

pub(super) const META_MARK: u32 = 3;
pub(super) const CONNECTION_MARK: u32 = 3;

/// A property of a packet or of its connection that an nftables rule can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Field {
    Family,
    /// The EtherType from the kernel's packet metadata (`meta protocol`).
    EtherType,
    /// The EtherType as read from the frame's Ethernet header.
    EtherTypeInHeader,
    Protocol,
    Mark,
    /// The `SO_PRIORITY` value of the socket that sent the packet.
    Priority,
    InputIndex,
    InputName,
    InputGroup,
    InputType,
    OutputName,
    EtherSource,
    EtherDestination,
    ArpSender,
    Source {
        is_ipv6: bool,
    },
    Destination {
        is_ipv6: bool,
    },
    /// The connection's source address before NAT.
    OriginalSource {
        is_ipv6: bool,
    },
    /// The connection's destination address before NAT.
    OriginalDestination {
        is_ipv6: bool,
    },
    /// The connection's destination port before NAT.
    OriginalDestinationPort,
    /// The destination address of the connection's replies, which is its source address after NAT.
    ReplyDestination {
        is_ipv6: bool,
    },
    HopLimit,
    SourcePort,
    DestinationPort,
    IcmpType,
    /// The target address of an ICMPv6 neighbour advertisement.
    NeighbourTarget,
    /// The network identifier (VNI) of a VXLAN packet.
    Vni,
    /// Raw bytes at `offset` from the start of the transport header.
    Transport {
        offset: u8,
        bytes: u8,
    },
    ConnectionState,
    ConnectionDirection,
    ConnectionStatus,
    ConnectionMark,
    /// Non-zero if the route to the packet's source uses the interface on which the packet arrived.
    HasReversePath,
    /// Non-zero if the route to the packet's destination uses the interface on which the packet
    /// arrived.
    RoutesBackThroughInput,
    /// Like `RoutesBackThroughInput`, but the route lookup also takes the packet's mark into
    /// account.
    RoutesBackThroughInputWithMark,
    /// The name of the interface that the route to the packet's destination uses.
    RouteOutputName,
    /// The type of the destination address, such as local, unicast or broadcast.
    DestinationType,
    SourceType,
    /// A random number in the range `first..first + count`.
    Random {
        first: u32,
        count: u32,
    },
}

impl Field {
    pub fn is(self, value: &[u8]) -> Step {
        Step::Compare {
            field: self,
            mask: None,
            is_equal: true,
            value: value.to_vec(),
        }
    }

    /// Matches if the field equals the interface name `name`. A trailing `*` matches any suffix.
    pub fn is_named(self, name: &str) -> Step {
        let mut bytes = name.trim_end_matches('*').as_bytes().to_vec();
        if !name.ends_with('*') {
            bytes.resize(16, 0);
        }
        self.is(&bytes)
    }

    pub fn has_any(self, bits: u32) -> Step {
        Step::Compare {
            field: self,
            mask: Some(bits.to_ne_bytes().into()),
            is_equal: false,
            value: vec![0; 4],
        }
    }

    pub fn is_in(self, set: &str) -> Step {
        Step::lookup(vec![self], set)
    }

    /// Matches if the field, which must be a port, is in the range from `first` to `last`
    /// inclusive.
    pub fn is_between(self, first: u16, last: u16) -> Step {
        if first == last {
            self.is(&first.to_be_bytes())
        } else {
            Step::Between(self, first.to_be_bytes().into(), last.to_be_bytes().into())
        }
    }

    /// Returns the number of 4-byte registers that the field occupies in a set key.
    pub(super) fn words(self) -> u32 {
        match self {
            Self::Source { is_ipv6: true } | Self::Destination { is_ipv6: true } => 4,
            Self::InputName | Self::OutputName | Self::RouteOutputName => 4,
            Self::NeighbourTarget | Self::OriginalDestination { is_ipv6: true } => 4,
            Self::ReplyDestination { is_ipv6: true } => 4,
            Self::OriginalSource { is_ipv6: true } => 4,
            Self::EtherSource | Self::EtherDestination => 2,
            _ => 1,
        }
    }

    pub fn is_within(self, network: IpNet) -> Step {
        let is_host = network.prefix_len() == network.max_prefix_len();
        Step::Compare {
            field: self,
            mask: (!is_host).then(|| octets(network.netmask())),
            is_equal: true,
            value: octets(network.network()),
        }
    }

    pub(super) fn load(self, register: u32) -> Expression {
        let start = || Attributes::new().number(1, register);
        let meta = |key| ("meta", start().number(2, key));
        let fib = |result, flags| ("fib", start().number(2, result).number(3, flags));
        // `header` is 0 for the link layer, 1 for the network layer and 2 for the transport layer.
        let payload = |header, offset, bytes| {
            let place = start().number(2, header).number(3, offset);
            ("payload", place.number(4, bytes))
        };
        match self {
            Self::Family => meta(15),
            Self::EtherType => meta(1),
            Self::EtherTypeInHeader => payload(0, 12, 2),
            Self::Protocol => meta(16),
            Self::Mark => meta(META_MARK),
            Self::Priority => meta(2),
            Self::InputIndex => meta(4),
            Self::InputName => meta(6),
            Self::InputGroup => meta(21),
            Self::InputType => meta(8),
            Self::OutputName => meta(7),
            Self::EtherSource => payload(0, 6, 6),
            Self::EtherDestination => payload(0, 0, 6),
            Self::ArpSender => payload(1, 14, 4),
            Self::Source { is_ipv6: false } => payload(1, 12, 4),
            Self::Source { is_ipv6: true } => payload(1, 8, 16),
            Self::Destination { is_ipv6: false } => payload(1, 16, 4),
            Self::Destination { is_ipv6: true } => payload(1, 24, 16),
            Self::OriginalSource { is_ipv6 } => {
                let key = if is_ipv6 { 21 } else { 19 };
                ("ct", start().number(2, key).bytes(3, &[0]))
            }
            Self::OriginalDestination { is_ipv6 } => {
                let key = if is_ipv6 { 22 } else { 20 };
                ("ct", start().number(2, key).bytes(3, &[0]))
            }
            Self::OriginalDestinationPort => ("ct", start().number(2, 12).bytes(3, &[0])),
            Self::ReplyDestination { is_ipv6 } => {
                let key = if is_ipv6 { 22 } else { 20 };
                ("ct", start().number(2, key).bytes(3, &[1]))
            }
            Self::HopLimit => payload(1, 7, 1),
            Self::SourcePort => payload(2, 0, 2),
            Self::DestinationPort => payload(2, 2, 2),
            Self::IcmpType => payload(2, 0, 1),
            Self::NeighbourTarget => payload(2, 8, 16),
            Self::Vni => payload(2, 12, 3),
            Self::Transport { offset, bytes } => payload(2, offset.into(), bytes.into()),
            Self::ConnectionState => ("ct", start().number(2, 0)),
            Self::ConnectionDirection => ("ct", start().number(2, 1)),
            Self::ConnectionStatus => ("ct", start().number(2, 2)),
            Self::ConnectionMark => ("ct", start().number(2, CONNECTION_MARK)),
            // The `fib` flags select the inputs of the lookup: 1 is the source, 2 the destination,
            // 4 the mark and 8 the input interface.
            Self::HasReversePath => fib(1, 1 | 8),
            Self::RoutesBackThroughInput => fib(1, 2 | 8),
            Self::RoutesBackThroughInputWithMark => fib(1, 2 | 4 | 8),
            Self::RouteOutputName => fib(2, 2),
            Self::DestinationType => fib(3, 2),
            Self::SourceType => fib(3, 1),
            Self::Random { first, count } => {
                let random = start().number(2, count).number(3, 1);
                ("numgen", random.number(4, first))
            }
        }
    }
}
