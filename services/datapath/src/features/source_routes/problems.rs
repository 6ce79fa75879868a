//! Detects routing problems for pods in announced subnets. It asks the kernel which route the pods'
//! packets really take, so that an administrator's own routes and rules are taken into account.

use std::collections::BTreeSet;

use berth_conventions::reason::Reason;
use ipnet::IpNet;

use super::Input;
use super::liveness::Liveness;
use super::plan::Plan;
use super::routers::Candidates;
use super::routing::{Routing, has_gateway};
use crate::kernel::foreign::{Action, ForeignRule};
use crate::kernel::paths::Origin;
use crate::kernel::{FAR_AWAY, Kernel, MAIN};
use crate::model::settings::overlap;
use crate::pods::plan::is_same_family;
use crate::{Error, Host, Problem};

/// The kinds of problem that are only warnings, because the pods may work correctly in spite of
/// them.
pub const WARNINGS: [Reason; 2] = [Reason::AsymmetricRoute, Reason::RouterSilent];

/// Checks the route that packets from a subnet take out of the node. Returns a problem if the
/// subnet's router is unreachable, or if replies take a different path than requests. Returns
/// `None` if the subnet has no pods on this node.
pub fn check_outgoing_route(
    kernel: &mut Kernel,
    candidates: &Candidates<'_>,
    plan: Option<&Plan<'_>>,
    liveness: &Liveness,
    routing: &Routing,
) -> Option<Problem> {
    let Candidates { subnet, inputs, .. } = candidates;
    let vswitch = &candidates.outside.vswitch;
    let origin = origin(kernel, *subnet, routing)?;
    let route = kernel.paths_to(FAR_AWAY[usize::from(subnet.addr().is_ipv6())], Some(origin));
    let outputs = BTreeSet::from_iter(
        route
            .iter()
            .flat_map(|route| &route.hops)
            .map(|hop| hop.link),
    );
    let differs = plan.is_none() && !inputs.is_empty() && !outputs.is_subset(inputs);
    let remedy = format!(
        "`berthctl vswitch set {vswitch} --router ADDRESS` (on Kubernetes: `routers` in the Helm value subnets or the VSwitch object)"
    );
    // Many subnets name a gateway only to keep that address from being assigned. So report an
    // unresponsive router only if it seems to be needed. That is the case if routing is asymmetric,
    // if the router replied earlier, or if it is outside the subnet.
    if let Some(router) = candidates
        .configured
        .filter(|router| liveness.is_silent(*router))
        && (differs || liveness.has_answered(router) || !subnet.contains(&router.address))
    {
        let message = format!(
            "router {} of vSwitch {vswitch} does not answer {} on {}, so packets from {subnet} leave by {} until it does; check the \
             router and the link, or name another with {remedy}",
            router.address,
            if router.address.is_ipv6() {
                "ND"
            } else {
                "ARP"
            },
            names(&[router.link].into(), routing),
            if plan.is_some() {
                "the BGP peers"
            } else {
                "the node's default route"
            },
        );
        return Some(Problem::new(Reason::RouterSilent, message));
    }
    if let Some(router) = candidates
        .configured_address()
        .filter(|router| !subnet.contains(router))
        && candidates.configured.is_none()
        && plan.is_none()
        && !routing.has_address_in(router.into())
    {
        let message = format!(
            "router {router} of vSwitch {vswitch} is on none of this node's networks, so packets from {subnet} leave by the node's \
             default route; connect the node to the router's network, or name another with {remedy}"
        );
        return Some(Problem::new(Reason::RouterSilent, message));
    }
    let is_decided = candidates
        .neighbours()
        .all(|router| liveness.has_answered(router) || liveness.is_silent(router));
    if plan.is_some() || !is_decided {
        return None;
    }
    if differs {
        let message = format!(
            "packets for {subnet} arrive on {}, but the answers leave by the default route on {}, so a router that checks sources or \
             tracks connections drops them; name the router through which they arrive with {remedy}",
            names(inputs, routing),
            names(&outputs, routing),
        );
        return Some(Problem::new(Reason::AsymmetricRoute, message));
    }
    // Report nothing if the node has no default route through a gateway. There may be no router
    // that the administrator could configure.
    route.filter(has_gateway)?;
    let lan = lan_answered_directly(kernel, candidates, origin, routing)?;
    let message = format!(
        "no router is known for {subnet}, so its answers leave by the default route, and go directly to the hosts of {lan}; a router \
         that tracks connections cuts those hosts off, so name the one through which they reach the pods with {remedy}"
    );
    Some(Problem::new(Reason::AsymmetricRoute, message))
}

