//! The node agent between the plugin and a server: what it adds, what it keeps, what it knows by itself. Real processes, without root.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use berth_client::{Client, Options};
use berth_cni_tests::admin::until;
use berth_cni_tests::agent::Agent;
use berth_cni_tests::plugin::{self, Answer};
use berth_cni_tests::recorder::{Behaviour, Heard, Recorder};
use berth_proto::v1::{AllocateRequest, AttachmentKey, RefusalCode};
use berth_testkit::process::program;
use berth_testkit::repetitions;
use rustix::process::Signal;
use serde_json::{Value, json};

const NODE: &str = "worker-1";
/// How long a quiet agent is watched.
const QUIET_FOR: Duration = Duration::from_secs(5);
const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

/// What a runtime says to the plugin, on a network that names the agent.
fn call(agent: &Agent, verb: &str, container: &str, more: Value) -> Answer {
    let mut config = json!({
        "cniVersion": "1.1.0",
        "name": "pods",
        "type": "bridge",
        "ipam": { "type": "berth-cni", "endpoints": [agent.endpoint()], "deadline_ms": 60_000 },
    });
    for (key, value) in more.as_object().into_iter().flatten() {
        config[key] = value.clone();
    }
    let environment = [
        ("CNI_COMMAND", verb),
        ("CNI_CONTAINERID", container),
        ("CNI_IFNAME", "eth0"),
        ("CNI_NETNS", "/proc/self/ns/net"),
        ("CNI_PATH", "/opt/cni/bin"),
        ("TRACEPARENT", TRACE),
    ];
    let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
    plugin::call(&environment, &config)
}

fn add(agent: &Agent, container: &str) -> Value {
    let answer = call(agent, "ADD", container, json!({}));
    assert_eq!(answer.exit, 0, "{}", answer.log);
    answer.json.expect("a result")
}

fn del(agent: &Agent, container: &str) {
    let answer = call(agent, "DEL", container, json!({}));
    assert_eq!(answer.exit, 0, "{}", answer.log);
}

/// The code with which a call failed.
fn code(answer: &Answer) -> Option<u64> {
    answer.json.as_ref()?["code"].as_u64()
}

fn released(server: &Recorder) -> Vec<String> {
    let releases = server.releases().into_iter();
    let container = |key: AttachmentKey| key.container_id;
    releases
        .filter_map(|release| release.attachment.map(container))
        .collect()
}

/// The agent acknowledges a DEL before its delivery if the server is slow.
#[track_caller]
fn await_released(server: &Recorder, containers: &[&str]) {
    until("the DELs are delivered", || {
        released(server).len() >= containers.len()
    });
    assert_eq!(released(server), containers);
}

/// Promise: an ADD comes to the servers as the node's own, by its session; CHECK is answered without them, and knows what is held.
#[test]
fn an_add_is_the_nodes_own() {
    let server = Recorder::start(Behaviour::default());
    let agent = Agent::start(NODE, &server.endpoint(), &[]);
    let result = add(&agent, "a");
    assert_eq!(result["ips"][0]["address"], "198.51.100.7/24");
    let heard = server.heard();
    let asked = heard.iter().find_map(|heard| match heard {
        Heard::Allocate(asked) => Some(asked),
        _ => None,
    });
    let asked = asked.expect("it was forwarded");
    assert_eq!((asked.node.as_str(), asked.session_epoch), (NODE, 1));
    assert_eq!(asked.boot_id.len(), 36);
    assert_eq!(server.traces(), [TRACE]);
    let opened = heard.first().expect("the session comes first");
    assert!(
        matches!(opened, Heard::Open(open) if open.identity == "machine-worker-1" && open.boot_id == asked.boot_id)
    );
    // The recording server knows no CHECK at all.
    let check = |previous: &Value| call(&agent, "CHECK", "a", json!({ "prevResult": previous }));
    assert_eq!(check(&result).exit, 0);
    let mut other = result.clone();
    other["ips"][0]["address"] = json!("198.51.100.8/24");
    assert_eq!(code(&check(&other)), Some(112));
    del(&agent, "a");
    assert_eq!(code(&check(&result)), Some(112));
    await_released(&server, &["a"]);
}

