//! Every call of `berth.v1`, one line each: what is sent, what comes back, and whether it may be sent twice.

use std::time::Duration;

use berth_proto::v1::admin_client::AdminClient;
use berth_proto::v1::allocator_client::AllocatorClient;
use berth_proto::v1::checks_client::ChecksClient;
use berth_proto::v1::facts_client::FactsClient;
use berth_proto::v1::flows_client::FlowsClient;
use berth_proto::v1::network_client::NetworkClient;
use berth_proto::v1::network_policies_client::NetworkPoliciesClient;
use berth_proto::v1::recovery_client::RecoveryClient;
use berth_proto::v1::services_client::ServicesClient;
use berth_proto::v1::*;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use prost::Message;
use tonic::Streaming;

use crate::call::{Method, run};
use crate::{Client, Error, request_id};

/// What a request learns from the call that carries it.
pub(crate) trait Carried: Clone + Send + 'static {
    /// How long the caller still waits, each time it is sent.
    fn set_remaining(&mut self, _remaining: Duration) {}
}

/// Bounds of `deadline_ms` on the wire; see allocator.proto.
const DEADLINE_MS: (u64, u64) = (1_000, 120_000);

fn deadline_ms(remaining: Duration) -> u64 {
    let ms = u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX);
    ms.clamp(DEADLINE_MS.0, DEADLINE_MS.1)
}

/// The server parks an ADD until half a second before the deadline it was told, which is a second at least: with less
/// left than this, an ADD could be done for a caller who has gone.
const ALLOCATE_LEAST: Duration = Duration::from_millis(600);

impl Carried for AllocateRequest {
    fn set_remaining(&mut self, remaining: Duration) {
        self.deadline_ms = deadline_ms(remaining);
    }
}

impl Carried for AllocateAllRequest {
    fn set_remaining(&mut self, remaining: Duration) {
        for interface in &mut self.interfaces {
            interface.set_remaining(remaining);
        }
    }
}

impl Carried for ReleaseRequest {
    fn set_remaining(&mut self, remaining: Duration) {
        self.deadline_ms = deadline_ms(remaining);
    }
}

/// A change carries a request id, so that a repeat is answered with the first result; the caller's own is kept.
fn identify(change: &mut Option<Change>) {
    let change = change.get_or_insert_default();
    if change.request_id.is_empty() {
        change.request_id = request_id();
    }
}

