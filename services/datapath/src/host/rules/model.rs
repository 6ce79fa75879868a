//! What nftables' and iptables' rules have in common. Pure.

use std::fmt;

use super::values::Values;
use crate::kernel::nftables::TableId;

// The bits of `ct state`.
pub const INVALID: u8 = 1;
pub const ESTABLISHED: u8 = 2;
pub const NEW: u8 = 8;
pub const STATES: [u8; 3] = [INVALID, ESTABLISHED, NEW];
// RTN_UNICAST and RTN_LOCAL
pub const UNICAST: u8 = 1;
pub const LOCAL: u8 = 2;
const CONNTRACK_PRIORITY: i32 = -200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Field {
    Source,
    Destination,
    SourceType,
    DestinationType,
    Protocol,
    /// Of ICMP: the type and the code, which are in its place.
    SourcePort,
    DestinationPort,
    TcpFlags,
    InLink,
    OutLink,
    /// What the connection's first packet had. Behind kube-proxy's translation, that is how a rule names a Service.
    OriginalDestination,
    OriginalPort,
    State,
}

pub const FIELDS: usize = Field::State as usize + 1;

/// A packet takes a rule's steps in order, until a condition fails or it gets a verdict.
pub type Rule = Vec<Step>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Is(Field, Values),
    /// The same for all fast packets.
    Constant(bool),
    /// A test of the packet's mark, and its result for the mark 0.
    Mark(bool),
    /// An unknown condition with one result for a whole direction of a flow.
    PerFlow,
    /// Any other unknown condition.
    PerPacket,
    Effect(Effect),
    Verdict(Verdict),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    Drop,
    Log,
    Mark,
    /// It needs conntrack to see the whole connection, even if the rule sees only the first packet.
    Track,
    /// By the name of its statement or target.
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
    /// The links of the hooks ingress and egress.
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
    /// In a NAT chain. Masquerading leaves the node's own address as it is.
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

    /// The condition that every packet meets. It shows that a condition which is not understood looks at this field.
    pub fn tests(field: Field) -> Self {
        Self::Is(field, Values::range(0..=u128::MAX))
    }

    /// The values that the step asks of this field.
    pub fn values(&self, field: Field) -> Option<&Values> {
        match self {
            Self::Is(tested, values) if *tested == field => Some(values),
            _ => None,
        }
    }

    /// The chain that the step jumps or goes to.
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
