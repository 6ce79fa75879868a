//! Applies the fields that a request's update mask names to an existing vSwitch.

use super::super::mask::Mask;
use super::{outside, subnet};
use berth_domain::address::{
    AddressRange, Family, NetworkKind, Subnet, merge, number as place, parse, without,
};
use berth_domain::command::SetVSwitch;
use berth_domain::row::{Fencing, VSwitch};
use berth_proto::v1::SetVSwitchRequest;
use berthd_api::grpc::decode::{self, Decoded, number};
use berthd_api::grpc::limits;
use std::net::IpAddr;

const FIELDS: [&str; 8] = [
    "auto_assign",
    "ipv4_cidr",
    "ipv4_gateway",
    "ipv6_cidr",
    "ipv6_gateway",
    "exclusions",
    "cooling_ms",
    "fencing",
];

/// Builds the command for a partial update of a vSwitch. Fields that the mask does not name keep
/// the values from `row`.
pub(super) fn masked(
    request: &SetVSwitchRequest,
    paths: Vec<String>,
    row: &VSwitch,
    has_pods: bool,
) -> Decoded<SetVSwitch> {
    let mask = Mask::new(paths, &[&FIELDS[..], &outside::FIELDS].concat())?;
    let ipv4 = family(&mask, request, row, Family::V4, has_pods)?;
    let ipv6 = family(&mask, request, row, Family::V6, has_pods)?;
    let mut exclusions = if mask.contains("exclusions") {
        decode::ranges("exclusions", &request.exclusions)?
    } else {
        own_exclusions(row, [ipv4, ipv6])
    };
    exclusions.extend(decode::ranges("add_exclusions", &request.add_exclusions)?);
    let removed = decode::ranges("remove_exclusions", &request.remove_exclusions)?;
    let fencing = if mask.contains("fencing") {
        decode::fencing(&request.fencing)?
    } else {
        row.fencing()
    };
    Ok(SetVSwitch {
        name: row.name.clone(),
        ipv4,
        ipv6,
        exclusions: without(merge(exclusions), &merge(removed)),
        cooling_ms: match (mask.contains("cooling_ms"), request.cooling_ms) {
            (false, _) => row.cooling_ms,
            (true, 0) => limits::COOLING_MS,
            (true, requested_ms) => number("cooling_ms", requested_ms, 1..=limits::COOLING_MS_MAX)?,
        },
        lease: fencing == Fencing::Lease,
        overlay_fencing: fencing == Fencing::Overlay,
        outside: outside::masked(request.outside.as_ref(), &mask, &row.outside)?,
    })
}

/// Returns the vSwitch's new subnet for one IP family. Changing only the CIDR keeps the gateway,
/// and changing only the gateway keeps the CIDR.
///
/// If the new CIDR no longer contains the old gateway, the subnet gets the default gateway. The
/// exception is a subnet that shrinks while it has pods, where the old gateway is not replaced.
fn family(
    mask: &Mask,
    request: &SetVSwitchRequest,
    row: &VSwitch,
    family: Family,
    has_pods: bool,
) -> Decoded<Option<Subnet>> {
    let (fields, requested) = match family {
        Family::V4 => (
            ["ipv4_cidr", "ipv4_gateway"],
            [&request.ipv4_cidr, &request.ipv4_gateway],
        ),
        Family::V6 => (
            ["ipv6_cidr", "ipv6_gateway"],
            [&request.ipv6_cidr, &request.ipv6_gateway],
        ),
    };
    let before = row.subnet(family);
    let or_empty = |value: Option<String>| value.unwrap_or_default();
    let cidr = if mask.contains(fields[0]) && !requested[0].is_empty() {
        requested[0].clone()
    } else {
        or_empty(before.map(|subnet| subnet.cidr.to_string()))
    };
    let is_left_behind = |gateway: IpAddr| {
        parse::network(&cidr).is_ok_and(|new| {
            let keeps_pods = has_pods && before.is_some_and(|old| old.cidr.contains(&new));
            !new.contains(&gateway) && !keeps_pods
        })
    };
    let gateway = match (
        mask.contains(fields[1]),
        before.map(|subnet| subnet.gateway),
    ) {
        (true, _) => requested[1].clone(),
        (false, None) => String::new(),
        (false, Some(Some(gateway))) if is_left_behind(gateway) => String::new(),
        (false, Some(Some(gateway))) => gateway.to_string(),
        (false, Some(None)) if row.kind == NetworkKind::Routed => super::NO_GATEWAY.to_owned(),
        (false, Some(None)) => String::new(),
    };
    subnet(family, &cidr, &gateway, row.kind)
}

