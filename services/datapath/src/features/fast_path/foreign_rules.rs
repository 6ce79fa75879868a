//! Proves that other programs' netfilter rules would accept the fast path's packets unchanged, and names those for which it cannot.

mod evaluate;
mod expressions;
mod extensions;
mod legacy;
mod model;
mod monitor;
mod proof;
mod registers;
pub mod translators;
mod values;

pub use monitor::RuleMonitor;
pub use proof::{Group, Tunnel, Unproven};

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use crate::features::firewall::{has_legacy_table, run_legacy};
use crate::kernel::nftables::{Family, ForeignChain, IpSet, ListedElement, Nftables, TableId};
use crate::kernel::{Item, Kernel};
use legacy::Listing;
use model::{BaseChain, Hook, Kind, Rule, Table};

/// As a multiple of the time that it took to read the NAT chains.
const NAT_PAUSE: u32 = 100;
const NAT_PAUSE_MAX: Duration = Duration::from_secs(300);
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
        let filtered = self
            .read(Kind::Filter, monitor)
            .or_else(|_| self.read(Kind::Filter, monitor));
        let cause = |error| format!("the node's netfilter rules cannot be checked ({error})");
        let mut unproven = monitor
            .filter
            .update(self, filtered)
            .unwrap_or_else(|error| Unproven::everything(&self.groups, &cause(error)));
        if self.tunnel.is_some() && unproven.tunnel.is_none() {
            unproven.tunnel = self
                .translated(monitor)
                .map_or_else(|error| Some(cause(error)), |found| found.tunnel);
        }
        unproven
    }

    /// Whether a proof for this holds for `other` too.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        let has = |group: &Group| {
            self.groups.iter().any(|own| {
                own.subnet == group.subnet
                    && own.veths == group.veths
                    && own.links == group.links
                    && own.peers.is_superset(&group.peers)
            })
        };
        other.groups.iter().all(has) && (other.tunnel.is_none() || other.tunnel == self.tunnel)
    }

    /// NAT chains have a rule for each Service and change all the time, so they are only polled.
    fn translated(&self, monitor: &mut RuleMonitor) -> io::Result<Unproven> {
        let begun = Instant::now();
        if monitor.nat_due.is_some_and(|due| begun < due)
            && let Some(known) = monitor.nat.get(self)
        {
            return Ok(known);
        }
        let read = self.read(Kind::Nat, monitor);
        monitor.nat_due = Some(begun + NAT_PAUSE_MAX.min(begun.elapsed() * NAT_PAUSE));
        monitor.nat.update(self, read)
    }

    fn read(&self, kind: Kind, monitor: &mut RuleMonitor) -> io::Result<Unproven> {
        if kind == Kind::Filter {
            monitor.begin();
        }
        let mut nftables = Nftables::open().map_err(io::Error::other)?;
        let mut chains = monitor.base_chains(&mut nftables)?;
        chains.retain(|chain| chain.is_nat == (kind == Kind::Nat));
        let mut reader = Reader {
            nftables,
            kernel: Kernel::open().map_err(io::Error::other)?,
            monitor,
            kind,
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
        chains: &[ForeignChain],
        reader: &mut Reader,
        unproven: &mut Unproven,
    ) -> io::Result<()> {
        let is_ipv6 = family == Family::Ip6;
        let kind = reader.kind;
        let groups = Vec::from_iter(
            self.groups
                .iter()
                .filter(|group| kind == Kind::Filter && group.subnet.addr().is_ipv6() == is_ipv6),
        );
        let tunnel = self.tunnel.as_ref().filter(|_| !is_ipv6);
        if groups.is_empty() && tunnel.is_none() {
            return Ok(());
        }
        let nodes = tunnel
            .map(|tunnel| reader.nodes(tunnel))
            .transpose()?
            .unwrap_or_default();
        let legacy = legacy_tables(family, kind)?;
        let bases = chains.iter().filter_map(|chain| base_chain(chain, family));
        let mut digest = DefaultHasher::new();
        let bases =
            Vec::from_iter(bases.chain(legacy.values().flat_map(|table| table.bases.clone())));
        bases
            .iter()
            .for_each(|base| base.has_drop_policy.hash(&mut digest));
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
            rules.hash(&mut digest);
            Ok(known.entry(key).or_insert(rules.into()).clone())
        };
        for base in bases {
            for group in &groups {
                unproven.check_pods(group, &base, &mut rules)?;
            }
            if let Some(tunnel) = tunnel {
                unproven.check_tunnel(tunnel, &nodes, &base, kind, &mut rules)?;
            }
        }
        if kind == Kind::Filter {
            reader.monitor.note_digest(family, digest.finish());
        }
        Ok(())
    }
}

fn legacy_tables(family: Family, kind: Kind) -> io::Result<BTreeMap<TableId, Listing>> {
    let mut tables = BTreeMap::new();
    let names: &[&str] = match kind {
        Kind::Filter => &["raw", "mangle", "filter", "security"],
        Kind::Nat => &["nat"],
    };
    for name in names.iter().filter(|name| has_legacy_table(family, name)) {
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
    kind: Kind,
    /// Of a lookup. It voids the proof.
    error: Option<io::Error>,
}

impl Reader<'_> {
    fn watch(&mut self, table: &TableId, name: &str) {
        if self.kind == Kind::Filter {
            self.monitor.watch(table, name);
        }
    }

    fn rules(&mut self, table: &TableId, chain: &str, is_ipv6: bool) -> io::Result<Vec<Rule>> {
        self.watch(table, chain);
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
        self.watch(table, name);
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
