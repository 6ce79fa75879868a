//! The controller's work follows what has changed.

use berth_operator_tests::operator::Operator;
use berth_testkit::http;
use berth_testkit::polling::eventually;
use berth_testkit::process::Cluster;

use crate::world::Api;

/// Promise: resyncs fetch no claim that is as its object last saw it. An edited object's claim is fetched (the control).
#[tokio::test(flavor = "multi_thread")]
async fn an_unchanged_claim_is_not_fetched() {
    let api = Api::start().await;
    api.apply_examples();
    let cluster = tokio::task::spawn_blocking(Cluster::dev).await;
    let mut cluster = cluster.expect("no panic").expect("berthd");
    let server = &cluster.members()[0];
    let kubeconfig = api.kubeconfig_of("berth", "berth-operator");
    let flags = ["--objects", "--resync-seconds=1", "--lease-namespace=berth"];
    let _operator = Operator::start_with("one", &kubeconfig, &server.endpoint(), &flags);
    let calls = |method: &str| -> u64 {
        let series =
            format!("berth_calls_total{{method=\"berth.v1.Admin/{method}\",code=\"ok\"}} ");
        let metrics = http::get(server.http(), "/metrics");
        let count = metrics.lines().find_map(|line| line.strip_prefix(&series));
        count.map_or(0, |count| count.parse().expect("a number"))
    };
    api.reason("ipclaims/db-0", "Applied").await;
    let fetched = eventually("resyncs pass without a fetch", async || {
        let fetched = calls("GetClaim");
        let listed = calls("ListClaims");
        eventually("resyncs", async || calls("ListClaims") > listed + 3).await;
        (calls("GetClaim") == fetched).then_some(fetched)
    })
    .await;
    api.kubectl("annotate --namespace=shop ipclaim/db-0 berth.io/paused=true");
    api.reason("ipclaims/db-0", "Paused").await;
    assert!(calls("GetClaim") > fetched);
}
