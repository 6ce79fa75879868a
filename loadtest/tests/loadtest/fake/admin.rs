//! The administrator's half of the fake: what a load test asks for, and nothing more.

use super::*;
use berth_proto::rpc::Reply;

berth_testkit_core::fake_admin!(Fake);

#[tonic::async_trait]
impl FakeAdmin for Fake {
    async fn cluster_status(
        &self,
        _: Request<ClusterStatusRequest>,
    ) -> Reply<ClusterStatusResponse> {
        let member = Member {
            id: 1,
            client_endpoint: self.endpoint.clone(),
            ..Default::default()
        };
        Ok(Response::new(ClusterStatusResponse {
            leader_id: 1,
            member_id: 1,
            members: vec![member],
            version: "fake".into(),
            ..Default::default()
        }))
    }

    async fn create_v_switch(&self, _: Request<CreateVSwitchRequest>) -> Reply<VSwitch> {
        Ok(Response::new(VSwitch::default()))
    }

    async fn get_v_switch(&self, _: Request<GetVSwitchRequest>) -> Reply<VSwitch> {
        let bound = self.listed().len();
        let counts = StateCounts {
            bound: bound.to_string(),
            cooling: "0".into(),
            held: "0".into(),
            idle: "0".into(),
            free: (65_534_usize.saturating_sub(bound)).to_string(),
            ..Default::default()
        };
        Ok(Response::new(VSwitch {
            counts: vec![counts],
            ..Default::default()
        }))
    }

    async fn register_node(&self, _: Request<RegisterNodeRequest>) -> Reply<Node> {
        Ok(Response::new(Node::default()))
    }

    async fn list_allocations(
        &self,
        request: Request<ListAllocationsRequest>,
    ) -> Reply<ListAllocationsResponse> {
        let request = request.into_inner();
        let begin: usize = request.page_token.parse().unwrap_or(0);
        let all = self.listed();
        let end = all.len().min(begin + request.page_size as usize);
        Ok(Response::new(ListAllocationsResponse {
            allocations: all[begin..end].to_vec(),
            next_page_token: if end < all.len() {
                end.to_string()
            } else {
                String::new()
            },
            revision: 1,
        }))
    }

    async fn list_v_switches(
        &self,
        _: Request<ListVSwitchesRequest>,
    ) -> Reply<ListVSwitchesResponse> {
        Ok(Response::new(Default::default()))
    }

    async fn list_nodes(&self, _: Request<ListNodesRequest>) -> Reply<ListNodesResponse> {
        Ok(Response::new(Default::default()))
    }
}
