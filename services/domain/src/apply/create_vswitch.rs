//! Creates a vSwitch. Its subnets must not overlap those of another vSwitch, and each must have at
//! least one usable address.

use super::set_vswitch::is_forgettable;
use super::{Context, Decided, Decision, invalid, outside};
use crate::address::{AddressRange, Family, MAPPED_LAST, NetworkKind, Subnet, merge, number};
use crate::command::CreateVSwitch;
use crate::id::VSwitchId;
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Change, Lease, VSwitch};
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The shortest allowed IPv4 prefix. No realistic pod network is larger, and the address counters
/// are tested up to this size.
const PREFIX_V4_MIN: u8 = 8;
/// The shortest allowed IPv6 prefix. A /48 is the usual prefix of a site, and its 2^80 addresses
/// fit every counter.
const PREFIX_V6_MIN: u8 = 48;
/// The minimum number of addresses of a vSwitch in a VPC. The cloud's smallest vSwitch is a /29,
/// because the cloud itself reserves four addresses.
const VPC_SIZE_MIN: u128 = 8;
/// The maximum number of excluded ranges, so that the vSwitch's row fits into a message. Users who
/// need more should create another vSwitch.
const EXCLUSIONS_MAX: usize = 256;
/// The longest allowed delay before a released address is reused (one day). A longer delay would
/// look like an address leak.
const COOLING_MS_MAX: u64 = 86_400_000;

pub(super) fn decide(context: &Context, command: &CreateVSwitch) -> Decided {
    let id = VSwitchId(context.revision.0);
    let row = VSwitch {
        id,
        name: command.name.clone(),
        zone: command.zone.clone(),
        ipv4: command.ipv4,
        ipv6: command.ipv6,
        excluded: Vec::new(),
        cooling_ms: command.cooling_ms,
        kind: command.kind,
        cloud: command.cloud.clone(),
        lease: lease(context, command.lease),
        overlay_fencing: command.overlay_fencing,
        notes: None,
        outside: outside::validated(&command.outside, command.kind)?,
    };
    check_families(command)?;
    let row = with_exclusions(context, row, &command.exclusions)?;
    if context.ledger.vswitch_named(&command.name).is_some() {
        let name = command.name.to_string();
        return Err(Refusal::AlreadyExists {
            what: "vSwitch",
            name,
        });
    }
    row.subnets()
        .try_for_each(|subnet| check_overlap(context, subnet))?;
    check_cloud(context, &row)?;
    outside::check_zone(context, &row)?;
    outside::check_hosts(context, None, &row)?;
    let row = Arc::new(row);
    let mut changes = vec![Change::VSwitch {
        id,
        before: None,
        after: Some(row.clone()),
    }];
    changes.extend(quarantine_reported_addresses(context, &row));
    Ok(Decision {
        changes,
        outcome: Outcome::VSwitch(id),
    })
}

fn lease(context: &Context, is_on: bool) -> Lease {
    if is_on {
        Lease {
            is_on,
            since: context.revision,
        }
    } else {
        Lease::default()
    }
}

/// Returns the vSwitch with the given exclusions and the automatic ones. Also validates its
/// subnets, exclusions, fencing mode and cooling period.
pub(super) fn with_exclusions(
    context: &Context,
    mut row: VSwitch,
    exclusions: &[AddressRange],
) -> Result<VSwitch, Refusal> {
    row.excluded = excluded(&row, exclusions);
    if !legacy::assigns_cloud_reserved_addresses(context.ledger) {
        row.excluded = exclusions_with_cloud_reserved(context, &row);
    }
    row.subnets()
        .try_for_each(|subnet| check_subnet(subnet, row.kind))?;
    check_exclusions(exclusions, &row)?;
    if row.lease.is_on && row.kind == NetworkKind::Vpc {
        let reason = "\"lease\" is only for routed networks; use \"manual\" in a VPC, where the cloud confirms that an address has moved";
        return Err(invalid("fencing", reason));
    }
    if row.overlay_fencing && (row.lease.is_on || row.kind == NetworkKind::Vpc) {
        let reason = "\"overlay\" is only for routed networks, in place of \"lease\"; name no fencing in a VPC, where the cloud does it";
        return Err(invalid("fencing", reason));
    }
    if row.cooling_ms > COOLING_MS_MAX {
        Err(invalid(
            "cooling_ms",
            format!("must be at most one day ({COOLING_MS_MAX} ms)"),
        ))
    } else {
        Ok(row)
    }
}

