//! Handles the admin calls that create, change, delete, show and list vSwitches.

pub(super) mod cloud;
pub(super) mod outside;
pub(super) mod overlaps;
mod router;
mod set;

use super::{AdminService, quota, view};
use berth_domain::Ledger;
use berth_domain::address::{Family, NetworkKind, Subnet};
use berth_domain::command::{
    Command, CreateVSwitch, DeleteVSwitch, Import, ImportStep, Note, NoteVSwitch, SetVSwitch,
};
use berth_domain::id::{CloudVSwitchId, VSwitchName, Zone};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Fencing, VSwitch};
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, SubnetFields, name, number, optional_name};
use berthd_api::grpc::limits;
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;
use std::net::IpAddr;

/// The value of a gateway field that requests a subnet without a gateway.
const NO_GATEWAY: &str = "none";

pub(super) async fn create(
    service: &AdminService,
    caller: &Caller,
    mut request: v1::CreateVSwitchRequest,
) -> Result<v1::VSwitch, Failure> {
    let change = decode::change(request.change.take())?;
    if request.outside.is_some() {
        router::at_create(&mut request);
    }
    let names_gateway = overlaps::names_gateway(&request);
    let mut limits = Vec::from_iter(request.auto_assign.map(Note::AutoAssign));
    if !request.namespaces.is_empty() {
        limits.push(namespace_limit(&request.namespaces)?);
    }
    let command = cloud::complete_from_cloud(service, request).await?;
    let ledger = service.backend.reads.read(Ledger::clone).await?;
    let in_use = overlaps::InUse::read(service, &ledger).await;
    in_use.check_new(&ledger, &command, names_gateway)?;
    let name = command.name.clone();
    service
        .propose(caller, change, with_limits(command, limits))
        .await?;
    let made = find(service, name, false).await;
    made.map_err(Failure::into_unknown_outcome)
}

/// Combines the creation of a vSwitch and its usage restrictions into one command, so that no pod
/// can get an address before the restrictions apply.
fn with_limits(create: CreateVSwitch, limits: Vec<Note>) -> Command {
    if limits.is_empty() {
        return Command::CreateVSwitch(create);
    }
    let name = create.name.clone();
    let mut steps = vec![ImportStep::CreateVSwitch(create)];
    for note in limits {
        let name = name.clone();
        steps.push(ImportStep::Note(NoteVSwitch { name, note }));
    }
    Command::Import(Import { steps })
}

/// Changes a vSwitch. If the request has no update mask, most omitted fields keep their values, but
/// exclusions and gateways are taken from the request.
pub(super) async fn set(
    service: &AdminService,
    caller: &Caller,
    mut request: v1::SetVSwitchRequest,
) -> Result<v1::VSwitch, Failure> {
    let change = decode::change(request.change.take())?;
    let name = name("name", &request.name, VSwitchName::new)?;
    let _alone = service.lock_for_update(&request.name).await;
    let known = name.clone();
    let row = service.backend.reads.read(move |ledger| {
        let row = ledger.vswitch_named(&known)?;
        let has_pods = ledger
            .counts(row.id)?
            .families()
            .any(|(_, counts)| counts.bound > 0);
        Some((row.clone(), has_pods))
    });
    let (row, has_pods) = row.await?.ok_or_else(|| missing(&name))?;
    cloud::keep_ipv6(&mut request.ipv6_cidr, &row)?;
    router::at_set(&mut request, &row);
    let command = match request.update_mask.take() {
        Some(mask) => set::masked(&request, mask.paths, &row, has_pods)?,
        None => full_update(&request, &row)?,
    };
    cloud::check_change(service, &row, &command).await?;
    overlaps::check_change(service, &row, &command).await?;
    if let Some(is_on) = request.auto_assign {
        let note = Command::NoteVSwitch(NoteVSwitch {
            name: name.clone(),
            note: Note::AutoAssign(is_on),
        });
        service
            .propose(caller, change.for_earlier_step(), note)
            .await?;
    }
    let subnets = [command.ipv4, command.ipv6];
    let exclusions = command.exclusions.clone();
    let is_removed = move |at: IpAddr| {
        let mut left = subnets.iter().flatten();
        !left.any(|subnet| subnet.contains(at)) || exclusions.iter().any(|range| range.contains(at))
    };
    service
        .backend
        .admission
        .recall_from_vswitch(row.id, is_removed)
        .await?;
    let command = Command::SetVSwitch(command);
    service.propose(caller, change, command).await?;
    let made = find(service, name, false).await;
    made.map_err(Failure::into_unknown_outcome)
}

