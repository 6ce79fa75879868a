//! Three replicas that are started again and again with the same words, as containers are.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use berth_testkit::process::{binary, reserve_port};
use tempfile::TempDir;

use crate::administrator::berthctl;

/// One of them; killed when it goes.
struct Replica(Child);

impl Drop for Replica {
    fn drop(&mut self) {
        self.0.kill().expect("it can be killed");
        self.0.wait().expect("it ends");
    }
}

/// Three ports for each, told apart.
fn ports() -> Vec<u16> {
    (0..9).map(|_| reserve_port().expect("a port")).collect()
}

fn start(folder: &Path, ports: &[u16], at: usize, state: &str) -> Replica {
    let mut command = Command::new(binary("berthd").expect("it is built"));
    let own = &ports[3 * at..];
    for (at, ports) in ports.chunks(3).enumerate() {
        let (client, peer) = (ports[0], ports[1]);
        command.arg(format!(
            "--member=name=berth-{at},client=http://127.0.0.1:{client},peer=http://127.0.0.1:{peer}"
        ));
    }
    command
        .arg(format!("--name=berth-{at}"))
        .arg("--data-dir")
        .arg(folder.join(format!("{at}")))
        .arg(format!("--listen-client=127.0.0.1:{}", own[0]))
        .arg(format!("--listen-peer=127.0.0.1:{}", own[1]))
        .arg(format!("--listen-metrics=127.0.0.1:{}", own[2]))
        .env("BERTH_INITIAL_CLUSTER_STATE", state)
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    Replica(command.spawn().expect("it starts"))
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < Duration::from_secs(60), "{what}");
        sleep(Duration::from_millis(50));
    }
}

/// What a container's probe is told.
fn is_ready(port: u16) -> bool {
    let mut answer = String::new();
    let asked = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).and_then(|mut stream| {
        stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut answer)
    });
    asked.is_ok() && answer.contains(" 200 ")
}

/// Promise: the same words begin a cluster, go on with it, and bring a replica back that has lost its disk: there is never a
/// second cluster.
#[test]
fn the_same_words_begin_go_on_and_come_back() {
    let (folder, ports) = (TempDir::new().expect("a folder"), ports());
    let start = |at, state| start(folder.path(), &ports, at, state);
    let endpoint = format!("http://127.0.0.1:{}", ports[0]);
    let ask = |words: &[&str]| berthctl(&endpoint, words);
    let mut replicas: Vec<Replica> = (0..3).map(|at| start(at, "new")).collect();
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
    until("a vSwitch is made", || ask(&create).done);
    // By their ids: a lost member's does not come back.
    let voters = || {
        let list = ask(&["member", "list"]).json;
        let voters = list["members"].as_array().cloned().unwrap_or_default();
        let voters = voters.into_iter().filter(|one| one["role"] == "voter");
        voters.map(|one| one["id"].to_string()).collect::<Vec<_>>()
    };
    let begun_with = voters();
    assert_eq!(begun_with.len(), 3);

    // Nobody has told the replicas yet that the cluster has begun.
    drop(replicas.remove(1));
    replicas.insert(1, start(1, "new"));
    // From now on they are told.
    drop(replicas.remove(2));
    std::fs::remove_dir_all(folder.path().join("2")).expect("the disk is lost");
    replicas.push(start(2, "existing"));
    until("the lost one is back", || {
        let now = voters();
        now.len() == 3 && now != begun_with
    });
    // Until every replica has applied the end of the change, the lost one counts too, and the cluster bears no second loss.
    let write = ["vswitch", "set", "pods", "--add-exclude", "10.9.0.9"];
    until("the change is over", || {
        ask(&write).done && ask(&["check"]).done
    });
    drop(replicas.remove(0));
    // Two of three: the one that came back is needed, and knows what the others knew.
    let endpoint = format!("http://127.0.0.1:{}", ports[6]);
    until("it serves", || {
        let answer = berthctl(&endpoint, &["vswitch", "list"]);
        answer.json.to_string().contains("10.9.0.0/24")
    });
    until("it is ready", || is_ready(ports[8]));
    replicas.truncate(0);
    let _alone = start(2, "existing");
    until("it answers", || {
        TcpStream::connect((Ipv4Addr::LOCALHOST, ports[8])).is_ok()
    });
    assert!(!is_ready(ports[8]), "alone it reaches no leader");
}
