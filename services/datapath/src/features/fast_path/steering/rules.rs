//! Decides whether a routing rule or route that another program has installed may apply to a pod's
//! packets. If in doubt, it assumes that the rule or route applies. This module does no I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::kernel::MAIN;
use crate::kernel::foreign::{Action, ForeignRoute, ForeignRule};
use crate::model::attachment::{MAIN_PREFIX, TERWAY_PREFIX};
use crate::model::settings::overlap;
use crate::pods::plan::TO_POD;

/// A class of pod traffic: the packets from one pod subnet to another, or between a pod subnet and
/// any address.
#[derive(Clone, Default, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    pub from: IpNet,
    pub to: IpNet,
    /// The priority of Berth's routing rule for these packets, or `None` if the main table routes
    /// them.
    pub priority: Option<u32>,
    /// Berth's routing tables for these packets. Other programs may have added routes to them.
    pub tables: Vec<u32>,
    /// The uplink or ENI through which the packets leave, if they are not encapsulated. `gateway`
    /// is their next hop on that interface, if they all have the same one.
    pub out: Option<u32>,
    pub gateway: Option<IpAddr>,
    /// The names of the interfaces on which the packets arrive, other than the pods' veths.
    pub inputs: Vec<String>,
}

impl Scope {
    /// Returns the routing rules that may handle these packets before Berth's own route is reached.
    /// Such a rule either looks the packets up in a routing table or rejects them.
    pub fn earlier_rules<'a>(&self, rules: &'a [ForeignRule]) -> Vec<&'a ForeignRule> {
        let mut earlier = Vec::new();
        let mut jumps_to = 0;
        for rule in rules.iter().filter(|rule| self.may_match(rule)) {
            if self
                .priority
                .is_some_and(|own| jumps_to <= own && own < rule.priority)
            {
                break;
            }
            if rule.sends_all_to_main() && self.is_to_pods() && jumps_to <= rule.priority {
                // This rule sends all packets to the main table. That matters only if Berth's route
                // for these packets is in the main table too. The overlay is not affected, because
                // it inserts copies of its own rules ahead of such a rule.
                earlier.extend(self.priority.is_none().then_some(rule));
                break;
            }
            match rule.action {
                Action::Goto(target) => jumps_to = jumps_to.max(target),
                // Ignore rules that reject only marked packets. A VPN uses such a rule to keep its
                // own packets out of its tunnel.
                Action::Refuse if rule.mark.value != 0 && !rule.is_inverted => {}
                Action::Refuse | Action::Lookup(_) => earlier.push(rule),
            }
        }
        earlier
    }

    /// Describes how Berth's own routing tables are looked up for these packets, in the form of
    /// [`ForeignRule`] values. This lets the caller check Berth's tables in the same way as those
    /// of other programs.
    pub fn own_rules(&self) -> Vec<ForeignRule> {
        let lookup = |table: &u32| ForeignRule {
            priority: self.priority.unwrap_or_default(),
            from: self.from,
            to: self.to,
            action: Action::Lookup(*table),
            ..ForeignRule::default()
        };
        self.tables.iter().map(lookup).collect()
    }

    /// Returns true if `route` uses a different interface or next hop than the fast path would.
    /// Call this only for routes through the uplink or an ENI.
    pub fn is_detour(&self, rule: &ForeignRule, route: &ForeignRoute) -> bool {
        // Two kinds of rule are harmless. A rule that requires a mark never matches, because
        // fast-path packets have no mark. And a rule that Terway (the previous CNI plugin) added
        // for a single pod only leads to that pod's own route.
        let needs_mark = rule.mark.value != 0 && !rule.is_inverted;
        let is_terways = rule.priority == TO_POD
            && rule.action == Action::Lookup(MAIN)
            && rule.to.prefix_len() == rule.to.max_prefix_len();
        let is_same = route.links == self.out.as_slice()
            && (route.gateway.is_none() || route.gateway == self.gateway);
        !(needs_mark || is_terways || is_same)
    }

    /// Returns true if these packets may use `route`, which must come from the table that `rule`
    /// looks up.
    pub fn may_take(&self, rule: &ForeignRule, route: &ForeignRoute) -> bool {
        let length = route.to.prefix_len();
        // In the main table, Berth's route to the subnet takes precedence over any less specific
        // route.
        let is_hidden = rule.action == Action::Lookup(MAIN) && length < self.to.prefix_len();
        let is_link_local = matches!(route.to.addr(), IpAddr::V6(to) if to.is_unicast_link_local());
        overlap(route.to, self.to)
            && (rule.is_inverted || overlap(route.to, rule.to))
            && Some(length) > rule.suppressed_length
            && !is_hidden
            && !is_link_local
    }

    fn is_to_pods(&self) -> bool {
        self.to.prefix_len() > 0
    }

    fn may_match(&self, rule: &ForeignRule) -> bool {
        if rule.is_inverted {
            let is_excluded = rule.selects_by_address_only()
                && rule.from.contains(&self.from)
                && rule.to.contains(&self.to);
            return rule.is_ipv6() == self.to.addr().is_ipv6() && !is_excluded;
        }
        let is_pods = |link: &String| {
            link.starts_with(MAIN_PREFIX)
                || link.starts_with(TERWAY_PREFIX)
                || self.inputs.contains(link)
        };
        overlap(rule.from, self.from)
            && overlap(rule.to, self.to)
            && rule.input.as_ref().is_none_or(is_pods)
    }
}

/// Returns packet marks to try in route lookups. There is one for each IPv4 routing rule that tests
/// the mark. Each mark is chosen so that its rule treats a packet with that mark differently from
/// an unmarked packet.
pub fn sample_marks(rules: &[ForeignRule]) -> BTreeSet<u32> {
    let marked = rules
        .iter()
        .filter(|rule| !rule.is_ipv6() && rule.mark.mask != 0);
    let sample = |rule: &ForeignRule| match rule.mark.value {
        0 => rule.mark.mask,
        value => value,
    };
    marked.map(sample).collect()
}
