//! Builds the nftables table `inet berth-egress-ip`. The table marks packets to and from egress
//! addresses (fixed source addresses for outgoing pod traffic), and routing rules then select the
//! packets by mark.
//!
//! Routing rules could not do this alone, because they cannot see a port inside an ICMP message.
//! This module does no I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use super::replies::{add_dispatch, arrival_chain};
use crate::kernel::nftables::{Chain, Family, Field, Hook, Rule, Step, Table, TableId};
use crate::kernel::{Mark, Selector};
use crate::pods::egress_nat::name_prefix;
use crate::pods::egress_nat::selection::{Selection, accept_to_node, node_set};
use crate::pods::eni_marks;
use crate::pods::netfilter::{POD_LINKS, REPLY, UNTRACKED};
use crate::{DEVICE, EgressClaim};

/// Each node owns a block of an egress address's ports. Dividing the block's first port by this
/// constant gives the block's slot number. Every block has at least this many ports, so two blocks
/// of the same claim never get the same slot.
const PORTS_PER_SLOT: u32 = 32;
/// The bits of the packet mark that this table uses. They are the same bits that select an ENI on
/// cloud nodes. There is no conflict, because a node with an overlay has no ENIs.
const MASK: u32 = 0xfff0_1000;
const DISPATCH_CHAIN: &str = "dispatch";
const OUTGOING_CHAIN: &str = "outgoing";

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-egress-ip")
}

/// Returns the slot number of a block of ports. The slot determines the block's packet mark and
/// routing table.
///
/// The number depends only on the ports. So several egress claims can share the same routing rules,
/// and changing one block never renumbers another.
pub fn slot(ports: &RangeInclusive<u16>) -> u32 {
    u32::from(*ports.start()) / PORTS_PER_SLOT
}

/// Returns the slot number for the outgoing traffic of the egress claim at index `claim_index` in
/// the list of claims. The slot determines the traffic's packet mark. These numbers are higher than
/// any slot number of a port block.
pub fn outgoing_slot(claim_index: usize) -> u32 {
    (1 << 16) / PORTS_PER_SLOT + claim_index as u32
}

/// Returns a routing rule selector that matches packets with the mark of `slot`, in the same IP
/// family as `like`.
pub fn selector(slot: u32, like: IpAddr) -> Selector {
    let mark = Mark {
        value: eni_marks::mark(slot),
        mask: MASK,
    };
    Selector::Marked {
        is_ipv6: like.is_ipv6(),
        mark,
    }
}

pub(super) fn set_mark(slot: u32) -> [Step; 3] {
    [
        Step::RemoveMark(MASK),
        Step::AddMark(eni_marks::mark(slot)),
        Step::Accept,
    ]
}