/// Returns the exclusions that an administrator has set, clipped to the new subnets in `after`.
/// Automatic exclusions are left out, because they will be computed again.
///
/// If a gateway is being replaced, its old address is added as an exclusion, because a router may
/// still use it.
fn own_exclusions(row: &VSwitch, after: [Option<Subnet>; 2]) -> Vec<AddressRange> {
    let by_rule = row.subnets();
    let by_rule = merge(
        by_rule
            .flat_map(|subnet| subnet.excluded_by_rule(row.kind))
            .collect(),
    );
    let mut exclusions = row.exclusions();
    exclusions.retain(|range| !by_rule.contains(range));
    let gateways = row.subnets().filter_map(|subnet| subnet.gateway);
    let is_left = |at: &IpAddr| {
        !after
            .iter()
            .flatten()
            .any(|new_subnet| new_subnet.gateway == Some(*at))
    };
    exclusions.extend(gateways.filter(is_left).map(|at| AddressRange {
        first: at,
        last: at,
    }));
    let inside = |range: AddressRange| {
        let same = |subnet: &&Subnet| subnet.family() == Family::of(range.first);
        let (first, last) = after.iter().flatten().find(same)?.span();
        let first = place(range.first).max(first);
        let last = place(range.last).min(last);
        (first <= last).then(|| AddressRange::from_numbers(first, last))
    };
    exclusions.into_iter().filter_map(inside).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_domain::id::{VSwitchId, VSwitchName, Zone};
    use berth_domain::row::Lease;

    fn texts(ranges: &[AddressRange]) -> Vec<String> {
        let text = |range: &AddressRange| format!("{}-{}", range.first, range.last);
        ranges.iter().map(text).collect()
    }

    /// 10.0.0.0/24 by its gateway .1, with .10 to .20 excluded.
    fn row() -> VSwitch {
        let subnet = subnet(Family::V4, "10.0.0.0/24", "10.0.0.1", NetworkKind::Routed);
        let mut row = VSwitch {
            notes: None,
            id: VSwitchId(1),
            name: VSwitchName::new("pods").expect("a name"),
            zone: Zone::new("a").expect("a name"),
            ipv4: subnet.expect("a subnet"),
            ipv6: None,
            excluded: Vec::new(),
            cooling_ms: 5_000,
            kind: NetworkKind::Routed,
            cloud: None,
            lease: Lease::default(),
            overlay_fencing: false,
            outside: Default::default(),
        };
        let by_rule = row.subnets().flat_map(|one| one.excluded_by_rule(row.kind));
        let own = decode::ranges("exclusions", &["10.0.0.10-10.0.0.20".into()]).expect("a range");
        row.excluded = merge(by_rule.chain(own).collect());
        row
    }

    fn set(paths: &[&str], request: SetVSwitchRequest) -> SetVSwitch {
        let paths = paths.iter().map(|path| (*path).to_owned()).collect();
        masked(&request, paths, &row(), true).expect("well said")
    }

    /// Promise: what is set is set, and gateway, exclusions and rest stay: a CIDR that grows gives no router's address to a pod.
    #[test]
    fn a_vswitch_keeps_what_is_not_named() {
        let grown = SetVSwitchRequest {
            ipv4_cidr: "10.0.0.0/22".into(),
            ..SetVSwitchRequest::default()
        };
        let set_to = set(&["ipv4_cidr"], grown);
        let subnet = set_to.ipv4.expect("it stays");
        assert_eq!(subnet.cidr.to_string(), "10.0.0.0/22");
        assert_eq!(subnet.gateway, "10.0.0.1".parse().ok());
        assert_eq!(texts(&set_to.exclusions), ["10.0.0.10-10.0.0.20"]);
        assert_eq!(set_to.cooling_ms, 5_000);

        let moved = SetVSwitchRequest {
            ipv4_gateway: "10.0.0.254".into(),
            ..SetVSwitchRequest::default()
        };
        let set_to = set(&["ipv4_gateway"], moved);
        let kept = ["10.0.0.1-10.0.0.1", "10.0.0.10-10.0.0.20"];
        assert_eq!(texts(&set_to.exclusions), kept);

        let shrunk = SetVSwitchRequest {
            ipv4_cidr: "10.0.0.0/28".into(),
            ..SetVSwitchRequest::default()
        };
        let set_to = set(&["ipv4_cidr"], shrunk);
        assert_eq!(texts(&set_to.exclusions), ["10.0.0.10-10.0.0.15"]);
    }

    /// Promise: exclusions are added and removed one by one, or said whole.
    #[test]
    fn exclusions_come_and_go() {
        let changed = SetVSwitchRequest {
            add_exclusions: vec!["10.0.0.30".into()],
            remove_exclusions: vec!["10.0.0.12-10.0.0.13".into(), "10.0.0.20".into()],
            ..SetVSwitchRequest::default()
        };
        let left = [
            "10.0.0.10-10.0.0.11",
            "10.0.0.14-10.0.0.19",
            "10.0.0.30-10.0.0.30",
        ];
        assert_eq!(texts(&set(&[], changed).exclusions), left);
        let none = set(&["exclusions"], SetVSwitchRequest::default());
        assert_eq!(texts(&none.exclusions), Vec::<String>::new());
    }
}
