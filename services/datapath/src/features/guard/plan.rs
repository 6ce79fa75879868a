//! Computes a guard's routes, routing rules and sysctls. This module does no I/O.
//!
//! Every rule looks up a table, and none has an action such as `goto` or `blackhole`. An agent of
//! 0.9.0 could not delete such a rule after a rollback.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::marks::{self, UNMARKED};
use crate::Error;
use crate::kernel::blackhole::Blackhole;
use crate::kernel::foreign::{Action, ForeignRule};
use crate::kernel::{Item, LinkName, MAIN, Mark, Selector, link_sysctl};
use crate::pods::plan::{Items, METRIC, rule};

/// The priority of a guard's first rule, unless another program has an earlier rule. It is lower
/// than that of all of Berth's other rules.
const PRIORITY: u32 = 500;
/// How far a guard's first rule is ahead of other programs' rules. A guard needs three priorities,
/// and the overlay's early rules need one.
const PRIORITIES_AHEAD: u32 = 4;
const SRC_VALID_MARK: &str = "src_valid_mark";

/// Names the table on which a guard depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The guard of pods that a NetworkPolicy isolates. It depends on `inet berth-policy`.
    Policy,
    /// The guard of addresses that a silent node has lost. It depends on `inet berth-overlay`.
    Fence,
}

/// The three routing tables of a guard.
#[derive(Clone, Copy)]
pub(super) enum Table {
    /// Has the real route to each guarded address.
    Open,
    /// Has a blackhole route to each guarded address.
    Closed,
    /// Has blackhole routes to all addresses.
    Nowhere,
}

/// Describes how a guard's rules fit among the routing rules of other programs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The priority of the guard's first rule, for IPv4 and for IPv6.
    priorities: [u32; 2],
    /// The marks by which other programs send IPv4 packets to their own tables.
    diverting_marks: BTreeSet<Mark>,
}

/// The desired or the actual kernel state of a guard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub(super) items: Items,
    pub(super) blackholes: BTreeSet<Blackhole>,
}

/// Builds the [`Plan`] of one guard.
pub struct Guarded<'a> {
    kind: Kind,
    placement: &'a Placement,
    plan: Plan,
}

/// Returns true if a guard uses the routing table with this number.
pub fn is_guard_table(table: u32) -> bool {
    Kind::Policy.has_table(table) || Kind::Fence.has_table(table)
}

/// Returns true if the route or routing rule belongs to a guard.
pub fn is_guard_item(item: &Item) -> bool {
    Kind::Policy.owns(item) || Kind::Fence.owns(item)
}

impl Kind {
    pub(super) fn table(self, table: Table) -> u32 {
        let first = match self {
            Self::Policy => 97_010,
            Self::Fence => 97_020,
        };
        first + table as u32
    }

    fn has_table(self, table: u32) -> bool {
        (self.table(Table::Open)..=self.table(Table::Nowhere)).contains(&table)
    }

    pub(super) fn owns(self, item: &Item) -> bool {
        matches!(item, Item::Route { table, .. } | Item::Rule { table, .. } if self.has_table(*table))
    }
}

impl Placement {
    /// Places a guard ahead of `rules`. Fails if the guard's mark would change which packets one of
    /// them matches.
    pub fn among(rules: &[ForeignRule]) -> Result<Self, Error> {
        if let Some(rule) = rules.iter().find(|rule| marks::disturbs(rule.mark)) {
            return Err(Error::Config(format!(
                "the routing rule {} tests `{}`, and so would react to Berth's mark; give that rule another mark or a narrower mask",
                rule.priority, rule.mark
            )));
        }
        let priorities = [false, true].map(|is_ipv6| {
            let of_family = rules.iter().filter(|rule| rule.is_ipv6() == is_ipv6);
            let ahead = of_family.map(|rule| rule.priority.saturating_sub(PRIORITIES_AHEAD));
            ahead.fold(PRIORITY, u32::min).max(1)
        });
        let diverting = rules.iter().filter(|rule| {
            let has_own_table = matches!(rule.action, Action::Lookup(table) if table != MAIN);
            has_own_table && !rule.is_ipv6() && !rule.is_inverted && rule.mark.value != 0
        });
        Ok(Self {
            priorities,
            diverting_marks: diverting.map(|rule| rule.mark).collect(),
        })
    }
}