/// Promise: CHECK asks no server: there is none, and it knows what is held all the same. How long it takes is printed, not judged.
#[test]
fn a_check_asks_no_server() {
    let mut server = Recorder::start(Behaviour::default());
    let agent = Agent::start(NODE, &server.endpoint(), &[]);
    let result = add(&agent, "a");
    server.go_away();
    let mut other = result.clone();
    other["ips"][0]["address"] = json!("198.51.100.8/24");
    let check = |previous: &Value| call(&agent, "CHECK", "a", json!({ "prevResult": previous }));
    let mut took: Vec<Duration> = Vec::new();
    let checks = repetitions(3, 50);
    for _ in 0..checks {
        let begun = Instant::now();
        let answer = check(&result);
        took.push(begun.elapsed());
        assert_eq!(answer.exit, 0, "{}", answer.log);
    }
    assert_eq!(code(&check(&other)), Some(112));
    took.sort_unstable();
    println!(
        "of {checks} CHECKs, each with the plugin's start, half took less than {:?}, the slowest {:?}",
        took[checks / 2],
        took[checks - 1]
    );
}

/// Promise: a DEL is acknowledged while the servers are away, and delivered when they are back, in order, although the agent was killed
/// meanwhile. What had been held before the restart is still known after it.
#[test]
fn a_del_outlives_servers_and_agent() {
    let mut server = Recorder::start(Behaviour::default());
    let mut agent = Agent::start(NODE, &server.endpoint(), &[]);
    let kept = add(&agent, "kept");
    for container in ["a", "b", "c"] {
        add(&agent, container);
    }
    server.go_away();
    del(&agent, "b");
    del(&agent, "a");
    agent.kill();
    agent.restart();
    del(&agent, "c");
    assert_eq!(released(&server), Vec::<String>::new());
    server.come_back();
    await_released(&server, &["b", "a", "c"]);
    until("the agent knows what the node holds", || {
        call(&agent, "CHECK", "kept", json!({ "prevResult": kept })).exit == 0
    });
    assert_eq!(
        code(&call(&agent, "CHECK", "a", json!({ "prevResult": kept }))),
        Some(112)
    );
}

/// Promise: a pod ends at once while its node's agent is down, and its address stays its own until the agent is back and has told the servers.
/// Control: where the DEL cannot be written, it fails, and the runtime repeats it.
#[test]
fn a_pod_ends_without_its_agent() {
    let server = Recorder::start(Behaviour::default());
    let mut agent = Agent::start(NODE, &server.endpoint(), &[]);
    let kept = add(&agent, "kept");
    add(&agent, "a");
    agent.kill();
    del(&agent, "a");
    // A folder of this name lets no file be there.
    let occupied = agent.left("kept");
    fs::create_dir(&occupied).expect("a folder");
    let failed = call(&agent, "DEL", "kept", json!({}));
    assert_eq!(code(&failed), Some(11));
    // One that had waited would speak of its deadline.
    assert!(failed.log.contains("can be reached"), "{}", failed.log);
    fs::remove_dir(&occupied).expect("it is empty");
    assert_eq!(released(&server), Vec::<String>::new());
    agent.restart();
    await_released(&server, &["a"]);
    until("the agent knows what the node holds", || {
        call(&agent, "CHECK", "kept", json!({ "prevResult": kept })).exit == 0
    });
}

/// Promise: a DEL that was left for the agent does not end what was attached after it.
#[test]
fn a_late_del_ends_no_later_add() {
    let server = Recorder::start(Behaviour::default());
    let mut agent = Agent::start(NODE, &server.endpoint(), &[]);
    add(&agent, "a");
    agent.kill();
    del(&agent, "a");
    let left = fs::read(agent.left("a")).expect("the DEL");
    agent.restart();
    await_released(&server, &["a"]);
    let again = add(&agent, "a");
    let before = server.heard().len();
    fs::write(agent.left("a"), left).expect("it comes once more");
    until("the agent has seen it", || !agent.left("a").exists());
    let check = call(&agent, "CHECK", "a", json!({ "prevResult": again }));
    assert_eq!(check.exit, 0, "{}", check.log);
    let since = &server.heard()[before..];
    assert!(
        !since.iter().any(|heard| matches!(heard, Heard::Release(_))),
        "{since:?}"
    );
}

