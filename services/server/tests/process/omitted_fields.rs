//! A shim's call that leaves a field out does what its author means, or is refused with the field's name.

use crate::harness::*;
use berth_client::{Client, Error, Options};
use berth_proto::v1::{self, RefusalCode};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage};
use std::fmt::Debug;

async fn start() -> (Berthd, tempfile::TempDir, Client) {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = Client::new(Options::endpoints([&berthd.client]));
    let client = client.expect("a client").within(PATIENCE);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    (berthd, folder, client)
}

/// The request without these fields, such as "node attachment.network".
fn without<M: Message + Default>(request: M, fields: &str) -> M {
    static POOL: std::sync::LazyLock<DescriptorPool> = std::sync::LazyLock::new(|| {
        DescriptorPool::decode(berth_proto::DESCRIPTORS).expect("descriptors")
    });
    let name = std::any::type_name::<M>()
        .rsplit("::")
        .next()
        .expect("a name");
    let kind = POOL.get_message_by_name(&format!("berth.v1.{name}"));
    let mut message = DynamicMessage::new(kind.expect("a message"));
    message.transcode_from(&request).expect("its type");
    for path in fields.split_whitespace() {
        let (parent, field) = match path.split_once('.') {
            None => (&mut message, path),
            Some((outer, field)) => {
                let outer = message.get_field_by_name_mut(outer).expect("a field");
                (outer.as_message_mut().expect("a message"), field)
            }
        };
        parent.take_field_by_name(field).expect("it was set");
    }
    message.transcode_to().expect("its type")
}

/// The field that the call was refused for; empty if it succeeded.
fn named<T: Debug>(answer: Result<T, Error>) -> String {
    match answer {
        Ok(_) => String::new(),
        Err(Error::Refused(refusal)) if refusal.code() == RefusalCode::Invalid => refusal.field,
        other => panic!("{other:?}"),
    }
}

async fn is_held(client: &Client, container: &str) -> bool {
    let list = client.list_allocations(Default::default()).await;
    let rows = list.expect("a list").allocations;
    rows.iter().any(|row| row.attachment == key(container))
}

fn gc(invoked_at_ms: u64) -> v1::CollectRequest {
    v1::CollectRequest {
        cluster: "main".into(),
        network: "pods".into(),
        node: "worker-1".into(),
        boot_id: "boot-1".into(),
        invoked_at_ms,
        valid: Vec::new(),
        machine_id: String::new(),
    }
}

/// Every subset of these fields.
fn subsets(fields: &[&str]) -> Vec<String> {
    fields.iter().fold(vec![String::new()], |sets, field| {
        let more = sets.iter().map(|set| format!("{set} {field}"));
        more.chain(sets.clone()).collect()
    })
}

/// Promise: whatever a DEL leaves out, it frees the address and stops a copy of its ADD, or it names a missing field and frees nothing.
#[tokio::test]
async fn a_del_frees_or_names_the_field() {
    let (_berthd, _folder, client) = start().await;
    let fields = [
        "node",
        "boot_id",
        "invoked_at_ms",
        "attachment.cluster",
        "attachment.network",
        "attachment.interface",
    ];
    for (number, omitted) in subsets(&fields).iter().enumerate() {
        let name = format!("c{number}");
        client.allocate(add(&name)).await.expect("an address");
        let field = named(client.release(without(del(&name), omitted)).await);
        let lacks = |field| omitted.contains(field);
        let expected = if lacks("boot_id") && lacks("node") && lacks("attachment") {
            "node"
        } else if !lacks("boot_id") && lacks("invoked_at_ms") {
            "invoked_at_ms"
        } else {
            ""
        };
        assert_eq!(field, expected, "without {omitted}");
        assert_eq!(
            is_held(&client, &name).await,
            !field.is_empty(),
            "without {omitted}"
        );
        if field.is_empty() {
            let late = client.allocate(add(&name)).await.expect_err(omitted);
            assert_eq!(late.code(), RefusalCode::Tombstone, "without {omitted}");
        }
    }
}

