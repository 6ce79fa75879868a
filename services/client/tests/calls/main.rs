//! The client against real tonic servers on loopback, one behaviour each.
//!
//! How long the client waits before it tries another server is tested without a clock, in `src/call/plan/tests.rs`.

mod facts;
mod fake;
mod keepalive;
mod tls;

use std::time::Duration;

use berth_client::{Client, Error, Options};
use berth_proto::v1::*;
use berth_testkit_core::polling::PATIENCE;
use fake::{Behaviour, Cutter, Fake};
use tokio::time::{Instant, sleep};

const PATIENCE_MS: u64 = PATIENCE.as_millis() as u64;
const TICK: Duration = Duration::from_millis(1);

fn add() -> AllocateRequest {
    AllocateRequest {
        node: "worker-1".into(),
        ..Default::default()
    }
}

fn client(endpoints: &[&str], deadline_ms: u64) -> Client {
    let mut options = Options::endpoints(endpoints.iter().copied());
    options.deadline = Duration::from_millis(deadline_ms);
    Client::new(options).expect("good options")
}

/// Runs client and servers on one thread, whose clock advances by a tick whenever all of them wait. So a stall of the process
/// triggers no hedge, heartbeat or deadline.
fn story<F: Future<Output = ()>>(story: F) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .expect("a runtime");
    // Without this timer the paused clock would jump to the next deadline while bytes are on their way.
    runtime.spawn(async {
        loop {
            sleep(TICK).await;
            std::thread::sleep(TICK);
        }
    });
    runtime.block_on(story);
}

/// Waits by the story's clock.
async fn until(what: &str, holds: impl Fn() -> bool) {
    let give_up = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < give_up, "waited in vain for {what}");
        sleep(TICK).await;
    }
}

async fn miss_deadline(server: &Fake, deadline_ms: u64) -> Error {
    let begun = Instant::now();
    let answer = client(&[server.endpoint()], deadline_ms)
        .allocate(add())
        .await;
    let error = answer.expect_err("no server answers");
    assert!(
        begun.elapsed() >= Duration::from_millis(deadline_ms),
        "too early: {error:?}"
    );
    error
}

/// Promise: a dead first endpoint is passed over, and the next call does not even try it.
#[test]
fn a_dead_first_endpoint_is_passed_over() {
    story(async {
        let dead = fake::dead_endpoint();
        let leader = Fake::start(Behaviour::Answer).await;
        let client = client(&[&dead, leader.endpoint()], PATIENCE_MS);
        assert_eq!(client.allocate(add()).await.unwrap().revision, 1);
        assert_eq!(client.allocate(add()).await.unwrap().revision, 2);
        assert!(format!("{client:?}").starts_with(&format!("Client([{:?}", leader.endpoint())));
    });
}

/// Promise: an endpoint that swallows connections gets its head start, and then the next one is asked.
#[test]
fn a_blackholed_endpoint_costs_a_hedge() {
    story(async {
        let hole = fake::Blackhole::dig().await;
        let leader = Fake::start(Behaviour::Answer).await;
        let client = client(&[hole.endpoint(), leader.endpoint()], PATIENCE_MS);
        let begun = Instant::now();
        client.allocate(add()).await.unwrap();
        let took = begun.elapsed();
        assert!(
            took >= Duration::from_millis(140),
            "the hole answered: {took:?}"
        );
        assert_eq!(leader.calls(), 1);
    });
}

/// Promise: a server that accepts and never answers (frozen) has a second to itself; then the next one is asked too.
#[test]
fn a_frozen_server_costs_a_second() {
    story(async {
        let frozen = Fake::start(Behaviour::Freeze).await;
        let leader = Fake::start(Behaviour::Answer).await;
        let client = client(&[frozen.endpoint(), leader.endpoint()], PATIENCE_MS);
        let begun = Instant::now();
        client.allocate(add()).await.unwrap();
        let took = begun.elapsed();
        assert!(took >= Duration::from_secs(1), "{took:?}");
        assert_eq!(leader.calls(), 1);
    });
}

