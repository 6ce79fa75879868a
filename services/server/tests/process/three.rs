//! Three replicas as processes.

use crate::harness::*;
use berth_proto::v1::{self, RefusalCode};
use berth_testkit::berthd::{Listeners, Server, member_flags};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// These tests call the leader directly, so it must stay the leader through a stall. An election begins after 6 to 12 s.
const TICK_MS: &str = "600";

/// The replicas that a test may start.
pub struct Plan {
    servers: Vec<Server>,
    _folder: tempfile::TempDir,
}

impl Plan {
    pub fn new(count: usize) -> Self {
        let folder = directory();
        let server = |place| {
            let listeners = Listeners::reserve(Ipv4Addr::LOCALHOST).expect("ports");
            Server::new(&format!("berth-{place}"), folder.path(), listeners)
        };
        Self {
            servers: (0..count).map(server).collect(),
            _folder: folder,
        }
    }

    pub fn data(&self, place: usize) -> String {
        self.servers[place].data.display().to_string()
    }

    /// Replica `place`; `members` of the plan are in its list.
    pub fn spawn(&self, place: usize, members: usize, more: &[&str]) -> Berthd {
        Berthd::start(self.command(place, members).args(more))
    }

    pub fn command(&self, place: usize, members: usize) -> std::process::Command {
        let mut command = command(self.servers.len());
        command.env("BERTH_TICK_MS", TICK_MS);
        command.args(self.servers[place].flags());
        command.args(member_flags(&self.servers[..members]));
        command
    }

    pub fn begin(&self) -> Vec<Berthd> {
        let mut all: Vec<Berthd> = (0..3)
            .map(|place| self.spawn(place, 3, &["--bootstrap"]))
            .collect();
        all.iter_mut().for_each(Berthd::until_ready);
        all
    }

    pub fn peer(&self, place: usize) -> String {
        self.servers[place].peer_endpoint()
    }

    pub fn client(&self, place: usize) -> String {
        self.servers[place].endpoint()
    }
}

/// The place of the leader among these, once they have one that serves: as a balancer would ask, by its health.
pub async fn leader(all: &[&Berthd]) -> usize {
    eventually("a leader", async || {
        for (place, berthd) in all.iter().enumerate() {
            if leads(berthd).await == Some(true) {
                return Some(place);
            }
        }
        None
    })
    .await
}

/// Whether it leads and its actors are there; a new leader has its role a moment before it serves.
async fn leads(berthd: &Berthd) -> Option<bool> {
    let endpoint = Endpoint::from_shared(berthd.client.clone()).expect("an endpoint");
    let mut health = HealthClient::new(endpoint.connect().await.ok()?);
    let asked = HealthCheckRequest {
        service: "berth.leader".into(),
    };
    let status = health.check(asked).await.ok()?.into_inner().status();
    Some(status == ServingStatus::Serving)
}

/// A call to a leader without a quorum ends when that steps down, or at the server's time limit. With these ticks either may be first.
#[track_caller]
pub fn assert_no_quorum(status: &tonic::Status) {
    let timed_out = refusal(status).code() == RefusalCode::OutcomeUnknown;
    assert!(
        timed_out || status.code() == tonic::Code::Unavailable,
        "{status}"
    );
}

pub async fn status(berthd: &Berthd) -> Option<v1::ClusterStatusResponse> {
    let channel = Endpoint::from_shared(berthd.client.clone())
        .expect("an endpoint")
        .connect()
        .await
        .ok()?;
    let mut admin = v1::admin_client::AdminClient::new(channel);
    admin
        .cluster_status(v1::ClusterStatusRequest {})
        .await
        .ok()
        .map(tonic::Response::into_inner)
}

pub async fn until(
    berthd: &Berthd,
    what: &str,
    holds: impl Fn(&v1::ClusterStatusResponse) -> bool,
) {
    eventually(what, async || match status(berthd).await {
        Some(status) if holds(&status) => Ok(()),
        other => Err(other),
    })
    .await;
}

/// Promise: followers name the leader; after a kill -9 of the leader another serves, and nothing acknowledged is lost.
#[tokio::test]
async fn a_leader_is_killed() {
    let plan = Plan::new(3);
    let mut all = plan.begin();
    let first = leader(&all.iter().collect::<Vec<_>>()).await;
    world(&mut all[first].admin().await, "10.0.3.0/24").await;
    let one = all[first]
        .allocator()
        .await
        .allocate(add("one"))
        .await
        .expect("an address")
        .into_inner();

    let follower = (first + 1) % 3;
    let status = all[follower]
        .allocator()
        .await
        .allocate(add("two"))
        .await
        .expect_err("it does not lead");
    let hint = refusal(&status);
    assert_eq!(
        (hint.code(), hint.leader_endpoint),
        (RefusalCode::NotLeader, all[first].client.clone())
    );

    all.remove(first).kill();
    let second = leader(&all.iter().collect::<Vec<_>>()).await;
    let mut allocator = all[second].allocator().await;
    let again = allocator
        .allocate(add("one"))
        .await
        .expect("the same")
        .into_inner();
    assert_eq!(
        (again.addresses, again.created),
        (one.addresses.clone(), false)
    );
    let two = allocator
        .allocate(add("two"))
        .await
        .expect("another")
        .into_inner();
    assert_ne!(two.addresses, one.addresses);

    let mut back = plan.spawn(first, 3, &[]);
    back.until_ready();
    let head = self::status(&all[second]).await.expect("a status");
    until(&back, "the killed one catching up", |status| {
        status.revision >= head.revision
    })
    .await;
    assert_eq!(
        self::status(&back).await.expect("a status").chain_head,
        head.chain_head
    );
}

