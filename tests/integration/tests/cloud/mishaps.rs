//! Static pods keep their addresses while nodes fall silent or go, machines are off, strangers are quick, and calls fail.

use crate::periods;
use crate::statics::{Life, TYPE, claim, shown};
use crate::world::World;
use berth_client::Client;
use berth_cloud_sim::Chances;
use berth_proto::v1;
use berth_testkit::polling::PATIENCE;

/// Promise: a pod that was deleted while its node is cut off loses its address by the cloud's call: no DEL is waited for, and the new pod has it. What
/// the old node says later changes nothing.
#[tokio::test(flavor = "multi_thread")]
async fn from_a_node_that_is_silent() {
    let world = World::usual(2, TYPE, "shared").await;
    world
        .client
        .create_claim(claim("db-0", ""))
        .await
        .expect("made");
    let old = Life::first("db-0", 1);
    let new = old.next(2);
    let source = berth_client::FactsSource::new("default", "test");
    let session = source.start(world.client.clone(), [old.fact()]);
    session.settled(PATIENCE).await.expect("taken");
    let first = shown(&old.begin(&world.client).await);
    session.report(new.fact());
    session.settled(PATIENCE).await.expect("taken");
    assert_eq!(shown(&new.begin(&world.client).await), first);
    let there = world.in_cloud();
    let on = there
        .values()
        .filter(|on_it| on_it.contains(&first[0].parse().expect("one")));
    assert_eq!(on.count(), 1);
    let mut del = World::del(1, "db-0");
    del.attachment = Some(old.key());
    assert!(!world.client.release(del).await.expect("heard").released);
    assert_eq!(shown(&new.begin(&world.client).await), first);
    world.agree().await;
}

/// Promise: when a node goes, the address of its static pod is parked on a detached ENI, so that no stranger gets it, and the pod has it again.
#[tokio::test(flavor = "multi_thread")]
async fn after_its_node() {
    let world = World::usual(3, TYPE, "shared").await;
    world
        .client
        .create_claim(claim("db-0", ""))
        .await
        .expect("made");
    let life = Life::first("db-0", 1);
    let first = shown(&life.begin(&world.client).await);
    let remove = v1::RemoveNodeRequest {
        name: "worker-1".into(),
        confirmed_dead: true,
        ..v1::RemoveNodeRequest::default()
    };
    world.client.remove_node(remove).await.expect("removed");
    world
        .until("it is parked", async || {
            let enis = world.enis().await;
            let on = enis.iter().find(|eni| eni.addresses.contains(&first[0]));
            on.is_some_and(|eni| eni.state == "kept")
        })
        .await;
    world.agree().await;
    assert_eq!(shown(&life.next(3).begin(&world.client).await), first);
    world.agree().await;
}

/// Promise: a hung node's ENI is not detached while it has static addresses, so that their pods start elsewhere. Then it is.
#[tokio::test(flavor = "multi_thread")]
async fn after_its_node_hung() {
    let world = World::usual(2, TYPE, "shared").await;
    let lives = ["db-0", "db-1"].map(|pod| (pod, Life::first(pod, 1)));
    let mut first = Vec::new();
    for (pod, life) in &lives {
        world
            .client
            .create_claim(claim(pod, ""))
            .await
            .expect("made");
        first.push(shown(&life.begin(&world.client).await));
    }
    let open = v1::OpenSessionRequest {
        node: "worker-1".into(),
        boot_id: "boot-1".into(),
        ..Default::default()
    };
    world.client.open_session(open).await.expect("opened");
    world
        .cloud
        .with(|cloud| cloud.setup().times.detach_ms = 3_600_000);
    let remove = v1::RemoveNodeRequest {
        name: "worker-1".into(),
        confirmed_dead: true,
        ..Default::default()
    };
    world.client.remove_node(remove).await.expect("removed");
    let is_detaching = || world.changes().contains_key("DetachNetworkInterface");
    for ((_, life), addresses) in lives.iter().zip(first) {
        assert!(!is_detaching(), "{life:?}");
        assert_eq!(shown(&life.next(2).begin(&world.client).await), addresses);
    }
    world
        .until("the ENI is being detached", async || is_detaching())
        .await;
}

