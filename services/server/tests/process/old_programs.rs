//! The refusal of programs from before 0.9.0.

use crate::harness::*;
use crate::network::{agent, client};
use berth_proto::v1;
use berth_proto::v1::allocator_client::AllocatorClient;
use berth_proto::v1::checks_client::ChecksClient;
use berth_proto::v1::network_client::NetworkClient;
use berth_proto::v1::sessions_client::SessionsClient;
use tonic::transport::{Channel, Endpoint};

const STEP: &str = "upgrade to 0.9.0 first, then to this release";

fn channel(berthd: &Berthd, user_agent: &str) -> Channel {
    let endpoint = Endpoint::from_shared(berthd.client.clone());
    let endpoint = endpoint.and_then(|endpoint| endpoint.user_agent(user_agent));
    endpoint.expect("an endpoint").connect_lazy()
}

/// Promise: a program before 0.9.0 gets no session, stream or list, and is told the upgrade step.
/// Controls: later releases and other programs are served, and so is every CNI shim.
#[tokio::test]
async fn a_program_before_0_9_0_is_refused() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let renewal = agent(&client(&[&berthd]), "worker-1").await;
    for (user_agent, is_refused) in [
        ("berth/0.1.0", true),
        ("berth/0.8.1-quick", true),
        ("berth/0.9.0", false),
        ("berth/0.10.0", false),
        ("berth/my-tool", false),
        ("grpc-go/0.1.0", false),
    ] {
        let channel = channel(&berthd, user_agent);
        let opening = v1::OpenSessionRequest {
            node: renewal.node.clone(),
            boot_id: renewal.boot_id.clone(),
            ..Default::default()
        };
        let watch = v1::WatchNetworkRequest {
            node: renewal.node.clone(),
            ..Default::default()
        };
        let mut sessions = SessionsClient::new(channel.clone());
        let mut checks = ChecksClient::new(channel.clone());
        for error in [
            sessions.open(opening).await.err(),
            sessions.renew(renewal.clone()).await.err(),
            NetworkClient::new(channel.clone()).watch(watch).await.err(),
            checks
                .list_troubles(v1::ListTroublesRequest::default())
                .await
                .err(),
        ] {
            let names_step = error.as_ref().map(|error| error.message().contains(STEP));
            assert_eq!(
                names_step,
                is_refused.then_some(true),
                "{user_agent}: {error:?}"
            );
        }
        let request = v1::AllocateRequest {
            boot_id: renewal.boot_id.clone(),
            ..add("first")
        };
        let added = AllocatorClient::new(channel).allocate(request).await;
        added.expect("an address");
    }
}

/// Promise: `check` names a node whose agent is too old. Control: the finding ends with the upgrade.
#[tokio::test]
async fn check_shows_a_refused_agent() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let client = client(&[&berthd]);
    let renewal = agent(&client, "worker-1").await;
    let mut old = SessionsClient::new(channel(&berthd, "berth/0.8.0"));
    old.renew(renewal).await.expect_err("too old");
    let finding = async || {
        let listed = client.list_warnings(Default::default()).await;
        let mut warnings = listed.expect("a list").warnings.into_iter();
        warnings.find(|finding| finding.message.contains(STEP))
    };
    let shown = eventually("the refusal is shown", async || finding().await).await;
    assert_eq!([shown.kind, shown.name], ["Node", "worker-1"]);
    agent(&client, "worker-1").await;
    assert_eq!(finding().await, None);
}