/// Promise: from the moment at which a fresh follower knows its leader it names the leader's endpoint, and a client that
/// knows only this follower is served.
#[tokio::test]
async fn a_client_may_know_only_a_fresh_follower() {
    let plan = Plan::new(3);
    let mut all: Vec<Berthd> = (0..3)
        .map(|place| plan.spawn(place, 3, &["--bootstrap", "--tick-ms=50"]))
        .collect();
    for (place, berthd) in all.iter_mut().enumerate() {
        berthd.client = plan.client(place);
    }
    let (follower, then) = loop {
        let mut follower = None;
        for berthd in &all {
            let follows = |now: &v1::ClusterStatusResponse| {
                now.leader_id != 0 && now.leader_id != now.member_id
            };
            let known = status(berthd).await.filter(follows);
            follower = known.map(|now| (berthd, now)).or(follower);
        }
        if let Some(follower) = follower {
            break follower;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    };
    let refused = follower.allocator().await.allocate(add("one")).await;
    let hint = refusal(&refused.expect_err("it does not lead"));
    // A leader that was lost in the meantime is none to name.
    let now = status(follower).await.expect("a status");
    if (now.term, now.leader_id) == (then.term, then.leader_id) {
        let endpoints: Vec<&str> = all.iter().map(|berthd| berthd.client.as_str()).collect();
        assert!(
            endpoints.contains(&hint.leader_endpoint.as_str()),
            "{hint:?}"
        );
    }
    let options = berth_client::Options::endpoints([&follower.client]);
    let client = berth_client::Client::new(options).expect("an endpoint");
    client
        .within(PATIENCE)
        .register_node(node("worker-1"))
        .await
        .expect("the leader is found");
}

/// Promise: SIGTERM hands the leadership over first: another leads at once, and the ADD after it is served. Its end waits for
/// callers, of whom there are none, and not for the other replicas' streams, which have no end.
// The clients go on while this thread waits for the end: a connection whose client stands still is waited for.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_leader_hands_over() {
    let plan = Plan::new(3);
    let mut all = plan.begin();
    let first = leader(&all.iter().collect::<Vec<_>>()).await;
    world(&mut all[first].admin().await, "10.0.3.0/24").await;
    let (success, said) = all.remove(first).stop();
    assert!(success && said.contains("handed over"), "{said}");
    assert!(!said.contains("were cancelled"), "{said}");
    let second = leader(&all.iter().collect::<Vec<_>>()).await;
    all[second]
        .allocator()
        .await
        .allocate(add("one"))
        .await
        .expect("an address");
}

/// Promise: a replica wiped and begun again under its old id is refused by the others, with a line that says --rejoin;
/// with --rejoin it comes back as a new member in the old one's place.
#[tokio::test]
async fn a_wiped_replica_must_rejoin() {
    let plan = Plan::new(3);
    let all = plan.begin();
    let first = leader(&all.iter().collect::<Vec<_>>()).await;
    world(&mut all[first].admin().await, "10.0.3.0/24").await;
    let wiped = (first + 1) % 3;
    let old = status(&all[wiped]).await.expect("a status").member_id;
    // The others keep their places in the plan; `all` holds those that run.
    let mut all: BTreeMap<usize, Berthd> = all.into_iter().enumerate().collect();
    all.remove(&wiped).expect("it runs").kill();
    let mut leader = all.remove(&first).expect("it runs");
    std::fs::remove_dir_all(plan.data(wiped)).expect("wiped");

    let (success, said) = plan.spawn(wiped, 3, &[]).ended();
    assert!(!success && said.contains("--rejoin"), "{said}");
    assert!(
        !Path::new(&plan.data(wiped)).join("identity").exists(),
        "nothing was made"
    );

    let (success, said) = plan.spawn(wiped, 3, &["--bootstrap"]).ended();
    assert!(!success && said.contains("--rejoin"), "{said}");
    // Whichever it hears first: that its store is another, or what the leader knows its log to hold.
    if !said.contains("rolled back or emptied") {
        let line = leader.until("rejected a connection from another server");
        assert!(line.contains("different data directory"), "{line}");
        assert!(line.contains("--rejoin"), "{line}");
    }

    let mut back = plan.spawn(wiped, 3, &["--rejoin"]);
    back.until_ready();
    let id = status(&back).await.expect("a status").member_id;
    assert_ne!(id, old, "it is a new member");
    until(&leader, "the new member's vote", |status| {
        let voters: Vec<u64> = status
            .members
            .iter()
            .filter(|member| member.role == "voter")
            .map(|member| member.id)
            .collect();
        voters.len() == 3 && voters.contains(&id) && !voters.contains(&old)
    })
    .await;
    let head = status(&leader).await.expect("a status");
    until(&back, "the new member catching up", |status| {
        status.revision >= head.revision
    })
    .await;
    assert_eq!(
        plan.peer(wiped),
        status(&back)
            .await
            .and_then(|status| {
                status
                    .members
                    .into_iter()
                    .find(|member| member.id == id)
                    .map(|member| member.peer_endpoint)
            })
            .expect("it is a member")
    );
    drop(all);
}

