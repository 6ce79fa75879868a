//! Rewrites a request that sets the gateway of a vSwitch whose addresses are announced to the
//! outside network. The gateway is also added to the vSwitch's routers.
//!
//! Nodes only use `Outside::routers`, never the gateway. That is because the ledger cannot tell a
//! gateway that the user gave from the default one, which may not really exist.
//!
//! The router is often outside the vSwitch's range. It is then removed from the gateway field.
//! Values that do not parse are left unchanged, so that the decoders refuse them.

use super::outside::{self, ROUTERS};
use berth_domain::address::{Family, parse};
use berth_domain::row::{Announce, VSwitch};
use berth_proto::v1;
use ipnet::IpNet;
use std::net::IpAddr;

pub(super) fn at_create(request: &mut v1::CreateVSwitchRequest) {
    let Some(settings) = request.outside.as_mut().filter(|it| it.routers.is_empty()) else {
        return;
    };
    let announce = outside::announce(&settings.announce).unwrap_or_default();
    for (cidr, gateway) in [
        (&request.ipv4_cidr, &mut request.ipv4_gateway),
        (&request.ipv6_cidr, &mut request.ipv6_gateway),
    ] {
        if let Ok(cidr) = parse::network(cidr)
            && let Ok(router) = parse::address(gateway)
            && is_router(router, cidr, announce)
        {
            settings.routers.push(router.to_string());
            if !cidr.contains(&router) {
                gateway.clear();
            }
        }
    }
}

pub(super) fn at_set(request: &mut v1::SetVSwitchRequest, row: &VSwitch) {
    // Leave a request without an update mask unchanged. Such a request sends all fields, so its
    // gateway may just be the value that the client read earlier.
    let Some(mask) = &mut request.update_mask else {
        return;
    };
    let paths = mask.paths.clone();
    let names = |field: &str| paths.iter().any(|path| path == field);
    if names("outside") || names(ROUTERS) {
        return;
    }
    let settings = request.outside.get_or_insert_default();
    let announce = if names("outside.announce") {
        outside::announce(&settings.announce).unwrap_or_default()
    } else {
        row.outside.announce
    };
    let mut routers = row.outside.routers.clone();
    for family in [Family::V4, Family::V6] {
        let (cidr_field, cidr_text) = match family {
            Family::V4 => ("ipv4_cidr", &request.ipv4_cidr),
            Family::V6 => ("ipv6_cidr", &request.ipv6_cidr),
        };
        let (field, text) = match family {
            Family::V4 => ("ipv4_gateway", &request.ipv4_gateway),
            Family::V6 => ("ipv6_gateway", &request.ipv6_gateway),
        };
        let before = row.subnet(family);
        // Prefer the CIDR from the request, because the same request may resize the subnet.
        let cidr = parse::network(cidr_text).ok().filter(|_| names(cidr_field));
        let Some(cidr) = cidr.or(before.map(|subnet| subnet.cidr)) else {
            continue;
        };
        let gateway = if names(field) {
            parse::address(text).ok()
        } else {
            let stated = before.filter(|subnet| subnet.gateway != super::default_gateway(subnet));
            stated
                .and_then(|subnet| subnet.gateway)
                .filter(|_| !row.outside.is_announced())
        };
        if let Some(router) = gateway.filter(|at| is_router(*at, cidr, announce)) {
            routers.retain(|old| Family::of(*old) != family);
            routers.push(router);
            if !cidr.contains(&router) {
                mask.paths.retain(|path| path != field);
            }
        }
    }
    if routers != row.outside.routers {
        settings.routers = routers.iter().map(IpAddr::to_string).collect();
        mask.paths.push(ROUTERS.into());
    }
}

fn is_router(gateway: IpAddr, cidr: IpNet, announce: Announce) -> bool {
    gateway.is_ipv4() == cidr.addr().is_ipv4()
        && match announce {
            Announce::None => false,
            Announce::Link => true,
            // A subnet that is announced by BGP is not on any link, so a router cannot be inside
            // it.
            Announce::Bgp => !cidr.contains(&gateway),
        }
}
