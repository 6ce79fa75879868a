//! Converts vSwitches to API messages, including the number of addresses in each state.

use super::allocation::allocation;
use super::{Page, page};
use berth_domain::Ledger;
use berth_domain::address::{Family, NetworkKind, Subnet};
use berth_domain::id::VSwitchName;
use berth_domain::ledger::FamilyCounts;
use berth_domain::row::{Reservation, VSwitch};
use berth_proto::v1;
use berthd_api::grpc::allocator::gateway;
use std::net::IpAddr;

/// The maximum number of addresses that one reply lists as used by hosts outside Berth. It is
/// documented in admin.proto.
const STRANGERS_MAX: usize = 64;
/// A page of vSwitches ends once it contains this many reservations, so that it fits into one
/// reply.
const PAGE_RESERVATIONS: usize = 2_048;

pub(crate) fn vswitch_named(ledger: &Ledger, name: &VSwitchName) -> Option<v1::VSwitch> {
    let row = ledger.vswitch_named(name)?;
    Some(v1::VSwitch {
        strangers: strangers(ledger, row),
        ..vswitch(ledger, row)
    })
}

/// Lists the vSwitch's addresses that were found in use by hosts outside Berth, each with the
/// host's MAC address.
///
/// These addresses have the state "foreign". The search stops after as many results as the vSwitch
/// has foreign addresses, so it costs nothing if there are none.
fn strangers(ledger: &Ledger, row: &VSwitch) -> Vec<v1::Stranger> {
    let counts = ledger.counts(row.id);
    let families = counts.iter().flat_map(|counts| counts.families());
    let foreign: u128 = families.map(|(_, counts)| counts.foreign).sum();
    let named = usize::try_from(foreign).map_or(STRANGERS_MAX, |count| count.min(STRANGERS_MAX));
    let strangers = ledger.answered_addresses(row.id).take(named);
    let messages = strangers.map(|(address, host)| v1::Stranger {
        address: address.to_string(),
        host: host.to_string(),
    });
    messages.collect()
}

pub(crate) fn vswitches(ledger: &Ledger, after: u64, size: usize) -> Page<v1::VSwitch> {
    let rows = || ledger.vswitches().filter(|row| row.id.0 > after);
    let mut reservations = 0;
    let last = rows().take(size).position(|row| {
        reservations += row.reservations().len();
        reservations >= PAGE_RESERVATIONS
    });
    page(
        ledger,
        rows(),
        last.map_or(size, |last| last + 1),
        |row| row.id.0,
        |row| Some(vswitch(ledger, row)),
    )
}

fn vswitch(ledger: &Ledger, row: &VSwitch) -> v1::VSwitch {
    let cidr = |subnet: Option<Subnet>| subnet.map(|subnet| subnet.cidr.to_string());
    let gateway = |subnet| gateway(subnet, row.kind).map(|gateway: IpAddr| gateway.to_string());
    let counts = ledger.counts(row.id);
    let families = counts.iter().flat_map(|counts| counts.families());
    v1::VSwitch {
        id: row.id.0,
        name: row.name.to_string(),
        zone: row.zone.to_string(),
        description: row.description().into(),
        ipv4_cidr: cidr(row.ipv4).unwrap_or_default(),
        ipv6_cidr: cidr(row.ipv6).unwrap_or_default(),
        ipv4_gateway: gateway(row.ipv4).unwrap_or_default(),
        ipv6_gateway: gateway(row.ipv6).unwrap_or_default(),
        exclusions: row.exclusions().iter().map(ToString::to_string).collect(),
        available: berthd_diagnostics::usage::available(ledger, row).to_string(),
        tags: berthd_diagnostics::usage::tags(row),
        namespaces: row.namespaces().iter().map(ToString::to_string).collect(),
        reservations: row
            .reservations()
            .iter()
            .map(|reserved| reservation(row, reserved))
            .collect(),
        cooling_ms: row.cooling_ms,
        network_kind: match row.kind {
            NetworkKind::Routed => v1::NetworkKind::Routed.into(),
            NetworkKind::Vpc => v1::NetworkKind::Vpc.into(),
        },
        counts: families
            .map(|(family, counts)| state_counts(family, counts))
            .collect(),
        revision: ledger.revision().0,
        cloud_id: row
            .cloud
            .as_ref()
            .map_or_else(String::new, ToString::to_string),
        fencing: row.fencing().name().into(),
        outside: berthd_watch::network::outside(&row.outside),
        strangers: Vec::new(),
        gateways_taken: gateways_taken(ledger, row),
        auto_assign: row.cloud.is_none().then(|| is_auto_assigned(ledger, row)),
        warnings: Vec::from_iter(berthd_allocator::holder::failover_warning(row)),
    }
}

/// Returns true if pods in the vSwitch's zone can get its addresses without asking for this vSwitch
/// by name.
pub(crate) fn is_auto_assigned(ledger: &Ledger, row: &VSwitch) -> bool {
    let zone = ledger.vswitches().filter(|other| other.zone == row.zone);
    !row.is_opt_in(ledger.version(), zone)
}

fn gateways_taken(ledger: &Ledger, row: &VSwitch) -> Vec<v1::GatewayTaken> {
    let taken = berthd_diagnostics::gateways::implied_gateways(row).filter_map(|address| {
        Some(v1::GatewayTaken {
            allocation: Some(allocation(ledger, ledger.holder(address)?)),
            address: address.to_string(),
            is_certain: false,
        })
    });
    taken.collect()
}

pub(crate) fn reservation(row: &VSwitch, reservation: &Reservation) -> v1::Reservation {
    v1::Reservation {
        range: reservation.range.to_string(),
        vswitch: row.name.to_string(),
        owner: reservation.owner.to_string(),
        comment: reservation.comment.to_string(),
        until_wall_ms: reservation.until_wall_ms.unwrap_or(0),
    }
}

fn state_counts(family: Family, counts: &FamilyCounts) -> v1::StateCounts {
    let family = match family {
        Family::V4 => v1::AddressFamily::Ipv4,
        Family::V6 => v1::AddressFamily::Ipv6,
    };
    v1::StateCounts {
        family: family.into(),
        size: counts.size.to_string(),
        free: counts.free.to_string(),
        reserved: counts.reserved.to_string(),
        idle: counts.idle.to_string(),
        bound: counts.bound.to_string(),
        cooling: counts.cooling.to_string(),
        releasing: counts.releasing.to_string(),
        held: counts.held.to_string(),
        disputed: counts.disputed.to_string(),
        quarantined: counts.quarantined.to_string(),
        foreign: counts.foreign.to_string(),
        excluded: counts.excluded.to_string(),
    }
}