/// Promise: a DEL that the servers deny for good holds up none that waits behind it, and no runtime repeats it.
#[test]
fn a_denied_del_holds_up_nobody() {
    let mut server = Recorder::start(Behaviour {
        denies: "anothers",
        ..Behaviour::default()
    });
    let agent = Agent::start(NODE, &server.endpoint(), &[]);
    add(&agent, "own");
    del(&agent, "anothers");
    server.go_away();
    del(&agent, "anothers");
    del(&agent, "own");
    server.come_back();
    let is_own = |container: &String| container == "own";
    until("the next one is delivered", || {
        released(&server).iter().any(is_own)
    });
}

/// Promise: an agent that was frozen for longer than its session speaks for the node only after it has opened it again.
#[test]
fn a_frozen_agent_knows_that_it_slept() {
    let server = Recorder::start(Behaviour {
        ttl_ms: 1_500,
        fence_after_ms: 1_000,
        ..Behaviour::default()
    });
    let agent = Agent::start(NODE, &server.endpoint(), &[]);
    add(&agent, "before");
    // An agent that is frozen just before a renewal sends it when it wakes, and a confirmation would revive its session.
    server.behave(|behaviour| behaviour.fails_renewals = true);
    agent.signal(Signal::STOP);
    let (frozen_at, before) = (Instant::now(), server.heard().len());
    until("the session has ended", || {
        frozen_at.elapsed() > Duration::from_millis(1_600)
    });
    agent.signal(Signal::CONT);
    add(&agent, "after");
    let after = &server.heard()[before..];
    let opened = after
        .iter()
        .position(|heard| matches!(heard, Heard::Open(_)));
    let asked = after
        .iter()
        .position(|heard| matches!(heard, Heard::Allocate(_)));
    assert!(opened.is_some() && opened < asked, "{after:?}");
}

/// Promise: an ADD whose session ended on the way is asked again in the next one, and its runtime notices nothing.
#[test]
fn an_add_outlives_its_session() {
    let server = Recorder::start(Behaviour::default());
    let agent = Agent::start(NODE, &server.endpoint(), &[]);
    add(&agent, "before");
    server.behave(|behaviour| behaviour.ends_session_at_add = true);
    add(&agent, "after");
    let heard = server.heard();
    let epochs = heard.iter().filter_map(|heard| match heard {
        Heard::Allocate(asked) => Some(asked.session_epoch),
        _ => None,
    });
    assert_eq!(epochs.collect::<Vec<u64>>(), [1, 1, 2]);
}

/// Promise: a DEL ends the ADD of the same attachment that is still under way, and comes after it.
#[test]
fn a_del_comes_after_its_add() {
    let server = Recorder::start(Behaviour {
        holds_adds: true,
        ..Behaviour::default()
    });
    let agent = Agent::start(NODE, &server.endpoint(), &[]);
    thread::scope(|scope| {
        let adding = scope.spawn(|| call(&agent, "ADD", "a", json!({})));
        until("the server has the ADD", || {
            server
                .heard()
                .iter()
                .any(|heard| matches!(heard, Heard::Allocate(_)))
        });
        del(&agent, "a");
        assert_eq!(code(&adding.join().expect("it ends")), Some(110));
    });
    await_released(&server, &["a"]);
    assert!(matches!(
        server.heard().last(),
        Some(Heard::Release(_) | Heard::Renew(_))
    ));
}

/// Promise: an ADD that began more than two minutes ago is refused: the tombstone of its DEL may be gone.
#[test]
fn an_old_add_is_refused() {
    let server = Recorder::start(Behaviour::default());
    let agent = Agent::start(NODE, &server.endpoint(), &[]);
    let ask = |age_ms: u64| {
        let request = AllocateRequest {
            attachment: Some(AttachmentKey {
                container_id: format!("aged-{age_ms}"),
                interface: "eth0".into(),
                cluster: "default".into(),
                network: "pods".into(),
            }),
            invoked_at_ms: boot_time_ms() - age_ms,
            ..AllocateRequest::default()
        };
        let path = agent.socket().to_string_lossy().into_owned();
        let answer = berth_client::block_on(async {
            let client = Client::new(Options::socket(&path)).expect("a socket");
            client.allocate(request).await
        });
        answer.expect("a runtime")
    };
    ask(1_000).expect("a young one is served");
    let refused = ask(121_000).expect_err("an old one is not");
    assert_eq!(refused.code(), RefusalCode::DeadlineTooShort);
}

