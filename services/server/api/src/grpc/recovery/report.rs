//! Handles the call with which a node reports all its running sandboxes after a recovery.

use super::{RecoveryService, confirm_response};
use crate::grpc::allocator::require_own_node;
use crate::grpc::decode::{self, Decoded, name, optional_name};
use crate::grpc::principal::Caller;
use crate::grpc::sessions::network::endpoint;
use berth_domain::address::{Subnet, parse};
use berth_domain::command::Live;
use berth_domain::id::*;
use berth_domain::row::{Policy, ReportedBind};
use berth_proto::v1;
use berthd_leader::sessions::{Report, Unrecorded};
use berthd_replica::failure::Failure;

pub(super) async fn report(
    service: &RecoveryService,
    caller: &Caller,
    mut request: v1::NodeReportRequest,
) -> Result<v1::ConfirmNodeResponse, Failure> {
    let egress = request.egress.take().unwrap_or_default();
    let mut report = decode_report(caller.principal.clone(), request)?;
    require_own_node(caller, &report.node)?;
    report.trace_id = caller.trace_id;
    report.is_ahead = caller.is_ahead;
    service
        .backend
        .egress
        .adopt(report.node.clone(), egress)
        .await?;
    confirm_response(&service.backend.sessions.report_node(report).await?)
}

/// Decodes a node's report of its running sandboxes. This is public for the simulator, whose agents
/// send the same messages as real ones.
pub fn decode_report(principal: Principal, request: v1::NodeReportRequest) -> Decoded<Report> {
    let mut report = Report {
        principal,
        trace_id: None,
        node: name("node", &request.node, NodeName::parse_lenient)?,
        identity: optional_name("identity", &request.identity, NodeIdentity::new)?,
        live: Vec::new(),
        is_ahead: false,
        unrecorded: Unrecorded::default(),
        // Ignore an invalid endpoint here. The reply to the agent's first session renewal tells it
        // what is wrong.
        endpoint: request
            .endpoint
            .and_then(|reported| endpoint(&reported).ok()),
    };
    let boot = name("boot_id", &request.boot_id, BootId::new)?;
    let unrecorded = &mut report.unrecorded;
    for mut sandbox in request.live {
        match &mut sandbox.attachment {
            Some(key) if key.cluster.is_empty() => {
                key.cluster = decode::DEFAULT_CLUSTER.into();
                unrecorded.links.push(live(sandbox, &boot)?);
            }
            Some(_) => report.live.push(live(sandbox, &boot)?),
            None if sandbox.addresses.is_empty() => unrecorded.anything_of = Some(boot.clone()),
            None => unrecorded.addresses.extend(
                sandbox
                    .addresses
                    .iter()
                    .flat_map(|text| parse::address(text)),
            ),
        }
    }
    Ok(report)
}

/// Decodes what the agent remembers about a sandbox's allocation. Parts that do not parse are left
/// out, because the pod must be reported in any case.
fn bind(sandbox: &v1::LiveSandbox) -> ReportedBind {
    let claim = decode::claim_name("live.claim", &sandbox.claim).ok();
    let subnets = sandbox
        .subnets
        .iter()
        .take(sandbox.addresses.len())
        .flat_map(|text| parse::network(text));
    ReportedBind {
        generation: Generation(sandbox.generation),
        policy: if claim.as_ref().is_some_and(ClaimName::has_owner) {
            Policy::Delete
        } else {
            Policy::Never
        },
        claim,
        is_standby: sandbox.standby,
        subnets: subnets
            .map(|cidr| Subnet {
                cidr: cidr.trunc(),
                gateway: None,
            })
            .collect(),
    }
}

fn live(sandbox: v1::LiveSandbox, boot: &BootId) -> Decoded<Live> {
    let mut addresses = sandbox
        .addresses
        .iter()
        .map(|text| decode::address("live.addresses", text))
        .collect::<Decoded<Vec<_>>>()?;
    addresses.sort_by_key(|address| (address.is_ipv6(), *address));
    addresses.dedup();
    Ok(Live {
        bind: (sandbox.generation > 0).then(|| bind(&sandbox)),
        key: decode::attachment(sandbox.attachment)?,
        boot: boot.clone(),
        invoked_at_ms: sandbox.invoked_at_ms,
        pod: decode::pod(sandbox.pod)?,
        eni: optional_name("live.eni", &sandbox.eni, EniId::new)?,
        addresses,
    })
}
