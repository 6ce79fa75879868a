//! Three replicas that are started again and again with the same words, as containers are.

use std::net::TcpStream;
use std::process::Command;

use berth_testkit::berthd::{Server, member_flags, test_defaults};
use berth_testkit::polling::wait_for;
use berth_testkit::process::{Process, program};
use berth_testkit::{berthctl, http};
use tempfile::TempDir;

fn start(servers: &[Server], at: usize, state: &str) -> Process {
    let mut command = Command::new(program("berthd"));
    command
        .args(member_flags(servers))
        .envs(test_defaults(servers.len()))
        .env("BERTH_INITIAL_CLUSTER_STATE", state);
    servers[at].start(&mut command).expect("it starts")
}

/// What a container's probe is told, once the server listens.
fn is_ready(server: &Server) -> bool {
    let address = server.listeners.metrics.to_string();
    wait_for("it listens", || TcpStream::connect(&address));
    http::get(&address, "/readyz").contains(" 200 ")
}

/// Promise: the same words begin a cluster, go on with it, and bring a replica back that has lost its disk: there is never a
/// second cluster.
#[test]
fn the_same_words_begin_go_on_and_come_back() {
    let folder = TempDir::new().expect("a folder");
    let servers = Server::on_loopback(3, folder.path()).expect("ports");
    let start = |at, state| start(&servers, at, state);
    let ask = |words: &[&str]| berthctl::call(&[servers[0].endpoint()], words);
    let mut replicas: Vec<Process> = (0..3).map(|at| start(at, "new")).collect();
    let create = [
        "vswitch",
        "create",
        "pods",
        "--zone",
        "a",
        "--cidr",
        "10.9.0.0/24",
        "--request-id=1",
    ];
    wait_for("a vSwitch is made", || ask(&create).exit == 0);
    // By their ids: a lost member's does not come back.
    let voters = || {
        let list = ask(&["member", "list"]).json;
        let voters = list["members"].as_array().cloned().unwrap_or_default();
        let voters = voters.into_iter().filter(|one| one["role"] == "voter");
        voters.map(|one| one["id"].to_string()).collect::<Vec<_>>()
    };
    for server in &servers {
        wait_for("each has begun", || is_ready(server));
    }
    let begun_with = wait_for("three voters", || {
        Some(voters()).filter(|all| all.len() == 3)
    });

    // Nobody has told the replicas yet that the cluster has begun.
    drop(replicas.remove(1));
    replicas.insert(1, start(1, "new"));
    // From now on they are told.
    drop(replicas.remove(2));
    std::fs::remove_dir_all(&servers[2].data).expect("the disk is lost");
    replicas.push(start(2, "existing"));
    wait_for("the lost one is back", || {
        let now = voters();
        now.len() == 3 && now != begun_with
    });
    // Until every replica has applied the end of the change, the lost one counts too, and the cluster bears no second loss.
    let write = ["vswitch", "set", "pods", "--add-exclude", "10.9.0.9"];
    wait_for("the change is over", || {
        ask(&write).exit == 0 && ask(&["check"]).exit == 0
    });
    drop(replicas.remove(0));
    // Two of three: the one that came back is needed, and knows what the others knew.
    wait_for("it serves", || {
        let answer = berthctl::call(&[servers[2].endpoint()], &["vswitch", "list"]);
        answer.json.to_string().contains("10.9.0.0/24")
    });
    wait_for("it is ready", || is_ready(&servers[2]));
    replicas.truncate(0);
    let _alone = start(2, "existing");
    assert!(!is_ready(&servers[2]), "alone it reaches no leader");
}
