//! All interfaces of a pod, or none: in one request, and by what the pod lists; and the address that a static pod keeps for each.

use crate::facts::Source;
use crate::harness::*;
use berth_proto::v1::admin_client::AdminClient;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{self, AllocateRequest};
use std::collections::HashMap;
use tonic::Code;
use tonic::transport::Channel;

/// An ADD of one interface of a sandbox; the network has the vSwitch's name.
fn of(container: &str, interface: &str, vswitch: &str) -> AllocateRequest {
    let mut request = add(container);
    let key = request.attachment.as_mut().expect("there");
    (key.interface, key.network) = (interface.into(), vswitch.into());
    request.vswitch = vswitch.into();
    request
}

fn all(interfaces: Vec<AllocateRequest>) -> v1::AllocateAllRequest {
    v1::AllocateAllRequest { interfaces }
}

fn three(container: &str) -> v1::AllocateAllRequest {
    let places = [("eth0", "pods"), ("net1", "storage"), ("net2", "pods")];
    all(places.map(|(at, of_it)| of(container, at, of_it)).into())
}

/// Who has addresses, as container/interface.
async fn bound(admin: &mut AdminClient<Channel>) -> Vec<String> {
    let list = v1::ListAllocationsRequest::default();
    let list = admin.list_allocations(list).await.expect("a list");
    let keys = list.into_inner().allocations.into_iter();
    let keys = keys.map(|row| row.attachment.expect("a key"));
    let mut keys: Vec<String> = keys
        .map(|key| format!("{}/{}", key.container_id, key.interface))
        .collect();
    keys.sort();
    keys
}

/// Promise: with one vSwitch full a pod gets none of its three interfaces and is told which one failed; with room it gets all, and the ADD
/// of each by itself finds the same address.
#[tokio::test]
async fn a_pod_gets_all_its_interfaces_or_none() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let (mut admin, mut allocator) = (berthd.admin().await, berthd.allocator().await);
    world(&mut admin, "10.0.3.0/24").await;
    let mut storage = vswitch("storage", "10.0.4.0/30");
    storage.cooling_ms = 1;
    admin.create_v_switch(storage).await.expect("a vSwitch");
    for container in ["x", "y"] {
        let full = of(container, "eth0", "storage");
        allocator.allocate(full).await.expect("an address");
    }

    let refused = allocator.allocate_all(three("one")).await;
    let refused = refused.expect_err("storage is full");
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused:?}");
    let said = refused.message();
    assert!(said.contains("net1") && said.contains("storage"), "{said}");
    assert_eq!(bound(&mut admin).await, ["x/eth0", "y/eth0"]);

    let mut gone = del("x");
    gone.attachment = of("x", "eth0", "storage").attachment;
    assert!(
        allocator
            .release(gone)
            .await
            .expect("released")
            .into_inner()
            .released
    );
    let given = allocator.allocate_all(three("one")).await;
    let given = given.expect("all of them").into_inner().interfaces;
    assert!(given.len() == 3 && given.iter().all(|one| one.created));
    assert_eq!(
        bound(&mut admin).await,
        ["one/eth0", "one/net1", "one/net2", "y/eth0"]
    );
    for (mut single, first) in three("one").interfaces.into_iter().zip(given) {
        single.invoked_at_ms += 10;
        let again = allocator
            .allocate(single)
            .await
            .expect("it has one")
            .into_inner();
        assert_eq!((again.addresses, again.created), (first.addresses, false));
    }
}

