//! The gRPC services for administrators and their tools, such as `berthctl`, the web console and
//! the operator. They create, change and list objects such as vSwitches, nodes and claims, and
//! answer queries about the history.
//!
//! Read this file first. [`AdminService`] passes each call to the module for its kind of object.
//! Then read `bgp.rs`, a short and typical example of such a module.
//!
//! This crate knows nothing of listeners, or of which roles may call which method. [`berthd_api`]
//! identifies and authorises the caller before a call gets here.

// Forbid `println!` and `eprintln!`, which panic if their output pipe is closed. Use
// berth_conventions::output instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod allocation;
mod bgp;
mod chosen;
mod claim;
mod claim_template;
mod cloud;
mod cluster;
mod description;
mod eni;
mod event;
mod explain;
mod findings;
mod flows;
mod give_way;
mod hints;
mod history;
mod history_filter;
mod history_holders;
mod history_imports;
mod holders;
mod holdings;
mod identity;
mod import;
mod job;
mod mask;
mod member;
mod names;
mod node;
mod notes;
mod operator;
mod other_network;
mod paging;
mod planning;
mod pod_networking;
mod pool;
mod quota;
mod rows;
mod session;
mod terway;
mod unknown_eni;
mod usage;
mod version;
mod view;
mod vswitch;
mod who_has;

use berth_domain::Ledger;
use berth_domain::command::Command;
use berth_domain::id::Revision;
use berth_domain::outcome::{Outcome, Refusal};
use berth_proto::v1::admin_server::Admin;
use berth_proto::v1::claims_server::Claims;
use berth_proto::v1::identities_server::Identities;
use berth_proto::v1::policies_server::Policies;
use berth_proto::v1::usage_server::Usage;
use berth_proto::v1::*;
use berthd_api::grpc::decode;
use berthd_api::grpc::principal::Caller;
use berthd_api::peer::Membership;
use berthd_diagnostics::leader::LeaderFindings;
use berthd_diagnostics::usage::forecaster::Forecaster;
use berthd_diagnostics::usage::warnings::OwnCertificates;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use berthd_watch::flows::Agents;
use berthd_watch::network_policy::NetworkPolicies;
use futures::stream::BoxStream;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use tokio::sync::{Mutex, MutexGuard};
use tonic::{Request, Response, Status};

/// Implements the gRPC services that administrators and their tools call.
#[derive(Clone)]
pub struct AdminService {
    backend: Backend,
    membership: Arc<Membership>,
    version: &'static str,
    /// Locks that keep two partial updates of the same object from running at once. A hash of the
    /// object's name selects the lock. See [`AdminService::lock_for_update`].
    update_locks: Arc<[Mutex<()>; UPDATE_LOCKS]>,
    forecaster: Forecaster,
    findings: LeaderFindings,
    /// Held while a query scans the whole ledger, so that only one such query runs at a time.
    scan_lock: Arc<Mutex<()>>,
    certificates: OwnCertificates,
    network_policies: NetworkPolicies,
    flow_agents: Agents,
    allows_flows_export: bool,
}

/// The number of locks for partial updates. Up to this many objects with different names can be
/// updated at the same time.
const UPDATE_LOCKS: usize = 64;

// === impl AdminService ===

impl AdminService {
    pub fn new(
        backend: Backend,
        membership: Arc<Membership>,
        certificates: OwnCertificates,
        network_policies: NetworkPolicies,
        forecaster: Forecaster,
        findings: LeaderFindings,
        allows_flows_export: bool,
    ) -> Self {
        let version = env!("CARGO_PKG_VERSION");
        Self {
            flow_agents: Agents::new(backend.reads.clone()),
            allows_flows_export,
            backend,
            membership,
            version,
            forecaster,
            findings,
            scan_lock: Arc::default(),
            certificates,
            network_policies,
            update_locks: Arc::new(std::array::from_fn(|_| Mutex::new(()))),
        }
    }

