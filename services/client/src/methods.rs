//! Defines a client method for every call of `berth.v1`. Each takes one line, which gives the
//! request type, the response type, and whether the call is safe to repeat.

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

/// A request message that may need to be updated before each attempt.
pub(crate) trait Carried: Clone + Send + 'static {
    /// Stores the time that remains until the caller's deadline. Called each time the request is
    /// sent.
    fn set_remaining(&mut self, _remaining: Duration) {}
}

/// The minimum and maximum of a request's `deadline_ms`, as allocator.proto defines them.
const DEADLINE_MS: (u64, u64) = (1_000, 120_000);

fn deadline_ms(remaining: Duration) -> u64 {
    let ms = u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX);
    ms.clamp(DEADLINE_MS.0, DEADLINE_MS.1)
}

/// An ADD is retried only if at least this much time is left before its deadline.
///
/// The server may work on an ADD until half a second before the request's deadline, and that
/// deadline is always at least one second away. With less time left than this, the server could
/// allocate an address after the caller has given up.
const ALLOCATE_MIN_TIME_LEFT: Duration = Duration::from_millis(600);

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

/// Adds a request ID to a request that changes something, unless the caller has set one. The
/// servers use the ID to recognize a retry, and answer it with the first attempt's result.
fn ensure_request_id(change: &mut Option<Change>) {
    let change = change.get_or_insert_default();
    if change.request_id.is_empty() {
        change.request_id = request_id();
    }
}

