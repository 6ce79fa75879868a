//! Represents nftables rules as values. This module does no I/O.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use super::Field;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Rule {
    pub steps: Vec<Step>,
    pub comment: Option<String>,
}

/// One step of an nftables rule: either a match, which ends the rule if it fails, or an action. The
/// `!` operator inverts a match.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// Compares the first `value.len()` bytes of `field` with `value`, after applying `mask`.
    Compare {
        field: Field,
        mask: Option<Vec<u8>>,
        is_equal: bool,
        value: Vec<u8>,
    },
    Lookup {
        fields: Vec<Field>,
        set: String,
        is_member: bool,
    },
    /// Matches if the field lies between the two values, inclusive.
    Between(Field, Vec<u8>, Vec<u8>),
    /// Matches a packet that the kernel has routed. Frames sent through a packet socket have no
    /// route.
    HasRoute,
    /// Looks the field up in the named verdict map, and jumps to the chain found there, if any.
    Dispatch(Field, String),
    /// Like `Dispatch`, but the key is made of several fields.
    DispatchBy(Vec<Field>, String),
    /// Adds a key made of these fields to the named set, and increments that key's packet counter.
    /// If the set is full, the rest of the rule is skipped.
    Record(Vec<Field>, String),
    /// Stores the packet's destination address and port in `map`, under a key made of `fields`. If
    /// the key already exists, only its timeout is reset.
    RecordDestination {
        fields: Vec<Field>,
        map: String,
        is_ipv6: bool,
        timeout_ms: u64,
    },
    Count,
    AddMark(u32),
    RemoveMark(u32),
    ClearMark,
    AddConnectionMark(u32),
    NoTrack,
    Masquerade,
    /// Masquerades the connection, using a source port in this range.
    MasqueradePorts(u16, u16),
    /// Masquerades the connection with a random source port. Otherwise, two clients that connect at
    /// the same time from the same port could both keep that port. Their connections would then
    /// collide, and one would lose its first packet.
    MasqueradeRandomly,
    /// Like `MasqueradeRandomly`, but the source port is in this inclusive range.
    MasqueradeRandomlyIn(u16, u16),
    Dnat(SocketAddr),
    /// Looks up a key made of these fields in the named map, and translates the destination to the
    /// address and port found there. If the key is missing, the next rule runs.
    DnatByMap {
        fields: Vec<Field>,
        map: String,
        is_ipv6: bool,
    },
    /// Translates the source to this address, with a port in the given inclusive range. The kernel
    /// keeps the packet's port if that is in the range and free, and otherwise picks a random one.
    Snat(IpAddr, u16, u16),
    /// Translates the destination to itself, which keeps later NAT chains from translating it.
    KeepDestination {
        is_ipv6: bool,
    },
    /// Translates the source to itself, which keeps later NAT chains from translating it.
    KeepSource {
        is_ipv6: bool,
    },
    Jump(String),
    /// Jumps to a chain without returning to the current one.
    Goto(String),
    Return,
    Accept,
    Drop,
    /// Drops a TCP packet and answers it with a reset. On a kernel without the expression `reject`,
    /// a [`super::ManagedTable`] only drops the packet. Not allowed in the postrouting hook.
    Reset,
    /// Like `Reset`, but for any protocol. The answer is the ICMP error "administratively
    /// prohibited".
    Prohibit {
        is_ipv6: bool,
    },
    /// Like `Prohibit`, but the answer is the ICMP error "port unreachable".
    Refuse {
        is_ipv6: bool,
    },
}

impl<const N: usize> From<[Step; N]> for Rule {
    fn from(steps: [Step; N]) -> Self {
        Vec::from(steps).into()
    }
}

impl From<Vec<Step>> for Rule {
    fn from(steps: Vec<Step>) -> Self {
        let comment = None;
        Self { steps, comment }
    }
}

impl std::ops::Not for Step {
    type Output = Self;

    fn not(mut self) -> Self {
        match &mut self {
            Self::Compare { is_equal: flag, .. }
            | Self::Lookup {
                is_member: flag, ..
            } => {
                *flag = !*flag;
            }
            action => debug_assert!(
                false,
                "cannot negate {action:?}, which is not a match expression"
            ),
        }
        self
    }
}

impl Step {
    /// Matches packets of one IP family. In an `inet` table, this step must come before any match
    /// on addresses.
    pub fn family(is_ipv6: bool) -> Self {
        Field::Family.is(&[if is_ipv6 { 10 } else { 2 }])
    }

    /// Matches if `set` contains the key formed by concatenating `fields`.
    pub fn lookup(fields: Vec<Field>, set: &str) -> Self {
        Self::Lookup {
            fields,
            set: set.to_owned(),
            is_member: true,
        }
    }

    pub fn source(network: IpNet) -> Self {
        let is_ipv6 = network.addr().is_ipv6();
        Field::Source { is_ipv6 }.is_within(network)
    }

    pub fn destination(network: IpNet) -> Self {
        let is_ipv6 = network.addr().is_ipv6();
        Field::Destination { is_ipv6 }.is_within(network)
    }
}