    /// Locks the object with this name for a partial update. Such an update reads the object before
    /// it writes it, so no other update of the object may run in between.
    async fn lock_for_update(&self, name: &str) -> MutexGuard<'_, ()> {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(name);
        // The remainder is less than the array's length, so the index is valid.
        self.update_locks[(hash % UPDATE_LOCKS as u64) as usize]
            .lock()
            .await
    }

    /// Proposes a command with the caller's identity and reason, and returns its revision and
    /// outcome once it is committed.
    async fn propose(
        &self,
        caller: &Caller,
        change: decode::Change,
        command: Command,
    ) -> Result<(Revision, Outcome), Failure> {
        let proposal = change.proposal(caller, command);
        let answer = self.backend.admission.propose(proposal).await?;
        let outcome = answer.result?;
        Ok((answer.revision, outcome))
    }

    /// Runs a query on the ledger. If `stale` is false, this is a linearizable read on the leader.
    /// If it is true, the query reads whatever this replica has applied so far.
    async fn read_ledger<R: Send + 'static>(
        &self,
        stale: bool,
        query: impl FnOnce(&Ledger) -> R + Send + 'static,
    ) -> Result<R, Failure> {
        if stale {
            self.backend
                .reads
                .read_stale(|ledger, _| query(ledger))
                .await
        } else {
            self.backend.reads.read(query).await
        }
    }

    /// Handles a deletion whose object does not exist. Succeeds if an earlier attempt of the same
    /// request deleted it, and fails with `missing` otherwise.
    async fn succeed_if_already_deleted(
        &self,
        caller: &Caller,
        change: &decode::Change,
        missing: Refusal,
    ) -> Result<DeleteResponse, Failure> {
        let before = self
            .backend
            .admission
            .earlier_outcome(&caller.principal, &change.request_id);
        match before.await? {
            Some((Outcome::Done, revision)) => Ok(DeleteResponse {
                revision: revision.0,
            }),
            _ => Err(Failure::Refused(missing)),
        }
    }

    /// Proposes a command, such as a deletion, whose reply contains only the new revision.
    async fn propose_for_revision(
        &self,
        caller: &Caller,
        change: decode::Change,
        command: Command,
    ) -> Result<DeleteResponse, Failure> {
        let (revision, _) = self.propose(caller, change, command).await?;
        Ok(DeleteResponse {
            revision: revision.0,
        })
    }
}

/// Implements a gRPC method by passing the request's caller and message to `$function`, and
/// wrapping its result in a `Response`.
macro_rules! answered {
    ($self:ident, $request:ident, $function:path) => {{
        let (caller, request) = berthd_api::grpc::split_request($request)?;
        let answer = berthd_replica::costs::count($function($self, &caller, request)).await?;
        Ok(Response::new(answer))
    }};
}