/// Looks for a LAN with asymmetric routing: its hosts reach the pods through a router, but the pods
/// reply to them directly.
///
/// It checks the networks on the interfaces where the subnet's packets arrive. If the subnet is not
/// part of any of these networks, their hosts must be using a router.
fn lan_answered_directly(
    kernel: &mut Kernel,
    candidates: &Candidates<'_>,
    origin: Origin,
    routing: &Routing,
) -> Option<IpNet> {
    let connected = routing.routes.iter().filter(|route| {
        is_same_family(route.to.addr(), origin.address)
            && !has_gateway(route)
            && route
                .hops
                .iter()
                .any(|hop| candidates.inputs.contains(&hop.link))
    });
    let mut lans = connected.map(|route| route.to);
    if lans.clone().any(|lan| overlap(lan, candidates.subnet)) {
        return None;
    }
    lans.find(|&lan| {
        // Ignore point-to-point networks, because they contain no host other than the router.
        let has_hosts = lan.prefix_len() + 2 < lan.max_prefix_len() && routing.has_address_in(lan);
        let other = lan
            .hosts()
            .skip(1)
            .find(|at| !routing.has_address_in((*at).into()));
        let route = other
            .filter(|_| has_hosts)
            .and_then(|at| kernel.paths_to(at, Some(origin)));
        route.is_some_and(|route| route.table == MAIN && !has_gateway(&route))
    })
}

/// Reports routing rules of other programs that send pod-to-pod traffic out of the cluster. Such a
/// rule matches the pods' source addresses, and looks up a table whose default route also captures
/// packets for other pods.
pub fn check_foreign_rules(
    host: &Host,
    kernel: &mut Kernel,
    input: &Input,
    routing: &Routing,
) -> Result<Vec<Problem>, Error> {
    let mut problems = Vec::new();
    for rule in host.routing_rules()?.iter() {
        if rule.from.prefix_len() == 0 || rule.is_inverted {
            continue;
        }
        for &subnet in input.subnets.keys() {
            if rule.from.contains(&subnet) {
                problems.extend(check_rule(kernel, rule, subnet, input, routing));
            } else if subnet.contains(&rule.from) {
                problems.extend(check_rule(kernel, rule, rule.from, input, routing));
            }
        }
    }
    Ok(problems)
}

fn check_rule(
    kernel: &mut Kernel,
    rule: &ForeignRule,
    from: IpNet,
    input: &Input,
    routing: &Routing,
) -> Option<Problem> {
    let table = match rule.action {
        Action::Lookup(table) if table != MAIN => table,
        _ => return None,
    };
    let origin = origin(kernel, from, routing)?;
    let mut is_diverted = |pod| {
        let taken = kernel
            .paths_to(pod, Some(origin))
            .filter(|route| route.table == table && route.to.prefix_len() == 0);
        taken.is_some_and(|taken| {
            kernel
                .paths_to(pod, None)
                .is_some_and(|own| own.to.prefix_len() > 0 && own.hops != taken.hops)
        })
    };
    let (to, _) = input.samples.iter().find(|(to, remote)| {
        let local = routing.pods_in(**to).find(|pod| *pod != origin.address);
        is_same_family(to.addr(), from.addr())
            && local.into_iter().chain(**remote).any(&mut is_diverted)
    })?;
    let message = format!(
        "the routing rule {} leads packets from {from} to table {table}, which sends those for the pods of {to} out of the cluster (see \
         `ip rule`); run `ip route add throw {to} table {table}` on the node, or delete the rule and name the router with `berthctl \
         vswitch set NAME --router ADDRESS`",
        rule.priority
    );
    Some(Problem::new(Reason::PodTrafficDiverted, message))
}

/// Returns the address and interface of one local pod in `range`, to use as the source of a route
/// lookup.
fn origin(kernel: &mut Kernel, range: IpNet, routing: &Routing) -> Option<Origin> {
    let address = routing.pods_in(range).next()?;
    let link = kernel.look_up_route(address)?.link;
    Some(Origin { address, link })
}

fn names(links: &BTreeSet<u32>, routing: &Routing) -> String {
    let name = |link| {
        routing
            .names
            .get(link)
            .cloned()
            .unwrap_or_else(|| format!("link {link}"))
    };
    Vec::from_iter(links.iter().map(name)).join(" and ")
}