/// Promise: a replica whose log is damaged refuses to start, says --rejoin and touches nothing; with --rejoin the damaged
/// directory is set aside, whole, and it comes back as a learner of another id, and gets its vote.
#[tokio::test]
async fn a_damaged_replica_must_rejoin() {
    let plan = Plan::new(3);
    let mut all = plan.begin();
    let first = leader(&all.iter().collect::<Vec<_>>()).await;
    world(&mut all[first].admin().await, "10.0.3.0/24").await;
    let damaged = (first + 1) % 3;
    let old = status(&all[damaged]).await.expect("a status").member_id;
    all.remove(damaged).kill();
    let file = Path::new(&plan.data(damaged)).join("log/db");
    let mut bytes = std::fs::read(&file).expect("its log");
    bytes[..65_536].fill(0xa5);
    std::fs::write(&file, &bytes).expect("damaged");

    let (success, said) = plan.spawn(damaged, 3, &[]).ended();
    assert!(
        !success && said.contains("damaged") && said.contains("--rejoin"),
        "{said}"
    );
    assert!(!said.contains("panicked"), "{said}");
    assert!(
        std::fs::read(&file).expect("its log") == bytes,
        "it was touched"
    );

    let mut back = plan.spawn(damaged, 3, &["--rejoin"]);
    back.until_ready();
    let aside = format!("{}.set-aside-1", plan.data(damaged));
    assert!(std::fs::read(Path::new(&aside).join("log/db")).expect("set aside") == bytes);
    let now = status(&back).await.expect("a status");
    assert_ne!(now.member_id, old, "it is a new member");
    until(&back, "its vote", |status| {
        let voters = status
            .members
            .iter()
            .filter(|member| member.role == "voter");
        let voters: Vec<u64> = voters.map(|member| member.id).collect();
        voters.len() == 3 && voters.contains(&now.member_id) && !voters.contains(&old)
    })
    .await;
}

/// Promise: a new replica joins a running cluster, gets ledger and history, and its vote.
#[tokio::test]
async fn a_new_replica_joins() {
    let plan = Plan::new(2);
    // Absurdly small, so that the log is long gone and the newcomer needs a snapshot and the older history.
    let small = [
        "--snapshot-every-entries",
        "5",
        "--snapshot-keep-entries",
        "1",
    ];
    let mut first = plan.spawn(0, 1, &[&["--bootstrap"], &small[..]].concat());
    first.until_ready();
    world(&mut first.admin().await, "10.0.3.0/24").await;
    for number in 0..40 {
        let mut allocator = first.allocator().await;
        allocator
            .allocate(add(&format!("pod-{number}")))
            .await
            .expect("an address");
    }
    until(&first, "a compacted log", |status| status.first_index > 10).await;
    let mut second = plan.spawn(1, 0, &["--join", &plan.peer(0)]);
    second.until_ready();
    until(&first, "two voters", |status| {
        status
            .members
            .iter()
            .filter(|member| member.role == "voter")
            .count()
            == 2
    })
    .await;
    let head = status(&first).await.expect("a status");
    until(&second, "ledger and history", |status| {
        status.revision >= head.revision && status.history_through_revision >= head.revision
    })
    .await;
    let of = |status: v1::ClusterStatusResponse| (status.cluster_id, status.chain_head);
    let (ours, theirs) = (status(&first).await, status(&second).await);
    assert_eq!(of(theirs.expect("a status")), of(ours.expect("a status")));
    let mut digests = Vec::new();
    for berthd in [&first, &second] {
        let digest = berthd
            .admin()
            .await
            .ledger_digest(v1::LedgerDigestRequest {})
            .await;
        digests.push(digest.expect("a digest").into_inner().digest);
    }
    assert_eq!(digests[0], digests[1]);
    // The older groups came from the other replica, not from the log.
    let watch = v1::WatchHistoryRequest { after_revision: 0 };
    let mut watch = second
        .admin()
        .await
        .watch_history(watch)
        .await
        .expect("a watch")
        .into_inner();
    for revision in 1..=head.revision {
        let group = watch.message().await.expect("open").expect("a group");
        assert_eq!(group.revision, revision);
    }
}