impl Plan {
    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty() && self.blackholes.is_empty()
    }

    pub(super) fn without(&self, other: &Self) -> Self {
        Self {
            items: &self.items - &other.items,
            blackholes: &self.blackholes - &other.blackholes,
        }
    }

    /// Returns true if the plan has a real route to `address`. The kernel deletes that route
    /// together with the pod's veth.
    pub fn has_route_to(&self, address: IpAddr) -> bool {
        let mut items = self.items.iter();
        items.any(|item| matches!(item, Item::Route { to, .. } if *to == IpNet::from(address)))
    }

    /// Returns the plan without the addresses that have no real route, or are in `withdrawn`.
    pub(super) fn pruned(&self, withdrawn: &BTreeSet<IpAddr>) -> Self {
        let mut plan = self.clone();
        plan.items
            .retain(|item| !withdrawn.iter().any(|address| item.is_for(*address)));
        plan.blackholes.retain(|route| {
            let address = route.to.addr();
            route.to != IpNet::from(address)
                || self.has_route_to(address) && !withdrawn.contains(&address)
        });
        plan
    }
}

impl<'a> Guarded<'a> {
    pub fn new(kind: Kind, placement: &'a Placement) -> Self {
        Self {
            kind,
            placement,
            plan: Plan::default(),
        }
    }

    /// Drops unmarked packets that the node forwards to `address`. `via` and `link` are the next
    /// hop of the address's real route.
    ///
    /// For IPv4 this also drops unmarked packets from the address, because the reverse-path filter
    /// finds the blackhole route. So call [`Self::check_mark_on`] for the interface on which those
    /// packets arrive.
    pub fn add_destination(&mut self, address: IpAddr, via: Option<IpAddr>, link: u32) {
        let is_ipv6 = address.is_ipv6();
        self.plan.items.insert(Item::Route {
            via,
            to: address.into(),
            link,
            table: self.kind.table(Table::Open),
            metric: METRIC,
        });
        self.add_blackhole(address.into(), Table::Closed);
        // Exempt the node's own packets, such as the kubelet's probes. They are routed before any
        // nftables hook could mark them.
        self.add_rule(0, unmarked_input(everything(is_ipv6), "lo"), Table::Open);
        let mark = UNMARKED;
        self.add_rule(1, Selector::Marked { is_ipv6, mark }, Table::Closed);
    }

    /// Drops unmarked packets from `sources` that arrive on the interface `link`.
    ///
    /// For IPv4, the node must not route any packet to `sources` through `link`. The reverse-path
    /// check of such a packet would match this rule.
    pub fn add_senders(&mut self, sources: IpNet, link: &str) {
        // Use two halves instead of a default route, which an agent of 0.9.0 would not delete.
        let halves = everything(sources.addr().is_ipv6()).subnets(1);
        for half in halves.into_iter().flatten() {
            self.add_blackhole(half, Table::Nowhere);
        }
        self.add_rule(1, unmarked_input(sources, link), Table::Nowhere);
    }

    /// Makes the IPv4 reverse-path filter on `link` see the packets' marks.
    pub fn check_mark_on(&mut self, link: &str) {
        let setting = link_sysctl("ipv4/conf", link, SRC_VALID_MARK, "1");
        self.plan.items.insert(setting);
        // The filter now sees other programs' marks too. Their tables may lack a route to the pod,
        // so look up the guard's routes first.
        for &mark in &self.placement.diverting_marks {
            let is_ipv6 = false;
            self.add_rule(2, Selector::Marked { is_ipv6, mark }, Table::Open);
        }
    }

