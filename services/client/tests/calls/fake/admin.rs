//! The administrator's half of the fake: two calls behave, the rest is not there.

use super::*;
use berth_proto::rpc::Reply;

berth_testkit_core::fake_admin!(Heart);

#[tonic::async_trait]
impl FakeAdmin for Heart {
    async fn create_v_switch(&self, request: Request<CreateVSwitchRequest>) -> Reply<VSwitch> {
        let change = request.get_ref().change.clone().unwrap_or_default();
        let behaviour = self.see(&request, 0, &change.request_id);
        let answer = |revision| VSwitch {
            revision,
            ..Default::default()
        };
        self.behave(behaviour, answer).await
    }

    async fn transfer_leadership(
        &self,
        request: Request<TransferLeadershipRequest>,
    ) -> Reply<TransferLeadershipResponse> {
        let behaviour = self.see(&request, 0, "");
        self.state().transfers += 1;
        self.behave(behaviour, |leader_id| TransferLeadershipResponse {
            leader_id,
        })
        .await
    }
}
