//! What Berth is told is what is there.

use berth_operator_tests::api_server::{ApiServer, Deafness, Fault};
use berth_operator_tests::history;
use berth_operator_tests::kubernetes::Kubernetes;
use berth_operator_tests::operator::Operator;
use berth_operator_tests::picture::{differences, of_kubernetes};
use berth_operator_tests::sink::Sink;
use berth_testkit::polling::eventually;
use berth_testkit::repetitions;
use serde_json::json;

/// More than the API server remembers, several times.
const CHANGES: u32 = 300;

/// Until both sides are the same; fails with what differs.
async fn same(kubernetes: &Kubernetes, sink: &Sink) {
    let count = eventually("the sink has what Kubernetes has", async || {
        let is = of_kubernetes(kubernetes).await;
        let different = differences(&is, &sink.picture().unwrap_or_default());
        if different.is_empty() {
            Ok(is.len())
        } else {
            Err(different)
        }
    });
    assert!(count.await > 10, "there is something to tell");
}

/// Promise: everything of a random history arrives, on any API server.
#[tokio::test]
async fn everything_arrives() {
    let (kubernetes, sink) = (Kubernetes::any().await, Sink::start().await);
    history::play(&kubernetes, 1, CHANGES / 3).await;
    let _operator = Operator::start("one", kubernetes.kubeconfig(), sink.endpoint());
    eventually("a first list", async || sink.picture()).await;
    history::play(&kubernetes, 2, CHANGES).await;
    same(&kubernetes, &sink).await;
    // A stall that outlasts the keep-alive costs a stream too.
    assert!(sink.begun().len() < 5, "changes need no new stream");
}

async fn arrives_under(seed: u64, faults: &[Fault]) {
    let (server, sink) = (ApiServer::failing(seed, faults).await, Sink::start().await);
    let kubernetes = Kubernetes::of(&server).await;
    history::begin(&kubernetes).await;
    let _operator = Operator::start("one", server.kubeconfig(), sink.endpoint());
    history::play(&kubernetes, seed, CHANGES).await;
    eventually("a first list", async || sink.picture()).await;
    let mut more = seed;
    eventually("every fault has come", async || {
        more += 1;
        history::play(&kubernetes, more, CHANGES / 2).await;
        let came = |fault: &Fault| server.failures(*fault) > 0;
        faults.iter().all(came).then_some(())
    })
    .await;
    server.calm();
    same(&kubernetes, &sink).await;
}

/// Promise: everything arrives in the end, whichever way the API server fails meanwhile, and if it fails in all of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everything_arrives_under_every_fault() {
    if berth_testkit::is_long_run() {
        for (seed, fault) in Fault::ALL.into_iter().enumerate() {
            arrives_under(seed as u64 * 10, &[fault]).await;
        }
    }
    for seed in 100..repetitions(101, 103) {
        arrives_under(seed, &Fault::ALL).await;
    }
}

/// Promise (negative control): an operator that ignored deletions, or a 410, would be found out by these tests.
#[tokio::test]
async fn a_deaf_operator_is_found_out() {
    for deafness in [Deafness::ToDeletes, Deafness::ToGone] {
        let (server, sink) = (ApiServer::muffled(7, deafness).await, Sink::start().await);
        let kubernetes = Kubernetes::of(&server).await;
        let _operator = Operator::start("deaf", server.kubeconfig(), sink.endpoint());
        eventually("a first list", async || sink.picture()).await;
        history::play(&kubernetes, 7, CHANGES).await;
        server.calm();
        // What was said before has arrived when this has, and nothing of it is said again.
        let mut times = 0;
        eventually("the last change arrives", async || {
            times += 1;
            let labels = json!({"metadata": {"labels": {"times": times.to_string()}}});
            kubernetes.patch("/api/v1/namespaces/shop", &labels).await;
            let told = sink.picture()?.get("namespace shop")?.contains("times");
            told.then_some(())
        })
        .await;
        let told = sink.picture().expect("a list");
        let different = differences(&of_kubernetes(&kubernetes).await, &told);
        let names = |line: &String| !line.contains("namespace shop");
        assert!(
            different.iter().any(names),
            "{deafness:?} makes no difference"
        );
    }
}

/// Promise: changes arrive although every watch hangs.
#[tokio::test]
async fn a_hanging_watch_is_replaced_by_a_list() {
    let (server, sink) = (
        ApiServer::muffled(1, Deafness::ToWatches).await,
        Sink::start().await,
    );
    let kubernetes = Kubernetes::of(&server).await;
    let _operator = Operator::start("one", server.kubeconfig(), sink.endpoint());
    eventually("a first list", async || sink.picture()).await;
    history::play(&kubernetes, 1, CHANGES / 3).await;
    same(&kubernetes, &sink).await;
}

/// Promise: after a restore of etcd under a running operator, objects that came back or vanished are reported so.
#[tokio::test]
async fn a_restore_of_etcd_is_followed() {
    let (server, sink) = (ApiServer::start().await, Sink::start().await);
    let kubernetes = Kubernetes::of(&server).await;
    history::play(&kubernetes, 1, CHANGES / 3).await;
    let _operator = Operator::start("one", server.kubeconfig(), sink.endpoint());
    same(&kubernetes, &sink).await;
    let (restore, before) = (server.snapshot(), sink.picture());
    let lease = kubernetes.get(crate::leader::LEASE).await;
    history::play(&kubernetes, 2, CHANGES / 3).await;
    same(&kubernetes, &sink).await;
    assert_ne!(sink.picture(), before);
    eventually("the Lease is renewed", async || {
        (kubernetes.get(crate::leader::LEASE).await != lease).then_some(())
    })
    .await;
    restore();
    same(&kubernetes, &sink).await;
}
