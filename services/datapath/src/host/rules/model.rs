//! A common model for nftables and iptables rules. This module does no I/O.

use std::fmt;

use super::values::Values;
use crate::kernel::nftables::TableId;

// The conntrack state bits, as used by `ct state`.
pub const INVALID: u8 = 1;
pub const ESTABLISHED: u8 = 2;
pub const NEW: u8 = 8;
pub const STATES: [u8; 3] = [INVALID, ESTABLISHED, NEW];
// The kernel's address types `RTN_UNICAST` and `RTN_LOCAL`.
pub const UNICAST: u8 = 1;
pub const LOCAL: u8 = 2;
/// The netfilter priority at which conntrack runs.
const CONNTRACK_PRIORITY: i32 = -200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Field {
    Source,
    Destination,
    SourceType,
    DestinationType,
    Protocol,
    /// The source port. For ICMP this holds the type and the code, which are at the same position
    /// in the header.
    SourcePort,
    DestinationPort,
    TcpFlags,
    InLink,
    OutLink,
    /// The destination of the connection's first packet, before NAT. A rule that runs after
    /// kube-proxy's DNAT uses this to match a Service.
    OriginalDestination,
    OriginalPort,
    State,
}

pub const FIELDS: usize = Field::State as usize + 1;

/// A netfilter rule, as a list of steps. They are evaluated in order until a condition fails or the
/// packet gets a verdict.
pub type Rule = Vec<Step>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Is(Field, Values),
    /// A condition whose result is the same for all fast-path packets. The value is that result.
    Constant(bool),
    /// A test of the packet's mark. The value is the test's result for an unmarked packet.
    Mark(bool),
    /// A condition that cannot be evaluated, but has the same result for all packets in one
    /// direction of a flow.
    PerFlow,
    /// A condition that cannot be evaluated, and whose result may differ from packet to packet.
    PerPacket,
    Effect(Effect),
    Verdict(Verdict),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    Drop,
    Log,
    Mark,
    /// An effect that requires conntrack to see the whole connection, even if the rule itself
    /// matches only the first packet.
    Track,
    /// Any other effect, identified by the name of its nftables statement or iptables target.
    Other(String),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    Accept,
    Drop,
    Continue,
    Return,
    Jump(String),
    Goto(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hook {
    Ingress,
    Prerouting,
    Input,
    Forward,
    Output,
    Postrouting,
    Egress,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    Nftables(TableId),
    Legacy(TableId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BaseChain {
    pub table: Table,
    pub name: String,
    pub hook: Hook,
    pub priority: i32,
    pub is_nat: bool,
    /// The interfaces to which the chain is attached, if its hook is ingress or egress.
    pub links: Vec<String>,
    pub has_drop_policy: bool,
}

impl BaseChain {
    pub fn is_before_conntrack(&self) -> bool {
        self.hook == Hook::Ingress
            || matches!(self.hook, Hook::Prerouting | Hook::Output)
                && self.priority <= CONNTRACK_PRIORITY
    }
}

impl Table {
    pub fn id(&self) -> &TableId {
        let (Self::Nftables(id) | Self::Legacy(id)) = self;
        id
    }
}

impl Effect {
    /// Returns true if this effect of a NAT rule may change the addresses of a packet that the node
    /// itself sends. Masquerading does not count, because the source is already the node's address.
    pub fn may_translate(&self) -> bool {
        matches!(self, Self::Other(name) if name != "masq" && name != "MASQUERADE")
    }
}

impl Step {
    pub fn inverted_if(self, is_inverted: bool) -> Self {
        match self {
            Self::Is(field, values) if is_inverted => Self::Is(field, values.complement()),
            Self::Constant(holds) => Self::Constant(holds != is_inverted),
            Self::Mark(holds) => Self::Mark(holds != is_inverted),
            other => other,
        }
    }

    /// Returns a placeholder condition on `field`, which every packet satisfies. It records that a
    /// rule tests this field, in cases where we cannot interpret the test.
    pub fn opaque_test(field: Field) -> Self {
        Self::Is(field, Values::range(0..=u128::MAX))
    }

    /// Returns the values that this step requires `field` to have, or `None` if the step does not
    /// test that field.
    pub fn values(&self, field: Field) -> Option<&Values> {
        match self {
            Self::Is(tested, values) if *tested == field => Some(values),
            _ => None,
        }
    }

    /// Returns the target chain if this step is a jump or a goto.
    pub fn next_chain(&self) -> Option<&str> {
        match self {
            Self::Verdict(Verdict::Jump(chain) | Verdict::Goto(chain)) => Some(chain),
            _ => None,
        }
    }

    pub fn unknown(name: &str) -> Self {
        Self::Effect(Effect::Other(name.to_owned()))
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drop => write!(f, "drop or reject such packets"),
            Self::Log => write!(f, "log such packets"),
            Self::Mark => write!(f, "mark such packets"),
            Self::Track => write!(f, "count, mark or configure such connections in conntrack"),
            Self::Other(name) => write!(f, "apply `{name}` to such packets"),
        }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nftables(id) => write!(f, "the nftables table {id}"),
            Self::Legacy(id) => {
                write!(f, "the {}tables-legacy table {}", id.family.name(), id.name)
            }
        }
    }
}