type Answered<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Admin for AdminService {
    async fn create_v_switch(&self, request: Request<CreateVSwitchRequest>) -> Answered<VSwitch> {
        answered!(self, request, vswitch::create)
    }
    async fn set_v_switch(&self, request: Request<SetVSwitchRequest>) -> Answered<VSwitch> {
        answered!(self, request, vswitch::set)
    }
    async fn delete_v_switch(
        &self,
        request: Request<DeleteVSwitchRequest>,
    ) -> Answered<DeleteResponse> {
        answered!(self, request, vswitch::delete)
    }
    async fn get_v_switch(&self, request: Request<GetVSwitchRequest>) -> Answered<VSwitch> {
        answered!(self, request, vswitch::get)
    }
    async fn list_v_switches(
        &self,
        request: Request<ListVSwitchesRequest>,
    ) -> Answered<ListVSwitchesResponse> {
        answered!(self, request, paging::list_vswitches)
    }

    async fn set_bgp_peer(&self, request: Request<SetBgpPeerRequest>) -> Answered<BgpPeer> {
        answered!(self, request, bgp::set)
    }
    async fn delete_bgp_peer(
        &self,
        request: Request<DeleteBgpPeerRequest>,
    ) -> Answered<DeleteResponse> {
        answered!(self, request, bgp::delete)
    }
    async fn list_bgp_peers(
        &self,
        request: Request<ListBgpPeersRequest>,
    ) -> Answered<ListBgpPeersResponse> {
        answered!(self, request, bgp::list)
    }

    async fn register_node(&self, request: Request<RegisterNodeRequest>) -> Answered<Node> {
        answered!(self, request, node::register)
    }
    async fn remove_node(&self, request: Request<RemoveNodeRequest>) -> Answered<DeleteResponse> {
        answered!(self, request, node::remove)
    }
    async fn get_node(&self, request: Request<GetNodeRequest>) -> Answered<Node> {
        answered!(self, request, node::get)
    }
    async fn list_nodes(&self, request: Request<ListNodesRequest>) -> Answered<ListNodesResponse> {
        answered!(self, request, paging::list_nodes)
    }

    async fn set_node_pool(&self, request: Request<SetNodePoolRequest>) -> Answered<NodePool> {
        answered!(self, request, pool::set)
    }
    async fn delete_node_pool(
        &self,
        request: Request<DeleteNodePoolRequest>,
    ) -> Answered<DeleteResponse> {
        answered!(self, request, pool::delete)
    }
    async fn get_node_pool(&self, request: Request<GetNodePoolRequest>) -> Answered<NodePool> {
        answered!(self, request, pool::get)
    }
    async fn list_node_pools(
        &self,
        request: Request<ListNodePoolsRequest>,
    ) -> Answered<ListNodePoolsResponse> {
        answered!(self, request, pool::list)
    }
    async fn list_enis(&self, request: Request<ListEnisRequest>) -> Answered<ListEnisResponse> {
        answered!(self, request, paging::list_enis)
    }
    async fn list_jobs(&self, request: Request<ListJobsRequest>) -> Answered<ListJobsResponse> {
        answered!(self, request, paging::list_jobs)
    }

    async fn cloud_status(
        &self,
        request: Request<CloudStatusRequest>,
    ) -> Answered<CloudStatusResponse> {
        answered!(self, request, cloud::status)
    }

    async fn adopt_eni(&self, request: Request<AdoptEniRequest>) -> Answered<Eni> {
        answered!(self, request, unknown_eni::adopt)
    }

    async fn delete_eni(&self, request: Request<DeleteEniRequest>) -> Answered<DeleteResponse> {
        answered!(self, request, unknown_eni::delete)
    }

    async fn release_cloud(
        &self,
        request: Request<ReleaseCloudRequest>,
    ) -> Answered<ReleaseCloudResponse> {
        answered!(self, request, cloud::release)
    }

    async fn compare_cloud(
        &self,
        request: Request<CompareCloudRequest>,
    ) -> Answered<CompareCloudResponse> {
        answered!(self, request, cloud::compare)
    }

    async fn create_claim(&self, request: Request<CreateClaimRequest>) -> Answered<Claim> {
        answered!(self, request, claim::create)
    }
    async fn delete_claim(&self, request: Request<DeleteClaimRequest>) -> Answered<DeleteResponse> {
        answered!(self, request, claim::delete)
    }
    async fn release_claim(&self, request: Request<ReleaseClaimRequest>) -> Answered<Claim> {
        answered!(self, request, claim::release)
    }
    async fn list_sessions(
        &self,
        request: Request<ListSessionsRequest>,
    ) -> Answered<ListSessionsResponse> {
        answered!(self, request, paging::list_sessions)
    }
    async fn get_claim(&self, request: Request<GetClaimRequest>) -> Answered<Claim> {
        answered!(self, request, claim::get)
    }
    async fn list_claims(
        &self,
        request: Request<ListClaimsRequest>,
    ) -> Answered<ListClaimsResponse> {
        answered!(self, request, paging::list_claims)
    }

    async fn list_allocations(
        &self,
        request: Request<ListAllocationsRequest>,
    ) -> Answered<ListAllocationsResponse> {
        answered!(self, request, paging::list_allocations)
    }
    async fn release_allocations(
        &self,
        request: Request<ReleaseAllocationsRequest>,
    ) -> Answered<ReleaseAllocationsResponse> {
        answered!(self, request, allocation::release)
    }
    async fn explain_pod(
        &self,
        request: Request<ExplainPodRequest>,
    ) -> Answered<ExplainPodResponse> {
        answered!(self, request, explain::pod)
    }

    async fn list_history(
        &self,
        request: Request<ListHistoryRequest>,
    ) -> Answered<ListHistoryResponse> {
        answered!(self, request, paging::list_history)
    }
    async fn who_has(&self, request: Request<WhoHasRequest>) -> Answered<WhoHasResponse> {
        answered!(self, request, who_has::answer)
    }
    type WatchHistoryStream = BoxStream<'static, Result<EventGroup, Status>>;
    async fn watch_history(
        &self,
        request: Request<WatchHistoryRequest>,
    ) -> Answered<Self::WatchHistoryStream> {
        answered!(self, request, paging::watch_history)
    }

    async fn cluster_status(
        &self,
        request: Request<ClusterStatusRequest>,
    ) -> Answered<ClusterStatusResponse> {
        answered!(self, request, cluster::status)
    }
    async fn transfer_leadership(
        &self,
        request: Request<TransferLeadershipRequest>,
    ) -> Answered<TransferLeadershipResponse> {
        answered!(self, request, cluster::transfer)
    }
    async fn list_members(
        &self,
        request: Request<ListMembersRequest>,
    ) -> Answered<ListMembersResponse> {
        answered!(self, request, member::list)
    }
    async fn promote_member(
        &self,
        request: Request<PromoteMemberRequest>,
    ) -> Answered<ChangeMemberResponse> {
        answered!(self, request, member::promote)
    }
    async fn remove_member(
        &self,
        request: Request<RemoveMemberRequest>,
    ) -> Answered<ChangeMemberResponse> {
        answered!(self, request, member::remove)
    }
    async fn set_cluster_version(
        &self,
        request: Request<SetClusterVersionRequest>,
    ) -> Answered<SetClusterVersionResponse> {
        answered!(self, request, version::set)
    }
    async fn ledger_digest(
        &self,
        request: Request<LedgerDigestRequest>,
    ) -> Answered<LedgerDigestResponse> {
        answered!(self, request, cluster::digest)
    }

    async fn capacity(&self, request: Request<CapacityRequest>) -> Answered<CapacityResponse> {
        answered!(self, request, planning::capacity)
    }
    async fn validate_plan(
        &self,
        request: Request<ValidatePlanRequest>,
    ) -> Answered<ValidatePlanResponse> {
        answered!(self, request, planning::validate)
    }
}

