//! What a node's agent and an administrator say of a static pod, over the wire.

use crate::claims::claim;
use crate::harness::*;
use crate::network_policy;
use berth_proto::v1;
use berth_proto::v1::sessions_client::SessionsClient;

fn opening(identity: &str) -> v1::OpenSessionRequest {
    v1::OpenSessionRequest {
        node: "worker-1".into(),
        identity: identity.into(),
        boot_id: "boot-1".into(),
        can_fence: true,
        ..v1::OpenSessionRequest::default()
    }
}

/// Promise: an agent is told what lives on its node and which of it to fence, is heard of, and misses sandboxes in bounds; what it sees in a
/// pod's network namespace beside what the ledger has is listed; another machine of the same name is refused.
#[tokio::test]
async fn an_agent_speaks_for_its_node() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &["--session-ttl-s", "40"]);
    let (mut admin, mut allocator) = (berthd.admin().await, berthd.allocator().await);
    let mut sessions = SessionsClient::new(berthd.channel().await);
    let mut pods = vswitch("pods", "10.0.3.0/24");
    pods.fencing = "lease".into();
    let made = admin.create_v_switch(pods).await.expect("a vSwitch");
    assert_eq!(made.into_inner().fencing, "lease");
    let worker = admin.register_node(node("worker-1")).await;
    let worker = worker.expect("a node").into_inner();
    let claim = claim("db-0", &[], "never");
    admin.create_claim(claim).await.expect("a claim");

    let stranger = sessions.open(opening("another")).await;
    let stranger = refusal(&stranger.expect_err("it is another machine"));
    assert_eq!(stranger.field, "identity");
    let opened = sessions.open(opening(&worker.identity)).await;
    let opened = opened.expect("a session").into_inner();
    assert_eq!((opened.ttl_ms, opened.fence_after_ms), (40_000, 30_000));
    let with_session = |container: &str| v1::AllocateRequest {
        session_epoch: opened.epoch,
        ..add(container)
    };
    let fixed = allocator.allocate(with_session("db-0")).await;
    let fixed = fixed.expect("its claim's").into_inner();
    let plain = allocator.allocate(with_session("plain")).await;
    let plain = plain.expect("any").into_inner();
    assert_eq!(
        (fixed.fencing.as_str(), plain.fencing.as_str()),
        ("lease", "manual")
    );

    let again = sessions.open(opening(&worker.identity)).await;
    let again = again.expect("the same").into_inner();
    assert_eq!((again.epoch, again.allocations.len()), (opened.epoch, 2));
    let renewal = |absent| v1::RenewSessionRequest {
        node: "worker-1".into(),
        boot_id: "boot-1".into(),
        epoch: opened.epoch,
        absent,
        ..v1::RenewSessionRequest::default()
    };
    sessions.renew(renewal(Vec::new())).await.expect("renewed");
    // A second machine, from the same image: it ends nothing, and is shown once the first has been heard of again.
    let second = v1::OpenSessionRequest {
        boot_id: "boot-2".into(),
        former: Some(v1::FormerBoot::default()),
        ..opening(&worker.identity)
    };
    for words in [
        "if this machine has rebooted",
        "berthctl node remove worker-1",
    ] {
        let refused = sessions.open(second.clone()).await;
        let refused = refusal(&refused.expect_err("it is another machine"));
        assert_eq!(refused.code(), v1::RefusalCode::InUse);
        assert!(refused.message.contains(words), "{}", refused.message);
        sessions.renew(renewal(Vec::new())).await.expect("renewed");
    }
    let sandbox = v1::AbsentSandbox {
        attachment: key("db-0"),
        generation: fixed.generation,
    };
    let many = sessions.renew(renewal(vec![sandbox; 251])).await;
    assert_eq!(refusal(&many.expect_err("too many")).field, "absent");
    let sees = |container: &str, generation| v1::AddressDifference {
        attachment: key(container),
        generation,
        missing: vec![fixed.addresses[0].address.clone()],
        // The second is of another network.
        others: vec!["10.0.3.99".into(), "192.0.2.1".into()],
        pod: None,
    };
    let differing = v1::RenewSessionRequest {
        // The second's bind is over.
        differences: vec![sees("db-0", fixed.generation), sees("plain", 1)],
        ..renewal(Vec::new())
    };
    sessions.renew(differing).await.expect("renewed");
    let request = v1::ListSessionsRequest::default();
    let listed = admin.list_sessions(request).await.expect("a list");
    let session = &listed.into_inner().sessions[0];
    assert_eq!(session.others.len(), 1, "{session:?}");
    assert_eq!(
        (session.node.as_str(), session.state.as_str()),
        ("worker-1", "open")
    );
    assert!(session.expires_in_ms.is_some_and(|left| left <= 50_000));
    let [seen] = &session.differences[..] else {
        panic!("{session:?}");
    };
    assert_eq!(seen.missing, [fixed.addresses[0].address.as_str()]);
    assert_eq!(seen.others, ["10.0.3.99"]);
    assert_eq!(seen.pod, add("db-0").pod);
}

