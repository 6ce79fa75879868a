//! Builds the nftables table that exempts some pod packets from source-based routing. These are the
//! packets that NAT will give the node's address as their source. The table marks them, and marked
//! packets use the node's normal routes. This module does no I/O.

use std::net::IpAddr;

use super::plan::Plan;
use super::routing::Routing;
use crate::kernel::nftables::{Chain, Family, Field, Hook, Rule, Step, Table, TableId};
use crate::kernel::{DEVICE, MARK};
use crate::pods::netfilter::{DNAT, NEW, POD_LINKS, REPLY, SNAT};
use crate::pods::plan::is_same_family;

const FROM_POD: &str = "from_pod";
const TO_POD: &str = "to_pod";
const MASQUERADED: &str = "masqueraded";

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-egress")
}

pub fn table(plans: &[Plan<'_>], routing: &Routing) -> Table {
    let mut table = Table::empty(id());
    if plans.is_empty() {
        return table;
    }
    let is_from_pod = Field::InputName.is_named(POD_LINKS);
    let is_reply = Field::ConnectionDirection.is(&[REPLY]);
    let has = |status| Field::ConnectionStatus.has_any(status);
    let goto = |chain: &str| Step::Goto(chain.into());
    let mut prerouting = Vec::new();
    // Mark the packets of DNAT connections (NodePorts and host ports). Packets to the pod are
    // marked too, so that they pass a firewall's reverse-path check, such as firewalld's check for
    // IPv6.
    let mut from_pod = vec![
        Rule::from([has(DNAT), is_reply.clone(), Step::AddMark(MARK)]),
        Rule::from([is_reply.clone(), Step::Accept]),
    ];
    let mut to_pod = vec![Rule::from([
        has(DNAT),
        !is_reply.clone(),
        Step::AddMark(MARK),
    ])];
    for plan in plans {
        let subnet = plan.subnet;
        let is_ipv6 = subnet.addr().is_ipv6();
        let rule = |side: Step, steps: &[Step]| {
            Rule::from([&[Step::family(is_ipv6), side], steps].concat())
        };
        let from = |steps: &[Step]| rule(Step::source(subnet), steps);
        let to = |steps: &[Step]| rule(Step::destination(subnet), steps);
        prerouting.push(from(&[is_from_pod.clone(), goto(FROM_POD)]));
        prerouting.push(to(&[!is_from_pod.clone(), goto(TO_POD)]));
        for own in masquerading_addresses(plan, routing) {
            let is_hidden = Field::ReplyDestination { is_ipv6 }.is_within(own.into());
            from_pod.push(from(&[has(SNAT), is_hidden.clone(), goto(MASQUERADED)]));
            to_pod.push(to(&[is_reply.clone(), is_hidden, Step::AddMark(MARK)]));
        }
        if plan.outside.masquerade == Some(true) {
            let exempt = plan
                .outside
                .exempt
                .iter()
                .filter(|cidr| is_same_family(cidr.addr(), subnet.addr()));
            from_pod.extend(exempt.map(|cidr| from(&[Step::destination(*cidr), Step::Accept])));
            from_pod.push(from(&[
                Field::ConnectionState.has_any(NEW),
                goto(MASQUERADED),
            ]));
            from_pod.push(from(&[has(SNAT), goto(MASQUERADED)]));
        }
    }
    // Do not mark packets that are routed into the tunnel or to a local pod. The mark would divert
    // packets for other nodes out of the tunnel.
    let masqueraded = Rule::from([
        !Field::RouteOutputName.is_named(DEVICE),
        !Field::RouteOutputName.is_named(POD_LINKS),
        Step::AddMark(MARK),
    ]);
    table.chains = vec![
        // Priority -89 makes this chain run after DNAT.
        Chain::filter("prerouting", Hook::Prerouting, -89, prerouting),
        Chain::regular(FROM_POD, from_pod),
        Chain::regular(TO_POD, to_pod),
        Chain::regular(MASQUERADED, vec![masqueraded]),
    ];
    table
}

/// Returns the node's addresses whose masqueraded connections can safely be marked.
///
/// Marking makes a connection use the node's normal routes. That is safe only if the connection
/// stays on the same interface, because the kernel ends a masqueraded connection when its outgoing
/// interface changes.
fn masquerading_addresses(plan: &Plan<'_>, routing: &Routing) -> Vec<IpAddr> {
    let like = plan.subnet.addr();
    let defaults = routing.default_hops(like);
    let keeps_link = |link: u32| {
        plan.routers.iter().all(|router| router.link != link)
            || !defaults.is_empty() && defaults.iter().all(|hop| hop.link == link)
    };
    let all = routing.addresses.iter().filter(|(link, own)| {
        is_same_family(*own, like) && plan.lans.contains(link) && keeps_link(*link)
    });
    all.map(|(_, own)| *own).collect()
}
