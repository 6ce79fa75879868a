//! When the cluster version rises, with agents of two releases.

use crate::facts::Source;
use crate::harness::*;
use crate::network::{agent, client};
use berth_domain::version::supported_versions;
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::sessions_client::SessionsClient;
use berthd_leader::caller_version::is_upgraded;

const RAISED: &str = "raised the cluster version";
const WAIT: &str = "--cluster-version-waits-for-agents";
const HOLD_OFF: &str = "--cluster-version-hold-off-s";

fn kubelet(name: &str, ready: bool) -> Report {
    Report::Node(v1::NodeFact {
        name: name.into(),
        ready,
        ..Default::default()
    })
}

/// Promise: the hold-off runs only while the agents of all ready nodes are new. Without the option, agents hold nothing (control).
#[tokio::test(flavor = "multi_thread")]
async fn the_version_waits_for_the_agents_of_ready_nodes() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &["--hold-cluster-version", "12"]);
    let before = client(&[&berthd]);
    before
        .create_vswitch(vswitch("pods", "10.0.3.0/24"))
        .await
        .expect("a vSwitch");
    for name in ["ready", "silent", "agentless"] {
        before.register_node(node(name)).await.expect("a node");
    }
    let renewal = agent(&before, "ready").await;
    agent(&before, "silent").await;
    berthd.kill();

    let mut berthd = Berthd::dev(folder.path(), &[WAIT, HOLD_OFF, "600"]);
    client(&[&berthd])
        .renew_session(renewal.clone())
        .await
        .expect("renewed");
    berthd.until("1, the first on node silent");
    let mut source = Source::begin(&berthd, 1).await.expect("a source");
    let synced = Report::Synced(Default::default());
    for report in [kubelet("ready", true), kubelet("silent", false), synced] {
        source.say(report).await.expect("taken");
    }
    berthd.until("takes effect in 600 s");
    // Its user agent does not name this release.
    let mut rolled_back = SessionsClient::new(berthd.channel().await);
    rolled_back.renew(renewal).await.expect("renewed");
    berthd.until("1, the first on node ready");
    berthd.kill();

    let mut berthd = Berthd::dev(folder.path(), &[HOLD_OFF, "0"]);
    // The line may come before the server is ready.
    if !berthd.log().contains(RAISED) {
        berthd.until(RAISED);
    }
}

/// Promise: a new cluster waits for nothing.
#[tokio::test]
async fn a_new_cluster_has_the_newest_version() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[WAIT, HOLD_OFF, "600"]);
    let client = client(&[&berthd]);
    client
        .create_vswitch(vswitch("pods", "10.0.3.0/24"))
        .await
        .expect("a vSwitch");
    let status = client.cluster_status(Default::default()).await;
    assert_eq!(
        status.expect("a status").cluster_version,
        supported_versions().highest.0
    );
}

/// Promise: a limit below cluster version 12 means 12.
#[tokio::test]
async fn a_lower_limit_holds_the_version_at_12() {
    let folder = directory();
    let berthd = Berthd::dev(
        folder.path(),
        &["--hold-cluster-version", "7", HOLD_OFF, "0"],
    );
    let client = client(&[&berthd]);
    eventually("the option holds the version", async || {
        let status = client.cluster_status(Default::default()).await;
        let status = status.expect("a status");
        assert_eq!(status.cluster_version, 12);
        status
            .version_waits_for
            .contains("keeps the cluster version at 12")
    })
    .await;
}

/// Promise: releases are compared as numbers, and a caller that names none is old.
#[test]
fn the_user_agent_names_the_release() {
    assert!(is_upgraded("berth/0.100.0-rc.1"));
    for old in ["berth/0.4.0", "berth/", "tonic/9.0.0", ""] {
        assert!(!is_upgraded(old), "{old}");
    }
}