/// Promise: the agent refuses a DEL without its time, which it would take for a late one. Control: with a time it is accepted.
#[test]
fn a_del_needs_its_time() {
    let server = Recorder::start(Behaviour::default());
    let agent = Agent::start(NODE, &server.endpoint(), &[]);
    let path = agent.socket().to_string_lossy().into_owned();
    let ask = |invoked_at_ms| {
        let request = berth_proto::v1::ReleaseRequest {
            attachment: Some(AttachmentKey {
                container_id: "a".into(),
                ..AttachmentKey::default()
            }),
            invoked_at_ms,
            ..Default::default()
        };
        let answer = berth_client::block_on(async {
            let client = Client::new(Options::socket(&path)).expect("a socket");
            client.release(request).await
        });
        answer.expect("a runtime")
    };
    let refused = ask(0).expect_err("it has no time").to_string();
    assert!(refused.contains("invoked_at_ms"), "{refused}");
    ask(boot_time_ms()).expect("it is accepted");
}

fn boot_time_ms() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    let milliseconds = now.tv_sec * 1_000 + now.tv_nsec / 1_000_000;
    u64::try_from(milliseconds).expect("it is never negative")
}

/// Promise: GC goes through with either of its two key names, for this node and network; STATUS is code 50 while the node has no session.
#[test]
fn gc_and_status() {
    let mut server = Recorder::start(Behaviour::default());
    let agent = Agent::start(NODE, &server.endpoint(), &[]);
    let (lives, lost) = (add(&agent, "lives"), add(&agent, "lost"));
    let valid = json!([{ "containerID": "lives", "ifname": "eth0" }]);
    for key in ["cni.dev/valid-attachments", "cni.dev/attachments"] {
        assert_eq!(call(&agent, "GC", "x", json!({ key: valid })).exit, 0);
        let heard = server.heard();
        let collects = heard.iter().rev().find_map(|heard| match heard {
            Heard::Collect(collect) => Some(collect),
            _ => None,
        });
        let collect = collects.expect("it was forwarded");
        assert_eq!(
            (collect.node.as_str(), collect.network.as_str()),
            (NODE, "pods")
        );
        assert_eq!(collect.valid.len(), 1);
    }
    let check = |container, previous| {
        call(
            &agent,
            "CHECK",
            container,
            json!({ "prevResult": previous }),
        )
    };
    assert_eq!(check("lives", lives).exit, 0);
    assert_eq!(code(&check("lost", lost)), Some(112));
    until("the node is ready", || {
        call(&agent, "STATUS", "x", json!({})).exit == 0
    });
    server.go_away();
    let orphan = Agent::start(NODE, &server.endpoint(), &[]);
    assert_eq!(code(&call(&orphan, "STATUS", "x", json!({}))), Some(50));
}

/// Promise: two agents never share a node's state, and the second says why it ends.
#[test]
fn there_is_one_agent() {
    let server = Recorder::start(Behaviour::default());
    let agent = Agent::start(NODE, &server.endpoint(), &[]);
    let state = agent.socket().with_file_name("state");
    let second = std::process::Command::new(program("berth-agent"))
        .args(["--endpoint", &server.endpoint(), "--socket"])
        .arg(agent.socket().with_file_name("second.sock"))
        .arg("--state-dir")
        .arg(state)
        .output()
        .expect("it starts");
    let said = String::from_utf8_lossy(&second.stderr).into_owned();
    assert!(
        !second.status.success() && said.contains("another agent"),
        "{said}"
    );
}

/// Promise: an agent whose node is full of pods has less than 4 MB in memory beside its own program. With nothing to do it takes less
/// than a twentieth of a processor, which a loop that never waits would take whole.
#[test]
fn it_is_small_and_quiet() {
    let server = Recorder::start(Behaviour::default());
    let agent = Agent::start(NODE, &server.endpoint(), &[]);
    for at in 0..200 {
        add(&agent, &format!("pod-{at}"));
    }
    let own_kb = agent.own_kb() - agent.relocated_kb();
    assert!((500..4_000).contains(&own_kb), "{own_kb} kB");
    let before = agent.worked_for();
    let since = Instant::now();
    assert!(before > Duration::ZERO, "the control: its work is counted");
    until("it was watched for long enough", || {
        since.elapsed() >= QUIET_FOR
    });
    let (worked, watched) = (agent.worked_for() - before, since.elapsed());
    println!("it worked for {worked:?} in {watched:?}");
    assert!(worked < watched / 20, "{worked:?} in {watched:?}");
}
