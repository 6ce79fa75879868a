//! Encodes an attachment's addresses for a reply, each with its prefix length and gateway.

use crate::grpc::encode::real_addresses;
use berth_domain::address::{NetworkKind, Subnet};
use berth_domain::id::{ClaimId, EniId, MacAddress};
use berth_domain::row::{Allocation, Fencing, VSwitch};
use berth_proto::unconfined::is_virtual_machine;
use berth_proto::v1::{self, AllocateResponse, AssignedAddress};
use berthd_facts::Facts;
use berthd_replica::request::{Allocated, Carrier};
use ipnet::IpNet;
use std::net::IpAddr;

pub(super) fn allocated(allocated: &Allocated, facts: &Facts) -> AllocateResponse {
    let claim = allocated.claim.as_ref();
    let row = &allocated.allocation;
    let carrier = allocated.carrier.as_ref();
    let fact = carrier.and_then(|_| facts.last_known_pod(&row.key.cluster, &row.pod));
    AllocateResponse {
        addresses: assigned(
            &row.addresses,
            row.eni.as_ref(),
            carrier,
            &allocated.vswitch,
        ),
        generation: allocated.allocation.generation.0,
        revision: allocated.revision.0,
        claim: claim.map(ToString::to_string).unwrap_or_default(),
        created: allocated.created,
        fencing: fencing(&allocated.allocation, &allocated.vswitch).into(),
        vlan_id: carrier
            .and_then(|carrier| carrier.eni.vlan)
            .map_or(0, u32::from),
        link: None,
        standby: row.is_standby,
        has_outside: allocated.vswitch.outside.is_set(),
        handover: allocated.handover,
        has_own_kernel: fact.is_some_and(|fact| is_virtual_machine(&fact.unconfined)),
    }
}

/// Returns the name of the allocation's fencing mode. This mode says how the old pod is cut off
/// before its addresses go to another pod.
///
/// The modes `lease` and `overlay` only apply to static addresses. A dynamic address is never
/// reassigned just because its node's session has ended.
pub(in crate::grpc) fn fencing(allocation: &Allocation, vswitch: &VSwitch) -> &'static str {
    fencing_of(allocation.claim, vswitch)
}

/// Returns the name of the fencing mode for an address of this vSwitch. `claim` is `None` for a
/// dynamic address, which gets `manual` in place of `lease` or `overlay`.
pub(in crate::grpc) fn fencing_of(claim: Option<ClaimId>, vswitch: &VSwitch) -> &'static str {
    match (vswitch.fencing(), claim) {
        (Fencing::Lease | Fencing::Overlay, None) => Fencing::Manual.name(),
        (fencing, _) => fencing.name(),
    }
}

/// Encodes all addresses of an allocation, IPv4 first.
pub(super) fn allocation_addresses(
    allocation: &Allocation,
    vswitch: &VSwitch,
) -> Vec<AssignedAddress> {
    assigned(
        &allocation.addresses,
        allocation.eni.as_ref(),
        None,
        vswitch,
    )
}

/// Encodes addresses that belong to the same vSwitch and the same ENI, each with its prefix length
/// and gateway.
pub(in crate::grpc) fn assigned(
    addresses: &[IpAddr],
    eni: Option<&EniId>,
    carrier: Option<&Carrier>,
    vswitch: &VSwitch,
) -> Vec<AssignedAddress> {
    let eni = eni.map(ToString::to_string);
    let encode_address = |address: &IpAddr| {
        let subnet = if address.is_ipv4() {
            vswitch.ipv4
        } else {
            vswitch.ipv6
        };
        AssignedAddress {
            address: address.to_string(),
            prefix_length: subnet.map_or(0, |subnet| u32::from(subnet.cidr.prefix_len())),
            gateway: gateway(subnet, vswitch.kind)
                .map(|gateway| gateway.to_string())
                .unwrap_or_default(),
            vswitch: vswitch.name.to_string(),
            eni: eni.clone().unwrap_or_default(),
            carrier: carrier.map(encode_carrier),
        }
    };
    real_addresses(addresses).map(encode_address).collect()
}

fn encode_carrier(carrier: &Carrier) -> v1::Carrier {
    let text = |mac: &Option<MacAddress>| mac.as_ref().map(ToString::to_string).unwrap_or_default();
    v1::Carrier {
        mode: carrier.mode.into(),
        mac: text(&carrier.eni.mac),
        trunk_mac: text(&carrier.trunk),
        has_own_groups: !carrier.eni.follows_pool(),
    }
}

/// Returns the subnet's configured gateway. In a VPC, the default is the third address from the end
/// of the subnet.
pub fn gateway(subnet: Option<Subnet>, kind: NetworkKind) -> Option<IpAddr> {
    let subnet = subnet?;
    match (subnet.gateway, kind) {
        (Some(gateway), _) => Some(gateway),
        (None, NetworkKind::Vpc) => third_from_the_end(subnet.cidr),
        (None, NetworkKind::Routed) => None,
    }
}

fn third_from_the_end(cidr: IpNet) -> Option<IpAddr> {
    let gateway: IpAddr = match cidr {
        IpNet::V4(net) => u32::from(net.broadcast())
            .checked_sub(2)
            .map(|bits| IpAddr::V4(bits.into()))?,
        IpNet::V6(net) => u128::from(net.broadcast())
            .checked_sub(2)
            .map(|bits| IpAddr::V6(bits.into()))?,
    };
    cidr.contains(&gateway).then_some(gateway)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a VPC's gateway is the third address from the end; a routed network has one only if it is configured.
    #[test]
    fn the_gateway_follows_the_networks_rule() {
        let subnet = |cidr: &str, gateway: Option<&str>| {
            let gateway = gateway.map(|text| text.parse().expect("an address"));
            Some(Subnet {
                cidr: cidr.parse().expect("a cidr"),
                gateway,
            })
        };
        let text = |subnet, kind| gateway(subnet, kind).map(|gateway| gateway.to_string());
        assert_eq!(
            text(subnet("10.0.3.0/24", None), NetworkKind::Vpc).as_deref(),
            Some("10.0.3.253")
        );
        assert_eq!(
            text(subnet("fd00::/64", None), NetworkKind::Vpc).as_deref(),
            Some("fd00::ffff:ffff:ffff:fffd")
        );
        assert_eq!(text(subnet("10.0.3.0/31", None), NetworkKind::Vpc), None);
        assert_eq!(text(subnet("10.0.3.0/24", None), NetworkKind::Routed), None);
        let told = subnet("10.0.3.0/24", Some("10.0.3.1"));
        assert_eq!(text(told, NetworkKind::Vpc).as_deref(), Some("10.0.3.1"));
    }
}