/// Returns the vSwitch's excluded ranges, plus the addresses that the cloud reserves for itself. If
/// Berth has already assigned such an address, it is not excluded, so that its user keeps it.
pub(super) fn exclusions_with_cloud_reserved(
    context: &Context,
    row: &VSwitch,
) -> Vec<AddressRange> {
    let kept = { row.subnets() }.filter_map(|subnet| subnet.reserved_by_cloud(row.kind));
    let numbers = kept.flat_map(|range| number(range.first)..=number(range.last));
    let is_used = |at: &u128| {
        let place = context.ledger.addresses.get(*at);
        place.is_some_and(|place| !is_forgettable(place.phase()))
    };
    let unused = numbers
        .filter(|at| !is_used(at))
        .map(|at| AddressRange::from_numbers(at, at));
    merge(row.excluded.iter().copied().chain(unused).collect())
}

/// Returns the changes that quarantine those addresses of a new vSwitch that running pods already
/// use.
///
/// This happens after a restore from a backup that lacks the vSwitch. The nodes have reported the
/// pods, and the vSwitch is now being created again.
pub(super) fn quarantine_reported_addresses(context: &Context, row: &VSwitch) -> Vec<Change> {
    let addresses = context.ledger.strays().flat_map(|stray| &stray.addresses);
    let inside = |address: &&IpAddr| row.contains(**address) && !row.excludes(**address);
    let inside: BTreeSet<IpAddr> = addresses.filter(inside).copied().collect();
    let quarantined = AddressState::Quarantined {
        since: context.revision,
    };
    let change = |address| Change::address(row.id, address, None, Some(quarantined.clone()));
    inside.into_iter().map(change).collect()
}

fn excluded(row: &VSwitch, exclusions: &[AddressRange]) -> Vec<AddressRange> {
    let by_rule = row.subnets().flat_map(|subnet| {
        if subnet.size() < VPC_SIZE_MIN && row.kind == NetworkKind::Vpc {
            // The subnet is too small for the VPC's automatic exclusions. It is rejected later.
            Vec::new()
        } else {
            subnet.excluded_by_rule(row.kind)
        }
    });
    merge(by_rule.chain(exclusions.iter().copied()).collect())
}

fn check_families(command: &CreateVSwitch) -> Result<(), Refusal> {
    match (&command.ipv4, &command.ipv6) {
        (None, None) => Err(invalid(
            "ipv4.cidr",
            "a vSwitch needs an IPv4 CIDR, an IPv6 CIDR or both",
        )),
        (Some(subnet), _) if subnet.family() != Family::V4 => Err(invalid(
            "ipv4.cidr",
            format!("{} is not an IPv4 CIDR", subnet.cidr),
        )),
        (_, Some(subnet)) if subnet.family() != Family::V6 => Err(invalid(
            "ipv6.cidr",
            format!("{} is not an IPv6 CIDR", subnet.cidr),
        )),
        _ => Ok(()),
    }
}

fn field_names_and_prefix_limits(family: Family) -> (&'static str, &'static str, u8, u8) {
    match family {
        Family::V4 => ("ipv4.cidr", "ipv4.gateway", PREFIX_V4_MIN, 32),
        Family::V6 => ("ipv6.cidr", "ipv6.gateway", PREFIX_V6_MIN, 128),
    }
}

fn check_subnet(subnet: &Subnet, kind: NetworkKind) -> Result<(), Refusal> {
    let (field, _, shortest, longest) = field_names_and_prefix_limits(subnet.family());
    let cidr = subnet.cidr;
    if cidr.trunc() != cidr {
        return Err(invalid(
            field,
            format!("{cidr} has host bits set; use {}", cidr.trunc()),
        ));
    }
    if cidr.prefix_len() < shortest {
        let reason =
            format!("{cidr} is too large: prefixes from /{shortest} to /{longest} are allowed");
        return Err(invalid(field, reason));
    }
    if matches!(cidr, IpNet::V6(_)) && subnet.span().0 <= MAPPED_LAST {
        return Err(invalid(
            field,
            format!(
                "{cidr} is reserved for IPv4-mapped and other special addresses; choose another IPv6 CIDR"
            ),
        ));
    }
    if kind == NetworkKind::Vpc && subnet.size() < VPC_SIZE_MIN {
        let reason = format!(
            "{cidr} is too small: a vSwitch in a VPC needs at least {VPC_SIZE_MIN} addresses"
        );
        return Err(invalid(field, reason));
    }
    subnet
        .gateway
        .map_or(Ok(()), |gateway| check_gateway(subnet, kind, gateway))
}

