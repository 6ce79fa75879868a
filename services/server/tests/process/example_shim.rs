//! The manual's Python shim against three servers with TLS. Needs python3-venv, and the network unless `.ci/install` has run.

use crate::harness::{PATIENCE, directory, node, vswitch};
use berth_client::{Client, Options};
use berth_testkit::certificates::Authority;
use berth_testkit::process::{Cluster, Setup};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const FOLDER: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/../tools/shim");

fn start(command: &str, container: &str, config: &Value) -> Child {
    let mut child = Command::new(format!("{FOLDER}/example-shim"))
        .env_clear()
        .envs([
            ("CNI_COMMAND", command),
            ("CNI_CONTAINERID", container),
            ("CNI_IFNAME", "eth0"),
        ])
        .env(
            "CNI_ARGS",
            format!("K8S_POD_NAMESPACE=web;K8S_POD_NAME={container}"),
        )
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the shim starts");
    serde_json::to_writer(child.stdin.take().expect("a pipe"), config).expect("it reads");
    child
}

/// The CNI result, or the CNI error.
fn finish(child: Child) -> Result<Value, Value> {
    let output = child.wait_with_output().expect("it ends");
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    let printed = serde_json::from_slice(&output.stdout).unwrap_or_default();
    if output.status.success() {
        Ok(printed)
    } else {
        Err(printed)
    }
}

fn run(command: &str, container: &str, config: &Value) -> Result<Value, Value> {
    finish(start(command, container, config))
}

fn with(config: &Value, key: &str, value: Value) -> Value {
    let mut config = config.clone();
    config["ipam"][key] = value;
    config
}

fn wait_for_retry(child: &mut Child) {
    let log = BufReader::new(child.stderr.as_mut().expect("a pipe"));
    let mut lines = log.lines().map_while(Result::ok);
    assert!(lines.any(|line| line.starts_with("retrying")), "it gave up");
}

/// The position of the server that last answered as the leader.
async fn leader(client: &Client, endpoints: &[String]) -> usize {
    let members = client.list_members(Default::default()).await;
    let list = members.expect("the members");
    let leader = list
        .members
        .iter()
        .find(|member| member.id == list.leader_id)
        .expect("a leader");
    let position = endpoints
        .iter()
        .position(|text| *text == leader.client_endpoint);
    position.expect("one of the three")
}

async fn allocations(client: &Client) -> usize {
    let list = client.list_allocations(Default::default()).await;
    list.expect("a list").allocations.len()
}

/// Promise: the example follows a hint to the leader, and its ADD and DEL outlast that leader's death; nothing is lost or given twice.
/// Controls: with only the dead server it fails, and so it does for another node or another pod's address.
#[tokio::test]
#[ignore = "needs python3-venv"]
async fn it_survives_the_leaders_death() {
    let installer = format!("{ROOT}/deploy/shim/install.sh");
    let installed = berth_testkit::download::command(installer)
        .args([&format!("{ROOT}/proto"), FOLDER])
        .status();
    assert!(
        installed.expect("it starts").success(),
        "cannot install the shim"
    );
    let (folder, authority) = (directory(), Authority::new());
    let [server, admin, own] = ["member/berth-1", "admin/eve", "node/worker-1"]
        .map(|name| authority.issue(name, folder.path()));
    let setup = Setup::default().client_tls(&server, &admin);
    let cluster = tokio::task::spawn_blocking(move || Cluster::start_with(3, &setup));
    let mut cluster = cluster.await.expect("no panic").expect("it starts");
    let endpoints = cluster.endpoints();
    let options = Options {
        tls: Some(admin.client()),
        ..Options::endpoints(&endpoints)
    };
    let client = Client::new(options).expect("a client").within(PATIENCE);
    client
        .create_vswitch(vswitch("pods", "10.0.3.0/24"))
        .await
        .expect("a vSwitch");
    client
        .register_node(node("worker-1"))
        .await
        .expect("a node");
    let mut config = json!({"cniVersion": "1.1.0", "name": "pods", "ipam": {
        "endpoints": endpoints, "node": "worker-1", "deadline_ms": 120_000,
        "tls": {"ca": own.ca, "cert": own.cert, "key": own.key},
    }});
    let only = |at: usize| with(&config, "endpoints", json!([endpoints[at]]));

    let follower = (leader(&client, &endpoints).await + 1) % 3;
    let kept = run("ADD", "kept", &only(follower)).expect("it follows the hint");
    run("ADD", "deleted", &config).expect("an address");

    // A follower dies too, so that no election ends before both calls have had to retry.
    let dead = leader(&client, &endpoints).await;
    let follower = (dead + 1) % 3;
    for at in [dead, follower] {
        cluster.members()[at].kill().expect("killed");
    }
    let mut calls = [
        start("ADD", "new", &config),
        start("DEL", "deleted", &config),
    ];
    calls.iter_mut().for_each(wait_for_retry);
    cluster.members()[follower].restart().expect("it starts");
    let [new, _] = calls.map(|call| finish(call).expect("the next leader answers"));
    assert_ne!(new["ips"], kept["ips"]);
    assert_eq!(run("ADD", "kept", &config).as_ref(), Ok(&kept));
    assert_eq!(allocations(&client).await, 2);

    let lost = run(
        "ADD",
        "lost",
        &with(&only(dead), "deadline_ms", json!(1_200)),
    );
    assert_eq!(lost.expect_err("its server is dead")["code"], 11);
    let denied = run("ADD", "other", &with(&config, "node", json!("worker-2")));
    let denied = denied.expect_err("another node").to_string();
    assert!(denied.contains("may not act for node worker-2"), "{denied}");

    run("STATUS", "", &config).expect("ready");
    config["cni.dev/valid-attachments"] = json!([{"containerID": "kept", "ifname": "eth0"}]);
    config["prevResult"] = kept;
    assert_eq!(
        run("CHECK", "new", &config).expect_err("another pod's")["code"],
        100
    );
    run("GC", "", &config).expect("collected");
    run("CHECK", "kept", &config).expect("still its own");
    assert_eq!(allocations(&client).await, 1);
    config["cni.dev/valid-attachments"] = Value::Null;
    run("GC", "", &config).expect("null is an empty list");
    assert_eq!(allocations(&client).await, 0);
}