#[tonic::async_trait]
impl Policies for AdminService {
    async fn set_pod_networking(
        &self,
        request: Request<SetPodNetworkingRequest>,
    ) -> Answered<PodNetworking> {
        answered!(self, request, pod_networking::set)
    }
    async fn delete_pod_networking(
        &self,
        request: Request<DeletePodNetworkingRequest>,
    ) -> Answered<DeleteResponse> {
        answered!(self, request, pod_networking::delete)
    }
    async fn get_pod_networking(
        &self,
        request: Request<GetPodNetworkingRequest>,
    ) -> Answered<PodNetworking> {
        answered!(self, request, pod_networking::get)
    }
    async fn list_pod_networkings(
        &self,
        request: Request<ListPodNetworkingsRequest>,
    ) -> Answered<ListPodNetworkingsResponse> {
        answered!(self, request, pod_networking::list)
    }
    async fn match_pod(&self, request: Request<MatchPodRequest>) -> Answered<MatchPodResponse> {
        answered!(self, request, pod_networking::match_pod)
    }
}

#[tonic::async_trait]
impl Identities for AdminService {
    async fn revoke_identity(
        &self,
        request: Request<RevokeIdentityRequest>,
    ) -> Answered<CallerIdentity> {
        answered!(self, request, identity::revoke)
    }
    async fn restore_identity(
        &self,
        request: Request<RestoreIdentityRequest>,
    ) -> Answered<CallerIdentity> {
        answered!(self, request, identity::restore)
    }
    async fn list_identities(
        &self,
        request: Request<ListIdentitiesRequest>,
    ) -> Answered<ListIdentitiesResponse> {
        answered!(self, request, paging::list_identities)
    }
}

#[tonic::async_trait]
impl Claims for AdminService {
    async fn set_claim_template(
        &self,
        request: Request<SetClaimTemplateRequest>,
    ) -> Answered<ClaimTemplate> {
        answered!(self, request, claim_template::set)
    }
    async fn delete_claim_template(
        &self,
        request: Request<DeleteClaimTemplateRequest>,
    ) -> Answered<DeleteResponse> {
        answered!(self, request, claim_template::delete)
    }
    async fn get_claim_template(
        &self,
        request: Request<GetClaimTemplateRequest>,
    ) -> Answered<ClaimTemplate> {
        answered!(self, request, claim_template::get)
    }
    async fn list_claim_templates(
        &self,
        request: Request<ListClaimTemplatesRequest>,
    ) -> Answered<ListClaimTemplatesResponse> {
        answered!(self, request, claim_template::list)
    }
    async fn extend_claim(&self, request: Request<ExtendClaimRequest>) -> Answered<Claim> {
        answered!(self, request, claim::extend)
    }
    async fn set_egress_claim(&self, request: Request<SetEgressClaimRequest>) -> Answered<Claim> {
        answered!(self, request, claim::egress::set)
    }
    async fn transfer_claim(&self, request: Request<TransferClaimRequest>) -> Answered<Claim> {
        answered!(self, request, claim::transfer)
    }
    async fn move_claim(&self, request: Request<MoveClaimRequest>) -> Answered<Claim> {
        answered!(self, request, claim::relocate)
    }
}