/// The futures are boxed, because every crate that awaits an `async fn` compiles it again.
macro_rules! calls {
    ($service:ident: $( $(#[$doc:meta])* $name:ident = $inner:ident($request:ty $(, $change:ident)?) -> $response:ty, $method:expr; )*) => {
        impl Client { $(
            $(#[$doc])*
            pub fn $name(&self, request: $request) -> BoxFuture<'_, Result<$response, Error>> {
                $(let mut request = request; identify(&mut request.$change);)?
                let path = concat!("/berth.v1.", stringify!($service), "/", stringify!($inner));
                let answer = self.forward(PathAndQuery::from_static(path), request.encode_to_vec().into(), $method.repeatable);
                async move { Message::decode(answer.await?).map_err(|error| self.unreadable(&error)) }.boxed()
            }
        )* }
    };
}

/// Calls that answer with a stream.
macro_rules! streams {
    ($( $(#[$doc:meta])* $name:ident = $service:ident.$inner:ident($request:ty) -> $item:ty; )*) => {
        impl Client { $(
            $(#[$doc])*
            pub fn $name(&self, request: $request) -> BoxFuture<'_, Result<Streaming<$item>, Error>> {
                self.open_stream(request, |channel, request| async move {
                    $service::new(channel).$inner(request).await
                })
            }
        )* }
    };
}

pub(crate) const REPEATABLE: Method = Method {
    repeatable: true,
    stream: false,
    least: Duration::ZERO,
};
const ALLOCATE: Method = Method {
    least: ALLOCATE_LEAST,
    ..REPEATABLE
};
pub(crate) const ONCE: Method = Method {
    repeatable: false,
    ..REPEATABLE
};
pub(crate) const STREAM: Method = Method {
    stream: true,
    ..REPEATABLE
};

/// The two calls that every pod makes skip the generated client.
impl Client {
    /// ADD. `deadline_ms` is set from the call's deadline.
    pub async fn allocate(&self, request: AllocateRequest) -> Result<AllocateResponse, Error> {
        run(self, ALLOCATE, request, |channel, request| {
            channel.unary("/berth.v1.Allocator/Allocate", request)
        })
        .await
    }

    /// DEL. `deadline_ms` is set from the call's deadline.
    pub async fn release(&self, request: ReleaseRequest) -> Result<ReleaseResponse, Error> {
        run(self, REPEATABLE, request, |channel, request| {
            channel.unary("/berth.v1.Allocator/Release", request)
        })
        .await
    }
}

calls! { Allocator:
    /// CHECK.
    check = Check(CheckRequest) -> CheckResponse, REPEATABLE;
    /// GC.
    collect = Collect(CollectRequest) -> CollectResponse, REPEATABLE;
    /// STATUS.
    status = Status(StatusRequest) -> StatusResponse, REPEATABLE;
}

calls! { Admin:
    /// A new vSwitch. An empty request id is replaced by a fresh one, here and in every change.
    create_vswitch = CreateVSwitch(CreateVSwitchRequest, change) -> VSwitch, REPEATABLE;
    /// Other CIDRs, exclusions or rest of a vSwitch.
    set_vswitch = SetVSwitch(SetVSwitchRequest, change) -> VSwitch, REPEATABLE;
    /// Ends a vSwitch that nothing uses.
    delete_vswitch = DeleteVSwitch(DeleteVSwitchRequest, change) -> DeleteResponse, REPEATABLE;
    /// One vSwitch.
    get_vswitch = GetVSwitch(GetVSwitchRequest) -> VSwitch, REPEATABLE;
    /// A page of vSwitches.
    list_vswitches = ListVSwitches(ListVSwitchesRequest) -> ListVSwitchesResponse, REPEATABLE;
    /// Makes a BGP peer, or replaces one.
    set_bgp_peer = SetBgpPeer(SetBgpPeerRequest, change) -> BgpPeer, REPEATABLE;
    /// Deletes a BGP peer.
    delete_bgp_peer = DeleteBgpPeer(DeleteBgpPeerRequest, change) -> DeleteResponse, REPEATABLE;
    /// All BGP peers, and on request the nodes' sessions with them.
    list_bgp_peers = ListBgpPeers(ListBgpPeersRequest) -> ListBgpPeersResponse, REPEATABLE;
    /// Makes a node known, or changes its attributes.
    register_node = RegisterNode(RegisterNodeRequest, change) -> Node, REPEATABLE;
    /// Forgets a node.
    remove_node = RemoveNode(RemoveNodeRequest, change) -> DeleteResponse, REPEATABLE;
    /// One node.
    get_node = GetNode(GetNodeRequest) -> Node, REPEATABLE;
    /// A page of nodes.
    list_nodes = ListNodes(ListNodesRequest) -> ListNodesResponse, REPEATABLE;
    /// Makes a pool of nodes, or changes one. The same again changes nothing.
    set_node_pool = SetNodePool(SetNodePoolRequest, change) -> NodePool, REPEATABLE;
    /// Ends a pool that has no nodes.
    delete_node_pool = DeleteNodePool(DeleteNodePoolRequest, change) -> DeleteResponse, REPEATABLE;
    /// One pool.
    get_node_pool = GetNodePool(GetNodePoolRequest) -> NodePool, REPEATABLE;
    /// All pools.
    list_node_pools = ListNodePools(ListNodePoolsRequest) -> ListNodePoolsResponse, REPEATABLE;
    /// ENIs that Berth has made.
    list_enis = ListEnis(ListEnisRequest) -> ListEnisResponse, REPEATABLE;
    /// Records an ENI that the ledger lacks.
    adopt_eni = AdoptEni(AdoptEniRequest, change) -> Eni, REPEATABLE;
    /// Deletes an ENI that the ledger lacks.
    delete_eni = DeleteEni(DeleteEniRequest, change) -> DeleteResponse, ONCE;
    /// Cloud calls under way.
    list_jobs = ListJobs(ListJobsRequest) -> ListJobsResponse, REPEATABLE;
    /// What the leader asks of the cloud.
    cloud_status = CloudStatus(CloudStatusRequest) -> CloudStatusResponse, REPEATABLE;
    /// What cloud and ledger do not have alike.
    compare_cloud = CompareCloud(CompareCloudRequest) -> CompareCloudResponse, REPEATABLE;
    /// Begins to delete all ENIs, or undoes that.
    release_cloud = ReleaseCloud(ReleaseCloudRequest, change) -> ReleaseCloudResponse, REPEATABLE;
    /// A new claim.
    create_claim = CreateClaim(CreateClaimRequest, change) -> Claim, REPEATABLE;
    /// Ends a claim.
    delete_claim = DeleteClaim(DeleteClaimRequest, change) -> DeleteResponse, REPEATABLE;
    /// The word that a claim's holder is gone.
    release_claim = ReleaseClaim(ReleaseClaimRequest, change) -> Claim, REPEATABLE;
    /// Sessions of the nodes' agents.
    list_sessions = ListSessions(ListSessionsRequest) -> ListSessionsResponse, REPEATABLE;
    /// One claim.
    get_claim = GetClaim(GetClaimRequest) -> Claim, REPEATABLE;
    /// A page of claims.
    list_claims = ListClaims(ListClaimsRequest) -> ListClaimsResponse, REPEATABLE;
    /// A page of allocations.
    list_allocations = ListAllocations(ListAllocationsRequest) -> ListAllocationsResponse, REPEATABLE;
    /// The word that a pod's sandboxes are gone.
    release_allocations = ReleaseAllocations(ReleaseAllocationsRequest, change) -> ReleaseAllocationsResponse, REPEATABLE;
    /// What is known of one pod.
    explain_pod = ExplainPod(ExplainPodRequest) -> ExplainPodResponse, REPEATABLE;
    /// A page of the history.
    list_history = ListHistory(ListHistoryRequest) -> ListHistoryResponse, REPEATABLE;
    /// Who holds, or held, an address.
    who_has = WhoHas(WhoHasRequest) -> WhoHasResponse, REPEATABLE;
    /// What the replica that is asked knows of the cluster.
    cluster_status = ClusterStatus(ClusterStatusRequest) -> ClusterStatusResponse, REPEATABLE;
    /// Hands leadership over. Never sent twice: the second could move it again.
    transfer_leadership = TransferLeadership(TransferLeadershipRequest) -> TransferLeadershipResponse, ONCE;
    /// Who takes part.
    list_members = ListMembers(ListMembersRequest) -> ListMembersResponse, REPEATABLE;
    /// A learner gets its vote.
    promote_member = PromoteMember(PromoteMemberRequest, change) -> ChangeMemberResponse, REPEATABLE;
    /// A member leaves for good.
    remove_member = RemoveMember(RemoveMemberRequest, change) -> ChangeMemberResponse, REPEATABLE;
    /// Raises the cluster version. The same one again changes nothing.
    set_cluster_version = SetClusterVersion(SetClusterVersionRequest, change) -> SetClusterVersionResponse, REPEATABLE;
    /// A digest of the whole ledger at the replica that is asked.
    ledger_digest = LedgerDigest(LedgerDigestRequest) -> LedgerDigestResponse, REPEATABLE;
    /// What a node of an instance type has room for.
    capacity = Capacity(CapacityRequest) -> CapacityResponse, REPEATABLE;
    /// What in an address plan does not go together.
    validate_plan = ValidatePlan(ValidatePlanRequest) -> ValidatePlanResponse, REPEATABLE;
}

calls! { Policies:
    /// Makes a PodNetworking, or changes one. The same again changes nothing.
    set_pod_networking = SetPodNetworking(SetPodNetworkingRequest, change) -> PodNetworking, REPEATABLE;
    /// Ends a PodNetworking.
    delete_pod_networking = DeletePodNetworking(DeletePodNetworkingRequest, change) -> DeleteResponse, REPEATABLE;
    /// One PodNetworking, with the pods that it reaches.
    get_pod_networking = GetPodNetworking(GetPodNetworkingRequest) -> PodNetworking, REPEATABLE;
    /// All PodNetworkings.
    list_pod_networkings = ListPodNetworkings(ListPodNetworkingsRequest) -> ListPodNetworkingsResponse, REPEATABLE;
    /// Which PodNetworking applies to a pod.
    match_pod = MatchPod(MatchPodRequest) -> MatchPodResponse, REPEATABLE;
}

calls! { Claims:
    /// Makes a claim template with its slots, or changes one. The same again changes nothing.
    set_claim_template = SetClaimTemplate(SetClaimTemplateRequest, change) -> ClaimTemplate, REPEATABLE;
    /// Ends a claim template that no pod uses.
    delete_claim_template = DeleteClaimTemplate(DeleteClaimTemplateRequest, change) -> DeleteResponse, REPEATABLE;
    /// One claim template.
    get_claim_template = GetClaimTemplate(GetClaimTemplateRequest) -> ClaimTemplate, REPEATABLE;
    /// All claim templates.
    list_claim_templates = ListClaimTemplates(ListClaimTemplatesRequest) -> ListClaimTemplatesResponse, REPEATABLE;
    /// A claim ends by another policy, or later.
    extend_claim = ExtendClaim(ExtendClaimRequest, change) -> Claim, REPEATABLE;
    /// A claim is somebody else's from now on.
    transfer_claim = TransferClaim(TransferClaimRequest, change) -> Claim, REPEATABLE;
    /// A claim gets addresses of another vSwitch.
    move_claim = MoveClaim(MoveClaimRequest, change) -> Claim, REPEATABLE;
    /// Creates an egress claim, or changes its spec.
    set_egress_claim = SetEgressClaim(SetEgressClaimRequest, change) -> Claim, REPEATABLE;
}

calls! { Identities:
    /// Locks out an identity, or one of its certificates.
    revoke_identity = RevokeIdentity(RevokeIdentityRequest, change) -> CallerIdentity, REPEATABLE;
    /// Takes a revocation back.
    restore_identity = RestoreIdentity(RestoreIdentityRequest, change) -> CallerIdentity, REPEATABLE;
    /// One page of the identities with a revocation, and of the nodes' certificates.
    list_identities = ListIdentities(ListIdentitiesRequest) -> ListIdentitiesResponse, REPEATABLE;
}

calls! { Checks:
    /// The hash of the history at a revision, of the replica that is asked.
    hash_at = HashAt(HashAtRequest) -> HashAtResponse, REPEATABLE;
    /// What can be mended.
    plan_repair = PlanRepair(PlanRepairRequest) -> PlanRepairResponse, REPEATABLE;
    /// Mends one finding.
    repair = Repair(RepairRequest, change) -> RepairResponse, REPEATABLE;
    /// What keeps pods and nodes waiting.
    list_troubles = ListTroubles(ListTroublesRequest) -> ListTroublesResponse, REPEATABLE;
    /// What each node offers Kubernetes' scheduler.
    list_node_resources = ListNodeResources(ListNodeResourcesRequest) -> ListNodeResourcesResponse, REPEATABLE;
    /// What a new pod must request, and where it can run.
    get_pod_placement = GetPodPlacement(GetPodPlacementRequest) -> GetPodPlacementResponse, REPEATABLE;
    /// Who reports facts now, and how full the history is.
    get_load_test_status = GetLoadTestStatus(GetLoadTestStatusRequest) -> GetLoadTestStatusResponse, REPEATABLE;
    /// The pods whose status shows an address that has left them.
    list_former_holders = ListFormerHolders(ListFormerHoldersRequest) -> ListFormerHoldersResponse, REPEATABLE;
}

calls! { Sessions:
    /// Begins the session of a node's agent, or goes on with it.
    open_session = Open(OpenSessionRequest) -> OpenSessionResponse, REPEATABLE;
    /// Keeps it alive. It counts from before this is called.
    renew_session = Renew(RenewSessionRequest) -> RenewSessionResponse, REPEATABLE;
    /// What the node's agent gave to a sandbox by itself.
    report_bind = ReportBind(ReportBindRequest) -> ReportBindResponse, REPEATABLE;
    /// Reports what the node does for egress claims, and waits up to five seconds for something else to do.
    sync_egress = SyncEgress(SyncEgressRequest) -> NodeEgress, REPEATABLE;
}

calls! { Disks:
    /// What one server's disk holds; see [`Client::each`].
    get_disk = GetDisk(GetDiskRequest) -> GetDiskResponse, REPEATABLE;
}

calls! { Recovery:
    /// The last recovery.
    get_recovery = GetRecovery(GetRecoveryRequest) -> GetRecoveryResponse, REPEATABLE;
    /// Everything that lives on a node, by its own word.
    node_report = NodeReport(NodeReportRequest) -> ConfirmNodeResponse, REPEATABLE;
    /// Nothing lives on a node but what is known, by an administrator's word.
    confirm_node = ConfirmNode(ConfirmNodeRequest, change) -> ConfirmNodeResponse, REPEATABLE;
    /// Makes agents accept a replaced cluster again.
    reinstate = Reinstate(ReinstateRequest, change) -> GetRecoveryResponse, ONCE;
    /// Lets a recovered cluster change all its ENIs.
    take_over = TakeOver(TakeOverRequest, change) -> GetRecoveryResponse, REPEATABLE;
}

calls! { Usage:
    /// The state of each address of a subnet, now or in the past.
    get_address_map = GetAddressMap(GetAddressMapRequest) -> AddressMap, REPEATABLE;
    /// How full each subnet is, and when it runs out.
    list_forecasts = ListForecasts(ListForecastsRequest) -> ListForecastsResponse, REPEATABLE;
    /// Who has the most addresses.
    list_consumers = ListConsumers(ListConsumersRequest) -> ListConsumersResponse, REPEATABLE;
    /// Searches what exists now.
    list_matches = ListMatches(ListMatchesRequest) -> ListMatchesResponse, REPEATABLE;
    /// Why a question about the past may have found nothing.
    list_hints = ListHints(ListHintsRequest) -> ListHintsResponse, REPEATABLE;
    /// What needs attention.
    list_warnings = ListWarnings(ListWarningsRequest) -> ListWarningsResponse, REPEATABLE;
    /// Accepts a finding for a while.
    acknowledge_finding = AcknowledgeFinding(AcknowledgeFindingRequest, change) -> Acknowledgement, REPEATABLE;
    /// Ends that early.
    unacknowledge_finding = UnacknowledgeFinding(UnacknowledgeFindingRequest, change) -> DeleteResponse, REPEATABLE;
    /// Who has the addresses of a range.
    list_holders = ListHolders(ListHoldersRequest) -> ListHoldersResponse, REPEATABLE;
    /// Who held which address from when to when.
    list_holdings = ListHoldings(ListHoldingsRequest) -> ListHoldingsResponse, REPEATABLE;
    /// The pods that one replica has refused.
    list_refused_pods = ListRefusedPods(ListRefusedPodsRequest) -> ListRefusedPodsResponse, REPEATABLE;
    /// Sets the description of a vSwitch or a claim.
    set_description = SetDescription(SetDescriptionRequest, change) -> SetDescriptionResponse, REPEATABLE;
    /// Creates or updates subnets, reservations and claims, all or none.
    import_rows = ImportRows(ImportRowsRequest) -> ImportRowsResponse, REPEATABLE;
    /// Keeps a range from pods.
    reserve = Reserve(ReserveRequest, change) -> VSwitch, REPEATABLE;
    /// Ends a reservation.
    unreserve = Unreserve(UnreserveRequest, change) -> VSwitch, REPEATABLE;
    /// Changes a vSwitch's tags.
    set_tags = SetTags(SetTagsRequest, change) -> VSwitch, REPEATABLE;
    /// Stores an imported network's ranges.
    set_network_ranges = SetNetworkRanges(SetNetworkRangesRequest, change) -> VSwitch, REPEATABLE;
    /// Limits a vSwitch to namespaces.
    set_namespaces = SetNamespaces(SetNamespacesRequest, change) -> VSwitch, REPEATABLE;
    /// Sets a namespace's quota.
    set_quota = SetQuota(SetQuotaRequest, change) -> Quota, REPEATABLE;
    /// Deletes a namespace's quota.
    delete_quota = DeleteQuota(DeleteQuotaRequest, change) -> DeleteResponse, REPEATABLE;
    /// One quota, with its use.
    get_quota = GetQuota(GetQuotaRequest) -> Quota, REPEATABLE;
    /// All quotas, with their use.
    list_quotas = ListQuotas(ListQuotasRequest) -> ListQuotasResponse, REPEATABLE;
    /// Records addresses from another IPAM. It needs no request id: a repeat changes nothing.
    adopt_allocation = AdoptAllocation(AdoptAllocationRequest) -> AdoptAllocationResponse, REPEATABLE;
    /// Adopts a node's ENIs and pods from Terway.
    import_enis = ImportEnis(ImportEnisRequest) -> ImportEnisResponse, REPEATABLE;
    /// What an agent finds of Terway.
    report_terway = ReportTerway(TerwayReport) -> TerwayReportResponse, REPEATABLE;
}

streams! {
    /// The history from a revision on, then as it comes. The deadline is for the first answer, not for the stream.
    watch_history = AdminClient.watch_history(WatchHistoryRequest) -> EventGroup;
    /// The whole history of the replica that is asked, read again. The deadline is for the first answer, not for the stream.
    verify_history = ChecksClient.verify_history(VerifyHistoryRequest) -> VerifyHistoryResponse;
    /// A backup, as the bytes of its file. The deadline is for the first answer, not for the stream.
    save_snapshot = RecoveryClient.save_snapshot(SaveSnapshotRequest) -> SaveSnapshotResponse;
    /// A copy of the claims and settings. The deadline is for the first answer, not for the stream.
    copy_ledger = RecoveryClient.copy_ledger(CopyLedgerRequest) -> CopyLedgerResponse;
    /// Nodes and address locations, then their changes. The deadline is for the first answer, not for the stream. It ends when its
    /// server stops leading; call again with the last synced revision, and the new leader goes on from there.
    watch_network = NetworkClient.watch(WatchNetworkRequest) -> NetworkUpdate;
    /// What a node must enforce, then its changes. The deadline is for the first answer, not for the stream.
    watch_policies = NetworkPoliciesClient.watch(WatchPoliciesRequest) -> PolicyUpdate;
    /// The cluster's Services, then their changes. The deadline is for the first answer, not for the stream.
    watch_services = ServicesClient.watch(WatchServicesRequest) -> ServiceUpdate;
    /// The leader's queries for a node's flows. The deadline is for the stream's beginning.
    watch_flow_queries = FlowsClient.watch(WatchFlowQueriesRequest) -> FlowQuery;
}

impl Client {
    /// The ADDs of several interfaces of one pod: all of them, or none.
    pub fn allocate_all(
        &self,
        request: AllocateAllRequest,
    ) -> BoxFuture<'_, Result<AllocateAllResponse, Error>> {
        run(self, ALLOCATE, request, |channel, request| async move {
            AllocatorClient::new(channel).allocate_all(request).await
        })
        .boxed()
    }
}

calls! { Flows:
    /// The connections of a period.
    list_flows = ListFlows(ListFlowsRequest) -> ListFlowsResponse, REPEATABLE;
    /// Who may have been behind nodes' addresses.
    list_callers = ListCallers(ListCallersRequest) -> ListCallersResponse, REPEATABLE;
    /// An agent's answer to a query.
    answer_flow_query = Answer(FlowAnswer) -> FlowAnswerResponse, REPEATABLE;
    /// A node's own flows, with their names.
    export_flows = Export(ExportFlowsRequest) -> ExportFlowsResponse, REPEATABLE;
}

calls! { NetworkPolicies:
    /// A node's denials and problems. A repeat would count the denials twice.
    report_policies = Report(PolicyReport) -> PolicyReportResponse, ONCE;
    /// Whether the policies allow a connection.
    trace = Trace(TraceRequest) -> TraceResponse, REPEATABLE;
    /// Recently denied connections.
    list_denials = ListDenials(ListDenialsRequest) -> ListDenialsResponse, REPEATABLE;
}

impl Client {
    /// Opens a stream of facts to the leader. `reports` is called for each try, as a stream that was begun cannot be begun
    /// again. [`crate::FactsSource`] does the rest of it.
    pub async fn report_facts<S, M>(&self, reports: M) -> Result<Streaming<FactsAck>, Error>
    where
        S: futures::Stream<Item = FactsReport> + Send + 'static,
        M: Fn() -> S,
    {
        run(self, STREAM, (), |channel, request| {
            let (metadata, extensions, ()) = request.into_parts();
            let request = tonic::Request::from_parts(metadata, extensions, reports());
            async move { FactsClient::new(channel).report(request).await }
        })
        .await
    }
}

impl Carried for () {}
