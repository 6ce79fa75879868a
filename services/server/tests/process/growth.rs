//! Servers that start as the chart's do: one creates the cluster, and the others come as there are nodes.

use crate::harness::*;
use crate::load::client;
use crate::three::{Plan, until};
use berth_proto::v1;
use berth_testkit::http;
use std::fs;

fn tell(plan: &Plan, place: usize, state: &str) -> String {
    let file = format!("{}.state", plan.data(place));
    fs::write(&file, state).expect("written");
    file
}

fn spawn(plan: &Plan, place: usize, state: &str) -> Berthd {
    let file = tell(plan, place, state);
    let flags = [
        "--initial-cluster-state=new",
        "--min-voters=3",
        "--tick-ms=50",
        "--bootstrap-file",
        &file,
    ];
    Berthd::start(
        plan.command(place, 3)
            .args(flags)
            .env("BERTH_TEST_PATIENT", "1"),
    )
}

fn start(plan: &Plan, place: usize, state: &str) -> Berthd {
    let mut server = spawn(plan, place, state);
    server.until_ready();
    server
}

async fn roles(server: &Berthd, wanted: &[&str]) {
    until(server, &format!("the roles {wanted:?}"), |status| {
        Vec::from_iter(status.members.iter().map(|member| member.role.as_str())) == wanted
    })
    .await;
}

async fn readiness(server: &Berthd, query: &str, code: &str) {
    let path = format!("/readyz?{query}");
    eventually(&format!("{path} gives {code}"), async || {
        http::get(&server.metrics, &path)
            .contains(&format!(" {code} "))
            .then_some(())
    })
    .await;
}

/// Promise: the chosen server serves alone, and a second one gets no vote, so its loss stops nothing. Control: with a third, all vote.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_voter_grows_to_three() {
    let plan = Plan::new(3);
    let mut first = start(&plan, 2, "New\r\n");
    let mut second = spawn(&plan, 0, "");
    second.until("waiting until the bootstrap file");
    tell(&plan, 0, "existing");
    first.until("stay learners");
    second.until_ready();
    readiness(&second, "settled", "200").await;
    readiness(&second, "voter", "503").await;
    second.kill();
    world(&mut first.admin().await, "10.0.0.0/16").await;

    // An emptied server joins even if its file is wrong, and leaves no old learner behind.
    fs::remove_dir_all(plan.data(0)).expect("the disk is lost");
    let second = start(&plan, 0, "new");
    roles(&first, &["voter", "learner"]).await;
    first.kill();
    readiness(&second, "settled", "503").await;

    let first = start(&plan, 2, "existing");
    let _third = start(&plan, 1, "existing");
    roles(&first, &["voter"; 3]).await;
}

/// Promise: an initial member that never started can be removed by its id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_never_started_is_removed() {
    let plan = Plan::new(3);
    let mut servers = [0, 1].map(|place| plan.spawn(place, 3, &["--bootstrap"]));
    servers.iter_mut().for_each(Berthd::until_ready);
    let request = v1::RemoveMemberRequest {
        change: Some(v1::Change {
            reason: "two nodes".into(),
            ..v1::Change::default()
        }),
        member: "3".into(),
        force: false,
    };
    let client = client(&[plan.client(0), plan.client(1)]);
    client.remove_member(request).await.expect("removed");
    roles(&servers[0], &["voter"; 2]).await;
}
