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
use crate::pods::egress_nat::{Selection, name_prefix};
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
/// own router.
pub fn build(claims: &[EgressClaim], routed: &BTreeSet<IpAddr>) -> Table {
    let mut table = Table::empty(id());
    let mut untrack = Vec::new();
    let mut mark = Vec::new();
    let mut unmark = Vec::new();
    for (place, claim) in claims.iter().enumerate() {
        for &address in &claim.addresses {
            let is_ipv6 = address.is_ipv6();
            let name = name_prefix(place, is_ipv6);
            let to_address = |then: &[Step]| {
                Rule::from(
                    [
                        &[Step::family(is_ipv6), Step::destination(address.into())],
                        then,
                    ]
                    .concat(),
                )
            };
            let arrival = arrival_chain(claim, &name, is_ipv6);
            untrack.push(to_address(&[Step::Goto(arrival.name.clone())]));
            table.chains.push(arrival);
            // Forward a reply to another node only if it did not arrive through the tunnel. This
            // prevents a loop when two nodes disagree about which of them owns a port.
            let is_foreign = [
                Field::ConnectionState.has_any(UNTRACKED),
                !Field::InputName.is_named(DEVICE),
            ];
            mark.push(to_address(
                &[&is_foreign[..], &[Step::Goto(name.clone())]].concat(),
            ));
            add_dispatch(&mut table, claim, &name, is_ipv6);
            // In the forward hook, clear the mark and accept the packet. Drop a packet for the
            // egress address if it has no mark. Such a packet either belongs to no connection, or
            // has a port that no node owns.
            unmark.push(to_address(&[
                Field::Mark.has_any(MASK),
                Step::RemoveMark(MASK),
                Step::Accept,
            ]));
            unmark.push(to_address(&[Step::Count, Step::Drop]));
            if let Some(selection) =
                Selection::for_claim(claim, &name, is_ipv6).filter(|_| routed.contains(&address))
            {
                let source = Field::Source { is_ipv6 };
                let is_call = [
                    Field::InputName.is_named(POD_LINKS),
                    !Field::ConnectionDirection.is(&[REPLY]),
                ];
                mark.push(selection.rule(
                    source,
                    &[&is_call[..], &set_mark(outgoing_slot(place))].concat(),
                ));
                unmark.push(
                    selection.rule(source, &[&is_call[..], &[Step::RemoveMark(MASK)]].concat()),
                );
                table.sets.extend(selection.into_sets());
            }
        }
    }
    if !untrack.is_empty() {
        // Set the mark just before routing and clear it right afterwards, so that other programs'
        // chains never see it.
        table.chains.extend([
            Chain::filter("untrack", Hook::Prerouting, -300, untrack),
            Chain::filter("mark_route", Hook::Prerouting, 1000, mark),
            Chain::filter("unmark", Hook::Forward, -1000, unmark),
        ]);
    }
    table
}
