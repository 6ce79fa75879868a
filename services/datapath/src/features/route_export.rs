//! Writes the prefixes that the node announces into a kernel routing table, for a routing daemon to
//! read. The table is not used to route any packets.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use crate::Error;
use crate::features::guard::is_guard_table;
use crate::kernel::blackhole::Blackhole;
use crate::kernel::foreign::Action;
use crate::kernel::{Kernel, POD_TABLE, Protocol};

/// Parses a routing table number given by the user. An empty string or 0 means that no routes are
/// exported.
pub fn parse_table(text: &str) -> Result<u32, String> {
    let reason = match text.trim().parse::<u32>() {
        _ if text.trim().is_empty() => return Ok(0),
        Ok(253..=255) => "tables 253 to 255 are reserved by the kernel".to_owned(),
        Ok(POD_TABLE..) => {
            format!("tables from {POD_TABLE} on are reserved for Berth's own routes")
        }
        Ok(table) => return Ok(table),
        Err(_) => "this is not a table's number".to_owned(),
    };
    Err(format!("{reason}; choose an unused table, such as 100"))
}

/// Updates the routing table so that Berth's routes in it are exactly `routes`, which maps prefixes
/// to metrics. Routes of other programs are left alone.
pub fn write(table: u32, routes: &BTreeMap<IpNet, u32>) -> Result<(), Error> {
    let mut kernel = Kernel::open_as(Protocol::Export)?;
    let rules = kernel.foreign_rules()?;
    if let Some(rule) = rules
        .iter()
        .find(|rule| rule.action == Action::Lookup(table))
    {
        retain(|other, _| other != table)?;
        return Err(Error::Config(format!(
            "routing rule {} sends packets to table {table}, so Berth writes no routes there; set --bgp-route-table (Helm value \
             network.bgp.routeTable) to an unused table",
            rule.priority
        )));
    }
    let wanted =
        BTreeSet::from_iter(
            routes
                .iter()
                .map(|(&to, &metric)| Blackhole { table, to, metric }),
        );
    let present = BTreeSet::from_iter(kernel.blackholes(Some(table))?);
    // Add new routes before removing old ones, so that the routing daemon does not withdraw a
    // prefix whose metric changes.
    let added = wanted
        .difference(&present)
        .try_for_each(|route| kernel.add_blackhole(route));
    let removed = present
        .difference(&wanted)
        .try_for_each(|route| kernel.remove_blackhole(route));
    added.and(removed)
}

/// Removes Berth's exported routes from all tables, except those for which `keep(table, prefix)`
/// returns true. The guards' blackhole routes have the same protocol number, and stay.
pub fn retain(keep: impl Fn(u32, IpNet) -> bool) -> Result<(), Error> {
    let mut kernel = Kernel::open_as(Protocol::Export)?;
    let all = kernel.blackholes(None)?;
    all.iter()
        .filter(|route| !is_guard_table(route.table) && !keep(route.table, route.to))
        .try_for_each(|route| kernel.remove_blackhole(route))
}

#[cfg(test)]
mod tests {
    use super::parse_table;

    /// Promise: a table that carries packets is refused.
    #[test]
    fn reserved_tables_are_refused() {
        for text in ["253", "254", "255", "97000", "97001", "98007", "main", "-1"] {
            assert!(parse_table(text).is_err(), "{text}");
        }
        assert_eq!(
            ["", "0", " 100 ", "256"].map(parse_table),
            [0, 0, 100, 256].map(Ok)
        );
    }
}
