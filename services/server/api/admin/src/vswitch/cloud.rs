//! Completes a cloud vSwitch with the zone and CIDRs that the cloud reports, and refuses values
//! that differ from those. The gateway is derived from the CIDR.

use super::super::AdminService;
use super::command;
use berth_cloud::vswitch::CloudVSwitch;
use berth_domain::address::{NetworkKind, Subnet};
use berth_domain::command::{CreateVSwitch, SetVSwitch};
use berth_domain::id::CloudVSwitchId;
use berth_domain::row::VSwitch;
use berth_proto::v1::{self, CreateVSwitchRequest};
use berthd_api::grpc::decode::{Decoded, invalid, optional_name};
use berthd_replica::failure::Failure;

/// Returns true if the IPv6 CIDR is "auto", which means the CIDR that the cloud reports. IPv6 must
/// be requested explicitly like this. Otherwise the pods of an IPv4 cluster would get IPv6
/// addresses just because their vSwitch supports them.
fn is_auto(ipv6_cidr: &str) -> bool {
    ipv6_cidr.trim().eq_ignore_ascii_case("auto")
}

pub(crate) async fn complete_from_cloud(
    service: &AdminService,
    mut request: CreateVSwitchRequest,
) -> Result<CreateVSwitch, Failure> {
    request.cloud_id = request.cloud_id.trim().to_owned();
    let wants_ipv6 = is_auto(&request.ipv6_cidr);
    let Some(id) = optional_name("cloud_id", &request.cloud_id, CloudVSwitchId::new)? else {
        if wants_ipv6 {
            return Err(invalid(
                "ipv6_cidr",
                "can be \"auto\" only with a cloud id; give the CIDR",
            )
            .into());
        }
        return Ok(command(&request)?);
    };
    fill(&mut request.network_kind, v1::NetworkKind::Vpc.as_str());
    let has_no_cidr = request.ipv4_cidr.is_empty() && request.ipv6_cidr.is_empty();
    let is_partial = wants_ipv6 || has_no_cidr || request.zone.is_empty();
    let cloud = &service.backend.cloud;
    let Some(real) = cloud.read_vswitch(&id, is_partial).await? else {
        return Ok(command(&request)?);
    };
    fill(&mut request.zone, real.zone.as_str());
    fill(&mut request.ipv4_cidr, &real.cidr);
    if wants_ipv6 {
        request.ipv6_cidr = ipv6_of(&real)?.to_owned();
    }
    let command = command(&request)?;
    if command.zone.as_str() != real.zone.as_str() {
        let reason = format!(
            "the cloud has {id} in zone {}, not {}; leave the zone out, or check the id",
            real.zone, command.zone
        );
        return Err(invalid("zone", reason).into());
    }
    compare(&real, command.ipv4, command.ipv6)?;
    cloud.check_vswitch_vpc(&real).await?;
    Ok(command)
}

fn fill(field: &mut String, value: &str) {
    if field.is_empty() {
        value.clone_into(field);
    }
}

/// Replaces the IPv6 CIDR "auto" with the existing vSwitch's own IPv6 CIDR. Fails if the vSwitch
/// has none.
pub(super) fn keep_ipv6(ipv6_cidr: &mut String, row: &VSwitch) -> Decoded<()> {
    if is_auto(ipv6_cidr) {
        let reason = match row.kind {
            NetworkKind::Vpc => {
                "this vSwitch was created without IPv6; create another one for dual stack"
            }
            NetworkKind::Routed => {
                "\"auto\" is only for a cloud's vSwitch; name a CIDR such as fd00:144::/64"
            }
        };
        *ipv6_cidr = row
            .ipv6
            .ok_or_else(|| invalid("ipv6_cidr", reason))?
            .cidr
            .to_string();
    }
    Ok(())
}

/// Checks a vSwitch's new CIDRs against the cloud. Unchanged CIDRs are not checked, so that a
/// vSwitch which already differs from the cloud can still be changed in other ways.
pub(super) async fn check_change(
    service: &AdminService,
    row: &VSwitch,
    set: &SetVSwitch,
) -> Result<(), Failure> {
    let changed = |after: Option<Subnet>, before: Option<Subnet>| {
        after.filter(|after| before.is_none_or(|before| before.cidr != after.cidr))
    };
    let ipv4 = changed(set.ipv4, row.ipv4);
    let ipv6 = changed(set.ipv6, row.ipv6);
    if let Some(id) = &row.cloud
        && ipv4.or(ipv6).is_some()
        && let Some(real) = service.backend.cloud.read_vswitch(id, false).await?
    {
        compare(&real, ipv4, ipv6)?;
    }
    Ok(())
}

fn compare(real: &CloudVSwitch, ipv4: Option<Subnet>, ipv6: Option<Subnet>) -> Decoded<()> {
    let same = |field, declared: Subnet, cidr: &str| {
        if cidr.parse().ok() == Some(declared.cidr) {
            return Ok(());
        }
        let reason = format!(
            "the cloud has {cidr} for {}, not {}, so pods would get a wrong gateway; use the cloud's CIDR, and exclude the addresses \
             that pods should not get",
            real.id, declared.cidr
        );
        Err(invalid(field, reason))
    };
    ipv4.map_or(Ok(()), |declared| same("ipv4_cidr", declared, &real.cidr))?;
    ipv6.map_or(Ok(()), |declared| {
        same("ipv6_cidr", declared, ipv6_of(real)?)
    })
}

fn ipv6_of(real: &CloudVSwitch) -> Decoded<&str> {
    real.ipv6_cidr.as_deref().ok_or_else(|| {
        let reason = format!("{} has no IPv6 CIDR in the cloud; enable IPv6 for it in the VPC console, or use IPv4 only", real.id);
        invalid("ipv6_cidr", reason)
    })
}
