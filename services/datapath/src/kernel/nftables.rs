//! The one writer of nftables: tables as values, and transactions that send them by netlink.
//!
//! It runs no `nft`, because an older `nft` crashes on what a newer one on the host has written. The numbers are those of
//! linux/netfilter/nf_tables.h.

mod field;
mod foreign;
mod listing;
mod managed;
mod rule;
mod set;
mod transaction;
pub mod update;

pub use field::Field;
pub use foreign::{ForeignChain, IpSet, ListedElement, foreign_table};
pub use listing::{ListedRule, RecordedFlow};
pub use managed::ManagedTable;
pub use rule::{Rule, Step};
pub use set::{Element, Key, RECENT_FOR_MS, RECENT_MAX, Set, SetKind, link_key};
pub use transaction::Transaction;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use netlink_sys::protocols::NETLINK_NETFILTER;

use super::netlink::Socket;
use crate::model::error::{During, Error};

/// A socket in the namespace of the thread that opened it. Closing it waits until the kernel has freed what was deleted.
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    pub name: String,
    /// Type, hook and priority; none = only jumps lead to it.
    pub base: Option<(&'static str, Hook, i32)>,
    /// Shared, so that a chain that has not changed costs nothing to copy or compare.
    pub rules: Arc<Vec<Rule>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hook {
    Prerouting,
    Input,
    Forward,
    Output,
    Postrouting,
    ArpOutput,
    /// Of this interface.
    Egress(String),
}

impl Family {
    pub fn of(address: IpAddr) -> Self {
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
    /// Only jumps lead to it.
    pub fn regular(name: &str, rules: Vec<Rule>) -> Self {
        let (name, base) = (name.to_owned(), None);
        let rules = Arc::new(rules);
        Self { name, base, rules }
    }

    pub fn filter(name: &str, hook: Hook, priority: i32, rules: Vec<Rule>) -> Self {
        let (name, base) = (name.to_owned(), Some(("filter", hook, priority)));
        let rules = Arc::new(rules);
        Self { name, base, rules }
    }

    pub fn nat(name: &str, hook: Hook, priority: i32, rules: Vec<Rule>) -> Self {
        let (name, base) = (name.to_owned(), Some(("nat", hook, priority)));
        let rules = Arc::new(rules);
        Self { name, base, rules }
    }
}

impl Table {
    /// Writing it deletes the table.
    pub fn empty(id: TableId) -> Self {
        let (sets, chains) = (Vec::new(), Vec::new());
        Self { id, sets, chains }
    }

    pub fn rule_count(&self) -> usize {
        self.chains.iter().map(|chain| chain.rules.len()).sum()
    }
}

impl Nftables {
    pub fn open() -> Result<Self, Error> {
        let socket = Socket::open(NETLINK_NETFILTER).during("open a netfilter socket")?;
        Ok(Self(socket))
    }

    /// All of it takes effect at once, or none.
    pub fn commit(&mut self, transaction: Transaction) -> io::Result<()> {
        if transaction.is_empty() {
            return Ok(());
        }
        self.0.send_batch(&transaction.encode(true))
    }

    /// Whether the kernel would accept it.
    pub fn check(&mut self, transaction: Transaction) -> io::Result<()> {
        self.0.send_batch(&transaction.encode(false))
    }

    /// Shows whether a table was flushed, which leaves its chains.
    pub fn rule_count(&mut self, table: &TableId) -> usize {
        self.rules(table, None).map_or(0, |rules| rules.len())
    }
}
