//! The gRPC service for the sessions of node agents. It decodes each call, checks that the caller
//! acts only for its own node, and passes the call on to `NodeSessions`.

mod fences;
pub(super) mod network;
mod registration;
mod scan;

use super::allocator::{self, assigned, fencing, require_own_node};
use super::decode::{self, Decoded, name, optional_name};
use super::encode;
use super::limits::{self, ABSENT_MAX};
use super::old_programs;
use super::principal::Caller;
use super::split_request;
use berth_domain::address::parse;
use berth_domain::id::*;
use berth_domain::lending::{LENT_SETS_MAX, LentSet, Pods};
use berth_domain::row::Allocation;
use berth_proto::v1::sessions_server::Sessions;
use berth_proto::v1::*;
use berthd_allocator::sessions::{Former, MissingEnis, Unshaped};
use berthd_leader::Backend;
use berthd_leader::caller_version::is_upgraded;
use berthd_leader::registration::BootCall;
use berthd_leader::registration::Opening;
use berthd_leader::sessions::{GivenBind, Lent, Opened, Renewal, ReportedDifference};
use berthd_leader::wall_clock::now_wall_ms;
use berthd_replica::failure::Failure;
use berthd_replica::request::Carrier;
use std::net::IpAddr;
use tonic::{Request, Response, Status};

/// The maximum number of lent addresses that an agent can return in one renewal. It returns any
/// others with a later renewal.
const RETURNED_MAX: usize = 2 * LENT_SETS_MAX as usize;

/// The maximum number of allocations in each list of a renewal. It is higher than the number of
/// pods that a node can have.
const OPEN_MAX: usize = 1_000;
/// The maximum length of a pod's full name: a namespace, a slash and a name.
const POD_BYTES_MAX: usize = 63 + 1 + 253;

#[derive(Clone)]
pub struct SessionsService {
    backend: Backend,
}

// === impl SessionsService ===

impl SessionsService {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

fn user_agent<T>(request: &Request<T>) -> String {
    let value = request.metadata().get("user-agent");
    let text = value.and_then(|value| value.to_str().ok());
    text.unwrap_or_default().to_owned()
}

#[tonic::async_trait]
impl Sessions for SessionsService {
    async fn open(
        &self,
        request: Request<OpenSessionRequest>,
    ) -> Result<Response<OpenSessionResponse>, Status> {
        let user_agent = user_agent(&request);
        let (caller, request) = split_request(request)?;
        let opening = opening(&caller, &request).map_err(Failure::from)?;
        require_own_node(&caller, &opening.node)?;
        let versions = self.backend.reads.versions();
        versions.record_agent(&opening.node, is_upgraded(&user_agent));
        old_programs::check_agent(&self.backend, &opening.node, &user_agent)?;
        // Record the boot's IP address first, because it decides whether the session releases the
        // addresses of earlier boots. Try again afterwards, because opening may register the node.
        let boot = caller.boot_note(&opening.node, &opening.boot, BootCall::Session);
        if !caller.is_ahead {
            self.backend.registration.record_boot(boot.clone()).await?;
        }
        let opened = self.backend.sessions.open(opening).await?;
        self.backend.registration.record_boot(boot).await?;
        let sessions = &self.backend.sessions.sessions;
        sessions.report_user_agent(opened.epoch, &user_agent);
        if let Some(note) = caller.certificate_note(true) {
            self.backend
                .registration
                .clone()
                .record_certificate(note)
                .await;
        }
        let times = self.backend.sessions.times();
        Ok(Response::new(OpenSessionResponse {
            epoch: opened.epoch.0,
            ttl_ms: milliseconds(times.ttl_ms),
            fence_after_ms: milliseconds(times.fence_after_ms),
            long_lease_ms: if opened.has_long_lease {
                milliseconds(times.with_long_lease().fence_after_ms)
            } else {
                0
            },
            allocations: allocations(&opened),
            revision: opened.revision.0,
            lending: Some(lending(&opened.lent)),
            registration: registration::encode(&opened.node),
            block: opened.block.iter().map(fences::order).collect(),
        }))
    }

