//! Reads and writes the rules and routes. The kernel's are the only record, so a restart changes nothing.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::marks;
use super::plan::Plan;
use super::routers::Routers;
use crate::Error;
use crate::kernel::nftables::ManagedTable;
use crate::kernel::paths::Paths;
use crate::kernel::reachability::Neighbour;
use crate::kernel::{Item, Kernel, Protocol, SOURCE_TABLES, Selector};
use crate::pods::plan::{rule, unmarked_from};

/// Behind the overlay's rules, and behind those of VPNs, such as Tailscale's 5270.
const PRIORITY: u32 = 9_600;

#[derive(Debug, Default)]
pub struct Tables {
    rules: BTreeSet<SourceRule>,
    routes: BTreeSet<Paths>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SourceRule {
    from: IpNet,
    table: u32,
}

impl SourceRule {
    fn item(self) -> Item {
        rule(PRIORITY, unmarked_from(self.from), self.table)
    }
}

impl Tables {
    pub fn read(kernel: &mut Kernel) -> Result<Self, Error> {
        let rules = kernel.rules()?.into_iter().filter_map(|item| match item {
            Item::Rule {
                selector: Selector::FromMarked(from, _),
                table,
                ..
            } => Some(SourceRule { from, table }),
            _ => None,
        });
        let routes = kernel.own_paths()?.into_iter();
        Ok(Self {
            rules: rules.collect(),
            routes: routes
                .filter(|route| SOURCE_TABLES.contains(&route.table))
                .collect(),
        })
    }

    /// Those that the subnet's pods use.
    pub fn routers(&self, subnet: IpNet) -> Routers {
        let table = self.table_of(subnet);
        let defaults = self
            .routes
            .iter()
            .filter(|route| Some(route.table) == table && route.to.prefix_len() == 0);
        let hops = defaults.flat_map(|route| &route.hops);
        hops.filter_map(|hop| {
            Some(Neighbour {
                link: hop.link,
                address: hop.gateway?,
            })
        })
        .collect()
    }

    pub fn table_of(&self, subnet: IpNet) -> Option<u32> {
        let rule = self.rules.iter().find(|rule| subnet.contains(&rule.from))?;
        Some(rule.table)
    }

    /// Replaces them all.
    pub fn write(&self, kernel: &mut Kernel, plans: &[Plan<'_>]) -> Result<(), Error> {
        let mut free =
            SOURCE_TABLES.filter(|table| self.rules.iter().all(|rule| rule.table != *table));
        let mut wanted = Self::default();
        for plan in plans.iter().filter(|plan| !plan.sources.is_empty()) {
            let table = self
                .table_of(plan.subnet)
                .or_else(|| free.next())
                .ok_or_else(|| {
                    Error::Config(format!(
                        "more than {} announced subnets have routers; use fewer, larger ones",
                        SOURCE_TABLES.len()
                    ))
                })?;
            wanted
                .rules
                .extend(plan.sources.iter().map(|&from| SourceRule { from, table }));
            wanted
                .routes
                .extend(plan.routes.iter().map(|(&to, hops)| Paths {
                    table,
                    to,
                    hops: hops.clone(),
                }));
        }
        self.change_to(kernel, &wanted)
    }

    /// No packet meets a default route without its exceptions.
    fn change_to(&self, kernel: &mut Kernel, wanted: &Self) -> Result<(), Error> {
        let missing = || wanted.routes.difference(&self.routes);
        for route in missing().filter(|route| route.hops.is_empty()) {
            kernel.set_paths(route)?;
        }
        // One router's link must not hold up the other subnets.
        let mut outcome = Ok(());
        for route in missing().filter(|route| !route.hops.is_empty()) {
            outcome = outcome.and(kernel.set_paths(route));
        }
        for rule in wanted.rules.difference(&self.rules) {
            kernel.add(&rule.item())?;
        }
        for rule in self.rules.difference(&wanted.rules) {
            kernel.remove(&rule.item())?;
        }
        let kept = BTreeSet::from_iter(wanted.routes.iter().map(|route| (route.table, route.to)));
        for route in self
            .routes
            .iter()
            .filter(|route| !kept.contains(&(route.table, route.to)))
        {
            kernel.remove_paths(route)?;
        }
        outcome
    }
}

/// Removes all that these pods do not need.
pub fn retain(pods: &BTreeSet<IpAddr>) -> Result<(), Error> {
    let kernel = &mut Kernel::open_as(Protocol::Announce)?;
    let present = Tables::read(kernel)?;
    let mut wanted = Tables::default();
    for &SourceRule { from, table } in &present.rules {
        let inside = pods.iter().filter(|pod| from.contains(*pod));
        wanted.rules.extend(inside.map(|&pod| SourceRule {
            from: pod.into(),
            table,
        }));
    }
    let is_used = |route: &&Paths| wanted.rules.iter().any(|rule| rule.table == route.table);
    wanted.routes = present.routes.iter().filter(is_used).cloned().collect();
    present.change_to(kernel, &wanted)?;
    ManagedTable::remove(wanted.rules.is_empty().then(marks::id))
}
