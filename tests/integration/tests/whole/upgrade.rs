//! Three real servers go from one version to the next and back, one by one, under load.
//!
//! The next version is `berthd-planted`, told to apply one cluster version more than this release.
//! To test the upgrade from 0.9.0, copy that release's `berthd` into a folder. Copy today's
//! `berthd` into the same folder, with the name `berthd-planted`:
//! `BERTH_BIN_DIR=FOLDER cargo test -p berth-integration --test whole upgrade:: -- --nocapture`

mod load;

use crate::programs::client;
use berth_client::Client;
use berth_domain::version::supported_versions;
use berth_proto::v1::*;
use berth_testkit::polling::eventually;
use berth_testkit::process::{Cluster, Setup};
use load::Load;

/// Long enough that a look of the leader falls between the last restart and the raise.
const HOLD_OFF_S: &str = "3";
const PROGRAM: &str = "berthd";
const NEXT_PROGRAM: &str = "berthd-planted";

async fn world(client: &Client) {
    let vswitch = CreateVSwitchRequest {
        name: "pods".into(),
        zone: "a".into(),
        ipv4_cidr: "10.4.0.0/16".into(),
        cooling_ms: 1_000,
        ..CreateVSwitchRequest::default()
    };
    client.create_vswitch(vswitch).await.expect("made");
    let node = RegisterNodeRequest {
        name: "worker-1".into(),
        zone: "a".into(),
        identity: "machine-1".into(),
        ..RegisterNodeRequest::default()
    };
    client.register_node(node).await.expect("made");
}

/// Stops one member in order, starts it again with a program, and waits until all serve.
async fn swap(mut cluster: Cluster, at: usize, program: &'static str) -> Cluster {
    let swapped = tokio::task::spawn_blocking(move || {
        let member = &mut cluster.members()[at];
        member.stop().expect("stopped");
        member.restart_as(program).expect("started");
        cluster.wait_until_ready().expect("all serve again");
        cluster
    });
    swapped.await.expect("no panic")
}

async fn version(endpoint: &str) -> ClusterStatusResponse {
    let client = client(&[endpoint.to_owned()]);
    let only = client.only(endpoint).expect("an endpoint");
    only.cluster_status(ClusterStatusRequest {})
        .await
        .expect("it answers")
}

async fn versions(endpoints: &[String]) -> Vec<u32> {
    let mut all = Vec::new();
    for endpoint in endpoints {
        all.push(version(endpoint).await.cluster_version);
    }
    all
}

/// Until every member is at this version.
async fn risen(endpoints: &[String], to: u32) {
    for endpoint in endpoints {
        eventually("the version rises", async || {
            let status = version(endpoint).await;
            (status.cluster_version == to)
                .then_some(())
                .ok_or(status.version_waits_for)
        })
        .await;
    }
}

async fn history(client: &Client) -> Vec<EventGroup> {
    let mut groups: Vec<EventGroup> = Vec::new();
    loop {
        let request = ListHistoryRequest {
            after_revision: groups.last().map_or(0, |group| group.revision),
            page_size: 500,
            ..ListHistoryRequest::default()
        };
        let page = client.list_history(request).await.expect("read");
        groups.extend(page.groups);
        if !page.more {
            return groups;
        }
    }
}

