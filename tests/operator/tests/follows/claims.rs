//! The operator follows the ledger's claims through the history of a real server.

use std::cell::RefCell;

use berth_client::{Client, Options};
use berth_operator::resources::{Versions, update_claims};
use berth_operator_tests::pod::add;
use berth_proto::v1::*;
use berth_testkit::process::Cluster;
use futures::{StreamExt, stream};

/// More events than one page of the history can have.
const PODS: usize = 510;

/// Updates `versions`, and returns the pod names of the claims that were read for that.
async fn resync(berth: &Client, versions: &mut Versions<()>) -> Vec<String> {
    let read = RefCell::new(Vec::new());
    let record = |claim: Claim| {
        read.borrow_mut().push(claim.pod);
        Some(())
    };
    let updated = update_claims(berth, std::mem::take(versions), record).await;
    *versions = updated.expect("the claims");
    read.into_inner()
}

/// Promise: however many other pods start between two resyncs, only the changed claims are read
/// again. A transfer makes the operator read all claims (the control).
#[tokio::test(flavor = "multi_thread")]
async fn pod_churn_causes_no_full_read() {
    let cluster = tokio::task::spawn_blocking(Cluster::dev).await;
    let cluster = cluster.expect("no panic").expect("berthd --dev");
    let berth = &Client::new(Options::endpoints(cluster.endpoints())).expect("an endpoint");
    crate::berth::prepare(berth, "10.0.0.0/22").await;
    let create_claim = async |pod: &str| {
        let request = CreateClaimRequest {
            namespace: "shop".to_owned(),
            pod: pod.to_owned(),
            vswitch: "pods".to_owned(),
            ..CreateClaimRequest::default()
        };
        berth.create_claim(request).await.expect("a claim");
    };
    let mut versions = Versions::default();
    create_claim("db-0").await;
    assert_eq!(resync(berth, &mut versions).await, ["db-0"]);

    create_claim("db-1").await;
    let start_pod = async |number| {
        let request = add(&format!("job-{number}"), &format!("uid-{number}"));
        berth.allocate(request).await.expect("an address");
    };
    stream::iter(0..PODS)
        .for_each_concurrent(32, start_pod)
        .await;
    create_claim("db-2").await;
    assert_eq!(resync(berth, &mut versions).await, ["db-1", "db-2"]);

    let transfer = TransferClaimRequest {
        name: "default/shop/db-2".to_owned(),
        to: "default/shop/db-3".to_owned(),
        ..TransferClaimRequest::default()
    };
    berth.transfer_claim(transfer).await.expect("a transfer");
    assert_eq!(resync(berth, &mut versions).await, ["db-0", "db-1", "db-3"]);
    assert_eq!(versions.rows.len(), 3);
}