/// Promise: a list that is no pod's interfaces is refused by field, and nothing is bound.
#[tokio::test]
async fn a_wrong_list_is_refused_whole() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let (mut admin, mut allocator) = (berthd.admin().await, berthd.allocator().await);
    world(&mut admin, "10.0.3.0/24").await;
    let many = (0..17).map(|number| of("one", &format!("net{number}"), "pods"));
    let elsewhere = AllocateRequest {
        node: "worker-2".into(),
        ..of("one", "net1", "pods")
    };
    for (interfaces, reason) in [
        (Vec::new(), "has 0 entries"),
        (many.collect(), "has 17 entries"),
        (vec![add("one"), add("one")], "eth0 is listed twice"),
        (vec![add("one"), add("two")], "a different pod sandbox"),
        (vec![add("one"), elsewhere], "must all be on the same node"),
        (vec![add("one"), of("one", "a:b", "pods")], "':'"),
    ] {
        let refused = allocator.allocate_all(all(interfaces)).await;
        let refused = refused.expect_err(reason);
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().contains(reason), "{refused:?}");
    }
    assert_eq!(bound(&mut admin).await, [] as [&str; 0]);
}

/// A source of facts that knows one pod, with these annotations.
async fn pod_with(
    berthd: &Berthd,
    (name, node): (&str, &str),
    annotations: &[(&str, &str)],
) -> Source {
    let mut source = Source::begin(berthd, 1).await.expect("begun");
    say_pod(&mut source, (name, node), annotations).await;
    let synced = Report::Synced(v1::FactsSynced {});
    source.say(synced).await.expect("taken");
    source
}

async fn say_pod(source: &mut Source, (name, node): (&str, &str), annotations: &[(&str, &str)]) {
    let own = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    let pod = v1::PodFact {
        namespace: "web".into(),
        name: name.into(),
        uid: format!("uid-of-{name}"),
        node: node.into(),
        annotations: annotations.iter().map(own).collect::<HashMap<_, _>>(),
        ..Default::default()
    };
    source.say(Report::Pod(pod)).await.expect("taken");
}

/// Promise: a pod that is static by its annotation, and lists its interfaces, has a claim for each after its first ADD, and finds both addresses on
/// another node.
#[tokio::test]
async fn a_static_pods_list_follows_it() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let (mut admin, mut allocator) = (berthd.admin().await, berthd.allocator().await);
    world(&mut admin, "10.0.3.0/24").await;
    admin.register_node(node("worker-2")).await.expect("a node");
    let asks = [
        ("berth.io/interfaces", "pods@net1"),
        ("berth.io/static-address", "never"),
    ];
    let mut source = pod_with(&berthd, ("one", "worker-1"), &asks).await;
    let mut given = Vec::new();
    for (at, container) in [("worker-1", "one"), ("worker-2", "two")] {
        say_pod(&mut source, ("one", at), &asks).await;
        let one = |interface| {
            let mut request = of(container, interface, "");
            let key = request.attachment.as_mut().expect("there");
            key.network = "pods".into();
            let pod = request.pod.as_mut().expect("there");
            (pod.name, pod.uid) = ("one".into(), "uid-of-one".into());
            request.node = at.into();
            request
        };
        for interface in ["eth0", "net1"] {
            let answer = allocator.allocate(one(interface)).await.expect("its own");
            let answer = answer.into_inner();
            given.push((answer.claim, answer.addresses[0].address.clone()));
        }
        for interface in ["eth0", "net1"] {
            end(&berthd, &one(interface)).await;
        }
    }
    assert_eq!(given[..2], given[2..]);
    let claims: Vec<&str> = given[..2].iter().map(|(claim, _)| claim.as_str()).collect();
    assert_eq!(claims, ["main/web/one", "main/web/one@net1"]);
}

/// Promise: the first ADD of a pod that lists its interfaces binds them all; the next ADDs get theirs, and the DEL of one that was asked for ends
/// what nobody has asked for.
#[tokio::test]
async fn a_pods_list_is_bound_with_its_first_add() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let (mut admin, mut allocator) = (berthd.admin().await, berthd.allocator().await);
    world(&mut admin, "10.0.3.0/24").await;
    let list = [("berth.io/interfaces", "pods@net1, pods@net2=pods")];
    let _source = pod_with(&berthd, ("one", "worker-1"), &list).await;

    allocator.allocate(add("one")).await.expect("an address");
    assert_eq!(
        bound(&mut admin).await,
        ["one/eth0", "one/net1", "one/net2"]
    );
    let mut next = of("one", "net1", "pods");
    next.invoked_at_ms += 10;
    let given = allocator
        .allocate(next)
        .await
        .expect("its own")
        .into_inner();
    assert!(given.created, "nobody has used it");
    assert!(
        allocator
            .release(del("one"))
            .await
            .expect("released")
            .into_inner()
            .released
    );
    assert_eq!(bound(&mut admin).await, ["one/net1"]);
}