/// Promise: a hint is followed, even to an endpoint that was not given, and remembered.
#[test]
fn a_leader_hint_is_followed() {
    story(async {
        let leader = Fake::start(Behaviour::Answer).await;
        let follower = Fake::start(Behaviour::Hint(leader.endpoint().into())).await;
        let client = client(&[follower.endpoint()], PATIENCE_MS);
        client.allocate(add()).await.unwrap();
        client.allocate(add()).await.unwrap();
        assert_eq!((follower.calls(), leader.calls()), (1, 2));
    });
}

/// Promise: servers behind tunnels are called through these, by the names that the cluster has for them, hints included.
#[test]
fn a_tunnel_is_used_wherever_the_cluster_names_its_server() {
    story(async {
        let [one, two] = ["http://192.0.2.1:7400", "http://192.0.2.2:7400"];
        let leader = Fake::start(Behaviour::Answer).await;
        let follower = Fake::start(Behaviour::Hint(two.into())).await;
        let mut options = Options::endpoints([one]);
        let tunnels = [(one, follower.endpoint()), (two, leader.endpoint())];
        options.tunnels = tunnels
            .map(|(name, here)| (name.into(), here.into()))
            .into();
        let client = Client::new(options).expect("good options");
        client.allocate(add()).await.unwrap();
        assert_eq!((follower.calls(), leader.calls()), (1, 1));
        let only = client.only(two).expect("an endpoint");
        only.allocate(add()).await.unwrap();
        assert_eq!(leader.calls(), 2);
    });
}

/// Promise: servers that each name the other are asked a few times with pauses between, not in a storm; the error names both.
#[test]
fn a_hint_loop_ends_at_the_deadline() {
    story(async {
        let one = Fake::start(Behaviour::Freeze).await;
        let other = Fake::start(Behaviour::Hint(one.endpoint().into())).await;
        one.behave(Behaviour::Hint(other.endpoint().into()));
        let error = miss_deadline(&one, 1_000).await;
        assert!(matches!(&error, Error::DeadlineExceeded { .. }), "{error}");
        let text = error.to_string();
        assert!(
            text.contains(one.endpoint()) && text.contains(other.endpoint()),
            "{text}"
        );
        assert!(text.contains("is not the leader"), "{text}");
        let calls = one.calls() + other.calls();
        assert!((3..=60).contains(&calls), "{calls} calls in a second");
    });
}

/// Promise: while a leader is being elected the call waits, and has its answer soon after.
#[test]
fn an_election_is_waited_for() {
    story(async {
        let server = Fake::start(Behaviour::NoLeader).await;
        let mut options = Options::endpoints([server.endpoint()]);
        options.wait_for_server = false;
        options.deadline = PATIENCE;
        let client = Client::new(options).expect("good options");
        let elected = async {
            until("a third call", || server.calls() >= 3).await;
            server.behave(Behaviour::Answer);
        };
        let (answer, ()) = tokio::join!(client.allocate(add()), elected);
        assert_eq!(answer.unwrap().revision, 1);
    });
}

/// Promise: the deadline holds, says that something was sent, and what is carried along is right.
#[test]
fn the_deadline_holds_and_travels() {
    story(async {
        let frozen = Fake::start(Behaviour::Freeze).await;
        let deadline_ms = 1_000;
        let error = miss_deadline(&frozen, deadline_ms).await;
        assert!(
            matches!(&error, Error::DeadlineExceeded { sent: true, .. }),
            "{error:?}"
        );
        assert!(error.to_string().contains("did not answer"), "{error}");
        let seen = frozen.seen();
        assert!((1..=deadline_ms).contains(&seen[0].deadline_ms), "{seen:?}");
        assert!(
            (1..=1_000 * deadline_ms).contains(&seen[0].timeout_us),
            "{seen:?}"
        );

        let error = client(&[&fake::dead_endpoint()], 300)
            .allocate(add())
            .await
            .unwrap_err();
        assert!(
            matches!(&error, Error::DeadlineExceeded { sent: false, .. }),
            "{error:?}"
        );
    });
}

