//! Decodes and validates the ADD, DEL and GC requests of CNI plugins and agents.

use crate::grpc::authorisation::Role;
use crate::grpc::decode::{self, Decoded, name, number, optional_name};
use crate::grpc::limits;
use crate::grpc::principal::Caller;
use berth_domain::apply::INTERFACES_MAX;
use berth_domain::id::*;
use berth_proto::v1::*;
use berthd_facts::annotations;
use berthd_replica::request;
use std::collections::BTreeSet;

use super::{definition, omitted};

pub(in crate::grpc) fn allocate(
    caller: &Caller,
    request: AllocateRequest,
) -> Decoded<request::Allocate> {
    Ok(request::Allocate {
        principal: caller.principal.clone(),
        trace_id: caller.trace_id,
        key: decode::attachment_or_default(request.attachment)?,
        pod: decode::pod(request.pod)?,
        node: name("node", &request.node, NodeName::parse_lenient)?,
        boot: name("boot_id", &request.boot_id, BootId::new)?,
        invoked_at_ms: request.invoked_at_ms,
        vswitch: optional_name("vswitch", &request.vswitch, VSwitchName::new)?,
        requested: decode::addresses("requested_addresses", &request.requested_addresses)?,
        deadline_ms: deadline(caller, request.deadline_ms, limits::ALLOCATE_DEADLINE_MS)?,
        session: session(request.session_epoch),
        offered: decode::addresses("offered_addresses", &request.offered_addresses)?,
        annotations: { request.annotations }.map(|sent| annotations::normalize(sent.own)),
        plugin: request.main_plugin.map(plugin),
        definition: request
            .definition
            .as_deref()
            .map(definition::decode)
            .transpose()?,
        machine: machine(&request.machine_id, &request.boot_id)?,
    })
}

/// Returns how long the server may work on a request. A shorter gRPC deadline overrides the
/// request's `deadline_ms`, so that the caller still receives the reason for a refusal.
fn deadline(caller: &Caller, requested_ms: u64, default_ms: u64) -> Decoded<u64> {
    let deadline_ms = match requested_ms {
        0 => default_ms,
        _ => number("deadline_ms", requested_ms, limits::DEADLINE_MS)?,
    };
    let timeout_ms = caller
        .timeout
        .and_then(|timeout| u64::try_from(timeout.as_millis()).ok());
    Ok(timeout_ms.map_or(deadline_ms, |timeout_ms| {
        timeout_ms.clamp(*limits::DEADLINE_MS.start(), deadline_ms)
    }))
}

/// Decodes the description of the node's main CNI plugin. Addresses that do not parse are ignored,
/// because they are only a hint for choosing a vSwitch.
fn plugin(message: MainPlugin) -> request::MainPlugin {
    let addresses = message.addresses.iter().take(limits::LINK_ADDRESSES_MAX);
    request::MainPlugin {
        routes_subnets: message.routes_subnets,
        is_gateway: message.is_gateway,
        addresses: addresses.filter_map(|text| text.parse().ok()).collect(),
    }
}

/// Decodes an ADD for several interfaces. It must have between one and `INTERFACES_MAX` interfaces,
/// all on the same node.
pub(super) fn allocate_all(
    caller: &Caller,
    request: AllocateAllRequest,
) -> Decoded<Vec<request::Allocate>> {
    const FIELD: &str = "interfaces";
    let count = request.interfaces.len();
    if count == 0 || count > INTERFACES_MAX {
        let why = format_args!("has {count} entries, but must have 1 to {INTERFACES_MAX}");
        return Err(decode::invalid(FIELD, why));
    }
    omitted::check_clusters(&request.interfaces)?;
    let requests: Vec<_> = request
        .interfaces
        .into_iter()
        .map(|request| allocate(caller, request))
        .collect::<Decoded<_>>()?;
    omitted::check_interfaces(&requests)?;
    if requests
        .iter()
        .any(|interface| interface.node != requests[0].node)
    {
        return Err(decode::invalid(FIELD, "must all be on the same node"));
    }
    Ok(requests)
}

pub(super) fn release(caller: &Caller, request: ReleaseRequest) -> Decoded<request::Release> {
    let deadline_ms = deadline(caller, request.deadline_ms, limits::RELEASE_DEADLINE_MS)?;
    let stranger = request.stranger.map(decode::stranger).transpose()?;
    let node = if request.node.is_empty() && caller.role == Role::Node {
        &*caller.name
    } else {
        request.node.as_str()
    };
    Ok(request::Release {
        principal: caller.principal.clone(),
        trace_id: caller.trace_id,
        named: decode::partial_attachment(request.attachment)?,
        node: optional_name("node", node, NodeName::parse_lenient)?,
        anywhere: caller.role == Role::Local,
        boot: name("boot_id", &request.boot_id, BootId::new)?,
        invoked_at_ms: request.invoked_at_ms,
        generation: (request.generation > 0).then_some(Generation(request.generation)),
        deadline_ms,
        link_gone: session(request.session_epoch).filter(|_| request.link_gone),
        stranger: session(request.session_epoch).zip(stranger),
        machine: machine(&request.machine_id, &request.boot_id)?,
    })
}

/// Decodes the machine ID. It is ignored without a boot ID, because its only purpose is to identify
/// the machine that a boot belongs to.
fn machine(machine_id: &str, boot_id: &str) -> Decoded<Option<MachineId>> {
    let machine = optional_name("machine_id", machine_id, MachineId::new)?;
    Ok(machine.filter(|_| !boot_id.is_empty()))
}

/// Decodes a session epoch, where 0 means that the caller has no session.
fn session(epoch: u64) -> Option<SessionEpoch> {
    (epoch > 0).then_some(SessionEpoch(epoch))
}

pub(super) fn collect(caller: &Caller, request: CollectRequest) -> Decoded<request::Collect> {
    if request.valid.len() > limits::VALID_ATTACHMENTS_MAX {
        let count = request.valid.len();
        let limit = limits::VALID_ATTACHMENTS_MAX;
        return Err(decode::invalid(
            "valid",
            format_args!("lists {count} attachments, but at most {limit} are allowed"),
        ));
    }
    let mut valid = BTreeSet::new();
    for attachment in &request.valid {
        valid.insert((
            name(
                "valid.container_id",
                &attachment.container_id,
                ContainerId::new,
            )?,
            name("valid.interface", &attachment.interface, InterfaceName::new)?,
        ));
    }
    let cluster = decode::cluster_or_default(&request.cluster);
    Ok(request::Collect {
        principal: caller.principal.clone(),
        trace_id: caller.trace_id,
        cluster: name("cluster", cluster, ClusterName::new)?,
        network: name("network", &request.network, NetworkName::new)?,
        node: name("node", &request.node, NodeName::parse_lenient)?,
        boot: name("boot_id", &request.boot_id, BootId::new)?,
        invoked_at_ms: request.invoked_at_ms,
        valid,
        deadline_ms: deadline(caller, 0, limits::RELEASE_DEADLINE_MS)?,
        machine: machine(&request.machine_id, &request.boot_id)?,
    })
}
