//! Lets a fake `Admin` server implement only the calls that its tests need.

/// Declares the trait `FakeAdmin`, and implements `Admin` for the given type through it.
///
/// `FakeAdmin` has the unary methods of `Admin`, and each refuses by default. `Admin` itself has no defaults, so that the real
/// server cannot forget a method. This is a macro because this crate does not link `berth-proto`.
#[macro_export]
macro_rules! fake_admin {
    ($fake:ty) => {
        $crate::fake_admin! { $fake:
            create_v_switch(CreateVSwitchRequest) -> VSwitch;
            delete_v_switch(DeleteVSwitchRequest) -> DeleteResponse;
            get_v_switch(GetVSwitchRequest) -> VSwitch;
            list_v_switches(ListVSwitchesRequest) -> ListVSwitchesResponse;
            set_bgp_peer(SetBgpPeerRequest) -> BgpPeer;
            delete_bgp_peer(DeleteBgpPeerRequest) -> DeleteResponse;
            list_bgp_peers(ListBgpPeersRequest) -> ListBgpPeersResponse;
            register_node(RegisterNodeRequest) -> Node;
            remove_node(RemoveNodeRequest) -> DeleteResponse;
            get_node(GetNodeRequest) -> Node;
            list_nodes(ListNodesRequest) -> ListNodesResponse;
            set_v_switch(SetVSwitchRequest) -> VSwitch;
            set_node_pool(SetNodePoolRequest) -> NodePool;
            delete_node_pool(DeleteNodePoolRequest) -> DeleteResponse;
            get_node_pool(GetNodePoolRequest) -> NodePool;
            list_node_pools(ListNodePoolsRequest) -> ListNodePoolsResponse;
            list_enis(ListEnisRequest) -> ListEnisResponse;
            list_jobs(ListJobsRequest) -> ListJobsResponse;
            adopt_eni(AdoptEniRequest) -> Eni;
            delete_eni(DeleteEniRequest) -> DeleteResponse;
            cloud_status(CloudStatusRequest) -> CloudStatusResponse;
            compare_cloud(CompareCloudRequest) -> CompareCloudResponse;
            release_cloud(ReleaseCloudRequest) -> ReleaseCloudResponse;
            create_claim(CreateClaimRequest) -> Claim;
            delete_claim(DeleteClaimRequest) -> DeleteResponse;
            get_claim(GetClaimRequest) -> Claim;
            list_claims(ListClaimsRequest) -> ListClaimsResponse;
            release_claim(ReleaseClaimRequest) -> Claim;
            list_sessions(ListSessionsRequest) -> ListSessionsResponse;
            list_allocations(ListAllocationsRequest) -> ListAllocationsResponse;
            release_allocations(ReleaseAllocationsRequest) -> ReleaseAllocationsResponse;
            explain_pod(ExplainPodRequest) -> ExplainPodResponse;
            list_history(ListHistoryRequest) -> ListHistoryResponse;
            who_has(WhoHasRequest) -> WhoHasResponse;
            cluster_status(ClusterStatusRequest) -> ClusterStatusResponse;
            transfer_leadership(TransferLeadershipRequest) -> TransferLeadershipResponse;
            list_members(ListMembersRequest) -> ListMembersResponse;
            promote_member(PromoteMemberRequest) -> ChangeMemberResponse;
            remove_member(RemoveMemberRequest) -> ChangeMemberResponse;
            set_cluster_version(SetClusterVersionRequest) -> SetClusterVersionResponse;
            ledger_digest(LedgerDigestRequest) -> LedgerDigestResponse;
            capacity(CapacityRequest) -> CapacityResponse;
            validate_plan(ValidatePlanRequest) -> ValidatePlanResponse;
        }
    };
    ($fake:ty: $($name:ident($request:ident) -> $response:ident;)*) => {
        #[tonic::async_trait]
        trait FakeAdmin: Sync {
            /// Answers every call that the fake does not implement.
            fn refuse(&self, _request: &dyn std::fmt::Debug) -> tonic::Status {
                tonic::Status::unimplemented("the fake server does not implement this call")
            }

            $(async fn $name(
                &self,
                request: tonic::Request<berth_proto::v1::$request>,
            ) -> berth_proto::rpc::Reply<berth_proto::v1::$response> {
                Err(self.refuse(request.get_ref()))
            })*
        }

        #[tonic::async_trait]
        impl berth_proto::v1::admin_server::Admin for $fake {
            type WatchHistoryStream =
                tokio_stream::Empty<Result<berth_proto::v1::EventGroup, tonic::Status>>;

            async fn watch_history(
                &self,
                request: tonic::Request<berth_proto::v1::WatchHistoryRequest>,
            ) -> berth_proto::rpc::Reply<Self::WatchHistoryStream> {
                Err(self.refuse(request.get_ref()))
            }

            $(async fn $name(
                &self,
                request: tonic::Request<berth_proto::v1::$request>,
            ) -> berth_proto::rpc::Reply<berth_proto::v1::$response> {
                FakeAdmin::$name(self, request).await
            })*
        }
    };
}