fn check_gateway(subnet: &Subnet, kind: NetworkKind, gateway: IpAddr) -> Result<(), Refusal> {
    let (_, field, ..) = field_names_and_prefix_limits(subnet.family());
    let cidr = subnet.cidr;
    if !subnet.contains(gateway) {
        let reason = format!(
            "{gateway} is outside {cidr}; leave the gateway out, or give an address of that subnet"
        );
        return Err(invalid(field, reason));
    }
    let by_rule = subnet.gateway(kind);
    if by_rule != Some(gateway) {
        let rule = by_rule.map_or_else(String::new, |rule| rule.to_string());
        let reason = format!(
            "{gateway} cannot be the gateway: in a VPC, the gateway of {cidr} is always {rule}"
        );
        return Err(invalid(field, reason));
    }
    let (first, last) = subnet.span();
    let is_end = [first, last].contains(&number(gateway));
    if is_end && matches!(cidr, IpNet::V4(net) if net.prefix_len() < 31) {
        let reason = format!("{gateway} is the network or the broadcast address of {cidr}");
        return Err(invalid(field, reason));
    }
    Ok(())
}

fn check_exclusions(exclusions: &[AddressRange], row: &VSwitch) -> Result<(), Refusal> {
    if exclusions.len() > EXCLUSIONS_MAX {
        let reason = format!(
            "has {} ranges, at most {EXCLUSIONS_MAX} are allowed",
            exclusions.len()
        );
        return Err(invalid("exclusions", reason));
    }
    for AddressRange { first, last } in exclusions {
        let inside = |subnet: &Subnet| subnet.contains(*first) && subnet.contains(*last);
        if first > last || !row.subnets().any(inside) {
            let reason = format!(
                "{first}-{last} must be an ascending range inside one of the vSwitch's CIDRs"
            );
            return Err(invalid("exclusions", reason));
        }
    }
    for subnet in row.subnets() {
        let inside = |range: &&AddressRange| subnet.contains(range.first);
        let kept: u128 = row
            .excluded
            .iter()
            .filter(inside)
            .map(AddressRange::size)
            .sum();
        if kept >= subnet.size() {
            let (field, ..) = field_names_and_prefix_limits(subnet.family());
            return Err(invalid(
                field,
                format!(
                    "{} has no address left after the exclusions; use a larger CIDR, or exclude less",
                    subnet.cidr
                ),
            ));
        }
    }
    Ok(())
}

pub(super) fn check_overlap(context: &Context, subnet: &Subnet) -> Result<(), Refusal> {
    let (first, last) = subnet.span();
    let Some(other) = context.ledger.vswitches.overlapping(first, last) else {
        return Ok(());
    };
    let other = context.vswitch(other)?;
    let other_subnet = other.row.subnet(subnet.family());
    Err(Refusal::Overlap {
        cidr: subnet.cidr.to_string(),
        other: other_subnet.map_or_else(String::new, |subnet| subnet.cidr.to_string()),
        vswitch: other.row.name.clone(),
    })
}

/// Checks that a vSwitch with a cloud ID is in a VPC, and that no other vSwitch has the same cloud
/// ID.
fn check_cloud(context: &Context, row: &VSwitch) -> Result<(), Refusal> {
    let Some(cloud) = &row.cloud else {
        return Ok(());
    };
    if row.kind != NetworkKind::Vpc {
        let reason = format!(
            "{cloud} can only be set on a vSwitch in a VPC (--network vpc), not on a routed one"
        );
        return Err(invalid("cloud_id", reason));
    }
    match context.ledger.vswitch_in_cloud(cloud) {
        None => Ok(()),
        Some(other) => Err(Refusal::AlreadyExists {
            what: "vSwitch",
            name: format!("{} with cloud_id {cloud}", other.name),
        }),
    }
}

#[cfg(test)]
mod tests;
