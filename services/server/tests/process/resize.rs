//! Clusters that change under load: no request fails that its client repeats within its deadline, and nothing is lost.

use crate::harness::*;
use crate::load::{Load, client};
use crate::three::{Plan, leader, status, until};
use berth_client::Client;
use berth_proto::v1;
use berth_testkit::repetitions;

/// The number of requests before the first change. It is enough for a snapshot; see [`SMALL`].
const BEFORE: u64 = 60;
/// Absurdly small, so that whoever joins needs a snapshot, and the older history, while the load goes on.
const SMALL: [&str; 4] = [
    "--snapshot-every-entries",
    "40",
    "--snapshot-keep-entries",
    "5",
];

/// The number of requests between two changes.
fn between() -> u64 {
    repetitions(15, 60)
}

fn endpoints(plan: &Plan, count: usize) -> Vec<String> {
    (0..count).map(|place| plan.client(place)).collect()
}

async fn voters(berthd: &Berthd, count: usize) {
    until(berthd, &format!("{count} voters"), |status| {
        let voters = status.members.iter().filter(|row| row.role == "voter");
        voters.count() == count && status.members.len() == count
    })
    .await;
}

fn change() -> Option<v1::Change> {
    Some(v1::Change {
        reason: "drill".into(),
        ..v1::Change::default()
    })
}

async fn remove(client: &Client, place: usize) {
    let request = v1::RemoveMemberRequest {
        change: change(),
        member: format!("berth-{place}"),
        force: false,
    };
    client.remove_member(request).await.expect("removed");
}

/// All of these have the same ledger, at one revision; the load has ended.
async fn same(all: &[&Berthd]) {
    let head = status(all[leader(all).await]).await.expect("a status");
    let mut digests = Vec::new();
    for berthd in all {
        until(berthd, "everything", |status| {
            status.revision >= head.revision && status.history_through_revision >= head.revision
        })
        .await;
        let request = v1::LedgerDigestRequest {};
        let digest = berthd.admin().await.ledger_digest(request).await;
        let digest = digest.expect("a digest").into_inner();
        assert_eq!(digest.violations, [""; 0]);
        digests.push((digest.revision, digest.digest, digest.chain_head));
    }
    assert!(
        digests.iter().all(|entry| *entry == digests[0]),
        "{digests:?}"
    );
}

/// Promise: from one replica to three, to five and back to three, the leader among those that go: no request fails,
/// nothing acknowledged is lost, and those that are left agree.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_three_five_three_under_load() {
    let plan = Plan::new(5);
    let mut first = plan.spawn(0, 1, &[&["--bootstrap"], &SMALL[..]].concat());
    first.until_ready();
    world(&mut first.admin().await, "10.0.0.0/16").await;
    let load = Load::begin(&endpoints(&plan, 5));
    load.goes_on(BEFORE).await;
    let mut all = vec![first];
    for place in 1..5 {
        let mut next = plan.spawn(place, 0, &[&["--join", &plan.peer(0)], &SMALL[..]].concat());
        next.until_ready();
        voters(&all[0], place + 1).await;
        all.push(next);
        load.goes_on(between()).await;
    }
    let client = client(&endpoints(&plan, 5));
    let leads = leader(&all.iter().collect::<Vec<_>>()).await;
    for place in [leads, (leads + 1) % 5] {
        remove(&client, place).await;
        let (success, said) = all[place].ended();
        assert!(!success && said.contains("removed from"), "{said}");
        load.goes_on(between()).await;
    }
    let told = load.end().await;
    let left = |place: &usize| *place != leads && *place != (leads + 1) % 5;
    let left: Vec<&Berthd> = (0..5).filter(left).map(|place| &all[place]).collect();
    voters(left[0], 3).await;
    same(&left).await;
    println!(
        "{} held, the longest wait {:?}",
        told.held.len(),
        told.longest
    );
}

/// Promise: a static address outlives every server that ever knew of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_outlives_every_server() {
    let plan = Plan::new(2);
    let mut first = plan.spawn(0, 1, &["--bootstrap"]);
    first.until_ready();
    let mut admin = first.admin().await;
    world(&mut admin, "10.0.0.0/16").await;
    let claim = v1::CreateClaimRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: "db-0".into(),
        vswitch: "pods".into(),
        addresses: vec!["10.0.7.7".into()],
        policy: "never".into(),
        ..v1::CreateClaimRequest::default()
    };
    admin.create_claim(claim).await.expect("made");
    let mut second = plan.spawn(1, 0, &["--join", &plan.peer(0)]);
    second.until_ready();
    voters(&first, 2).await;
    let client = client(&endpoints(&plan, 2));
    remove(&client, 0).await;
    let (success, said) = first.ended();
    assert!(!success && said.contains("removed from"), "{said}");
    voters(&second, 1).await;
    leader(&[&second]).await;
    let given = second.allocator().await.allocate(add("db-0")).await;
    let given = given.expect("its own").into_inner();
    assert_eq!(given.addresses[0].address, "10.0.7.7");
}