/// Promise: pods whose runtime takes their addresses over are no differences, and do not crowd out an ordinary pod's loss (the control).
#[tokio::test]
async fn a_runtime_may_take_the_address_over() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let mut admin = berthd.admin().await;
    let pods = vswitch("pods", "10.0.3.0/24");
    admin.create_v_switch(pods).await.expect("a vSwitch");
    let worker = admin.register_node(node("worker-1")).await.expect("a node");
    let mut sessions = SessionsClient::new(berthd.channel().await);
    let opened = sessions.open(opening(&worker.get_ref().identity)).await;
    let epoch = opened.expect("a session").get_ref().epoch;
    let mut renewal = v1::RenewSessionRequest {
        node: "worker-1".into(),
        boot_id: "boot-1".into(),
        epoch,
        ..Default::default()
    };
    let mut allocator = berthd.allocator().await;
    let mut facts = Vec::new();
    for number in 0..=20 {
        let name = format!("pod-{number}");
        let request = v1::AllocateRequest {
            session_epoch: epoch,
            ..add(&name)
        };
        let given = allocator
            .allocate(request)
            .await
            .expect("an address")
            .into_inner();
        renewal.differences.push(v1::AddressDifference {
            attachment: key(&name),
            generation: given.generation,
            missing: vec![given.addresses[0].address.clone()],
            ..Default::default()
        });
        let mut fact = network_policy::pod(&name);
        if number < 20 {
            fact.unconfined = "its runtime class gvisor is a virtual machine or sandbox".into();
        }
        facts.push(v1::facts_report::Report::Pod(fact));
    }
    let _source = network_policy::list(&berthd, "main", None, facts).await;
    sessions.renew(renewal).await.expect("renewed");
    let listed = admin
        .list_sessions(v1::ListSessionsRequest::default())
        .await;
    let session = listed.expect("a list").into_inner().sessions.remove(0);
    let pods = Vec::from_iter(session.differences.into_iter().map(|one| one.pod));
    assert_eq!(pods, [add("pod-20").pod]);
}

/// Promise: while the agent of a holder's node is silent, its claim says when the wait ends by itself, and so does whoever explains the pod.
#[tokio::test]
async fn a_silent_nodes_claim_says_how_long() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &["--session-ttl-s", "20"]);
    let (mut admin, mut allocator) = (berthd.admin().await, berthd.allocator().await);
    let mut pods = vswitch("pods", "10.0.3.0/24");
    pods.fencing = "lease".into();
    admin.create_v_switch(pods).await.expect("a vSwitch");
    let worker = admin.register_node(node("worker-1")).await;
    let worker = worker.expect("a node").into_inner();
    let claim = claim("db-0", &[], "never");
    admin.create_claim(claim).await.expect("a claim");
    let mut sessions = SessionsClient::new(berthd.channel().await);
    let opened = sessions.open(opening(&worker.identity)).await;
    let with_session = v1::AllocateRequest {
        session_epoch: opened.expect("a session").into_inner().epoch,
        ..add("db-0")
    };
    allocator.allocate(with_session).await.expect("its claim's");
    let request = v1::GetClaimRequest {
        name: "main/web/db-0".into(),
        stale: false,
    };
    let left_ms = eventually("the claim says how long", async || {
        let claim = admin.get_claim(request.clone()).await.expect("there");
        claim.into_inner().awaits_ms
    })
    .await;
    // The session's time and the drift, half of it gone.
    assert!(left_ms <= 25_000, "{left_ms:?}");
    let request = v1::ExplainPodRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: "db-0".into(),
        ..Default::default()
    };
    let explained = admin
        .explain_pod(request)
        .await
        .expect("known")
        .into_inner();
    assert_eq!(explained.fencing_mode, "lease");
    let says = |text: &String| text.contains("the session expires in");
    assert!(explained.findings.iter().any(says), "{explained:?}");
    // Then the session ends. A dynamic address stays, and is counted.
    let counted = "berth_allocations_on_silent_nodes 1.0";
    eventually(counted, async || berthd.scrape().contains(counted)).await;
}

