//! Reads the netfilter rules of other programs, from both nftables and iptables-legacy, and
//! converts them to the common types in `model`.
//!
//! A chain is read only on request. Reading all chains would be slow, because kube-proxy has one
//! for every endpoint.

pub mod evaluate;
pub mod expressions;
mod extensions;
pub mod legacy;
mod legacy_tables;
pub mod model;
mod registers;
pub mod values;

pub(super) use legacy_tables::LegacyTables;
pub use legacy_tables::{has_legacy_table, run_legacy};

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use super::Host;
use crate::kernel::monitor::Source;
use crate::kernel::nftables::{Family, ForeignChain, IpSet, ListedElement, Nftables, TableId};
use legacy::Listing;
use model::{BaseChain, Hook, Rule, Table};

pub const FAMILIES: [Family; 2] = [Family::Ip, Family::Ip6];

/// Resolves the objects that netfilter rules refer to: sets, ipsets and interfaces.
pub trait Lookups {
    fn set(&mut self, table: &TableId, name: &str) -> Option<Vec<ListedElement>>;
    fn ip_set_name(&mut self, index: u16) -> Option<String>;
    fn ip_set(&mut self, name: &str) -> Option<IpSet>;
    fn link_name(&mut self, index: u32) -> Option<String>;
    /// Returns true if the elements of sets should be read. If false, the caller only needs to know
    /// which packet fields a rule looks up in a set.
    fn reads_sets(&self) -> bool {
        true
    }
}

/// Selects how much a rule reader reads, and whether it watches for later changes. Chains and
/// verdict maps are always read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Do not read sets, because a set may be an arbitrarily long blocklist.
    Chains,
    /// Also read the elements of sets.
    Sets,
    /// Also read sets, and have the monitor report later changes to everything that was read.
    Watched,
    /// Like `Watched`, but changes are reported under `Topic::Nat`.
    WatchedNat,
}

/// Reads the netfilter rules that apply to one IP family. Each chain is read from the kernel only
/// once, and is then cached for the reader's lifetime.
pub struct RuleReader<'a> {
    host: &'a Host,
    family: Family,
    depth: Depth,
    nftables: Nftables,
    legacy: BTreeMap<TableId, Arc<Listing>>,
    chains: BTreeMap<(Table, String), ListedChain>,
    /// An error from looking up a set or an interface. It makes the read of the current chain fail.
    error: Option<io::Error>,
}

/// The rules of one netfilter chain. A rule with a verdict map is expanded into one rule for each
/// verdict.
#[derive(Clone, Debug)]
pub struct ListedChain {
    pub rules: Rc<[Rule]>,
    /// The original netfilter rule for each entry of `rules`, in the same order.
    pub origins: Rc<[Origin]>,
}

/// Identifies a netfilter rule in the way that an administrator would see it.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The rule's handle in nftables, or its position in the chain in iptables-legacy.
    pub id: u64,
    /// The rule's raw form: its netlink attributes for nftables, or its line of text for
    /// iptables-legacy.
    listed: Rc<[u8]>,
}

impl Host {
    pub(crate) fn rules(&self, family: Family, depth: Depth) -> io::Result<RuleReader<'_>> {
        Ok(RuleReader {
            host: self,
            family,
            depth,
            nftables: Nftables::open()?,
            legacy: BTreeMap::new(),
            chains: BTreeMap::new(),
            error: None,
        })
    }

    /// Stops watching the chains and sets that were read with [`Depth::Watched`].
    pub(crate) fn unwatch_rules(&self) {
        self.monitor.rule_filter().watched.clear();
    }

    /// Stops watching the chains and sets that were read with [`Depth::WatchedNat`].
    pub(crate) fn unwatch_nat(&self) {
        self.monitor.rule_filter().watched_nat.clear();
    }

    /// Discards the cached iptables-legacy tables. Call this after changing them, because the
    /// kernel sends no notification for iptables-legacy.
    pub(crate) fn forget_legacy_tables(&self) {
        self.legacy_tables.forget();
    }
}