/// Promise: a person who mistyped an endpoint hears that it is unreachable, not that the deadline has passed.
#[test]
fn nobody_listens_is_said_at_once() {
    story(async {
        let (one, other) = (fake::dead_endpoint(), fake::dead_endpoint());
        let mut options = Options::endpoints([one.clone(), other.clone()]);
        options.wait_for_server = false;
        options.deadline = PATIENCE;
        let error = Client::new(options)
            .unwrap()
            .allocate(add())
            .await
            .unwrap_err();
        let Error::Unreachable { attempts } = &error else {
            panic!("{error:?}")
        };
        assert_eq!(attempts.len(), 2);
        assert!(error.to_string().contains("refused"), "{error}");
    });
}

/// Promise: a refusal is an answer: it comes whole, at once, and is not asked for again.
#[test]
fn a_refusal_is_final() {
    story(async {
        let refusal = Refusal {
            code: RefusalCode::Exhausted as i32,
            message: "no address is left in \"zone-a\"".into(),
            causes: vec![Refusal::default()],
            ..Default::default()
        };
        let server = Fake::start(Behaviour::Refuse(refusal.clone())).await;
        let error = client(&[server.endpoint()], PATIENCE_MS)
            .allocate(add())
            .await
            .unwrap_err();
        assert_eq!(error.refusal(), Some(&refusal));
        assert_eq!((error.code(), server.calls()), (RefusalCode::Exhausted, 1));
        assert_eq!(error.to_string(), "no address is left in \"zone-a\"");
    });
}

/// Promise: "busy" is asked again after the advised time; at the deadline the refusal is still there to be shown.
#[test]
fn busy_is_asked_again() {
    story(async {
        let busy = Refusal {
            code: RefusalCode::Busy as i32,
            message: "the queue is full".into(),
            retry_after_ms: 200,
            ..Default::default()
        };
        let server = Fake::start(Behaviour::Refuse(busy.clone())).await;
        assert_eq!(
            miss_deadline(&server, 2_000).await.code(),
            RefusalCode::Busy
        );
        assert!((4..=11).contains(&server.calls()), "{}", server.calls());
    });
}

/// Promise: a server that dies in the middle of a call is left for another one; a call that must not be repeated is not.
#[test]
fn a_broken_connection_is_tried_elsewhere() {
    story(async {
        let dying = Cutter::start().await;
        let leader = Fake::start(Behaviour::Answer).await;
        let client = client(&[dying.endpoint(), leader.endpoint()], PATIENCE_MS);
        client.allocate(add()).await.unwrap();
        assert_eq!((dying.cuts(), leader.calls()), (1, 1));

        let once = Cutter::start().await;
        let client = self::client(&[once.endpoint(), leader.endpoint()], PATIENCE_MS);
        let request = TransferLeadershipRequest {
            reason: "rebalance".into(),
            ..Default::default()
        };
        let error = client.transfer_leadership(request).await.unwrap_err();
        assert!(matches!(&error, Error::OutcomeUnknown { .. }), "{error:?}");
        assert_eq!((once.cuts(), leader.transfers()), (1, 0));
    });
}

/// Promise: a restarted server is reached again by the same client.
#[test]
fn a_restart_is_survived() {
    story(async {
        let server = Fake::start(Behaviour::Answer).await;
        let client = client(&[server.endpoint()], PATIENCE_MS);
        client.allocate(add()).await.unwrap();
        let address = server.stop().await;
        let later = async {
            sleep(Duration::from_millis(200)).await;
            Fake::start_on(address, Behaviour::Answer).await
        };
        let (answer, _server) = tokio::join!(client.allocate(add()), later);
        answer.unwrap();
    });
}

/// Promise: many calls at once share one connection.
#[test]
fn one_connection_is_enough() {
    story(async {
        let server = Fake::start(Behaviour::Answer).await;
        let client = client(&[server.endpoint()], PATIENCE_MS);
        let calls = (0..100).map(|_| client.allocate(add()));
        for answer in futures::future::join_all(calls).await {
            answer.unwrap();
        }
        assert_eq!((server.calls(), server.connections()), (100, 1));
    });
}