/// Promise: when a stranger in the cloud takes a static address on its way, its claim says so, to everybody who looks; the pod waits and gets it
/// back, and no other one.
#[tokio::test(flavor = "multi_thread")]
async fn taken_by_a_stranger() {
    let world = World::with_periods(2, TYPE, "shared", periods::FREQUENT_AUDITS).await;
    crate::pods::addresses(world.come([(2, "other".to_owned())]).await);
    world
        .client
        .create_claim(claim("db-0", ""))
        .await
        .expect("made");
    let old = Life::first("db-0", 1);
    let first = shown(&old.begin(&world.client).await);
    old.end(&world.client).await;
    // Whatever is given back now is a stranger's until the test has seen that.
    world.cloud.with(|cloud| {
        let faults = &mut cloud.setup().faults;
        (faults.foreign_grab, faults.foreign_hold_ms) = (1_000, 3_600_000);
    });
    let client = world.client.clone();
    let new = old.next(2);
    let waits = tokio::spawn(async move { shown(&new.begin(&client).await) });
    let name = v1::GetClaimRequest {
        name: "default/shop/db-0".into(),
        ..v1::GetClaimRequest::default()
    };
    world
        .until("it is lost", async || {
            let claim = world.client.get_claim(name.clone()).await.expect("there");
            claim.state == "lost" && !claim.lost_to.is_empty() && claim.lost_since_ms > 0
        })
        .await;
    let compared = async || {
        let compared = world.client.compare_cloud(v1::CompareCloudRequest {}).await;
        let mut found = compared
            .expect("the leader answers")
            .differences
            .into_iter();
        found.any(|one| one.kind == "lost" && first.contains(&one.address))
    };
    world
        .until("berthctl check --cloud says it", compared)
        .await;
    world.cloud.with(|cloud| cloud.end_foreign_grabs());
    assert_eq!(waits.await.expect("it ends"), first);
    let claim = world.client.get_claim(name).await.expect("there");
    assert_eq!(
        (claim.state.as_str(), claim.lost_to.as_str()),
        ("bound", "")
    );
    world.agree().await;
}

/// Promise: when the cloud says that a machine is off, its static pod gets its address elsewhere, without anybody's word; as long as it runs nobody
/// does. An ENI that is a pod's alone outlives a released machine and comes along.
#[tokio::test(flavor = "multi_thread")]
async fn from_a_machine_that_is_off() {
    for (mode, is_released) in [("shared", false), ("shared", true), ("exclusive", true)] {
        let world = World::with_periods(2, TYPE, mode, periods::FREQUENT_AUDITS).await;
        let made = world.client.create_claim(claim("db-0", "")).await;
        made.expect("made");
        let old = Life::first("db-0", 1);
        let first = old.begin(&world.client).await;
        world.settle().await;
        world.until_refused(2, "db-0", "db-0").await;
        world.cloud.with(|cloud| {
            if is_released {
                cloud.release_instance("i-1")
            } else {
                cloud.setup().instances[0].status = "Stopped".into();
            }
        });
        let taken = old.next(2).begin(&world.client).await;
        assert_eq!(shown(&taken), shown(&first), "{mode}");
        if mode == "exclusive" {
            assert_eq!(taken.addresses[0].eni, first.addresses[0].eni);
        }
    }
}

/// Promise: with every kind of fault at every call, and a leader killed among them, static pods that change nodes all the time keep
/// their addresses, and nothing is left over.
#[tokio::test(flavor = "multi_thread")]
async fn whatever_fails() {
    keep_their_addresses(berth_testkit::repetitions(6, 20), "shared").await;
}

/// Promise: the same where their ENIs move with them.
#[tokio::test(flavor = "multi_thread")]
async fn whatever_fails_with_enis() {
    keep_their_addresses(6, "exclusive").await;
}

/// Promise: the same where they go from trunk to trunk.
#[tokio::test(flavor = "multi_thread")]
async fn whatever_fails_on_trunks() {
    keep_their_addresses(6, "shared+trunk").await;
}

async fn keep_their_addresses(pods: usize, mode: &str) {
    let mut world = World::usual_with(3, 3, mode).await;
    for pod in 0..pods {
        let own_groups = match mode {
            "shared+trunk" => vec!["sg-machines".to_owned()],
            _ => Vec::new(),
        };
        let claim = v1::CreateClaimRequest {
            security_groups: own_groups,
            ..claim(&format!("db-{pod}"), "")
        };
        world.client.create_claim(claim).await.expect("made");
    }
    world.faults(Some(Chances {
        error_before: 30,
        error_after: 30,
        lost_before: 30,
        lost_after: 0,
        throttled: 30,
        conflict: 30,
        partial: 0,
    }));
    let client = world.client.clone();
    let live = move |pod: usize, client: Client| async move {
        let mut life = Life::first(&format!("db-{pod}"), 1 + pod % 3);
        let first = shown(&life.begin(&client).await);
        for round in 1..4 {
            // The next pod gets the address only if this has worked.
            life.release(&client).await;
            life = life.next(1 + (pod + round) % 3);
            assert_eq!(shown(&life.begin(&client).await), first, "{life:?}");
        }
    };
    let mut lives = tokio::task::JoinSet::new();
    for pod in 0..pods {
        lives.spawn(live(pod, client.clone()));
    }
    world
        .until("addresses are on their way", async || {
            !world.jobs().await.is_empty()
        })
        .await;
    world.kill_leader().await;
    lives.join_all().await;
    world.faults(None);
    world.agree().await;
}