/// Promise: a claim says what another sandbox of its pod waits for; an administrator's word, with its reason in the history, ends the wait,
/// and without the word nothing happens.
#[tokio::test]
async fn an_administrator_releases_a_claim() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let (mut admin, mut allocator) = (berthd.admin().await, berthd.allocator().await);
    world(&mut admin, "10.0.3.0/24").await;
    let name = "main/web/db-0";
    let claim = claim("db-0", &[], "never");
    admin.create_claim(claim).await.expect("a claim");
    allocator.allocate(add("db-0")).await.expect("its claim's");
    let request = v1::GetClaimRequest {
        name: name.into(),
        stale: false,
    };
    let held = admin.get_claim(request).await.expect("there").into_inner();
    let hint = format!("berthctl claim release {name} --confirmed-gone");
    assert!(held.awaits.contains(&hint), "{}", held.awaits);
    let word = |confirmed_gone| v1::ReleaseClaimRequest {
        change: Some(v1::Change {
            request_id: "word-1".into(),
            reason: "it was unplugged".into(),
        }),
        name: name.into(),
        confirmed_gone,
    };
    let unsaid = admin.release_claim(word(false)).await;
    assert_eq!(
        refusal(&unsaid.expect_err("no word")).field,
        "confirmed_gone"
    );
    for _ in 0..2 {
        let free = admin.release_claim(word(true)).await.expect("released");
        assert_eq!(
            free.into_inner().state,
            "held",
            "at once, and not in two seconds"
        );
    }
    let history = v1::ListHistoryRequest {
        newest_first: true,
        ..Default::default()
    };
    let history = admin
        .list_history(history)
        .await
        .expect("read")
        .into_inner();
    assert_eq!(history.groups[0].reason, "it was unplugged");
}

/// Promise: an administrator's word frees what a pod has, by its name or its address, once; not where its node's agent sees the sandbox, unless it is
/// forced. The history has the reason.
#[tokio::test]
async fn an_administrator_can_call_a_sandbox_gone() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let (mut admin, mut allocator) = (berthd.admin().await, berthd.allocator().await);
    let made = admin.create_v_switch(vswitch("pods", "10.0.3.0/24")).await;
    made.expect("a vSwitch");
    let worker = admin.register_node(node("worker-1")).await;
    let worker = worker.expect("a node").into_inner();
    let mut given = Vec::new();
    for container in ["seen", "lost", "left"] {
        let one = allocator.allocate(add(container)).await.expect("served");
        given.push(one.into_inner());
    }
    let mut sessions = SessionsClient::new(berthd.channel().await);
    let opened = sessions.open(opening(&worker.identity)).await;
    let renewal = v1::RenewSessionRequest {
        node: "worker-1".into(),
        boot_id: "boot-1".into(),
        epoch: opened.expect("a session").into_inner().epoch,
        living: vec![given[0].generation],
        ..v1::RenewSessionRequest::default()
    };
    sessions.renew(renewal).await.expect("renewed");

    let of_pod = |container: &str| v1::ReleaseAllocationsRequest {
        change: Some(v1::Change {
            request_id: format!("release-{container}"),
            reason: "the DEL was lost".into(),
        }),
        pod: add(container).pod.unwrap_or_default().name,
        ..v1::ReleaseAllocationsRequest::default()
    };
    let refused = admin.release_allocations(of_pod("seen")).await;
    let refused = refusal(&refused.expect_err("it lives"));
    assert!(refused.message.contains("--force"), "{}", refused.message);
    let forced = v1::ReleaseAllocationsRequest {
        force: true,
        ..of_pod("seen")
    };
    let by_address = v1::ReleaseAllocationsRequest {
        address: given[2].addresses[0].address.clone(),
        ..v1::ReleaseAllocationsRequest::default()
    };
    for request in [forced, of_pod("lost"), by_address.clone()] {
        let released = admin.release_allocations(request).await.expect("done");
        assert_eq!(released.into_inner().allocations.len(), 1);
    }
    let again = admin.release_allocations(of_pod("lost")).await;
    assert!(
        again
            .expect("done before")
            .into_inner()
            .allocations
            .is_empty()
    );
    let nobodys = admin.release_allocations(by_address).await;
    let nobodys = refusal(&nobodys.expect_err("nobody has it"));
    assert_eq!(nobodys.code(), v1::RefusalCode::NotFound);
    let left = admin.list_allocations(v1::ListAllocationsRequest::default());
    assert!(
        left.await
            .expect("a list")
            .into_inner()
            .allocations
            .is_empty()
    );
}