/// Promise: three servers are upgraded one by one under load without a failed or lost request; two of them go back in
/// between; the cluster version rises after the last and not before, and only then the newer program's command reaches the
/// log; a server of the older version is turned away afterwards, and says why.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_by_one_and_back() {
    let setup = Setup::default()
        .flag("--cluster-version-hold-off-s", HOLD_OFF_S)
        .variable("BERTH_PLANTED", "next-version");
    let start = tokio::task::spawn_blocking(move || Cluster::start_with(3, &setup));
    let mut cluster = start.await.expect("no panic").expect("it starts");
    let endpoints = cluster.endpoints();
    let client = client(&endpoints);
    let now = version(&endpoints[0]).await.highest_version;
    let next = now + 1;
    // A cluster that nothing was done with yet does not wait.
    risen(&endpoints, now).await;
    world(&client).await;
    let load = Load::begin(&endpoints);

    for at in [0, 1] {
        cluster = swap(cluster, at, NEXT_PROGRAM).await;
        load.progress().await;
        // The leader may be of either version; only the newer one knows of a next version.
        assert_eq!(
            versions(&endpoints).await,
            [now; 3],
            "one of the older version is there"
        );
    }
    a_newer_leader_waits(&client, &endpoints[0], now).await;
    load.progress().await;

    // Back again, before the rise: the older program goes on with what the newer one wrote.
    for at in [1, 0] {
        cluster = swap(cluster, at, PROGRAM).await;
        load.progress().await;
        assert_eq!(versions(&endpoints).await, [now; 3]);
    }
    // And now all the way.
    for at in [0, 1, 2] {
        assert_eq!(versions(&endpoints).await, [now; 3]);
        cluster = swap(cluster, at, NEXT_PROGRAM).await;
        load.progress().await;
    }
    risen(&endpoints, next).await;
    load.progress().await;

    let done = load.end().await;
    assert_eq!(
        done.failures,
        Vec::<String>::new(),
        "of {} requests",
        done.requests
    );
    println!("{} requests, 0 failed", done.requests);
    done.check(&client).await;
    // Only the rehearsed version writes a command by itself.
    if next > supported_versions().highest.0 {
        rehearsed_after_the_rise(&client).await;
    }

    let lowered = SetClusterVersionRequest {
        to: now,
        ..SetClusterVersionRequest::default()
    };
    let refused = client
        .set_cluster_version(lowered)
        .await
        .expect_err("it is refused");
    assert!(
        refused.to_string().contains(&format!(
            "cannot lower the cluster version from {next} to {now}"
        )),
        "{refused}"
    );
    the_older_one_is_turned_away(cluster, now, next).await;
}

/// A newer server at the lead says for whom the next version waits, and refuses to raise it early.
async fn a_newer_leader_waits(client: &Client, newer: &str, now: u32) {
    let next = now + 1;
    let reason = format!("supports cluster version {now} at most, not {next}");
    // An election can give the lead back to the older server at any moment.
    eventually(&reason, async || {
        let view = version(newer).await;
        if view.leader_id != view.member_id {
            let request = TransferLeadershipRequest {
                to_member_id: view.member_id,
                ..Default::default()
            };
            return Err(format!("{:?}", client.transfer_leadership(request).await));
        }
        if !view.version_waits_for.contains(&reason) {
            return Err(view.version_waits_for);
        }
        let early = SetClusterVersionRequest {
            to: next,
            ..Default::default()
        };
        let refused = client
            .set_cluster_version(early)
            .await
            .expect_err("too early")
            .to_string();
        refused
            .contains("not every member supports cluster version")
            .then_some(())
            .ok_or(refused)
    })
    .await;
}

async fn rehearsed_after_the_rise(client: &Client) {
    eventually("the newer command is used", async || {
        let groups = history(client).await;
        let rises: Vec<&EventGroup> = groups
            .iter()
            .filter(|group| group.cause == "set-cluster-version")
            .collect();
        assert_eq!(rises.len(), 2, "at the beginning and at the end");
        let last = rises[1].revision;
        let rehearsals = groups.iter().filter(|group| group.cause == "rehearse");
        let revisions: Vec<u64> = rehearsals.map(|group| group.revision).collect();
        assert!(
            revisions.iter().all(|at| *at > last),
            "{revisions:?} against {last}"
        );
        !revisions.is_empty()
    })
    .await;
}

async fn the_older_one_is_turned_away(mut cluster: Cluster, now: u32, next: u32) {
    let turned_away = tokio::task::spawn_blocking(move || {
        let member = &mut cluster.members()[1];
        member.stop().expect("stopped");
        member.restart_as(PROGRAM).expect("started");
        member.wait_for_end().expect("it ended")
    });
    let said = turned_away.await.expect("no panic");
    let by_version = said.contains(&format!(
        "cluster version {next}, but this release supports 1 to {now}"
    )) && said.contains("run the same release as the other servers");
    let by_snapshot = said.contains(&format!(
        "cluster version {next}, but this berthd supports only 1 to {now}"
    )) && said.contains("run the same release as the other servers");
    assert!(by_version || by_snapshot, "{said}");
}
