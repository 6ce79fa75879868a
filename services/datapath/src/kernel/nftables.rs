//! Represents nftables tables as values, and writes them to the kernel in netlink transactions. All
//! of Berth's nftables changes go through this module.
//!
//! It does not run the `nft` tool, because `nft` can crash on rules that a newer version of it has
//! written on the host. The numeric constants come from `linux/netfilter/nf_tables.h`.

mod expression;
mod field;
mod foreign;
mod listing;
mod managed;
mod reject;
mod rule;
mod set;
mod split;
mod support;
mod transaction;
pub mod update;

pub use field::Field;
pub use foreign::{ForeignChain, IpSet, ListedElement, foreign_table};
pub use listing::{ListedRule, RecordedFlow};
pub use managed::ManagedTable;
pub use rule::{Rule, Step};
pub use set::{Element, Key, RECENT_FOR_MS, RECENT_MAX, Set, SetKind, link_key};
pub use transaction::{OWN_SEQUENCE, Transaction};
pub use update::Fill;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use netlink_sys::protocols::NETLINK_NETFILTER;

use super::netlink::Socket;
use crate::model::error::{During, Error};
use crate::model::kernel_feature::KernelFeature;

/// An nftables socket for the network namespace of the thread that opened it. Closing it blocks
/// until the kernel has freed the objects that were deleted.
#[derive(Debug)]
pub struct Nftables(Socket);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    Inet = 1,
    Ip = 2,
    Arp = 3,
    Netdev = 5,
    Ip6 = 10,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableId {
    pub family: Family,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    pub id: TableId,
    pub sets: Vec<Set>,
    pub chains: Vec<Chain>,
}

/// The type of a base chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChainKind {
    Filter,
    Nat,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    pub name: String,
    /// The type, hook and priority of a base chain. It is `None` for a regular chain, which is
    /// reached only by jumps.
    pub base: Option<(ChainKind, Hook, i32)>,
    /// The chain's rules. They are reference-counted, so that an unchanged chain is cheap to clone
    /// and to compare.
    pub rules: Arc<Vec<Rule>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hook {
    Prerouting,
    Input,
    Forward,
    Output,
    Postrouting,
    ArpInput,
    ArpOutput,
    /// The egress hook of the interface with this name.
    Egress(String),
}

/// Returns true if a table with this name belongs to Berth.
pub(super) fn is_own_table(name: &str) -> bool {
    name.split('-').next() == Some("berth")
}

impl Family {
    pub fn for_address(address: IpAddr) -> Self {
        if address.is_ipv6() {
            Self::Ip6
        } else {
            Self::Ip
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Inet => "inet",
            Self::Ip => "ip",
            Self::Arp => "arp",
            Self::Netdev => "netdev",
            Self::Ip6 => "ip6",
        }
    }
}

impl TableId {
    pub fn new(family: Family, name: &str) -> Self {
        let name = name.to_owned();
        Self { family, name }
    }
}

impl std::fmt::Display for TableId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.family.name(), self.name)
    }
}

impl Chain {
    /// Creates a regular chain, which has no hook and is reached only by jumps.
    pub fn regular(name: &str, rules: Vec<Rule>) -> Self {
        let name = name.to_owned();
        let base = None;
        let rules = Arc::new(rules);
        Self { name, base, rules }
    }

    pub fn filter(name: &str, hook: Hook, priority: i32, rules: Vec<Rule>) -> Self {
        let name = name.to_owned();
        let base = Some((ChainKind::Filter, hook, priority));
        let rules = Arc::new(rules);
        Self { name, base, rules }
    }

    pub fn nat(name: &str, hook: Hook, priority: i32, rules: Vec<Rule>) -> Self {
        let name = name.to_owned();
        let base = Some((ChainKind::Nat, hook, priority));
        let rules = Arc::new(rules);
        Self { name, base, rules }
    }
}

impl Table {
    /// Creates a table without sets or chains. Writing such a table deletes it from the kernel.
    pub fn empty(id: TableId) -> Self {
        let sets = Vec::new();
        let chains = Vec::new();
        Self { id, sets, chains }
    }

    pub fn rule_count(&self) -> usize {
        self.chains.iter().map(|chain| chain.rules.len()).sum()
    }
}

impl Nftables {
    pub fn open() -> Result<Self, Error> {
        let socket = Socket::open(NETLINK_NETFILTER).during("open a netfilter socket");
        Ok(Self(
            socket.map_err(|error| error.needing(KernelFeature::Nftables))?,
        ))
    }

    /// Applies a transaction atomically: either all of its changes take effect, or none do.
    pub fn commit(&mut self, transaction: Transaction) -> io::Result<()> {
        if transaction.is_empty() {
            return Ok(());
        }
        self.0.send_batch(&transaction.encode(true))
    }

    /// Checks whether the kernel would accept a transaction, without applying it.
    pub fn check(&mut self, transaction: Transaction) -> io::Result<()> {
        self.0.send_batch(&transaction.encode(false))
    }

    /// Returns the number of rules in a table, or 0 if the table cannot be read. Callers use this
    /// to detect a flushed table, which keeps its chains but loses its rules.
    pub fn rule_count(&mut self, table: &TableId) -> usize {
        self.rules(table, None).map_or(0, |rules| rules.len())
    }
}