    async fn renew(
        &self,
        request: Request<RenewSessionRequest>,
    ) -> Result<Response<RenewSessionResponse>, Status> {
        let user_agent = user_agent(&request);
        let (caller, mut request) = split_request(request)?;
        let seen = decode_differences(std::mem::take(&mut request.differences));
        let scan = request.scan.take().map(scan::decode);
        let unshaped = unshaped(request.unshaped.take().unwrap_or_default());
        let missing = decode_missing_enis(&request.missing_enis);
        let problems = network::problems(&request.network_problems);
        let outside = network::outside(&request.outside.take().unwrap_or_default());
        let endpoint = request.endpoint.as_ref().map(network::endpoint).transpose();
        let renewal =
            renewal(request, endpoint.clone().unwrap_or_default()).map_err(Failure::from)?;
        require_own_node(&caller, &renewal.node)?;
        let versions = self.backend.reads.versions();
        versions.record_agent(&renewal.node, is_upgraded(&user_agent));
        old_programs::check_agent(&self.backend, &renewal.node, &user_agent)?;
        let node = renewal.node.clone();
        let epoch = renewal.epoch;
        let boot = caller.boot_note(&node, &renewal.boot, BootCall::Session);
        let mut renewed = self.backend.sessions.renew(renewal).await?;
        if boot.is_some() {
            // Record the machine's IP address, which may have changed. If that fails, the next
            // renewal tries again.
            let registration = self.backend.registration.clone();
            tokio::spawn(async move { registration.record_boot(boot).await });
        }
        if let Some(note) = caller.certificate_note(true) {
            // Record the certificate in a background task, because a renewal must not wait for the
            // raft log.
            tokio::spawn(self.backend.registration.clone().record_certificate(note));
        }
        for set in &mut renewed.lent.sets {
            set.is_wanted_back |= set
                .eni
                .as_ref()
                .is_some_and(|eni| missing.contains_key(eni));
        }
        for command in std::mem::take(&mut renewed.changes) {
            self.backend
                .sessions
                .store_later(&caller.principal, command);
        }
        renewed.warnings.extend(endpoint.err().map(|refusal| {
            format!("this node's endpoint is invalid and is not announced to the other nodes ({refusal}); correct the agent's --node-ip and --vxlan-port")
        }));
        self.backend
            .sessions
            .report_network_problems(epoch, problems);
        self.backend
            .sessions
            .report_outside(epoch, outside, renewed.expected_outside);
        if let Some(scan) = scan {
            self.backend.auditor.report_scan(node.clone(), scan).await;
        }
        let sessions = &self.backend.sessions.sessions;
        sessions.report_user_agent(epoch, &user_agent);
        sessions.report_unshaped(epoch, unshaped);
        self.backend.sessions.report_missing_enis(&node, missing);
        self.backend
            .sessions
            .report_differences(node, epoch, seen)
            .await;
        Ok(Response::new(RenewSessionResponse {
            revision: renewed.revision.0,
            open_again: renewed.open_again,
            lending: Some(lending(&renewed.lent)),
            ended: renewed
                .ended
                .iter()
                .map(|generation| generation.0)
                .collect(),
            doubted: renewed
                .allocations_to_check
                .iter()
                .map(|row| encode_allocation(row))
                .collect(),
            warnings: renewed.warnings,
            block: renewed.block.iter().map(fences::order).collect(),
            silent_nodes: renewed
                .silent_nodes
                .iter()
                .map(ToString::to_string)
                .collect(),
            enis: renewed.eni_macs.map(|macs| NodeEnis {
                macs: macs.iter().map(ToString::to_string).collect(),
            }),
        }))
    }

    async fn sync_egress(
        &self,
        request: Request<SyncEgressRequest>,
    ) -> Result<Response<NodeEgress>, Status> {
        let (caller, request) = split_request(request)?;
        let node = name("node", &request.node, NodeName::parse_lenient).map_err(Failure::from)?;
        require_own_node(&caller, &node)?;
        Ok(Response::new(
            self.backend.egress.sync(node, request).await?,
        ))
    }

