//! The one reader of other programs' netfilter rules. It gives nftables' and iptables-legacy's in one `model`, and reads a chain only
//! when it is asked for, because kube-proxy has one for each endpoint.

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

/// What rules refer to.
pub trait Lookups {
    fn set(&mut self, table: &TableId, name: &str) -> Option<Vec<ListedElement>>;
    fn ip_set_name(&mut self, index: u16) -> Option<String>;
    fn ip_set(&mut self, name: &str) -> Option<IpSet>;
    fn link_name(&mut self, index: u32) -> Option<String>;
    /// False if it is enough to know which field a set is asked for.
    fn reads_sets(&self) -> bool {
        true
    }
}

/// How much a reader does beside reading chains and verdict maps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Nothing, since a set may be a blocklist of any length.
    Chains,
    /// The reader reads the sets too.
    Sets,
    /// The reader also has the monitor announce changes of all that it has read.
    Watched,
    /// The same under the topic of NAT.
    WatchedNat,
}

/// One pass over the rules that the packets of one family meet. It reads each chain once.
pub struct RuleReader<'a> {
    host: &'a Host,
    family: Family,
    depth: Depth,
    nftables: Nftables,
    legacy: BTreeMap<TableId, Arc<Listing>>,
    chains: BTreeMap<(Table, String), ListedChain>,
    /// A lookup's failure, which voids its chain.
    error: Option<io::Error>,
}

/// A chain's rules. One with a verdict map counts as a rule for each verdict.
#[derive(Clone, Debug)]
pub struct ListedChain {
    pub rules: Rc<[Rule]>,
    /// One for each of `rules`.
    pub origins: Rc<[Origin]>,
}

/// How an administrator knows a rule.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The rule's handle in nftables, or its number in iptables-legacy.
    pub id: u64,
    /// The rule as it was listed.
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

    /// Forgets what readers of [`Depth::Watched`] have read.
    pub(crate) fn unwatch_rules(&self) {
        self.monitor.rule_filter().watched.clear();
    }

    /// Forgets what readers of [`Depth::WatchedNat`] have read.
    pub(crate) fn unwatch_nat(&self) {
        self.monitor.rule_filter().watched_nat.clear();
    }

    /// Call it after a change of iptables-legacy, which the kernel does not announce.
    pub(crate) fn forget_legacy_tables(&self) {
        self.legacy_tables.forget();
    }
}

impl RuleReader<'_> {
    /// The base chains in nftables, also those of iptables-nft. With many Services it takes a second to list them, so the host keeps them.
    pub fn nftables_chains(&mut self) -> io::Result<Vec<BaseChain>> {
        let monitor = &self.host.monitor;
        let version = monitor.version(Source::Nftables);
        let version = version.map(|_| monitor.rule_filter().bases_version);
        let chains = self.host.base_chains.get(version, || {
            let chains = self.nftables.foreign_base_chains()?;
            monitor.rule_filter().bases.clone_from(&chains);
            io::Result::Ok(chains)
        })?;
        // A table that ends with its owner's process is not announced.
        let tables = self.nftables.foreign_tables()?;
        let active = chains.iter().filter(|chain| tables.contains(&chain.table));
        Ok(active
            .filter_map(|chain| base_chain(chain, self.family))
            .collect())
    }

    /// The base chains in those of these tables that iptables-legacy has.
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

    /// The base chains in one table of iptables-legacy, which counts as empty if the program is missing.
    pub fn readable_legacy_chains(&mut self, table: &str) -> io::Result<Vec<BaseChain>> {
        match self.legacy_chains(&[table]) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            read => read,
        }
    }

    /// A chain's rules, or none if there is no such chain.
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
    /// Whether iptables-legacy has listed the rule just so.
    pub fn is(&self, text: &str) -> bool {
        *self.listed == *text.as_bytes()
    }

    /// Whether the rule's comment, or any other part of it, has this text.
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
        let links = self.host.links();
        let links = links
            .map_err(|error| self.error = Some(io::Error::other(error)))
            .ok()?;
        Some(links.iter().find(|link| link.index == index)?.name.clone())
    }

    fn reads_sets(&self) -> bool {
        self.depth != Depth::Chains
    }
}

/// None if the chain sees no packets of this family.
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