    /// Switches on the loose IPv4 reverse-path filter on `link`.
    pub fn require_reverse_path_on(&mut self, link: &str) {
        let setting = link_sysctl("ipv4/conf", link, "rp_filter", "2");
        self.plan.items.insert(setting);
    }

    pub fn finish(self) -> Plan {
        self.plan
    }

    fn add_blackhole(&mut self, to: IpNet, table: Table) {
        self.plan.blackholes.insert(Blackhole {
            table: self.kind.table(table),
            to,
            metric: METRIC,
        });
    }

    fn add_rule(&mut self, offset: u32, selector: Selector, table: Table) {
        let priority = self.placement.priorities[usize::from(selector.is_ipv6())] + offset;
        let table = self.kind.table(table);
        self.plan.items.insert(rule(priority, selector, table));
    }
}

/// Returns the sysctl that undoes [`Guarded::check_mark_on`], if `item` is that call's sysctl.
pub(super) fn sysctl_reset(item: &Item) -> Option<Item> {
    match item {
        Item::Setting { path, .. } if path.ends_with(SRC_VALID_MARK) => Some(Item::Setting {
            path: path.clone(),
            value: "0",
        }),
        _ => None,
    }
}

fn unmarked_input(from: IpNet, link: &str) -> Selector {
    Selector::Input {
        from,
        link: LinkName::new(link),
        mark: UNMARKED,
    }
}

fn everything(is_ipv6: bool) -> IpNet {
    if is_ipv6 {
        IpNet::new_assert(Ipv6Addr::UNSPECIFIED.into(), 0)
    } else {
        IpNet::new_assert(Ipv4Addr::UNSPECIFIED.into(), 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::parse;

    fn foreign(priority: u32, mark: Mark) -> ForeignRule {
        ForeignRule {
            priority,
            mark,
            action: Action::Lookup(100),
            ..ForeignRule::default()
        }
    }

    /// Promise: a guard precedes other programs' rules, and accepts the marks of common programs.
    /// It refuses a rule that its own mark would disturb (control).
    #[test]
    fn a_guard_fits_among_other_rules() {
        let masked = |value, mask| Mark { value, mask };
        let common = [
            foreign(100, Mark::default()),
            foreign(5210, masked(0x8_0000, 0xff_0000)),
            foreign(32_500, masked(0x40, 0x60)),
            foreign(32_765, Mark::exactly(0xca6c)),
            foreign(32_765, Mark::exactly(1)),
        ];
        let placement = Placement::among(&common).expect("no conflict");
        assert_eq!(placement.priorities, [96, PRIORITY]);
        assert_eq!(placement.diverting_marks.len(), 4);
        for mark in [Mark::with(0x10), Mark::exactly(0x2000), Mark::exactly(0)] {
            assert!(Placement::among(&[foreign(100, mark)]).is_err(), "{mark}");
        }
    }

    /// Promise: pruning ends the guard of an address that has lost its route or is withdrawn. The
    /// guard of a running pod stays (control).
    #[test]
    fn pruning_keeps_only_running_pods() {
        let placement = Placement::among(&[]).expect("no conflict");
        let [running, ended, moved] = ["10.88.0.1", "10.88.0.2", "10.88.0.3"].map(parse::<IpAddr>);
        let plan_for = |addresses: &[IpAddr]| {
            let mut guarded = Guarded::new(Kind::Policy, &placement);
            guarded.add_senders(parse("::/0"), "berth1");
            for &address in addresses {
                guarded.add_destination(address, None, 7);
            }
            guarded.finish()
        };
        let mut installed = plan_for(&[running, ended, moved]);
        installed.items.retain(|item| !item.is_for(ended));
        assert_eq!(installed.pruned(&[moved].into()), plan_for(&[running]));
    }
}