fn full_update(request: &v1::SetVSwitchRequest, row: &VSwitch) -> Decoded<SetVSwitch> {
    let requested = decode_set_request(request)?;
    Ok(SetVSwitch {
        ipv4: with_gateway(requested.ipv4, row.ipv4),
        ipv6: with_gateway(requested.ipv6, row.ipv6),
        cooling_ms: match requested.cooling_ms {
            0 => row.cooling_ms,
            requested => requested,
        },
        lease: match request.fencing.as_str() {
            "" => row.lease.is_on,
            _ => requested.lease,
        },
        overlay_fencing: requested.overlay_fencing
            || request.fencing.is_empty() && row.overlay_fencing,
        ..requested
    })
}

/// Returns the subnet to store: the requested one, or the current one if none is requested. A
/// requested CIDR without a gateway keeps the gateway that pods already use, if that lies within
/// it.
fn with_gateway(requested: Option<Subnet>, current: Option<Subnet>) -> Option<Subnet> {
    let Some(requested) = requested else {
        return current;
    };
    let known = current
        .and_then(|current| current.gateway)
        .filter(|at| requested.contains(*at));
    Some(Subnet {
        gateway: requested.gateway.or(known),
        ..requested
    })
}

pub(super) async fn delete(
    service: &AdminService,
    caller: &Caller,
    request: v1::DeleteVSwitchRequest,
) -> Result<v1::DeleteResponse, Failure> {
    let change = decode::change(request.change)?;
    let name = name("name", &request.name, VSwitchName::new)?;
    let known = name.clone();
    let query = move |ledger: &Ledger| ledger.vswitch_named(&known).map(|row| row.id);
    if let Some(id) = service.backend.reads.read(query).await? {
        service
            .backend
            .admission
            .recall_from_vswitch(id, |_| true)
            .await?;
    }
    let command = Command::DeleteVSwitch(DeleteVSwitch { name });
    service.propose_for_revision(caller, change, command).await
}

pub(super) async fn get(
    service: &AdminService,
    _caller: &Caller,
    request: v1::GetVSwitchRequest,
) -> Result<v1::VSwitch, Failure> {
    find(
        service,
        name("name", &request.name, VSwitchName::new)?,
        request.stale,
    )
    .await
}

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListVSwitchesRequest,
) -> Result<v1::ListVSwitchesResponse, Failure> {
    let size = decode::page_size(request.page_size)?;
    let after = decode::page_number(&request.page_token)?;
    let page = service.read_ledger(request.stale, move |ledger| {
        view::vswitches(ledger, after, size)
    });
    let (mut vswitches, next_page_token, revision) = page.await?;
    vswitches
        .iter_mut()
        .for_each(|row| filter_gateway_conflicts(service, row));
    Ok(v1::ListVSwitchesResponse {
        vswitches,
        next_page_token,
        revision,
    })
}

pub(super) async fn find(
    service: &AdminService,
    name: VSwitchName,
    stale: bool,
) -> Result<v1::VSwitch, Failure> {
    let missing = missing(&name);
    let mut found = service
        .read_ledger(stale, move |ledger| view::vswitch_named(ledger, &name))
        .await?
        .ok_or(Failure::Refused(missing))?;
    filter_gateway_conflicts(service, &mut found);
    Ok(found)
}

/// Filters the warnings about pods whose address is the one that a bridge would use as its gateway
/// by default.
///
/// If the pod's network uses a bridge as its gateway, the conflict is certain. If it does not,
/// there is no conflict and the warning is dropped.
fn filter_gateway_conflicts(service: &AdminService, row: &mut v1::VSwitch) {
    row.gateways_taken.retain_mut(|taken| {
        let key = taken
            .allocation
            .as_ref()
            .and_then(|row| row.attachment.as_ref());
        let has_bridge = key.and_then(|key| {
            service
                .backend
                .sessions
                .has_bridge(&key.cluster, &key.network)
        });
        taken.is_certain = has_bridge == Some(true);
        has_bridge != Some(false)
    });
}

/// Parses the list of namespaces whose pods may use a vSwitch.
pub(super) fn namespace_limit(texts: &[String]) -> Decoded<Note> {
    let names = texts
        .iter()
        .map(|text| quota::namespace_name("namespaces", text.trim()));
    Ok(Note::Namespaces(names.collect::<Decoded<_>>()?))
}