#[tonic::async_trait]
impl Usage for AdminService {
    async fn get_address_map(
        &self,
        request: Request<GetAddressMapRequest>,
    ) -> Answered<AddressMap> {
        answered!(self, request, usage::map)
    }
    async fn list_forecasts(
        &self,
        request: Request<ListForecastsRequest>,
    ) -> Answered<ListForecastsResponse> {
        answered!(self, request, usage::forecasts)
    }
    async fn list_consumers(
        &self,
        request: Request<ListConsumersRequest>,
    ) -> Answered<ListConsumersResponse> {
        answered!(self, request, usage::consumers)
    }
    async fn list_matches(
        &self,
        request: Request<ListMatchesRequest>,
    ) -> Answered<ListMatchesResponse> {
        answered!(self, request, usage::matches)
    }
    async fn list_hints(&self, request: Request<ListHintsRequest>) -> Answered<ListHintsResponse> {
        answered!(self, request, hints::list)
    }
    async fn list_warnings(
        &self,
        request: Request<ListWarningsRequest>,
    ) -> Answered<ListWarningsResponse> {
        answered!(self, request, findings::list)
    }
    async fn acknowledge_finding(
        &self,
        request: Request<AcknowledgeFindingRequest>,
    ) -> Answered<Acknowledgement> {
        answered!(self, request, findings::acknowledge)
    }
    async fn unacknowledge_finding(
        &self,
        request: Request<UnacknowledgeFindingRequest>,
    ) -> Answered<DeleteResponse> {
        answered!(self, request, findings::unacknowledge)
    }
    async fn dismiss_operator(
        &self,
        request: Request<DismissOperatorRequest>,
    ) -> Answered<DeleteResponse> {
        answered!(self, request, operator::dismiss)
    }
    async fn list_holders(
        &self,
        request: Request<ListHoldersRequest>,
    ) -> Answered<ListHoldersResponse> {
        answered!(self, request, holders::list)
    }
    async fn list_holdings(
        &self,
        request: Request<ListHoldingsRequest>,
    ) -> Answered<ListHoldingsResponse> {
        answered!(self, request, paging::list_holdings)
    }
    async fn list_refused_pods(
        &self,
        request: Request<ListRefusedPodsRequest>,
    ) -> Answered<ListRefusedPodsResponse> {
        answered!(self, request, usage::refused_pods)
    }
    async fn set_description(
        &self,
        request: Request<SetDescriptionRequest>,
    ) -> Answered<SetDescriptionResponse> {
        answered!(self, request, description::set)
    }
    async fn import_rows(
        &self,
        request: Request<ImportRowsRequest>,
    ) -> Answered<ImportRowsResponse> {
        answered!(self, request, rows::import)
    }
    async fn reserve(&self, request: Request<ReserveRequest>) -> Answered<VSwitch> {
        answered!(self, request, notes::reserve)
    }
    async fn unreserve(&self, request: Request<UnreserveRequest>) -> Answered<VSwitch> {
        answered!(self, request, notes::unreserve)
    }
    async fn set_tags(&self, request: Request<SetTagsRequest>) -> Answered<VSwitch> {
        answered!(self, request, notes::set_tags)
    }
    async fn set_network_ranges(
        &self,
        request: Request<SetNetworkRangesRequest>,
    ) -> Answered<VSwitch> {
        answered!(self, request, notes::set_network_ranges)
    }

    async fn set_namespaces(&self, request: Request<SetNamespacesRequest>) -> Answered<VSwitch> {
        answered!(self, request, notes::set_namespaces)
    }
    async fn set_quota(&self, request: Request<SetQuotaRequest>) -> Answered<Quota> {
        answered!(self, request, quota::set)
    }
    async fn delete_quota(&self, request: Request<DeleteQuotaRequest>) -> Answered<DeleteResponse> {
        answered!(self, request, quota::delete)
    }
    async fn get_quota(&self, request: Request<GetQuotaRequest>) -> Answered<Quota> {
        answered!(self, request, quota::get)
    }
    async fn list_quotas(
        &self,
        request: Request<ListQuotasRequest>,
    ) -> Answered<ListQuotasResponse> {
        answered!(self, request, quota::list)
    }
    async fn adopt_allocation(
        &self,
        request: Request<AdoptAllocationRequest>,
    ) -> Answered<AdoptAllocationResponse> {
        answered!(self, request, import::adopt)
    }
    async fn import_enis(
        &self,
        request: Request<ImportEnisRequest>,
    ) -> Answered<ImportEnisResponse> {
        answered!(self, request, terway::import)
    }
    async fn report_terway(
        &self,
        request: Request<TerwayReport>,
    ) -> Answered<TerwayReportResponse> {
        answered!(self, request, terway::report)
    }
}