/// Promise: each of three replicas is stopped and started again, one after the other: no request fails, nothing is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_under_load() {
    let plan = Plan::new(3);
    let mut all: Vec<Option<Berthd>> = plan.begin().into_iter().map(Some).collect();
    let leads = leader(&all.iter().flatten().collect::<Vec<_>>()).await;
    world(
        &mut all[leads].as_ref().expect("runs").admin().await,
        "10.0.0.0/16",
    )
    .await;
    let load = Load::begin(&endpoints(&plan, 3));
    load.goes_on(BEFORE).await;
    for (place, runs) in all.iter_mut().enumerate() {
        let (success, said) = runs.take().expect("runs").stop();
        assert!(success, "{said}");
        load.goes_on(between()).await;
        let mut again = plan.spawn(place, 3, &[]);
        again.until_ready();
        *runs = Some(again);
        load.goes_on(between()).await;
    }
    let told = load.end().await;
    same(&all.iter().flatten().collect::<Vec<_>>()).await;
    println!(
        "{} held, the longest wait {:?}",
        told.held.len(),
        told.longest
    );
}

/// Promise: a dead member's place is taken by a new one in one step while the load goes on; the dead one is no member any
/// more, and is not taken in again should it come back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_member_is_replaced_under_load() {
    let plan = Plan::new(4);
    let mut all = plan.begin();
    let leads = leader(&all.iter().collect::<Vec<_>>()).await;
    world(&mut all[leads].admin().await, "10.0.0.0/16").await;
    let load = Load::begin(&endpoints(&plan, 4));
    load.goes_on(BEFORE).await;
    // The leader: the worst to lose.
    all.remove(leads).kill();
    let second = leader(&all.iter().collect::<Vec<_>>()).await;
    let others = if leads == 0 { 1 } else { 0 };
    let join = ["--join", &plan.peer(others), "--learner"];
    let mut new = plan.spawn(3, 0, &[&join[..], &SMALL[..]].concat());
    new.until_ready();
    let client = client(&endpoints(&plan, 4));
    let request = v1::PromoteMemberRequest {
        change: change(),
        member: "berth-3".into(),
        replaces: format!("berth-{leads}"),
    };
    eventually("the learner has caught up", async || {
        let promoted = client.promote_member(request.clone()).await;
        promoted.inspect_err(|refused| assert!(refused.to_string().contains("wait"), "{refused}"))
    })
    .await;
    voters(&all[second], 3).await;
    let (success, said) = plan.spawn(leads, 3, &[]).ended();
    assert!(
        !success && said.contains("removed from this cluster"),
        "{said}"
    );
    load.goes_on(between()).await;
    let told = load.end().await;
    all.push(new);
    same(&all.iter().collect::<Vec<_>>()).await;
    println!(
        "{} held, the longest wait {:?}",
        told.held.len(),
        told.longest
    );
}

/// Promise: a learner replaces an only voter, and serves its ledger alone.
#[tokio::test]
async fn an_only_voter_is_replaced() {
    let plan = Plan::new(2);
    let mut old = plan.spawn(0, 1, &["--bootstrap"]);
    old.until_ready();
    world(&mut old.admin().await, "10.0.0.0/16").await;
    let mut new = plan.spawn(1, 0, &["--join", &plan.peer(0), "--learner"]);
    new.until_ready();
    let client = client(&endpoints(&plan, 2));
    let request = v1::PromoteMemberRequest {
        change: change(),
        member: "berth-1".into(),
        replaces: "berth-0".into(),
    };
    eventually("the learner has caught up", async || {
        let promoted = client.promote_member(request.clone()).await;
        promoted.inspect_err(|refused| assert!(refused.to_string().contains("wait"), "{refused}"))
    })
    .await;
    voters(&new, 1).await;
    let (_, said) = old.ended();
    assert!(said.contains("removed from"), "{said}");
    new.allocator()
        .await
        .allocate(add("one"))
        .await
        .expect("an address");
}
