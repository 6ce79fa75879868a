//! What the servers say of pods that Kubernetes still lists on a dead node.

use crate::definitions::Site;
use crate::facts::Source;
use crate::harness::*;
use crate::multus::site;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{self, checks_client::ChecksClient};

const ADDRESS: &str = "10.0.3.77";
const API: &str = "Deployment/api";

/// A pod on worker-1 that asks for `ADDRESS`, and shows this one.
fn pod(name: &str, shown: &str, is_terminating: bool) -> v1::PodFact {
    v1::PodFact {
        namespace: "web".into(),
        name: name.into(),
        uid: format!("uid-of-{name}"),
        node: "worker-1".into(),
        owner: API.into(),
        annotations: [("berth.io/address".into(), ADDRESS.into())].into(),
        addresses: Some(v1::PodAddresses {
            status: vec![shown.into()],
            is_terminating,
            ..Default::default()
        }),
        ..Default::default()
    }
}

async fn report(source: &mut Source, pod: v1::PodFact) {
    source.say(Report::Pod(pod)).await.expect("taken");
}

async fn set_ready(source: &mut Source, status: &str) {
    let node = v1::NodeFact {
        name: "worker-1".into(),
        ready: status == "True",
        reports_not_ready: status == "False",
        ..Default::default()
    };
    source.say(Report::Node(node)).await.expect("taken");
}

async fn former_holders(site: &Site) -> String {
    let mut checks = ChecksClient::new(site.berthd.channel().await);
    let cluster = "main".into();
    let listed = checks.list_former_holders(v1::ListFormerHoldersRequest { cluster });
    let pods = listed.await.expect("listed").into_inner().pods;
    pods.into_iter().map(|pod| pod.name).collect()
}

async fn is_stuck(site: &Site) -> bool {
    let mut checks = ChecksClient::new(site.berthd.channel().await);
    let listed = checks.list_troubles(v1::ListTroublesRequest::default());
    let troubles = listed.await.expect("listed").into_inner().troubles;
    troubles
        .iter()
        .any(|trouble| trouble.reason == "RolloutStuck")
}

/// Promise: a pod is listed once the ledger says that its address has left it, and only while its kubelet is silent. Another plugin's pod is not.
#[tokio::test]
async fn the_ledger_says_who_has_lost_an_address() {
    let (mut site, mut source) = site().await;
    report(&mut source, pod("old", ADDRESS, false)).await;
    site.given(add("old")).await;
    set_ready(&mut source, "Unknown").await;
    report(&mut source, pod("old", ADDRESS, true)).await;
    report(&mut source, pod("foreign", "10.0.3.99", true)).await;
    assert_eq!(former_holders(&site).await, "", "there is no proof yet");

    let release = v1::ReleaseClaimRequest {
        change: vswitch("", "").change,
        name: format!("main/web/key=address-{ADDRESS}"),
        confirmed_gone: true,
    };
    site.admin.release_claim(release).await.expect("released");
    assert_eq!(former_holders(&site).await, "old");
    report(&mut source, pod("old", ADDRESS, false)).await;
    assert_eq!(former_holders(&site).await, "", "not evicted or replaced");

    let registered = site.admin.register_node(node("worker-2")).await;
    registered.expect("registered");
    let mut new = pod("new", ADDRESS, false);
    new.node = "worker-2".into();
    report(&mut source, new).await;
    let mut request = add("new");
    request.node = "worker-2".into();
    assert_eq!(site.given(request).await, ADDRESS);
    for (ready, listed) in [("Unknown", "old"), ("False", ""), ("True", "")] {
        set_ready(&mut source, ready).await;
        assert_eq!(former_holders(&site).await, listed, "{ready}");
    }
}

/// Promise: a Deployment is stuck only if it recreates, wants a pod, has none, and waits for a static one on a dead node.
#[tokio::test]
async fn a_stuck_rollout_is_found() {
    let (site, mut source) = site().await;
    set_ready(&mut source, "Unknown").await;
    report(&mut source, pod("old", ADDRESS, true)).await;
    for (recreates, replicas, expected) in [(false, 1, false), (true, 0, false), (true, 1, true)] {
        let deployment = Report::Workload(v1::WorkloadFact {
            namespace: "web".into(),
            name: API.into(),
            recreates,
            replicas,
            ..Default::default()
        });
        source.say(deployment).await.expect("taken");
        assert_eq!(is_stuck(&site).await, expected);
    }
    set_ready(&mut source, "True").await;
    assert!(!is_stuck(&site).await, "the kubelet will end the pod");
    set_ready(&mut source, "Unknown").await;
    let mut dynamic = pod("old", ADDRESS, true);
    dynamic.annotations.clear();
    report(&mut source, dynamic).await;
    assert!(!is_stuck(&site).await, "it has no static address");
    report(&mut source, pod("old", ADDRESS, true)).await;
    report(&mut source, pod("new", ADDRESS, false)).await;
    assert!(!is_stuck(&site).await, "it has a pod");
}
