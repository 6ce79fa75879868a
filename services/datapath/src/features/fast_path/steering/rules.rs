//! Which of other programs' rules and routes a pod's packet may meet. In doubt, it may. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::kernel::MAIN;
use crate::kernel::foreign::{Action, ForeignRoute, ForeignRule};
use crate::model::attachment::{MAIN_PREFIX, TERWAY_PREFIX};
use crate::model::settings::overlap;
use crate::pods::plan::TO_POD;

/// The packets from one subnet of pods to another, or between one and everywhere.
#[derive(Clone, Default, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    pub from: IpNet,
    pub to: IpNet,
    /// Of Berth's rule that routes them. None = the main table does.
    pub priority: Option<u32>,
    /// Berth's tables for them, to which others may add.
    pub tables: Vec<u32>,
    /// The uplink or ENI if they leave by it as they are, and the next hop there if all have the same.
    pub out: Option<u32>,
    pub gateway: Option<IpAddr>,
    /// The links on which they arrive, beside pods' veths.
    pub inputs: Vec<String>,
}

impl Scope {
    /// The lookups and refusals that come before Berth's own route.
    pub fn earlier_rules<'a>(&self, rules: &'a [ForeignRule]) -> Vec<&'a ForeignRule> {
        let (mut earlier, mut jumps_to) = (Vec::new(), 0);
        for rule in rules.iter().filter(|rule| self.may_match(rule)) {
            if self
                .priority
                .is_some_and(|own| jumps_to <= own && own < rule.priority)
            {
                break;
            }
            if rule.sends_all_to_main() && self.is_to_pods() && jumps_to <= rule.priority {
                // The overlay repeats its rules before this one.
                earlier.extend(self.priority.is_none().then_some(rule));
                break;
            }
            match rule.action {
                Action::Goto(target) => jumps_to = jumps_to.max(target),
                // That is how a VPN keeps its own packets out of its tunnel.
                Action::Refuse if rule.mark.value != 0 && !rule.is_inverted => {}
                Action::Refuse | Action::Lookup(_) => earlier.push(rule),
            }
        }
        earlier
    }

    /// Berth's own lookups, in the same form.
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

    /// For a route through the uplink or an ENI: whether the fast path would go another way.
    pub fn is_detour(&self, rule: &ForeignRule, route: &ForeignRoute) -> bool {
        // Fast packets have nobody's mark, and Terway's rule for a pod finds that pod's own route.
        let needs_mark = rule.mark.value != 0 && !rule.is_inverted;
        let is_terways = rule.priority == TO_POD
            && rule.action == Action::Lookup(MAIN)
            && rule.to.prefix_len() == rule.to.max_prefix_len();
        let is_same = route.links == self.out.as_slice()
            && (route.gateway.is_none() || route.gateway == self.gateway);
        !(needs_mark || is_terways || is_same)
    }

    /// `route` is in the table of `rule`.
    pub fn may_take(&self, rule: &ForeignRule, route: &ForeignRoute) -> bool {
        let length = route.to.prefix_len();
        // The main table has Berth's route to the subnet.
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

/// For each IPv4 rule that looks at marks, one that it treats differently from none.
pub fn marks(rules: &[ForeignRule]) -> BTreeSet<u32> {
    let marked = rules
        .iter()
        .filter(|rule| !rule.is_ipv6() && rule.mark.mask != 0);
    let sample = |rule: &ForeignRule| match rule.mark.value {
        0 => rule.mark.mask,
        value => value,
    };
    marked.map(sample).collect()
}