/// Promise: whatever a GC leaves out, it frees the address or names a missing field.
#[tokio::test]
async fn a_gc_frees_or_names_the_field() {
    let (_berthd, _folder, client) = start().await;
    let fields = ["cluster", "network", "node", "boot_id", "invoked_at_ms"];
    for (number, omitted) in subsets(&fields).iter().enumerate() {
        let name = format!("c{number}");
        client.allocate(add(&name)).await.expect("an address");
        let field = named(client.collect(without(gc(2_000), omitted)).await);
        assert!(omitted.contains(&field), "{field} without {omitted}");
        assert_eq!(
            is_held(&client, &name).await,
            !field.is_empty(),
            "without {omitted}"
        );
    }
}

/// Promise: a late DEL or GC frees nothing, with or without a boot id, and a repeated ADD without one replaces nothing.
#[tokio::test]
async fn a_missing_boot_id_is_no_reboot() {
    let (_berthd, _folder, client) = start().await;
    client.allocate(add("one")).await.expect("an address");
    for omitted in ["", "boot_id"] {
        let late = v1::ReleaseRequest {
            invoked_at_ms: 500,
            ..del("one")
        };
        assert_eq!(named(client.release(without(late, omitted)).await), omitted);
        assert_eq!(
            named(client.collect(without(gc(500), omitted)).await),
            omitted
        );
        assert!(is_held(&client, "one").await);
        assert_eq!(
            named(client.allocate(without(add("one"), omitted)).await),
            omitted
        );
    }
}

/// Promise: an ADD without a boot id does not take a running pod's static address. Control: one from a new boot does.
#[tokio::test]
async fn a_missing_boot_id_takes_no_static_address() {
    let (berthd, _folder, client) = start().await;
    let claim = v1::CreateClaimRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: "db".into(),
        vswitch: "pods".into(),
        policy: "never".into(),
        ..Default::default()
    };
    client.create_claim(claim).await.expect("a claim");
    let first = client.allocate(add("db")).await.expect("its address");
    let mut next = without(add("next"), "boot_id");
    next.pod.as_mut().expect("a pod").name = "db".into();
    next.deadline_ms = 1_000;
    refused_add(&mut berthd.allocator().await, next.clone()).await;
    assert!(is_held(&client, "db").await);
    next.boot_id = "boot-2".into();
    let rebooted = client.allocate(next).await.expect("its address");
    assert_eq!(rebooted.addresses, first.addresses);
}

/// Promise: a shim that never sends a time or a boot id still works, and learns what is missing when its ADD counts as outdated.
#[tokio::test]
async fn a_shim_without_times_still_works() {
    let (_berthd, _folder, client) = start().await;
    for (name, omitted, field) in [
        ("a", "invoked_at_ms", "invoked_at_ms"),
        ("b", "boot_id", "boot_id"),
        ("c", "invoked_at_ms boot_id", "invoked_at_ms"),
    ] {
        let request = without(add(name), omitted);
        client.allocate(request.clone()).await.expect(omitted);
        client
            .release(without(del(name), omitted))
            .await
            .expect(omitted);
        assert!(!is_held(&client, name).await, "without {omitted}");
        assert_eq!(named(client.allocate(request.clone()).await), field);
        let all = v1::AllocateAllRequest {
            interfaces: vec![request],
        };
        assert_eq!(named(client.allocate_all(all).await), field);
    }
}

/// Promise: ADD, CHECK, GC and DEL without a cluster mean "default", also for a DEL that overtakes its ADD. An ADD needs no deadline.
#[tokio::test]
async fn a_shim_needs_no_cluster_and_no_deadline() {
    let (berthd, _folder, client) = start().await;
    // Berth's own client would fill the deadline in.
    let mut shim = berthd.allocator().await;
    let short_add = |name| without(add(name), "attachment.cluster deadline_ms");
    let short_del = |name| without(del(name), "attachment.cluster");
    let added = shim.allocate(short_add("one")).await.expect("an address");
    let list = client.list_allocations(Default::default()).await;
    let stored = list.expect("a list").allocations.remove(0).attachment;
    assert_eq!(stored.expect("a key").cluster, "default");
    let check = v1::CheckRequest {
        attachment: short_add("one").attachment,
        addresses: vec![added.get_ref().addresses[0].address.clone()],
    };
    shim.check(check).await.expect("it is found");

    let mut stranger = short_del("one");
    stranger.node = "worker-9".into();
    stranger.boot_id = "boot-9".into();
    let answer = client.release(stranger).await.expect("an answer");
    assert!(!answer.released, "another node's DEL frees nothing");
    let collected = client.collect(without(gc(2_000), "cluster")).await;
    assert_eq!(collected.expect("an answer").released, 1);

    client.release(short_del("late")).await.expect("an answer");
    let late = client.allocate(short_add("late")).await;
    assert_eq!(late.expect_err("too late").code(), RefusalCode::Tombstone);
}

