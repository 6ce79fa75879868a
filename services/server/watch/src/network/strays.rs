//! Computes routes for stray pods, which are running but could not be added to a restored ledger.
//! This module does no I/O.

use berth_domain::Ledger;
use berth_domain::address::NetworkKind;
use berth_domain::id::NetworkName;
use berth_domain::row::Stray;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The shortest IPv4 prefix length accepted for a subnet that a node reports. No vSwitch is larger
/// than this. The limit keeps a false report from routing a huge range into the overlay.
const PREFIX_V4_MIN: u8 = 8;
/// The shortest IPv6 prefix accepted for a subnet that a node reports, for the same reason as
/// `PREFIX_V4_MIN`.
const PREFIX_V6_MIN: u8 = 48;

/// Returns the addresses that other nodes must route to stray pods (running pods that a restored
/// ledger lacks), each with its pod's record. Addresses in a VPC are left out.
pub(crate) fn routed(ledger: &Ledger) -> impl Iterator<Item = (IpAddr, &Arc<Stray>)> {
    ledger.stray_holders().filter(
        |(address, stray)| match ledger.vswitch_containing(*address) {
            Some(vswitch) => vswitch.kind == NetworkKind::Routed,
            None => stray.details.as_ref().is_none_or(|row| row.eni.is_none()),
        },
    )
}

/// Returns the subnets that contain the routed stray pods, each with the CNI networks that use it.
/// No two of them overlap.
pub(crate) fn subnets(ledger: &Ledger) -> BTreeMap<IpNet, BTreeSet<NetworkName>> {
    let mut known: Vec<IpNet> = ledger
        .vswitches()
        .flat_map(|row| row.subnets())
        .map(|subnet| subnet.cidr)
        .collect();
    let mut subnets: BTreeMap<IpNet, BTreeSet<NetworkName>> = BTreeMap::new();
    for (address, stray) in routed(ledger) {
        let found = known.iter().copied().find(|cidr| cidr.contains(&address));
        let cidr = found.unwrap_or_else(|| lost_subnet(address, stray, &known));
        if found.is_none() {
            known.push(cidr);
        }
        subnets
            .entry(cidr)
            .or_default()
            .insert(stray.key.network.clone());
    }
    subnets
}

/// Returns the subnet to route for a pod's address that lies in none of the ledger's subnets. This
/// can happen after a restore, for example if a vSwitch was enlarged after the backup.
///
/// Starts from the subnet that the pod's agent reported, and returns the largest part of it that
/// contains the address and overlaps no `known` subnet.
fn lost_subnet(address: IpAddr, stray: &Stray, known: &[IpNet]) -> IpNet {
    let host = IpNet::from(address);
    let reported = stray
        .bind()
        .into_iter()
        .flat_map(|bind| &bind.subnets)
        .find(|subnet| subnet.cidr.contains(&address));
    let shortest = reported
        .map_or(host, |subnet| subnet.cidr)
        .prefix_len()
        .max(if address.is_ipv4() {
            PREFIX_V4_MIN
        } else {
            PREFIX_V6_MIN
        });
    let fits = |cidr: &IpNet| {
        cidr.prefix_len() >= shortest && !known.iter().any(|other| cidr.contains(other))
    };
    let growing = std::iter::successors(Some(host), IpNet::supernet);
    growing.take_while(fits).last().unwrap_or(host)
}