/// Both interfaces of static pod db-0.
fn both(container: &str, node: &str) -> v1::AllocateAllRequest {
    let item = |(interface, vswitch)| {
        let mut request = of(container, interface, vswitch);
        let pod = request.pod.as_mut().expect("there");
        pod.name = "db-0".into();
        request.node = node.into();
        request
    };
    all([("eth0", "pods"), ("net1", "storage")].map(item).into())
}

async fn end(berthd: &Berthd, request: &AllocateRequest) {
    let gone = v1::ReleaseRequest {
        attachment: request.attachment.clone(),
        node: request.node.clone(),
        ..del("any")
    };
    let ended = berthd.allocator().await.release(gone).await;
    assert!(ended.expect("released").into_inner().released);
}

fn addresses(given: &v1::AllocateAllResponse) -> Vec<&str> {
    let addresses = given
        .interfaces
        .iter()
        .flat_map(|response| &response.addresses);
    addresses.map(|address| address.address.as_str()).collect()
}

/// Promise: a static pod's interfaces in two vSwitches have a claim each, and both addresses follow it to another node; while one of them is still held
/// elsewhere, neither is bound.
#[tokio::test]
async fn a_static_pod_keeps_the_address_of_each_interface() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let (mut admin, mut allocator) = (berthd.admin().await, berthd.allocator().await);
    world(&mut admin, "10.0.3.0/24").await;
    admin.register_node(node("worker-2")).await.expect("a node");
    let storage = vswitch("storage", "10.0.4.0/24");
    admin.create_v_switch(storage).await.expect("a vSwitch");
    let kept = ["10.0.3.50", "10.0.4.60"];
    for (pod, vswitch, address) in [("db-0", "pods", kept[0]), ("db-0@net1", "storage", kept[1])] {
        let create = v1::CreateClaimRequest {
            cluster: "main".into(),
            namespace: "web".into(),
            pod: pod.into(),
            vswitch: vswitch.into(),
            addresses: vec![address.into()],
            policy: "never".into(),
            ..Default::default()
        };
        let made = admin.create_claim(create).await.expect("made");
        assert_eq!(made.into_inner().name, format!("main/web/{pod}"));
    }
    let first = both("one", "worker-1");
    let given = allocator.allocate_all(first.clone()).await.expect("both");
    assert_eq!(addresses(&given.into_inner()), kept);

    end(&berthd, &first.interfaces[0]).await;
    let mut hasty = both("two", "worker-2");
    for one in &mut hasty.interfaces {
        one.deadline_ms = 3_000;
    }
    let refused = refused_call(async || allocator.allocate_all(hasty.clone()).await).await;
    assert!(refused.message().contains("db-0@net1"), "{refused:?}");
    assert_eq!(bound(&mut admin).await, ["one/net1"]);

    end(&berthd, &first.interfaces[1]).await;
    let second = allocator.allocate_all(both("two", "worker-2")).await;
    assert_eq!(addresses(&second.expect("both").into_inner()), kept);
    assert_eq!(bound(&mut admin).await, ["two/eth0", "two/net1"]);
    let explain = v1::ExplainPodRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: "db-0".into(),
        ..Default::default()
    };
    let explained = admin.explain_pod(explain).await.expect("explained");
    let said = explained.into_inner().findings.join(" ");
    assert!(
        said.contains("main/web/db-0@net1: The pod's static address is in use on worker-2"),
        "{said}"
    );
}