/// Promise: a claim needs no cluster and no policy, and a node no identity. Control: a registered node keeps its own.
#[tokio::test]
async fn an_administrator_gets_berthctls_defaults() {
    let (_berthd, _folder, client) = start().await;
    let claim = v1::CreateClaimRequest {
        namespace: "web".into(),
        pod: "db".into(),
        vswitch: "pods".into(),
        ..Default::default()
    };
    let claim = client.create_claim(claim).await.expect("a claim");
    assert_eq!(claim.name, "default/web/db");
    assert_eq!(claim.policy, "never");
    let explain = v1::ExplainPodRequest {
        namespace: "web".into(),
        pod: "db".into(),
        ..Default::default()
    };
    client.explain_pod(explain).await.expect("an answer");

    let register = |name| client.register_node(without(node(name), "identity"));
    let new = register("worker-7").await.expect("a node");
    assert_eq!(new.identity, "worker-7");
    let known = register("worker-1").await.expect("a node");
    assert_eq!(known.identity, node("worker-1").identity);
    assert_ne!(known.identity, "worker-1");
}

/// Promise: a later interface of AllocateAll does not silently go without what the first one has.
#[tokio::test]
async fn all_interfaces_are_complete() {
    let (_berthd, _folder, client) = start().await;
    for omitted in [
        "node",
        "boot_id",
        "invoked_at_ms",
        "pod",
        "attachment.cluster",
        "",
    ] {
        let mut second = add("one");
        second.attachment.as_mut().expect("a key").interface = "net1".into();
        let interfaces = vec![add("one"), without(second, omitted)];
        let answer = client.allocate_all(v1::AllocateAllRequest { interfaces });
        assert_eq!(named(answer.await), omitted);
    }
}

/// Promise: a node without a zone is ready and gets addresses, and CHECK and a renewal name what they lack.
#[tokio::test]
async fn the_other_calls() {
    let (_berthd, _folder, client) = start().await;
    for (omitted, field) in [("name", "name"), ("identity", ""), ("zone", "")] {
        let answer = client.register_node(without(node("worker-1"), omitted));
        assert_eq!(named(answer.await), field);
    }
    let status = v1::StatusRequest {
        node: "worker-1".into(),
        ..Default::default()
    };
    let status = client.status(status).await.expect("an answer");
    assert!(status.ready, "{status:?}");
    client
        .allocate(without(add("one"), "pod"))
        .await
        .expect("an address");
    let check = v1::CheckRequest {
        attachment: key("one"),
        addresses: Vec::new(),
    };
    assert_eq!(named(client.check(check).await), "addresses");
    for omitted in ["node", "boot_id", "epoch"] {
        let renewal = v1::RenewSessionRequest {
            node: "worker-1".into(),
            boot_id: "boot-1".into(),
            epoch: 1,
            ..Default::default()
        };
        assert_eq!(
            named(client.renew_session(without(renewal, omitted)).await),
            omitted
        );
    }
}

/// Promise: a DEL without `node` means the node of the caller's certificate. Control: another node's frees nothing.
#[tokio::test]
async fn the_certificate_names_the_node() {
    let (folder, authority) = (directory(), crate::tls::Authority::new());
    let berthd = crate::tls::secure(&authority, folder.path());
    let admin = authority.channel(&berthd, "admin/eve").await;
    world(
        &mut v1::admin_client::AdminClient::new(admin.clone()),
        "10.0.3.0/24",
    )
    .await;
    let allocator = v1::allocator_client::AllocatorClient::new;
    allocator(admin)
        .allocate(add("one"))
        .await
        .expect("an address");
    for (name, is_released) in [("node/worker-2", false), ("node/worker-1", true)] {
        let mut caller = allocator(authority.channel(&berthd, name).await);
        let answer = caller.release(without(del("one"), "node attachment.network"));
        assert_eq!(answer.await.expect(name).get_ref().released, is_released);
    }
}