impl RuleReader<'_> {
    /// Returns other programs' base chains in nftables, including those of iptables-nft. The list
    /// is cached, because reading it takes a second on a node with many Services.
    pub fn nftables_chains(&mut self) -> io::Result<Vec<BaseChain>> {
        let monitor = &self.host.monitor;
        let version = monitor
            .version(Source::Nftables)
            .map(|_| monitor.rule_filter().bases_version);
        let chains = self.host.base_chains.get(version, || {
            let chains = self.nftables.foreign_base_chains()?;
            monitor.rule_filter().bases.clone_from(&chains);
            io::Result::Ok(chains)
        })?;
        // Leave out cached chains whose table no longer exists. If a table is owned by a process,
        // the kernel deletes it when that process exits, and sends no notification.
        let tables = self.nftables.foreign_tables()?;
        let active = chains.iter().filter(|chain| tables.contains(&chain.table));
        Ok(active
            .filter_map(|chain| base_chain(chain, self.family))
            .collect())
    }

    /// Returns the base chains of the given iptables-legacy tables. Tables that do not exist are
    /// skipped.
    pub fn legacy_chains(&mut self, tables: &[&str]) -> io::Result<Vec<BaseChain>> {
        let mut bases = Vec::new();
        for name in tables {
            let id = TableId::new(self.family, name);
            if let Some(listing) = self.host.legacy_tables.get(&id)? {
                bases.extend_from_slice(&listing.bases);
                self.legacy.insert(id, listing);
            }
        }
        Ok(bases)
    }

    /// Returns the base chains of one iptables-legacy table. If the iptables-legacy binary is
    /// missing, the table is treated as empty.
    pub fn readable_legacy_chains(&mut self, table: &str) -> io::Result<Vec<BaseChain>> {
        match self.legacy_chains(&[table]) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            read => read,
        }
    }

    /// Returns the rules of a chain. A chain that does not exist has no rules.
    pub fn chain(&mut self, table: &Table, name: &str) -> io::Result<ListedChain> {
        let key = (table.clone(), name.to_owned());
        if let Some(known) = self.chains.get(&key) {
            return Ok(known.clone());
        }
        let mut rules = Vec::new();
        let mut origins = Vec::new();
        match table {
            Table::Nftables(id) => {
                self.watch(id, name);
                for listed in self.nftables.rules(id, Some(name))? {
                    rules.extend(expressions::translate(
                        &listed,
                        id,
                        self.family == Family::Ip6,
                        self,
                    ));
                    let id = listed.handle().unwrap_or_default();
                    origins.resize(
                        rules.len(),
                        Origin {
                            id,
                            listed: listed.0.into(),
                        },
                    );
                }
            }
            Table::Legacy(id) => {
                let listing = self.legacy.get(id).cloned().unwrap_or_default();
                rules = listing.rules(name, self);
                for (line, id) in listing.lines(name).iter().zip(1..) {
                    origins.push(Origin {
                        id,
                        listed: line.as_bytes().into(),
                    });
                }
            }
        }
        self.error.take().map_or(Ok(()), Err)?;
        let chain = ListedChain {
            rules: rules.into(),
            origins: origins.into(),
        };
        Ok(self.chains.entry(key).or_insert(chain).clone())
    }

    fn watch(&self, table: &TableId, name: &str) {
        let filter = &mut *self.host.monitor.rule_filter();
        let watched = match self.depth {
            Depth::Chains | Depth::Sets => return,
            Depth::Watched => &mut filter.watched,
            Depth::WatchedNat => &mut filter.watched_nat,
        };
        let names = watched.entry(table.clone()).or_default();
        names.insert(name.to_owned());
    }
}

impl Origin {
    /// Returns true if iptables-legacy listed the rule as exactly `text`.
    pub fn is(&self, text: &str) -> bool {
        *self.listed == *text.as_bytes()
    }

    /// Returns true if `text` occurs in the rule's comment or in any other part of it.
    pub fn mentions(&self, text: &str) -> bool {
        self.listed
            .windows(text.len())
            .any(|part| part == text.as_bytes())
    }
}

impl Lookups for RuleReader<'_> {
    fn set(&mut self, table: &TableId, name: &str) -> Option<Vec<ListedElement>> {
        self.watch(table, name);
        let elements = self.nftables.elements(table, name);
        elements.map_err(|error| self.error = Some(error)).ok()
    }

    fn ip_set_name(&mut self, index: u16) -> Option<String> {
        self.nftables.ip_set_name(index)
    }

    fn ip_set(&mut self, name: &str) -> Option<IpSet> {
        self.reads_sets().then(|| self.nftables.ip_set(name))?
    }

    fn link_name(&mut self, index: u32) -> Option<String> {
        if index == 0 {
            return Some(String::new());
        }
        let links = self
            .host
            .links()
            .map_err(|error| self.error = Some(io::Error::other(error)))
            .ok()?;
        Some(links.iter().find(|link| link.index == index)?.name.clone())
    }

    fn reads_sets(&self) -> bool {
        self.depth != Depth::Chains
    }
}

/// Converts an nftables base chain to the common model. Returns `None` if the chain sees no packets
/// of this IP family.
fn base_chain(chain: &ForeignChain, family: Family) -> Option<BaseChain> {
    let hooks: &[Hook] = match chain.table.family {
        Family::Netdev => &[Hook::Ingress, Hook::Egress],
        other if other != family && other != Family::Inet => return None,
        _ => &[
            Hook::Prerouting,
            Hook::Input,
            Hook::Forward,
            Hook::Output,
            Hook::Postrouting,
            Hook::Ingress,
        ],
    };
    Some(BaseChain {
        table: Table::Nftables(chain.table.clone()),
        name: chain.name.clone(),
        hook: *hooks.get(chain.hook as usize)?,
        priority: chain.priority,
        is_nat: chain.is_nat,
        links: chain.links.clone(),
        has_drop_policy: chain.has_drop_policy,
    })
}