/// Defines unary client methods. Their futures are boxed, because every crate that awaits an
/// `async fn` would compile it again.
macro_rules! calls {
    ($service:ident: $( $(#[$doc:meta])* $name:ident = $inner:ident($request:ty $(, $change:ident)?) -> $response:ty, $method:expr; )*) => {
        impl Client { $(
            $(#[$doc])*
            pub fn $name(&self, request: $request) -> BoxFuture<'_, Result<$response, Error>> {
                $(let mut request = request; ensure_request_id(&mut request.$change);)?
                let path = concat!("/berth.v1.", stringify!($service), "/", stringify!($inner));
                let answer = self.forward(PathAndQuery::from_static(path), request.encode_to_vec().into(), $method.repeatable);
                async move { Message::decode(answer.await?).map_err(|error| self.unreadable(&error)) }.boxed()
            }
        )* }
    };
}

/// Defines client methods whose response is a stream.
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
    min_time_left: Duration::ZERO,
};
const ALLOCATE: Method = Method {
    min_time_left: ALLOCATE_MIN_TIME_LEFT,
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

/// The calls for a CNI ADD and DEL. They are made for every pod, so they bypass tonic's generated
/// client to save work.
impl Client {
    /// Allocates addresses for a CNI ADD. The request's `deadline_ms` is filled in from the call's
    /// deadline.
    pub async fn allocate(&self, request: AllocateRequest) -> Result<AllocateResponse, Error> {
        run(self, ALLOCATE, request, |channel, request| {
            channel.unary("/berth.v1.Allocator/Allocate", request)
        })
        .await
    }

    /// Releases addresses for a CNI DEL. The request's `deadline_ms` is filled in from the call's
    /// deadline.
    pub async fn release(&self, request: ReleaseRequest) -> Result<ReleaseResponse, Error> {
        run(self, REPEATABLE, request, |channel, request| {
            channel.unary("/berth.v1.Allocator/Release", request)
        })
        .await
    }
}

calls! { Allocator:
    /// Verifies an attachment's addresses for a CNI CHECK.
    check = Check(CheckRequest) -> CheckResponse, REPEATABLE;
    /// Releases a node's stale attachments for a CNI GC.
    collect = Collect(CollectRequest) -> CollectResponse, REPEATABLE;
    /// Asks whether an ADD could be served now, for a CNI STATUS.
    status = Status(StatusRequest) -> StatusResponse, REPEATABLE;
}

calls! { Admin:
    /// Creates a vSwitch (subnet). If the request has no request ID, the client generates one, as
    /// it does for every call that changes something.
    create_vswitch = CreateVSwitch(CreateVSwitchRequest, change) -> VSwitch, REPEATABLE;
    /// Changes a vSwitch's CIDRs, exclusions or other settings.
    set_vswitch = SetVSwitch(SetVSwitchRequest, change) -> VSwitch, REPEATABLE;
    /// Deletes a vSwitch that is not in use.
    delete_vswitch = DeleteVSwitch(DeleteVSwitchRequest, change) -> DeleteResponse, REPEATABLE;
    /// Returns one vSwitch.
    get_vswitch = GetVSwitch(GetVSwitchRequest) -> VSwitch, REPEATABLE;
    /// Returns a page of vSwitches.
    list_vswitches = ListVSwitches(ListVSwitchesRequest) -> ListVSwitchesResponse, REPEATABLE;
    /// Creates or replaces a BGP peer.
    set_bgp_peer = SetBgpPeer(SetBgpPeerRequest, change) -> BgpPeer, REPEATABLE;
    /// Deletes a BGP peer.
    delete_bgp_peer = DeleteBgpPeer(DeleteBgpPeerRequest, change) -> DeleteResponse, REPEATABLE;
    /// Returns all BGP peers, and optionally the nodes' sessions with them.
    list_bgp_peers = ListBgpPeers(ListBgpPeersRequest) -> ListBgpPeersResponse, REPEATABLE;
    /// Registers a node, or changes its attributes.
    register_node = RegisterNode(RegisterNodeRequest, change) -> Node, REPEATABLE;
    /// Removes a node from the servers' database.
    remove_node = RemoveNode(RemoveNodeRequest, change) -> DeleteResponse, REPEATABLE;
    /// Returns one node.
    get_node = GetNode(GetNodeRequest) -> Node, REPEATABLE;
    /// Returns a page of nodes.
    list_nodes = ListNodes(ListNodesRequest) -> ListNodesResponse, REPEATABLE;
    /// Creates or changes a node pool. Repeating the same request changes nothing.
    set_node_pool = SetNodePool(SetNodePoolRequest, change) -> NodePool, REPEATABLE;
    /// Deletes a node pool that has no nodes.
    delete_node_pool = DeleteNodePool(DeleteNodePoolRequest, change) -> DeleteResponse, REPEATABLE;
    /// Returns one node pool.
    get_node_pool = GetNodePool(GetNodePoolRequest) -> NodePool, REPEATABLE;
    /// Returns all node pools.
    list_node_pools = ListNodePools(ListNodePoolsRequest) -> ListNodePoolsResponse, REPEATABLE;
    /// Lists the ENIs that Berth has created.
    list_enis = ListEnis(ListEnisRequest) -> ListEnisResponse, REPEATABLE;
    /// Makes Berth manage an existing cloud network interface (ENI).
    adopt_eni = AdoptEni(AdoptEniRequest, change) -> Eni, REPEATABLE;
    /// Deletes a network interface (ENI) that exists in the cloud, but not in Berth's database.
    delete_eni = DeleteEni(DeleteEniRequest, change) -> DeleteResponse, ONCE;
    /// Lists the cloud jobs in progress, which are changes that take several calls to the cloud.
    list_jobs = ListJobs(ListJobsRequest) -> ListJobsResponse, REPEATABLE;
    /// Returns the status of the leader's calls to the cloud API.
    cloud_status = CloudStatus(CloudStatusRequest) -> CloudStatusResponse, REPEATABLE;
    /// Returns the differences between the cloud's actual state and Berth's database.
    compare_cloud = CompareCloud(CompareCloudRequest) -> CompareCloudResponse, REPEATABLE;
    /// Starts deleting all of Berth's ENIs, or cancels that.
    release_cloud = ReleaseCloud(ReleaseCloudRequest, change) -> ReleaseCloudResponse, REPEATABLE;
    /// Creates a claim, which reserves a static address for a pod.
    create_claim = CreateClaim(CreateClaimRequest, change) -> Claim, REPEATABLE;
    /// Deletes a claim.
    delete_claim = DeleteClaim(DeleteClaimRequest, change) -> DeleteResponse, REPEATABLE;
    /// Tells the servers that the pod that was using a claim's static address is gone.
    release_claim = ReleaseClaim(ReleaseClaimRequest, change) -> Claim, REPEATABLE;
    /// Lists the sessions of the nodes' agents.
    list_sessions = ListSessions(ListSessionsRequest) -> ListSessionsResponse, REPEATABLE;
    /// Returns one claim.
    get_claim = GetClaim(GetClaimRequest) -> Claim, REPEATABLE;
    /// Returns a page of claims.
    list_claims = ListClaims(ListClaimsRequest) -> ListClaimsResponse, REPEATABLE;
    /// Returns a page of allocations.
    list_allocations = ListAllocations(ListAllocationsRequest) -> ListAllocationsResponse, REPEATABLE;
    /// Declares that a pod's sandboxes are gone, which releases their addresses.
    release_allocations = ReleaseAllocations(ReleaseAllocationsRequest, change) -> ReleaseAllocationsResponse, REPEATABLE;
    /// Returns everything that the servers know about one pod.
    explain_pod = ExplainPod(ExplainPodRequest) -> ExplainPodResponse, REPEATABLE;
    /// Returns a page of the ledger's history.
    list_history = ListHistory(ListHistoryRequest) -> ListHistoryResponse, REPEATABLE;
    /// Looks up which pod has an address, or had it in the past.
    who_has = WhoHas(WhoHasRequest) -> WhoHasResponse, REPEATABLE;
    /// Returns the cluster's status, as seen by the server that receives the call.
    cluster_status = ClusterStatus(ClusterStatusRequest) -> ClusterStatusResponse, REPEATABLE;
    /// Transfers the leadership to another server. The call is never retried, because a repeat
    /// could transfer it again.
    transfer_leadership = TransferLeadership(TransferLeadershipRequest) -> TransferLeadershipResponse, ONCE;
    /// Lists the servers that are members of the cluster.
    list_members = ListMembers(ListMembersRequest) -> ListMembersResponse, REPEATABLE;
    /// Promotes a Raft learner to a voting member.
    promote_member = PromoteMember(PromoteMemberRequest, change) -> ChangeMemberResponse, REPEATABLE;
    /// Permanently removes a server from the cluster.
    remove_member = RemoveMember(RemoveMemberRequest, change) -> ChangeMemberResponse, REPEATABLE;
    /// Raises the cluster version. Setting the same version again changes nothing.
    set_cluster_version = SetClusterVersion(SetClusterVersionRequest, change) -> SetClusterVersionResponse, REPEATABLE;
    /// Returns a digest of the whole database (the ledger), as stored on the server that receives
    /// the call.
    ledger_digest = LedgerDigest(LedgerDigestRequest) -> LedgerDigestResponse, REPEATABLE;
    /// Returns the capacity of a node with a given instance type.
    capacity = Capacity(CapacityRequest) -> CapacityResponse, REPEATABLE;
    /// Checks an address plan for conflicts.
    validate_plan = ValidatePlan(ValidatePlanRequest) -> ValidatePlanResponse, REPEATABLE;
}

calls! { Policies:
    /// Creates or changes a PodNetworking rule. Repeating the same request changes nothing.
    set_pod_networking = SetPodNetworking(SetPodNetworkingRequest, change) -> PodNetworking, REPEATABLE;
    /// Deletes a PodNetworking rule.
    delete_pod_networking = DeletePodNetworking(DeletePodNetworkingRequest, change) -> DeleteResponse, REPEATABLE;
    /// Returns one PodNetworking rule, with the pods that it applies to.
    get_pod_networking = GetPodNetworking(GetPodNetworkingRequest) -> PodNetworking, REPEATABLE;
    /// Returns all PodNetworking rules.
    list_pod_networkings = ListPodNetworkings(ListPodNetworkingsRequest) -> ListPodNetworkingsResponse, REPEATABLE;
    /// Returns the PodNetworking rule that applies to a pod.
    match_pod = MatchPod(MatchPodRequest) -> MatchPodResponse, REPEATABLE;
}

calls! { Claims:
    /// Creates or changes a claim template and its slots. Repeating the same request changes
    /// nothing.
    set_claim_template = SetClaimTemplate(SetClaimTemplateRequest, change) -> ClaimTemplate, REPEATABLE;
    /// Deletes a claim template that no pod uses.
    delete_claim_template = DeleteClaimTemplate(DeleteClaimTemplateRequest, change) -> DeleteResponse, REPEATABLE;
    /// Returns one claim template.
    get_claim_template = GetClaimTemplate(GetClaimTemplateRequest) -> ClaimTemplate, REPEATABLE;
    /// Returns all claim templates.
    list_claim_templates = ListClaimTemplates(ListClaimTemplatesRequest) -> ListClaimTemplatesResponse, REPEATABLE;
    /// Changes a claim's release policy, or postpones its expiry.
    extend_claim = ExtendClaim(ExtendClaimRequest, change) -> Claim, REPEATABLE;
    /// Transfers a claim to another owner.
    transfer_claim = TransferClaim(TransferClaimRequest, change) -> Claim, REPEATABLE;
    /// Gives a claim new addresses from another vSwitch.
    move_claim = MoveClaim(MoveClaimRequest, change) -> Claim, REPEATABLE;
    /// Creates an egress claim, or changes its spec.
    set_egress_claim = SetEgressClaim(SetEgressClaimRequest, change) -> Claim, REPEATABLE;
}

calls! { Identities:
    /// Revokes a caller's identity, or one of its certificates.
    revoke_identity = RevokeIdentity(RevokeIdentityRequest, change) -> CallerIdentity, REPEATABLE;
    /// Undoes the revocation of an identity or a certificate.
    restore_identity = RestoreIdentity(RestoreIdentityRequest, change) -> CallerIdentity, REPEATABLE;
    /// Returns a page of the revoked identities and of the nodes' certificates.
    list_identities = ListIdentities(ListIdentitiesRequest) -> ListIdentitiesResponse, REPEATABLE;
}

calls! { Checks:
    /// Returns the hash of the change history up to a given revision, as stored on the server that
    /// receives the call.
    hash_at = HashAt(HashAtRequest) -> HashAtResponse, REPEATABLE;
    /// Lists the problems that can be repaired automatically.
    plan_repair = PlanRepair(PlanRepairRequest) -> PlanRepairResponse, REPEATABLE;
    /// Repairs one problem that `berthctl check` reports.
    repair = Repair(RepairRequest, change) -> RepairResponse, REPEATABLE;
    /// Lists the reasons why pods and nodes are waiting.
    list_troubles = ListTroubles(ListTroublesRequest) -> ListTroublesResponse, REPEATABLE;
    /// Lists the resources that each node advertises to the Kubernetes scheduler.
    list_node_resources = ListNodeResources(ListNodeResourcesRequest) -> ListNodeResourcesResponse, REPEATABLE;
    /// Returns the resources that a new pod must request, and the nodes on which it can run.
    get_pod_placement = GetPodPlacement(GetPodPlacementRequest) -> GetPodPlacementResponse, REPEATABLE;
    /// Returns which program currently reports the Kubernetes state, and how much of the change
    /// history's capacity is used.
    get_load_test_status = GetLoadTestStatus(GetLoadTestStatusRequest) -> GetLoadTestStatusResponse, REPEATABLE;
    /// Lists the pods whose Kubernetes status still shows an address that they no longer have.
    list_former_holders = ListFormerHolders(ListFormerHoldersRequest) -> ListFormerHoldersResponse, REPEATABLE;
    /// Lists the pods that lack their static address because they started too early.
    list_early_pods = ListEarlyPods(ListEarlyPodsRequest) -> ListEarlyPodsResponse, REPEATABLE;
}

calls! { Sessions:
    /// Opens a session for a node's agent, or resumes the existing one.
    open_session = Open(OpenSessionRequest) -> OpenSessionResponse, REPEATABLE;
    /// Renews a node's session. The caller must count the session's lifetime from before this call.
    renew_session = Renew(RenewSessionRequest) -> RenewSessionResponse, REPEATABLE;
    /// Reports an address that the node's agent assigned by itself while the servers were
    /// unreachable.
    report_bind = ReportBind(ReportBindRequest) -> ReportBindResponse, REPEATABLE;
    /// Reports which egress settings (fixed source addresses for pods) a node has applied. Waits up
    /// to five seconds for the servers to assign new ones.
    sync_egress = SyncEgress(SyncEgressRequest) -> NodeEgress, REPEATABLE;
}

calls! { Disks:
    /// Returns the disk usage of one server. Use [`Client::each`] to ask every server.
    get_disk = GetDisk(GetDiskRequest) -> GetDiskResponse, REPEATABLE;
}

calls! { Recovery:
    /// Returns the status of the most recent recovery.
    get_recovery = GetRecovery(GetRecoveryRequest) -> GetRecoveryResponse, REPEATABLE;
    /// Reports all pods that are running on a node. The node's agent calls this while the servers
    /// are recovering their data.
    node_report = NodeReport(NodeReportRequest) -> ConfirmNodeResponse, REPEATABLE;
    /// Confirms that a node runs no pods other than those in the servers' database. An
    /// administrator calls this during a recovery.
    confirm_node = ConfirmNode(ConfirmNodeRequest, change) -> ConfirmNodeResponse, REPEATABLE;
    /// Makes the agents accept these servers again, after a recovery had replaced them with a new
    /// cluster of servers.
    reinstate = Reinstate(ReinstateRequest, change) -> GetRecoveryResponse, ONCE;
    /// Allows servers that were restored from a backup to change all of their cloud network
    /// interfaces (ENIs). This includes the ENIs of instances that have not reported since the
    /// restore.
    take_over = TakeOver(TakeOverRequest, change) -> GetRecoveryResponse, REPEATABLE;
}

calls! { Usage:
    /// Returns the state of each address in a subnet, now or at a time in the past.
    get_address_map = GetAddressMap(GetAddressMapRequest) -> AddressMap, REPEATABLE;
    /// Returns how full each subnet is, and when it is expected to run out.
    list_forecasts = ListForecasts(ListForecastsRequest) -> ListForecastsResponse, REPEATABLE;
    /// Lists the consumers that use the most addresses.
    list_consumers = ListConsumers(ListConsumersRequest) -> ListConsumersResponse, REPEATABLE;
    /// Searches the ledger's current contents.
    list_matches = ListMatches(ListMatchesRequest) -> ListMatchesResponse, REPEATABLE;
    /// Returns possible reasons why a query about the past found nothing.
    list_hints = ListHints(ListHintsRequest) -> ListHintsResponse, REPEATABLE;
    /// Lists the warnings that need an administrator's attention.
    list_warnings = ListWarnings(ListWarningsRequest) -> ListWarningsResponse, REPEATABLE;
    /// Temporarily acknowledges a problem that `berthctl check` reports.
    acknowledge_finding = AcknowledgeFinding(AcknowledgeFindingRequest, change) -> Acknowledgement, REPEATABLE;
    /// Ends the acknowledgement of a problem before it expires.
    unacknowledge_finding = UnacknowledgeFinding(UnacknowledgeFindingRequest, change) -> DeleteResponse, REPEATABLE;
    /// Lets a Kubernetes cluster's pods start without the operator's reports.
    dismiss_operator = DismissOperator(DismissOperatorRequest, change) -> DeleteResponse, REPEATABLE;
    /// Lists what currently holds each address in a range.
    list_holders = ListHolders(ListHoldersRequest) -> ListHoldersResponse, REPEATABLE;
    /// Lists which pod held which address, and during which period.
    list_holdings = ListHoldings(ListHoldingsRequest) -> ListHoldingsResponse, REPEATABLE;
    /// Lists the pods whose ADD was refused by the server that receives this call.
    list_refused_pods = ListRefusedPods(ListRefusedPodsRequest) -> ListRefusedPodsResponse, REPEATABLE;
    /// Sets the description of a vSwitch or a claim.
    set_description = SetDescription(SetDescriptionRequest, change) -> SetDescriptionResponse, REPEATABLE;
    /// Creates or updates subnets, reservations and claims in one atomic change.
    import_rows = ImportRows(ImportRowsRequest) -> ImportRowsResponse, REPEATABLE;
    /// Reserves an address range, so that no pod gets an address from it.
    reserve = Reserve(ReserveRequest, change) -> VSwitch, REPEATABLE;
    /// Removes the reservation of an address range.
    unreserve = Unreserve(UnreserveRequest, change) -> VSwitch, REPEATABLE;
    /// Changes a vSwitch's tags.
    set_tags = SetTags(SetTagsRequest, change) -> VSwitch, REPEATABLE;
    /// Stores the address ranges of an imported network.
    set_network_ranges = SetNetworkRanges(SetNetworkRangesRequest, change) -> VSwitch, REPEATABLE;
    /// Restricts a vSwitch to pods in certain namespaces.
    set_namespaces = SetNamespaces(SetNamespacesRequest, change) -> VSwitch, REPEATABLE;
    /// Sets a namespace's quota.
    set_quota = SetQuota(SetQuotaRequest, change) -> Quota, REPEATABLE;
    /// Deletes a namespace's quota.
    delete_quota = DeleteQuota(DeleteQuotaRequest, change) -> DeleteResponse, REPEATABLE;
    /// Returns one namespace's quota and its usage.
    get_quota = GetQuota(GetQuotaRequest) -> Quota, REPEATABLE;
    /// Returns all quotas and their usage.
    list_quotas = ListQuotas(ListQuotasRequest) -> ListQuotasResponse, REPEATABLE;
    /// Imports an allocation from another IPAM plugin. It needs no request ID, because a repeat
    /// changes nothing.
    adopt_allocation = AdoptAllocation(AdoptAllocationRequest) -> AdoptAllocationResponse, REPEATABLE;
    /// Imports a node's ENIs and pods from Terway.
    import_enis = ImportEnis(ImportEnisRequest) -> ImportEnisResponse, REPEATABLE;
    /// Reports the Terway pods that an agent found on its node.
    report_terway = ReportTerway(TerwayReport) -> TerwayReportResponse, REPEATABLE;
}

streams! {
    /// Streams the ledger's history from a revision onwards, including new events. The deadline
    /// applies only to opening the stream.
    watch_history = AdminClient.watch_history(WatchHistoryRequest) -> EventGroup;
    /// Rereads and verifies the whole history on the server that receives the call. The deadline
    /// applies only to opening the stream.
    verify_history = ChecksClient.verify_history(VerifyHistoryRequest) -> VerifyHistoryResponse;
    /// Streams the bytes of a backup file. The deadline applies only to opening the stream.
    save_snapshot = RecoveryClient.save_snapshot(SaveSnapshotRequest) -> SaveSnapshotResponse;
    /// Streams a copy of the ledger's claims and settings. The deadline applies only to opening the
    /// stream.
    copy_ledger = RecoveryClient.copy_ledger(CopyLedgerRequest) -> CopyLedgerResponse;
    /// Streams the list of nodes and the location of each address, followed by changes. The
    /// deadline applies only to opening the stream.
    ///
    /// The stream ends when its server stops being the leader. Call again with the revision of the
    /// last update that was marked `synced`, and the new leader continues from there.
    watch_network = NetworkClient.watch(WatchNetworkRequest) -> NetworkUpdate;
    /// Streams the NetworkPolicy rules that a node must enforce, followed by changes. The deadline
    /// applies only to opening the stream.
    watch_policies = NetworkPoliciesClient.watch(WatchPoliciesRequest) -> PolicyUpdate;
    /// Streams the cluster's Services, followed by changes. The deadline applies only to opening
    /// the stream.
    watch_services = ServicesClient.watch(WatchServicesRequest) -> ServiceUpdate;
    /// Streams the leader's queries for a node's recorded flows. The deadline applies only to
    /// opening the stream.
    watch_flow_queries = FlowsClient.watch(WatchFlowQueriesRequest) -> FlowQuery;
}

impl Client {
    /// Allocates addresses for several interfaces of one pod. Either all of them get addresses, or
    /// none does.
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
    /// Lists the connections that were recorded in a period.
    list_flows = ListFlows(ListFlowsRequest) -> ListFlowsResponse, REPEATABLE;
    /// Lists the pods that may have made a connection whose source address was masqueraded as a
    /// node's address.
    list_callers = ListCallers(ListCallersRequest) -> ListCallersResponse, REPEATABLE;
    /// Sends an agent's answer to the leader's query about recorded connections (flows).
    answer_flow_query = Answer(FlowAnswer) -> FlowAnswerResponse, REPEATABLE;
    /// Returns a node's own flows, with the pods' names added.
    export_flows = Export(ExportFlowsRequest) -> ExportFlowsResponse, REPEATABLE;
}

calls! { NetworkPolicies:
    /// Reports a node's denied connections and policy problems. The call is never retried, because
    /// a repeat would count the denials twice.
    report_policies = Report(PolicyReport) -> PolicyReportResponse, ONCE;
    /// Checks whether the NetworkPolicies allow a connection.
    trace = Trace(TraceRequest) -> TraceResponse, REPEATABLE;
    /// Lists the connections that NetworkPolicies denied recently.
    list_denials = ListDenials(ListDenialsRequest) -> ListDenialsResponse, REPEATABLE;
}

impl Client {
    /// Opens a stream for reporting Kubernetes state (facts) to the leader. `reports` is called for
    /// each attempt, because a stream cannot be replayed. Most callers should use
    /// [`crate::FactsSource`] instead.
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

impl Client {
    /// Sends the operator's copy of the claims and settings to servers that have lost data, and
    /// returns when they have merged it.
    pub fn merge_copy(
        &self,
        messages: Vec<MergeCopyRequest>,
    ) -> BoxFuture<'_, Result<MergeCopyResponse, Error>> {
        run(self, REPEATABLE, (), move |channel, request| {
            let request = request.map(|()| futures::stream::iter(messages.clone()));
            async move { RecoveryClient::new(channel).merge_copy(request).await }
        })
        .boxed()
    }
}

impl Carried for () {}
