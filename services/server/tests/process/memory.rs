//! Checks the figure by which administrators set a server's memory limit.

use std::ops::Range;
use std::path::Path;

use berth_proto::v1::{self, facts_report::Report};
use berth_testkit::repetitions;
use futures::{StreamExt, stream};

use crate::facts::Source;
use crate::harness::*;

const MANUAL: &str = include_str!("../../../../deploy/docs/use/history.md");
const PODS_PER_NODE: usize = 50;

/// Promise: a running pod takes at most 1.5 times the memory that the manual states. Control: it
/// takes more than a third of it, so the measurement sees the pods.
#[tokio::test]
async fn a_pod_takes_the_memory_that_the_manual_states() {
    let text = MANUAL.replace('\n', " ");
    let (before, _) = (text.split_once(" KiB of memory for each live pod")).expect("the figure");
    let (_, figure) = before.rsplit_once(' ').expect("a number");
    let stated_kib: f64 = figure.parse().expect("a number");

    let directory = directory();
    let few = 1_000;
    let many = repetitions(11_000, 51_000);
    let few_kib = grow(directory.path(), 0..few).await;
    let many_kib = grow(directory.path(), few..many).await;
    let pod_kib = (many_kib - few_kib) / (many - few) as f64;
    println!("a pod takes {pod_kib:.2} KiB");
    assert!(
        stated_kib / 3.0 < pod_kib && pod_kib <= 1.5 * stated_kib,
        "a pod takes {pod_kib:.1} KiB; correct the {stated_kib} KiB in the manual, or the server"
    );
}

/// Starts these pods, and returns the server's memory in KiB once all pods so far are reported. The
/// server restarts in between, so that the buffers of the ADDs do not count.
async fn grow(directory: &Path, pods: Range<usize>) -> f64 {
    let berthd = Berthd::dev(directory, &[]);
    let mut admin = berthd.admin().await;
    if pods.start == 0 {
        world(&mut admin, "10.88.0.0/15").await;
    }
    for number in pods.clone().step_by(PODS_PER_NODE) {
        let request = node(&pod(number).node);
        admin.register_node(request).await.expect("a node");
    }
    let allocator = berthd.allocator().await;
    let start = |number| {
        let fact = pod(number);
        let request = v1::AllocateRequest {
            pod: Some(v1::PodIdentity {
                namespace: fact.namespace,
                name: fact.name,
                uid: fact.uid,
            }),
            node: fact.node,
            annotations: Some(v1::PodAnnotations::default()),
            ..add(&format!("{number:064x}"))
        };
        let mut allocator = allocator.clone();
        async move { drop(allocator.allocate(request).await.expect("an address")) }
    };
    (stream::iter(pods.clone()).for_each_concurrent(64, start)).await;
    berthd.kill();

    // Without the delay, the allocator returns freed memory at once, so the figure is steady.
    let berthd = Berthd::dev_with(directory, &[], &[("MIMALLOC_PURGE_DELAY", "0")]);
    let mut source = Source::begin(&berthd, pods.end as u64)
        .await
        .expect("begun");
    for number in 0..pods.end {
        source.say(Report::Pod(pod(number))).await.expect("taken");
    }
    let synced = Report::Synced(v1::FactsSynced {});
    source.say(synced).await.expect("taken");
    berthd.anonymous_kib() as f64
}

/// Returns a Deployment's pod, as the operator reports it.
fn pod(number: usize) -> v1::PodFact {
    let labels = [("app", "web"), ("pod-template-hash", "7d4b9c8f6d")];
    v1::PodFact {
        namespace: "shop".into(),
        name: format!("web-7d4b9c8f6d-{number:05}"),
        uid: format!("0b5c8a52-6a3e-4f1d-9c57-{number:012x}"),
        node: format!("node-{}", number / PODS_PER_NODE),
        labels: labels.map(|(key, value)| (key.into(), value.into())).into(),
        ..Default::default()
    }
}