    async fn report_bind(
        &self,
        request: Request<ReportBindRequest>,
    ) -> Result<Response<ReportBindResponse>, Status> {
        let (caller, request) = split_request(request)?;
        let given = decode_given_bind(&caller, request).map_err(Failure::from)?;
        require_own_node(&caller, &given.request.node)?;
        let (allocation, revision) = self.backend.sessions.report_bind(given).await?;
        Ok(Response::new(ReportBindResponse {
            generation: allocation.generation.0,
            revision: revision.0,
        }))
    }
}

fn unshaped(pods: UnshapedPods) -> Unshaped {
    let binds = |all: Vec<u64>| all.into_iter().take(OPEN_MAX).map(Generation).collect();
    Unshaped {
        ingress: binds(pods.ingress),
        egress: binds(pods.egress),
        bypassing: binds(pods.bypassing),
    }
}

/// Converts a session time to the `u32` used in the API. The configured times are at most an hour,
/// so they always fit.
fn milliseconds(ms: u64) -> u32 {
    u32::try_from(ms).unwrap_or(u32::MAX)
}

fn opening(caller: &Caller, request: &OpenSessionRequest) -> Decoded<Opening> {
    Ok(Opening {
        principal: caller.principal.clone(),
        trace_id: caller.trace_id,
        certificate: caller.certificate.clone(),
        node: name("node", &request.node, NodeName::parse_lenient)?,
        identity: optional_name("identity", &request.identity, NodeIdentity::new)?,
        boot: name("boot_id", &request.boot_id, BootId::new)?,
        fences: request.can_fence,
        fenced: Revision(request.fenced_revision),
        long_lease: request.long_lease,
        machine: optional_name("machine", &request.machine, NodeIdentity::new)?,
        secondary_only: request.secondary_only,
        can_report: request.can_report,
        is_ahead: caller.is_ahead,
        saved_registration: registration::decode(request),
        former: match &request.former {
            None => Former::Unreported,
            Some(former) => {
                let boot = optional_name("former.boot_id", &former.boot_id, BootId::new)?;
                boot.map_or(Former::None, |boot| {
                    Former::Boot(boot, former.renewed_at_ms)
                })
            }
        },
    })
}

fn renewal(
    request: RenewSessionRequest,
    endpoint: Option<berth_domain::row::NodeEndpoint>,
) -> Decoded<Renewal> {
    if request.epoch == 0 {
        return Err(decode::invalid(
            "epoch",
            "is missing; send the one that Open returned",
        ));
    }
    if request.boot_id.is_empty() {
        return Err(decode::invalid(
            "boot_id",
            "is missing; send the same one as in Open",
        ));
    }
    if request.absent.len() > ABSENT_MAX {
        let count = request.absent.len();
        let reason = format_args!("lists {count} sandboxes, but at most {ABSENT_MAX} are allowed");
        return Err(decode::invalid("absent", reason));
    }
    let returned = request
        .returned
        .iter()
        .take(RETURNED_MAX)
        .map(|text| decode::address("returned", text));
    let absent = request.absent.into_iter().map(|sandbox| {
        let key = decode::attachment(sandbox.attachment)?;
        Ok((key, Generation(sandbox.generation)))
    });
    Ok(Renewal {
        node: name("node", &request.node, NodeName::parse_lenient)?,
        boot: name("boot_id", &request.boot_id, BootId::new)?,
        epoch: SessionEpoch(request.epoch),
        absent: absent.collect::<Decoded<_>>()?,
        fences: fences::report(request.fences).into(),
        open: request.says_open.then(|| {
            let open = request.open.iter().take(OPEN_MAX);
            open.map(|generation| Generation(*generation)).collect()
        }),
        living: { request.living.iter().take(OPEN_MAX) }
            .map(|generation| Generation(*generation))
            .collect(),
        returned: returned.collect::<Decoded<_>>()?,
        returned_at: Revision(request.returned_revision),
        sent_at_ms: request.sent_at_ms,
        endpoint,
    })
}

/// Decodes an agent's reports of sandboxes with unexpected addresses. Invalid entries are dropped,
/// because these reports are only diagnostic and must not end a session.
fn decode_differences(differences: Vec<AddressDifference>) -> Vec<ReportedDifference> {
    let decode_one = |difference: AddressDifference| {
        Some(ReportedDifference {
            key: decode::attachment(difference.attachment).ok()?,
            generation: Generation(difference.generation),
            missing: decode_addresses(&difference.missing),
            others: decode_addresses(&difference.others),
        })
    };
    let differences = differences.into_iter().take(limits::DIFFERENCES_MAX);
    differences.filter_map(decode_one).collect()
}

fn decode_missing_enis(enis: &[MissingEni]) -> MissingEnis {
    let decode_one = |eni: &MissingEni| {
        let pod = eni
            .pod
            .chars()
            .filter(char::is_ascii_graphic)
            .take(POD_BYTES_MAX);
        Some((EniId::new(&eni.eni).ok()?, pod.collect()))
    };
    enis.iter()
        .take(limits::MISSING_ENIS_MAX)
        .filter_map(decode_one)
        .collect()
}

fn decode_addresses(texts: &[String]) -> Vec<IpAddr> {
    let parsed = texts.iter().filter_map(|text| parse::address(text).ok());
    parsed.take(limits::DIFFERING_ADDRESSES_MAX).collect()
}

/// Decodes an agent's report of an ADD that it handled on its own. The ADD's original deadline no
/// longer applies, so it is replaced by the longest one allowed.
fn decode_given_bind(caller: &Caller, request: ReportBindRequest) -> Decoded<GivenBind> {
    let missing = || decode::invalid("request", format_args!("is missing"));
    let asked = request.request.ok_or_else(missing)?;
    let asked = AllocateRequest {
        deadline_ms: *limits::DEADLINE_MS.end(),
        ..asked
    };
    Ok(GivenBind {
        request: allocator::allocate(caller, asked)?,
        addresses: decode::addresses("addresses", &request.addresses)?,
        wall_ms: match request.wall_time_ms {
            0 => now_wall_ms(),
            wall_ms => wall_ms,
        },
    })
}

fn lending(lent: &Lent) -> Lending {
    let set = |set: &LentSet| v1_set(set, set.eni.as_ref().and_then(|eni| lent.carriers.get(eni)));
    let reserved = lent.reserved.namespaces.iter();
    Lending {
        sets: lent.sets.iter().map(set).collect(),
        reserved: reserved
            .filter_map(|((cluster, namespace), pods)| {
                let cluster = cluster.as_ref().map(ToString::to_string);
                Some(ReservedNamespace {
                    cluster: cluster.unwrap_or_default(),
                    namespace: namespace.clone(),
                    pods: match pods {
                        Pods::All => Vec::new(),
                        // Omit a namespace without any pod names, because an empty list means "all
                        // pods" in the API message.
                        Pods::Named(names) if names.is_empty() => return None,
                        Pods::Named(names) => names.iter().cloned().collect(),
                    },
                })
            })
            .collect(),
        reserved_everywhere: lent.reserved.everywhere,
        annotated_clusters: lent.annotated.iter().map(ToString::to_string).collect(),
    }
}

/// Encodes a set of addresses that is lent to an agent. Lent addresses never have a claim, so they
/// get the fencing mode of dynamic addresses.
fn v1_set(set: &LentSet, carrier: Option<&Carrier>) -> berth_proto::v1::LentSet {
    berth_proto::v1::LentSet {
        addresses: assigned(&set.addresses, set.eni.as_ref(), carrier, &set.vswitch),
        fencing: allocator::fencing_of(None, &set.vswitch).into(),
        wanted_back: set.is_wanted_back,
    }
}

/// Encodes an allocation with the details that an agent needs to find its sandbox on the node.
fn encode_allocation(row: &Allocation) -> NodeAllocation {
    NodeAllocation {
        attachment: Some(encode::attachment(&row.key)),
        pod: Some(encode::pod(&row.pod)),
        generation: row.generation.0,
        invoked_at_ms: row.invoked_at_ms,
        addresses: encode::addresses(&row.addresses),
        ..NodeAllocation::default()
    }
}

fn allocations(opened: &Opened) -> Vec<NodeAllocation> {
    let rows = opened.allocations.iter();
    let allocated = rows.map(|(row, vswitch, claim)| NodeAllocation {
        fencing: fencing(row, vswitch).into(),
        claim: claim.as_ref().map(ToString::to_string).unwrap_or_default(),
        ..encode_allocation(row)
    });
    let strays = opened.strays.iter().map(|row| NodeAllocation {
        claim: row.claim().map(ToString::to_string).unwrap_or_default(),
        ..encode_allocation(&row.allocation())
    });
    allocated.chain(strays).collect()
}
