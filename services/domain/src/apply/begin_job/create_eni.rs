//! Starts a cloud job that creates an ENI. The command lists all of the ENI's addresses, including
//! the primary one.

use super::{
    check_fits_one_call, check_paired, check_whole_claim, new_job, reserve, start_job, vpc_vswitch,
};
use crate::address::Family;
use crate::apply::{Context, Decided, invalid, security_groups};
use crate::id::{EniNumber, NodeId, SecurityGroup, VSwitchId};
use crate::ledger::nodes;
use crate::legacy;
use crate::outcome::Refusal;
use crate::row::{Change, Eni, EniKind, EniState, Node, VSwitch, Work};
use std::net::IpAddr;
use std::sync::Arc;

/// The requested properties of a new ENI.
pub(super) struct EniRequest<'a> {
    pub(super) vswitch: VSwitchId,
    pub(super) kind: EniKind,
    pub(super) has_own_groups: bool,
    pub(super) security_groups: &'a [SecurityGroup],
    pub(super) addresses: &'a [IpAddr],
}

pub(super) fn decide(context: &Context, node: &nodes::Entry, asked: &EniRequest) -> Decided {
    let vswitch = vpc_vswitch(context, asked.vswitch)?;
    check_zone(node, vswitch)?;
    security_groups::sorted(asked.security_groups)?;
    check_fits_one_call(asked.addresses)?;
    check_paired(vswitch, asked.addresses)?;
    check_static_addresses(context, node, asked)?;
    match asked.kind {
        EniKind::Member => check_member(context, &node.row, asked.addresses)?,
        EniKind::Secondary | EniKind::Trunk => check_slot(context, &node.row)?,
    }
    check_room(context, &node.row, asked)?;
    plan_eni(context, node.row.id, vswitch, asked)
}

/// Builds the decision that stores the planned ENI, reserves its addresses, and starts the job that
/// creates it.
pub(super) fn plan_eni(
    context: &Context,
    node: NodeId,
    vswitch: &VSwitch,
    asked: &EniRequest,
) -> Decided {
    let eni = Eni {
        number: EniNumber(context.revision.0),
        id: None,
        mac: None,
        node,
        vswitch: vswitch.id,
        kind: asked.kind,
        security_groups: security_groups::sorted(asked.security_groups)?,
        primary: primary(asked.addresses)?,
        state: EniState::Planned,
        late_detach: None,
        last_instance: None,
        vlan: None,
        planned_at_ms: (!legacy::omits_planning_time(context.ledger)).then_some(context.now_ms),
        has_own_groups: asked.has_own_groups,
    };
    let job = new_job(context, &eni, Work::CreateEni, asked.addresses.to_vec());
    let mut changes = reserve(context, vswitch, &job)?;
    changes.push(Change::Eni {
        number: eni.number,
        before: None,
        after: Some(Arc::new(eni)),
    });
    Ok(start_job(job, changes))
}

/// Refuses to create a shared ENI with a static address. That address would become the ENI's
/// primary address, which can never move to another ENI. An ENI for a single pod may have a static
/// address, because the whole ENI can move.
fn check_static_addresses(
    context: &Context,
    node: &nodes::Entry,
    asked: &EniRequest,
) -> Result<(), Refusal> {
    let is_shared = node.row.addresses_per_eni != 1 && asked.kind != EniKind::Member;
    let mut claims = { asked.addresses }
        .iter()
        .filter_map(|at| context.ledger.claim_with(*at));
    match claims.next() {
        Some(claim) if is_shared => Err(invalid(
            "addresses",
            format!(
                "the static address of claim {} can only be added to an existing shared ENI, not to a new one; Berth retries by itself, \
                 but please report this if it persists",
                claim.name
            ),
        )),
        _ => check_whole_claim(context, asked.addresses),
    }
}

pub(in crate::apply) fn check_zone(node: &nodes::Entry, vswitch: &VSwitch) -> Result<(), Refusal> {
    if node.row.zone == vswitch.zone {
        Ok(())
    } else {
        Err(invalid(
            "vswitch",
            format!(
                "{} is in zone {}, but node {} is in zone {}: an ENI cannot be attached across zones; use a vSwitch and a node in the \
                 same zone",
                vswitch.name, vswitch.zone, node.row.name, node.row.zone
            ),
        ))
    }
}

/// Checks that a trunk member ENI gets exactly one IPv4 address, and that its node has a trunk ENI.
fn check_member(context: &Context, row: &Node, addresses: &[IpAddr]) -> Result<(), Refusal> {
    let ipv4 = addresses.iter().filter(|at| at.is_ipv4()).count();
    match ipv4 {
        1 => check_trunk(context, row),
        _ => {
            let reason =
                format!("a trunk member ENI needs exactly one IPv4 address, but {ipv4} were given");
            Err(invalid("addresses", reason))
        }
    }
}

/// Checks that the node has an attached trunk ENI. The number of members is not checked here,
/// because the leader stays within the instance type's limit and the cloud enforces it.
pub(in crate::apply) fn check_trunk(context: &Context, row: &Node) -> Result<(), Refusal> {
    let mut enis = context.ledger.enis_of(row.id);
    let is_trunk = |eni: &Arc<Eni>| eni.kind == EniKind::Trunk && eni.state == EniState::InUse;
    if enis.any(is_trunk) {
        Ok(())
    } else {
        Err(Refusal::NotFound {
            what: "trunk",
            name: format!("of node {}", row.name),
        })
    }
}

/// Checks that the node has a free ENI slot. An ENI uses a slot from when it is planned until the
/// cloud has deleted it.
pub(in crate::apply) fn check_slot(context: &Context, row: &Node) -> Result<(), Refusal> {
    let used = context.ledger.eni_slots_used(row.id);
    if used < row.eni_slots {
        Ok(())
    } else {
        Err(Refusal::NoEniSlot {
            node: row.name.clone(),
            used,
            capacity: row.eni_slots,
        })
    }
}

fn check_room(context: &Context, row: &Node, asked: &EniRequest) -> Result<(), Refusal> {
    for family in Family::ALL {
        let incoming = asked
            .addresses
            .iter()
            .filter(|at| Family::of(**at) == family)
            .count() as u32;
        if incoming > row.addresses_per_eni {
            return Err(Refusal::EniFull {
                eni: EniNumber(context.revision.0),
                used: incoming,
                capacity: row.addresses_per_eni,
            });
        }
    }
    Ok(())
}

fn primary(addresses: &[IpAddr]) -> Result<IpAddr, Refusal> {
    match addresses.first() {
        Some(first) if first.is_ipv4() => Ok(*first),
        _ => Err(invalid(
            "addresses",
            "cannot create the ENI: its first address becomes the primary address, and must be IPv4; check that the vSwitch has an IPv4 \
             CIDR",
        )),
    }
}