/// Builds the nftables table for `claims`. `routed` holds the egress addresses whose subnet has its
/// own router, and `nodes` holds the addresses of all nodes.
///
/// All packets pass the base chains, so those only pick out the packets that need more work.
pub fn build(claims: &[EgressClaim], routed: &BTreeSet<IpAddr>, nodes: &BTreeSet<IpAddr>) -> Table {
    let mut table = Table::empty(id());
    let mut untrack = Vec::new();
    let mut dispatch = Vec::new();
    let mut drop_unmarked = Vec::new();
    let mut unmark = Vec::new();
    for (place, claim) in claims.iter().enumerate() {
        for &address in &claim.addresses {
            let is_ipv6 = address.is_ipv6();
            let name = name_prefix(place, is_ipv6);
            let to_address = |then: &[Step]| {
                let matches = [Step::family(is_ipv6), Step::destination(address.into())];
                Rule::from([&matches, then].concat())
            };
            let arrival = arrival_chain(claim, &name, is_ipv6);
            untrack.push(to_address(&[goto(&arrival.name)]));
            table.chains.push(arrival);
            dispatch.push(to_address(&[goto(&name)]));
            add_dispatch(&mut table, claim, &name, is_ipv6);
            // Drop an unmarked packet to an egress address. Replies for other nodes have been
            // marked by now. So this packet either belongs to no connection, or has a port that no
            // node owns.
            drop_unmarked.push(to_address(&[
                !Field::Mark.has_any(MASK),
                Step::Count,
                Step::Drop,
            ]));
            unmark.push(to_address(&[Step::RemoveMark(MASK)]));
        }
    }
    if untrack.is_empty() {
        return table;
    }
    // Forward a reply to another node only if it did not arrive through the tunnel. This prevents a
    // loop when two nodes disagree about which of them owns a port.
    let mut mark = vec![Rule::from([
        Field::ConnectionState.has_any(UNTRACKED),
        !Field::InputName.is_named(DEVICE),
        goto(DISPATCH_CHAIN),
    ])];
    let outgoing_slots = add_outgoing(&mut table, claims, routed, nodes);
    if !outgoing_slots.is_empty() {
        mark.push(Rule::from([
            !Field::ConnectionDirection.is(&[REPLY]),
            Field::InputName.is_named(POD_LINKS),
            goto(OUTGOING_CHAIN),
        ]));
    }
    unmark.extend(outgoing_slots.into_iter().map(remove_mark));
    // Set the mark just before routing and clear it right afterwards, so that other programs'
    // chains never see it.
    //
    // While the kernel replaces this table, a packet passes the chains of both the old and the new
    // table. If one table's `unmark` ran before the other table's `drop_unmarked`, the packet would
    // be dropped. So `drop_unmarked` must always run first, even if the two tables come from
    // different Berth releases. Therefore these two priorities must not change.
    table.chains.extend([
        Chain::filter("untrack", Hook::Prerouting, -300, untrack),
        Chain::filter("mark_route", Hook::Prerouting, 1000, mark),
        Chain::regular(DISPATCH_CHAIN, dispatch),
        Chain::filter("drop_unmarked", Hook::Forward, -1001, drop_unmarked),
        Chain::filter("unmark", Hook::Forward, -999, unmark),
    ]);
    table
}

/// Adds the chain that marks outgoing packets for policy routing. `routed` lists the egress
/// addresses whose packets must leave through a particular router. A packet is marked if SNAT will
/// later give it one of those addresses.
///
/// Returns the slot numbers that identify the marks used. If no mark is needed, no chain is added.
fn add_outgoing(
    table: &mut Table,
    claims: &[EgressClaim],
    routed: &BTreeSet<IpAddr>,
    nodes: &BTreeSet<IpAddr>,
) -> BTreeSet<u32> {
    let families = [false, true];
    let mut slots = BTreeSet::new();
    let mut rules = Vec::from(families.map(accept_to_node));
    let mut sets = Vec::from(families.map(|is_ipv6| node_set(nodes, is_ipv6)));
    for (place, claim) in claims.iter().enumerate() {
        for is_ipv6 in families {
            let name = name_prefix(place, is_ipv6);
            let Some(selection) = Selection::for_claim(claim, &name, is_ipv6) else {
                continue;
            };
            let source = Field::Source { is_ipv6 };
            if claim
                .address(is_ipv6)
                .is_some_and(|own| routed.contains(&own))
            {
                slots.insert(outgoing_slot(place));
                rules.push(selection.rule(source, &set_mark(outgoing_slot(place))));
            } else {
                // This claim needs no mark. Accept its packets anyway, or a later claim that
                // selects the same packets would mark them.
                rules.push(selection.rule(source, &[Step::Accept]));
            }
            sets.extend(selection.into_sets());
        }
    }
    if !slots.is_empty() {
        table.sets.extend(sets);
        table.chains.push(Chain::regular(OUTGOING_CHAIN, rules));
    }
    slots
}

/// Builds the rule that clears the mark of `slot` from a pod's packets.
fn remove_mark(slot: u32) -> Rule {
    let has_mark = Step::Compare {
        field: Field::Mark,
        mask: Some(MASK.to_ne_bytes().into()),
        is_equal: true,
        value: eni_marks::mark(slot).to_ne_bytes().into(),
    };
    let is_from_pod = Field::InputName.is_named(POD_LINKS);
    Rule::from([has_mark, is_from_pod, Step::RemoveMark(MASK)])
}

fn goto(chain: &str) -> Step {
    Step::Goto(chain.into())
}
