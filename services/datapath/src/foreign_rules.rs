//! Proves that other programs' netfilter rules would accept the fast path's packets unchanged, and names those for which it cannot.

mod evaluate;
mod expressions;
mod extensions;
mod legacy;
mod model;
mod monitor;
mod proof;
mod registers;
mod values;

pub use monitor::RuleMonitor;
pub use proof::{Group, Tunnel, Unproven};

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::rc::Rc;

use crate::firewall::{has_legacy_table, run_legacy};
use crate::kernel::nftables::{Family, FilterChain, IpSet, ListedElement, Nftables, TableId};
use crate::kernel::{Item, Kernel};
use legacy::Listing;
use model::{BaseChain, Hook, Rule, Table};

const LEGACY_TABLES: [&str; 4] = ["raw", "mangle", "filter", "security"];
const CONNTRACK_PRIORITY: i32 = -200;

/// What the fast path carries past netfilter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bypass {
    pub(crate) groups: BTreeSet<Group>,
    pub(crate) tunnel: Option<Tunnel>,
}

/// What rules refer to.
trait Lookups {
    fn set(&mut self, table: &TableId, name: &str) -> Option<Vec<ListedElement>>;
    fn ip_set_name(&mut self, index: u16) -> Option<String>;
    fn ip_set(&mut self, name: &str) -> Option<IpSet>;
    fn link_name(&mut self, index: u32) -> Option<String>;
}

impl Bypass {
    /// Reads the rules of the calling thread's network namespace, and tells the monitor which matter. Blocks.
    pub fn unproven(&self, monitor: &mut RuleMonitor) -> Unproven {
        if self.groups.is_empty() {
            return Unproven::default();
        }
        // A set may vanish while its rule is read.
        let read = self.read(monitor).or_else(|_| self.read(monitor));
        read.unwrap_or_else(|error| {
            Unproven::everything(
                &self.groups,
                &format!("the node's netfilter rules cannot be checked ({error})"),
            )
        })
    }

    fn read(&self, monitor: &mut RuleMonitor) -> io::Result<Unproven> {
        let mut nftables = Nftables::open().map_err(io::Error::other)?;
        let chains = monitor.base_chains(&mut nftables)?;
        let mut reader = Reader {
            nftables,
            kernel: Kernel::open().map_err(io::Error::other)?,
            monitor,
            error: None,
        };
        let mut unproven = Unproven::default();
        for family in [Family::Ip, Family::Ip6] {
            self.check_family(family, &chains, &mut reader, &mut unproven)?;
        }
        reader.error.map_or(Ok(unproven), Err)
    }

    fn check_family(
        &self,
        family: Family,
        chains: &[FilterChain],
        reader: &mut Reader,
        unproven: &mut Unproven,
    ) -> io::Result<()> {
        let is_ipv6 = family == Family::Ip6;
        let groups = Vec::from_iter(
            self.groups
                .iter()
                .filter(|group| group.subnet.addr().is_ipv6() == is_ipv6),
        );
        let tunnel = self.tunnel.as_ref().filter(|_| !is_ipv6);
        if groups.is_empty() && tunnel.is_none() {
            return Ok(());
        }
        let nodes = tunnel
            .map(|tunnel| reader.nodes(tunnel))
            .transpose()?
            .unwrap_or_default();
        let legacy = legacy_tables(family)?;
        let bases = chains.iter().filter_map(|chain| base_chain(chain, family));
        let mut known = BTreeMap::<(Table, String), Rc<[Rule]>>::new();
        let mut rules = |table: &Table, name: &str| {
            let key = (table.clone(), name.to_owned());
            if let Some(rules) = known.get(&key) {
                return Ok(rules.clone());
            }
            let rules = match table {
                Table::Nftables(id) => reader.rules(id, name, is_ipv6)?,
                Table::Legacy(id) => legacy[id].rules(name, reader),
            };
            Ok(known.entry(key).or_insert(rules.into()).clone())
        };
        for base in bases.chain(legacy.values().flat_map(|table| table.bases.clone())) {
            for group in &groups {
                unproven.check_pods(group, &base, &mut rules)?;
            }
            if let Some(tunnel) = tunnel {
                unproven.check_tunnel(tunnel, &nodes, &base, &mut rules)?;
            }
        }
        Ok(())
    }
}

fn legacy_tables(family: Family) -> io::Result<BTreeMap<TableId, Listing>> {
    let mut tables = BTreeMap::new();
    for name in LEGACY_TABLES
        .into_iter()
        .filter(|name| has_legacy_table(family, name))
    {
        let arguments = format!("--table {name} --list-rules");
        let failure = || {
            io::Error::other(format!(
                "`{}tables-legacy {arguments}` fails or is not installed",
                family.name()
            ))
        };
        let text = run_legacy(family, &arguments).ok_or_else(failure)?;
        let id = TableId::new(family, name);
        tables.insert(id.clone(), Listing::new(&id, &text));
    }
    Ok(tables)
}

/// None if it sees no packets of this family.
fn base_chain(chain: &FilterChain, family: Family) -> Option<BaseChain> {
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
    let hook = *hooks.get(chain.hook as usize)?;
    Some(BaseChain {
        table: Table::Nftables(chain.table.clone()),
        name: chain.name.clone(),
        hook,
        links: chain.links.clone(),
        is_before_conntrack: hook == Hook::Ingress
            || matches!(hook, Hook::Prerouting | Hook::Output)
                && chain.priority <= CONNTRACK_PRIORITY,
        has_drop_policy: chain.has_drop_policy,
    })
}

struct Reader<'a> {
    nftables: Nftables,
    kernel: Kernel,
    monitor: &'a mut RuleMonitor,
    /// Of a lookup. It voids the proof.
    error: Option<io::Error>,
}

impl Reader<'_> {
    fn rules(&mut self, table: &TableId, chain: &str, is_ipv6: bool) -> io::Result<Vec<Rule>> {
        self.monitor.watch(table, chain);
        let listed = self.nftables.rules(table, Some(chain))?;
        Ok(listed
            .iter()
            .flat_map(|rule| expressions::translate(rule, table, is_ipv6, self))
            .collect())
    }

    fn nodes(&mut self, tunnel: &Tunnel) -> io::Result<Vec<IpAddr>> {
        let entries = self
            .kernel
            .neighbours(tunnel.device)
            .map_err(io::Error::other)?;
        let node = |entry| match entry {
            Item::Fdb { node, .. } => Some(node),
            _ => None,
        };
        Ok(entries.into_iter().filter_map(node).collect())
    }
}

impl Lookups for Reader<'_> {
    fn set(&mut self, table: &TableId, name: &str) -> Option<Vec<ListedElement>> {
        self.monitor.watch(table, name);
        self.nftables
            .elements(table, name)
            .map_err(|error| self.error = Some(error))
            .ok()
    }

    fn ip_set_name(&mut self, index: u16) -> Option<String> {
        self.nftables.ip_set_name(index)
    }

    fn ip_set(&mut self, name: &str) -> Option<IpSet> {
        self.nftables.ip_set(name)
    }

    fn link_name(&mut self, index: u32) -> Option<String> {
        if index == 0 {
            return Some(String::new());
        }
        let link = self
            .kernel
            .link_at(index)
            .map_err(|error| self.error = Some(io::Error::other(error)));
        Some(link.ok()??.name)
    }
}

#[cfg(test)]
pub mod tests;
