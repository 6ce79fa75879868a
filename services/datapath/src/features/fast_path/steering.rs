//! Detects whether the kernel would route pod traffic differently from the eBPF fast path, for
//! example into an encrypted tunnel.
//!
//! The check makes two cautious assumptions:
//! - We cannot tell whether an interface encrypts. So any route through another interface counts as
//!   a difference.
//! - We cannot tell which packets netfilter will mark. So if a routing rule matches a mark, we
//!   assume that some packets have that mark.

mod rules;
pub mod tunnel;

use std::collections::{BTreeMap, BTreeSet};

use berth_conventions::reason::Reason;
use ipnet::IpNet;

use crate::kernel::Kernel;
use crate::kernel::foreign::{Action, ForeignRule};
use crate::kernel::xfrm::{self, Direction, Policy};
use crate::model::attachment::TERWAY_PREFIX;
use crate::model::settings::overlap;
use crate::{Error, Limit, Problem, Traffic};
pub use rules::Scope;
use tunnel::Tunnel;

/// The index of the loopback interface, which is the same in every network namespace.
const LOOPBACK: u32 = 1;

/// Describes the traffic that the eBPF fast path sends out of the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FastTraffic {
    pub(crate) scopes: BTreeSet<Scope>,
    /// The interface indexes of the uplink and the ENIs.
    pub(crate) links: BTreeSet<u32>,
    pub(crate) tunnel: Option<Tunnel>,
}

/// The restrictions that the node's routes, routing rules and IPsec policies place on the fast
/// path.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Steering {
    pub(crate) limit: Option<Limit>,
    /// Maps each pod subnet to the smallest MTU of any route that its packets may take.
    pub(crate) mtus: BTreeMap<IpNet, u32>,
}

impl Steering {
    fn limit_mtu(&mut self, scope: &Scope, mtu: u32) {
        for subnet in [scope.from, scope.to] {
            let least = self.mtus.entry(subnet).or_insert(mtu);
            *least = mtu.min(*least);
        }
    }
}

/// A way in which a kernel route handles packets differently from the fast path.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Detour {
    Refusal,
    NextHop,
    Link(u32),
}

impl FastTraffic {
    /// Reads the node's routing rules, routes and IPsec policies, and returns the restrictions that
    /// they place on the fast path. If they cannot be read, the fast path is disabled for the whole
    /// node. This call blocks.
    pub fn steering(&self) -> Steering {
        let mut found = Steering::default();
        found.limit = self.find(&mut found).unwrap_or_else(|error| {
            Some(Limit {
                traffic: Traffic::Node,
                cause: format!("the agent {error}"),
            })
        });
        found
    }

    fn find(&self, found: &mut Steering) -> Result<Option<Limit>, Error> {
        if self.scopes.is_empty() {
            return Ok(None);
        }
        let kernel = &mut Kernel::open()?;
        let rules = kernel.foreign_rules()?;
        let policies = xfrm::policies()?;
        if let Some(policy) = policies
            .iter()
            .find(|policy| self.is_covered(kernel, policy))
        {
            return Ok(Some(Limit::for_setting(Traffic::Node, &policy.to_string())));
        }
        for scope in &self.scopes {
            let own = scope.own_rules();
            for rule in scope.earlier_rules(&rules).into_iter().chain(&own) {
                if let Some(cause) = self.check_rule(kernel, scope, rule, found)? {
                    return Ok(Some(Limit::for_setting(Traffic::Node, &cause)));
                }
            }
        }
        let Some(tunnel) = self.tunnel else {
            return Ok(None);
        };
        let limit = tunnel.limit(kernel, &rules, &policies)?;
        // If the kernel's VXLAN driver has to be used, limit the size of fast-path packets to what
        // fits the routes to other nodes. The driver would fragment a larger packet that eBPF
        // redirects to it. Such a packet must go through the network stack instead, which tells the
        // sender the MTU.
        if limit.is_some()
            && let Some(mtu) = tunnel.inner_mtu(kernel)?
        {
            for scope in &self.scopes {
                found.limit_mtu(scope, mtu);
            }
        }
        Ok(limit)
    }

    fn is_covered(&self, kernel: &mut Kernel, policy: &Policy) -> bool {
        let has_pods =
            |scope: &Scope| overlap(scope.from, policy.from) && overlap(scope.to, policy.to);
        policy.direction != Direction::In
            && self.scopes.iter().any(has_pods)
            && !is_own_address(kernel, policy.from)
            && !is_own_address(kernel, policy.to)
    }

    /// Checks whether a routing rule diverts pod packets before any encapsulation, and returns an
    /// explanation if it does.
    ///
    /// There are too many destinations to look up one by one, so this reads the rule's whole
    /// routing table.
    fn check_rule(
        &self,
        kernel: &mut Kernel,
        scope: &Scope,
        rule: &ForeignRule,
        found: &mut Steering,
    ) -> Result<Option<String>, Error> {
        if !rule.is_inverted && is_own_address(kernel, rule.from) {
            return Ok(None);
        }
        let priority = rule.priority;
        let Action::Lookup(table) = rule.action else {
            return Ok(Some(format!(
                "the routing rule {priority} refuses pods' packets (see `ip rule`)"
            )));
        };
        let mut others = BTreeMap::new();
        kernel.visit_foreign_routes(table, rule.is_ipv6(), |route| {
            if !scope.may_take(rule, &route) {
                return;
            }
            if let Some(mtu) = route.mtu {
                found.limit_mtu(scope, mtu);
            }
            if route.links.is_empty() {
                others.insert(Detour::Refusal, route.to);
            }
            for link in &route.links {
                let is_outside = self.links.contains(link);
                if route.is_encapsulating || is_outside && scope.is_detour(rule, &route) {
                    others.insert(Detour::NextHop, route.to);
                } else if !is_outside {
                    others.insert(Detour::Link(*link), route.to);
                }
            }
        })?;
        for (detour, to) in others {
            let outcome = match detour {
                Detour::Refusal => "refuses them".into(),
                Detour::NextHop => "has its own next hop or `encap`".into(),
                Detour::Link(index) => match kernel.link_at(index)? {
                    Some(link) if !link.name.starts_with(TERWAY_PREFIX) && !link.is_berths() => {
                        format!("sends them through {}", link.name)
                    }
                    // Ignore a route through a pod's interface, or through an interface that has
                    // just been deleted.
                    _ => continue,
                },
            };
            return Ok(Some(format!(
                "the routing rule {priority} leads pods' packets to table {table}, whose route to {to} {outcome} (see `ip rule`)"
            )));
        }
        Ok(None)
    }
}

/// Creates the problem report for a fast path that is switched off because of an error.
pub fn fallback(cause: &str) -> Problem {
    let message = format!(
        "DataPath V2 is not in use, so pod traffic falls back to ordinary kernel routing: {cause}"
    );
    Problem::new(Reason::DataPathFallback, message)
}

/// Returns true if `network` is a single address that belongs to the node itself. This check is
/// needed because the node's address may lie inside the pods' subnet.
fn is_own_address(kernel: &mut Kernel, network: IpNet) -> bool {
    network.prefix_len() == network.max_prefix_len()
        && kernel
            .look_up_route(network.addr())
            .is_some_and(|way| way.link == LOOPBACK)
}