pub(super) fn missing(name: &VSwitchName) -> Refusal {
    Refusal::NotFound {
        what: "vSwitch",
        name: name.to_string(),
    }
}

fn decode_set_request(request: &v1::SetVSwitchRequest) -> Decoded<SetVSwitch> {
    let ipv4 = SubnetFields {
        ipv4: true,
        cidr_field: "ipv4_cidr",
        cidr: &request.ipv4_cidr,
        gateway_field: "ipv4_gateway",
        gateway: &request.ipv4_gateway,
    };
    let ipv6 = SubnetFields {
        ipv4: false,
        cidr_field: "ipv6_cidr",
        cidr: &request.ipv6_cidr,
        gateway_field: "ipv6_gateway",
        gateway: &request.ipv6_gateway,
    };
    Ok(SetVSwitch {
        name: name("name", &request.name, VSwitchName::new)?,
        ipv4: decode::subnet(&ipv4)?,
        ipv6: decode::subnet(&ipv6)?,
        exclusions: decode::ranges("exclusions", &request.exclusions)?,
        cooling_ms: match request.cooling_ms {
            0 => 0,
            said => number("cooling_ms", said, 1..=limits::COOLING_MS_MAX)?,
        },
        lease: decode::fencing(&request.fencing)? == Fencing::Lease,
        overlay_fencing: decode::fencing(&request.fencing)? == Fencing::Overlay,
        outside: request
            .outside
            .as_ref()
            .map(outside::decode_settings)
            .transpose()?,
    })
}

/// Decodes a subnet and its gateway. The gateway "none" means that there is no gateway. An empty
/// gateway means the default for this kind of network.
fn subnet(family: Family, cidr: &str, gateway: &str, kind: NetworkKind) -> Decoded<Option<Subnet>> {
    let has_none = gateway.trim().eq_ignore_ascii_case(NO_GATEWAY);
    let (cidr_field, gateway_field) = match family {
        Family::V4 => ("ipv4_cidr", "ipv4_gateway"),
        Family::V6 => ("ipv6_cidr", "ipv6_gateway"),
    };
    if has_none && kind == NetworkKind::Vpc {
        let reason = "cannot be \"none\" in a VPC, which always has a gateway; leave it out";
        return Err(decode::invalid(gateway_field, reason));
    }
    let subnet = decode::subnet(&SubnetFields {
        ipv4: family == Family::V4,
        cidr_field,
        cidr,
        gateway_field,
        gateway: if has_none { "" } else { gateway },
    })?;
    let by_rule = |subnet: Subnet| Subnet {
        gateway: subnet.gateway.or_else(|| default_gateway(&subnet)),
        ..subnet
    };
    Ok(if has_none || kind == NetworkKind::Vpc {
        subnet
    } else {
        subnet.map(by_rule)
    })
}

fn default_gateway(subnet: &Subnet) -> Option<IpAddr> {
    subnet.first_host().filter(|_| subnet.size() > 2)
}

pub(super) fn command(request: &v1::CreateVSwitchRequest) -> Decoded<CreateVSwitch> {
    let kind = decode::network_kind(&request.network_kind)?;
    let ipv4 = subnet(Family::V4, &request.ipv4_cidr, &request.ipv4_gateway, kind)?;
    let ipv6 = subnet(Family::V6, &request.ipv6_cidr, &request.ipv6_gateway, kind)?;
    if ipv4.is_none() && ipv6.is_none() {
        return Err(decode::invalid(
            "ipv4_cidr",
            "is missing: a vSwitch needs ipv4_cidr, ipv6_cidr or both",
        ));
    }
    let cooling_ms = match request.cooling_ms {
        0 => limits::COOLING_MS,
        said => number("cooling_ms", said, 1..=limits::COOLING_MS_MAX)?,
    };
    Ok(CreateVSwitch {
        name: name("name", &request.name, VSwitchName::new)?,
        zone: name("zone", &request.zone, Zone::new)?,
        ipv4,
        ipv6,
        exclusions: decode::ranges("exclusions", &request.exclusions)?,
        cooling_ms,
        kind,
        cloud: optional_name("cloud_id", &request.cloud_id, CloudVSwitchId::new)?,
        lease: decode::fencing(&request.fencing)? == Fencing::Lease,
        overlay_fencing: decode::fencing(&request.fencing)? == Fencing::Overlay,
        outside: outside::decode_settings(&request.outside.clone().unwrap_or_default())?,
    })
}
