//! Reads and writes the routing rules and tables for source-based routing. The kernel holds the
//! only copy of this state, so restarting the agent changes nothing.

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

/// The priority of the source-based routing rules. They are evaluated after the overlay's rules and
/// after those of VPNs, such as Tailscale's at priority 5270.
const PRIORITY: u32 = 9_600;

/// The source-based routing rules and the routes in their tables.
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

    /// Returns the routers that the pods of `subnet` currently use, which are the gateways of the
    /// default route in the subnet's table.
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

    /// Replaces all source-based rules and routes in the kernel with those in `plans`. `self` must
    /// hold the kernel's current state.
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

    /// Changes the kernel's rules and routes from `self` to `wanted`.
    ///
    /// `throw` routes exempt destinations from a table's default route. They are added first, so
    /// that a default route is never active without its exemptions.
    fn change_to(&self, kernel: &mut Kernel, wanted: &Self) -> Result<(), Error> {
        let missing = || wanted.routes.difference(&self.routes);
        for route in missing().filter(|route| route.hops.is_empty()) {
            kernel.set_paths(route)?;
        }
        // Continue after an error, so that a failure on one router's interface does not block the
        // routes of other subnets.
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

/// Removes all source-based rules and routes that the given pods do not need.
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
