//! One operator tells, whatever happens to it.

use berth_operator_tests::api_server::ApiServer;
use berth_operator_tests::history;
use berth_operator_tests::kubernetes::Kubernetes;
use berth_operator_tests::operator::Operator;
use berth_operator_tests::sink::Sink;
use berth_testkit::polling::eventually;
use serde_json::json;

pub const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/berth-operator";

async fn holder(kubernetes: &Kubernetes) -> Option<String> {
    let lease = kubernetes.get(LEASE).await?;
    let holder = lease["spec"]["holderIdentity"].as_str()?;
    holder.split_once('_').map(|(name, _)| name.to_owned())
}

async fn until_leads(kubernetes: &Kubernetes, name: &str) {
    let leads = async || (holder(kubernetes).await? == name).then_some(());
    eventually(&format!("{name} leads"), leads).await;
}

async fn until_told(kubernetes: &Kubernetes, sink: &Sink, number: u32) {
    let labels = json!({"metadata": {"labels": {"number": number.to_string()}}});
    kubernetes.patch("/api/v1/namespaces/shop", &labels).await;
    let told = async || {
        let picture = sink.picture()?;
        let text = picture.get("namespace shop")?;
        text.contains(&format!("\"number\": \"{number}\""))
            .then_some(())
    };
    eventually(&format!("{number} is told"), told).await;
}

/// Shortens the wait for a leader that has ended. With a short lease from the start, a stall would depose a living one.
async fn shorten_lease(kubernetes: &Kubernetes) {
    kubernetes
        .patch(LEASE, &json!({"spec": {"leaseDurationSeconds": 1}}))
        .await;
}

/// One for each leader that has reported, however often it had to connect.
fn epochs(sink: &Sink) -> Vec<u64> {
    let mut epochs: Vec<u64> = sink.begun().iter().map(|begin| begin.epoch).collect();
    epochs.dedup();
    epochs
}

/// Promise: of two operators one tells; when it is killed the other does, in a newer epoch.
#[tokio::test]
async fn a_killed_leader_is_replaced() {
    let (kubernetes, sink) = (Kubernetes::any().await, Sink::start().await);
    history::begin(&kubernetes).await;
    let one = Operator::start("one", kubernetes.kubeconfig(), sink.endpoint());
    until_leads(&kubernetes, "one").await;
    let other = Operator::start("other", kubernetes.kubeconfig(), sink.endpoint());
    other
        .await_log("waiting for the leader election Lease")
        .await;
    until_told(&kubernetes, &sink, 1).await;
    assert_eq!(epochs(&sink).len(), 1);
    one.kill();
    shorten_lease(&kubernetes).await;
    until_leads(&kubernetes, "other").await;
    until_told(&kubernetes, &sink, 2).await;
    let epochs = epochs(&sink);
    assert!(epochs.len() == 2 && epochs[0] < epochs[1], "{epochs:?}");
}

/// Promise: a leader that slept through its own replacement tells nothing any more, and ends.
#[tokio::test]
async fn a_stale_leader_never_wins() {
    let (kubernetes, sink) = (Kubernetes::any().await, Sink::start().await);
    history::begin(&kubernetes).await;
    let mut one = Operator::start("one", kubernetes.kubeconfig(), sink.endpoint());
    until_leads(&kubernetes, "one").await;
    until_told(&kubernetes, &sink, 1).await;
    one.freeze();
    let _other = Operator::start("other", kubernetes.kubeconfig(), sink.endpoint());
    until_leads(&kubernetes, "other").await;
    until_told(&kubernetes, &sink, 2).await;
    one.thaw();
    let status = one.ended().await;
    assert_eq!(status.code(), Some(1));
    assert!(
        one.log().contains("lost the leader election Lease"),
        "{}",
        one.log()
    );
    until_told(&kubernetes, &sink, 3).await;
    let newest = sink.begun().last().expect("a stream").epoch;
    assert!(sink.begun().is_sorted_by_key(|begin| begin.epoch));
    assert!(sink.refused().iter().all(|begin| begin.epoch < newest));
}

/// Promise: who is stopped gives the lease back and ends its stream, so that nobody waits for it.
#[tokio::test]
async fn who_is_stopped_says_good_bye() {
    let (kubernetes, sink) = (Kubernetes::any().await, Sink::start().await);
    history::begin(&kubernetes).await;
    let one = Operator::start("one", kubernetes.kubeconfig(), sink.endpoint());
    until_told(&kubernetes, &sink, 1).await;
    assert!(one.stop().await.success());
    eventually("its stream has ended", async || {
        (sink.ended() == 1).then_some(())
    })
    .await;
    let lease = kubernetes.get(LEASE).await.expect("a lease");
    assert_eq!(lease["spec"]["holderIdentity"], "");
}

/// Promise: a leader that cannot reach Kubernetes ends, and its facts are not taken for withdrawn.
#[tokio::test]
async fn a_cut_off_leader_is_waited_for() {
    let (server, sink) = (ApiServer::start().await, Sink::start().await);
    let kubernetes = Kubernetes::of(&server).await;
    history::begin(&kubernetes).await;
    let mut one = Operator::start("one", server.kubeconfig(), sink.endpoint());
    until_told(&kubernetes, &sink, 1).await;
    server.down(true);
    assert_eq!(one.ended().await.code(), Some(1));
    server.down(false);
    shorten_lease(&kubernetes).await;
    let _again = Operator::start("again", server.kubeconfig(), sink.endpoint());
    until_told(&kubernetes, &sink, 2).await;
    assert_eq!(sink.ended(), 0);
}