/// Promise: a change has a request id, the same in every try; the caller's own is kept; the trace goes along.
#[test]
fn changes_carry_a_request_id() {
    story(async {
        let server = Fake::start(Behaviour::Hangup).await;
        let traced = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let client = client(&[server.endpoint()], PATIENCE_MS).traced(traced);
        tokio::select! {
            answer = client.create_vswitch(Default::default()) => panic!("{answer:?}"),
            () = until("a second try", || server.seen().len() > 1) => {}
        }
        let seen = server.seen();
        assert_eq!(seen[0].request_id.len(), 32);
        assert!(
            seen.iter()
                .all(|other| other.request_id == seen[0].request_id)
        );
        assert!(seen.iter().all(|seen| seen.traceparent == traced));

        let server = Fake::start(Behaviour::Answer).await;
        let own = Change {
            request_id: "mine".into(),
            reason: String::new(),
        };
        let request = CreateVSwitchRequest {
            change: Some(own),
            ..Default::default()
        };
        self::client(&[server.endpoint()], PATIENCE_MS)
            .create_vswitch(request)
            .await
            .unwrap();
        assert_eq!(server.seen()[0].request_id, "mine");
        assert_eq!(server.seen()[0].traceparent, "");
    });
}

/// Promise: `each` asks every replica itself, and a follower's "not me" is its answer.
#[test]
fn each_replica_is_asked() {
    story(async {
        let leader = Fake::start(Behaviour::Answer).await;
        let follower = Fake::start(Behaviour::Hint(leader.endpoint().into())).await;
        let client = client(&[follower.endpoint(), leader.endpoint()], PATIENCE_MS);
        let each = client.each();
        assert_eq!(each[0].0, follower.endpoint());
        let error = each[0].1.allocate(add()).await.unwrap_err();
        assert_eq!(error.code(), RefusalCode::NotLeader);
        each[1].1.allocate(add()).await.unwrap();
        assert_eq!((follower.calls(), leader.calls()), (1, 1));
    });
}

/// Promise: a unix socket is an endpoint.
#[test]
fn a_unix_socket_serves() {
    story(async {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("agent.sock");
        let agent = Fake::start_on_socket(&path, Behaviour::Answer).await;
        let client = Client::new(Options::socket(path.to_str().unwrap())).unwrap();
        let answer = client.within(PATIENCE).allocate(add()).await;
        assert_eq!(answer.unwrap().revision, 1);
        assert_eq!(agent.calls(), 1);
    });
}

/// Promise: a stranger's answer is named as such, not tried for ever.
#[test]
fn a_stranger_is_named() {
    story(async {
        let server = Fake::start(Behaviour::Answer).await;
        let error = client(&[server.endpoint()], PATIENCE_MS)
            .ledger_digest(Default::default())
            .await;
        let error = error.unwrap_err();
        assert!(
            matches!(
                &error,
                Error::Protocol {
                    code: tonic::Code::Unimplemented,
                    ..
                }
            ),
            "{error:?}"
        );
    });
}

/// Promise: bad options are refused with the option's name, before anything is sent.
#[test]
fn bad_options_are_refused() {
    let refused = |endpoints: &[&str]| {
        let options = Options::endpoints(endpoints.iter().copied());
        Client::new(options).unwrap_err().to_string()
    };
    assert!(refused(&[]).contains("at least one server URL"));
    assert!(refused(&["10.0.0.1:7400"]).contains("http://host:port"));
    assert!(refused(&["https://10.0.0.1:7400"]).contains("no CA certificate"));
    assert!(refused(&["http://a b"]).starts_with("endpoint: \"http://a b\""));
    let mut options = Options::endpoints(["https://10.0.0.1:7400"]);
    options.tls = Some(berth_client::TlsFiles {
        authority: "/nowhere/ca.pem".into(),
        identity: None,
        server_name: None,
    });
    let error = Client::new(options).unwrap_err().to_string();
    assert!(error.starts_with("tls.ca: /nowhere/ca.pem"), "{error}");
}
