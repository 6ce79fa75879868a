//! The stream of Kubernetes' Services, over the wire.

use crate::facts::Source;
use crate::harness::*;
use crate::network::client;
use crate::network_policy::{bind, pod};
use crate::three::{Plan, leader};
use berth_client::{Client, FactsSource};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{self, RefusalCode, ServiceUpdate};
use prost::Message;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::Streaming;

struct Node(Streaming<ServiceUpdate>);

impl Node {
    async fn watch(client: &Client, node: &str) -> Self {
        let request = v1::WatchServicesRequest { node: node.into() };
        Self(client.watch_services(request).await.expect("a stream"))
    }

    async fn next(&mut self) -> ServiceUpdate {
        let update = timeout(PATIENCE, self.0.message()).await.expect("in time");
        update.expect("no error").expect("no end")
    }

    /// All updates up to the next synced one that is no heartbeat, as one.
    async fn news(&mut self) -> ServiceUpdate {
        let mut all = ServiceUpdate::default();
        let read = async {
            while !all.synced || all == changes() {
                all.synced = false;
                let bytes = self.next().await.encode_to_vec();
                all.merge(&bytes[..]).expect("an update");
                (all.age_ms, all.scheduled) = (None, None);
            }
        };
        timeout(PATIENCE * 2, read).await.expect("news in time");
        all
    }

    /// A heartbeat of the previous list may still be on its way.
    async fn gets_nothing(&mut self) {
        let read = async {
            loop {
                let update = self.next().await;
                if update == ServiceUpdate::default() {
                    break;
                }
                assert_eq!(
                    ServiceUpdate {
                        age_ms: None,
                        ..update
                    },
                    changes()
                );
            }
        };
        timeout(PATIENCE, read).await.expect("an empty heartbeat");
    }
}

fn changes() -> ServiceUpdate {
    ServiceUpdate {
        synced: true,
        ..Default::default()
    }
}

async fn list(
    berthd: &Berthd,
    cluster: &str,
    reports_services: bool,
    facts: Vec<Report>,
) -> Source {
    let begin = v1::FactsBegin {
        cluster: cluster.into(),
        source: "test".into(),
        epoch: 1,
        reports_services,
        ..Default::default()
    };
    let mut source = Source::begin_with(berthd, begin).await.expect("begun");
    for fact in facts
        .into_iter()
        .chain([Report::Synced(v1::FactsSynced {})])
    {
        source.say(fact).await.expect("taken");
    }
    source
}

fn service(name: &str) -> v1::ServiceFact {
    v1::ServiceFact {
        namespace: "web".into(),
        name: name.into(),
        cluster_ips: vec!["10.96.0.7".into()],
        ..Default::default()
    }
}

fn slice(name: &str, endpoints: usize) -> v1::EndpointSliceFact {
    let endpoint = |number| v1::ServiceEndpoint {
        address: format!("10.88.0.{number}"),
        node: "a-node-with-a-long-name.".repeat(4),
        ready: true,
        ..Default::default()
    };
    v1::EndpointSliceFact {
        namespace: "web".into(),
        name: name.into(),
        service: name.into(),
        endpoints: (0..endpoints).map(endpoint).collect(),
        ..Default::default()
    }
}

fn machine(name: &str) -> Report {
    Report::Node(v1::NodeFact {
        name: name.into(),
        addresses: vec!["192.0.2.1".into()],
        labels: [("topology.kubernetes.io/zone".into(), "a".into())].into(),
        ..Default::default()
    })
}

fn shop(services: &[&str]) -> Vec<Report> {
    let services = services.iter().map(|name| Report::Service(service(name)));
    services.chain([machine("worker-1")]).collect()
}

/// Promise: a snapshot above gRPC's size limit arrives whole, and after it a changed slice is all that is sent. A node that has read
/// nothing meanwhile ends with the newest version.
#[tokio::test]
async fn a_large_cluster_costs_one_slice_per_change() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let names = (0..5_000).map(|number| format!("app-{number}"));
    let facts = names.flat_map(|name| {
        [
            Report::Service(service(&name)),
            Report::EndpointSlice(slice(&name, 10)),
        ]
    });
    let source = FactsSource::new("main", "test").with_services(true);
    let session = source.start(client.clone(), facts.chain([machine("worker-1")]));
    session.settled(PATIENCE * 4).await.expect("settled");
    let mut slow = Node::watch(&crate::network::client(&[&berthd]), "worker-1").await;
    let mut node = Node::watch(&client, "worker-1").await;
    let snapshot = node.news().await;
    assert!(snapshot.begins_snapshot && snapshot.encoded_len() > 4 << 20);
    assert_eq!(
        (snapshot.services.len(), snapshot.slices.len()),
        (5_000, 5_000)
    );
    let own = &snapshot.nodes[0];
    assert_eq!(
        (&*own.name, &*own.zone, &*own.addresses[0]),
        ("worker-1", "a", "192.0.2.1")
    );

    for endpoints in 11..61 {
        session.report(Report::EndpointSlice(slice("app-7", endpoints)));
        let slices = vec![slice("app-7", endpoints)];
        assert_eq!(
            node.news().await,
            ServiceUpdate {
                slices,
                ..changes()
            }
        );
    }
    let mut versions = Vec::new();
    while versions.last() != Some(&60) {
        let slices = slow.news().await.slices.into_iter();
        versions.extend(
            slices
                .filter(|one| one.name == "app-7")
                .map(|one| one.endpoints.len()),
        );
    }
    assert_eq!(versions, [10, 60], "no version between them was queued");
}

/// Promise: a new operator costs a node only the differences. Neither a source without Services nor another cluster's list empties it.
#[tokio::test]
async fn only_the_own_clusters_complete_list_counts() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let _first = list(&berthd, "main", true, shop(&["db", "old"])).await;
    let mut node = Node::watch(&client, "worker-1").await;
    assert_eq!(node.news().await.services.len(), 2);

    let _other = list(
        &berthd,
        "other",
        true,
        vec![machine("far-1"), Report::Service(service("far"))],
    )
    .await;
    let _second = list(&berthd, "main", true, shop(&["db", "new"])).await;
    let gone = v1::ServiceFact {
        gone: true,
        cluster_ips: Vec::new(),
        ..service("old")
    };
    let services = vec![gone, service("new")];
    assert_eq!(
        node.news().await,
        ServiceUpdate {
            services,
            ..changes()
        }
    );

    let _without = list(&berthd, "main", false, shop(&[])).await;
    let mut restarted = Node::watch(&client, "worker-1").await;
    tokio::join!(node.gets_nothing(), restarted.gets_nothing());
    // The control: a cluster that really has no Services empties the nodes.
    let _empty = list(&berthd, "main", true, shop(&[])).await;
    for node in [&mut node, &mut restarted] {
        let snapshot = node.news().await;
        assert!(snapshot.begins_snapshot && snapshot.services.is_empty());
    }
}

/// Promise: a node learns which of its own pods opt out. The annotation wins over the detection, and a bad value is reported.
#[tokio::test]
async fn pods_opt_out() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let meshed = |name| v1::PodFact {
        socket_opt_out: "a mesh".into(),
        ..pod(name)
    };
    let annotated = |value: &str, pod| v1::PodFact {
        annotations: [("berth.io/socketServices".into(), value.into())].into(),
        ..pod
    };
    let pods = [
        pod("plain"),
        annotated("Yes", meshed("overridden")),
        v1::PodFact {
            node: "worker-2".into(),
            ..meshed("elsewhere")
        },
        v1::PodFact {
            no_address: true,
            ..meshed("on-the-host")
        },
        annotated("maybe", meshed("typo")),
    ];
    let mut source = list(&berthd, "main", true, pods.map(Report::Pod).into()).await;
    let mut node = Node::watch(&client, "worker-1").await;
    let mut opt_outs = async || {
        let opt_outs = node.news().await.opt_outs.into_iter();
        Vec::from_iter(opt_outs.map(|one| format!("{}: {}", one.uid, one.reason)))
    };
    assert_eq!(opt_outs().await, ["uid-of-typo: a mesh"]);
    let by_annotation = "uid-of-plain: its annotation berth.io/socket-services turns it off";
    let gone = v1::PodFact {
        gone: true,
        node: String::new(),
        ..pod("plain")
    };
    for (fact, expected) in [
        (annotated(" OFF", pod("plain")), by_annotation),
        (gone, "uid-of-plain: "),
    ] {
        source.say(Report::Pod(fact)).await.expect("taken");
        assert_eq!(opt_outs().await, [expected]);
    }

    bind(&client, add("typo")).await;
    bind(&client, add("overridden")).await;
    let troubles = client
        .list_troubles(Default::default())
        .await
        .expect("listed")
        .troubles;
    let of_pods: Vec<_> = troubles.iter().filter(|one| one.kind == "Pod").collect();
    assert!(
        of_pods.len() == 1 && of_pods[0].message.contains("\"maybe\""),
        "{troubles:?}"
    );
}

/// Promise: a deposed leader ends its streams, and the next one sends nothing before it has facts.
#[tokio::test]
async fn a_new_leader_waits_for_services() {
    let plan = Plan::new(3);
    let all = plan.begin();
    let all: Vec<_> = all.iter().collect();
    let (old, client) = (leader(&all).await, client(&all));
    world(&mut all[old].admin().await, "10.0.3.0/24").await;
    let _source = list(all[old], "main", true, shop(&["db"])).await;
    let mut before = Node::watch(&client, "worker-1").await;
    let snapshot = before.news().await;

    client
        .transfer_leadership(Default::default())
        .await
        .expect("handed over");
    let ended = loop {
        let next = timeout(PATIENCE, before.0.message())
            .await
            .expect("in time");
        if let Err(status) = next.map(|one| one.expect("no plain end")) {
            break status;
        }
    };
    assert_eq!(refusal(&ended).code(), RefusalCode::NotLeader);
    let mut after = Node::watch(&client, "worker-1").await;
    after.gets_nothing().await;
    let _source = list(all[leader(&all).await], "main", true, shop(&["db"])).await;
    assert_eq!(after.news().await, snapshot);
}

/// Promise: a node gets the age that the operator reports. Neither changes nor heartbeats make it younger, only a confirmation does.
/// The node also learns when the operator withdraws its confirmation, or goes.
#[tokio::test]
async fn the_age_covers_the_operator() {
    const HOUR_MS: u64 = 3_600_000;
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let source = FactsSource::new("main", "test").with_services(true);
    let source = source.confirmed_at(Instant::now() - Duration::from_millis(HOUR_MS));
    let session = source.start(client.clone(), shop(&["db"]));
    let mut node = Node::watch(&client, "worker-1").await;
    node.news().await;
    session.report(Report::Service(service("new")));
    node.news().await;
    assert!(node.next().await.age_ms >= Some(HOUR_MS));
    session.confirm(Instant::now(), Duration::ZERO);
    let is_young = async { while node.next().await.age_ms.expect("an age") >= HOUR_MS {} };
    timeout(PATIENCE, is_young).await.expect("in time");

    session.confirm(
        Instant::now() - Duration::from_millis(2 * HOUR_MS),
        Duration::ZERO,
    );
    let is_withdrawn =
        async { while !(Some(HOUR_MS)..Some(u64::MAX)).contains(&node.next().await.age_ms) {} };
    timeout(PATIENCE, is_withdrawn).await.expect("in time");
    session.end(PATIENCE).await;
    let has_no_source = async { while node.next().await.age_ms != Some(u64::MAX) {} };
    timeout(PATIENCE, has_no_source).await.expect("in time");
}

/// Promise: `whohas` and the history name the Service for which an address is withheld, and `whohas`
/// still does so for the past. Controls: each address has its own Service, and a free one has none.
#[tokio::test]
async fn a_withheld_address_names_its_service() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let mut admin = berthd.admin().await;
    let office = v1::CreateVSwitchRequest {
        outside: Some(v1::Outside {
            announce: "link".into(),
            ..Default::default()
        }),
        ..vswitch("office", "10.0.4.0/24")
    };
    admin.create_v_switch(office).await.expect("a vSwitch");
    let balancers = [("shop", "10.0.4.140"), ("blog", "10.0.4.141")];
    let facts = balancers.map(|(name, address)| {
        Report::Service(v1::ServiceFact {
            external_ips: vec![address.into()],
            ..service(name)
        })
    });
    let _source = list(&berthd, "main", true, facts.into()).await;
    let who_has = async |address: &str, at_wall_ms| {
        let request = v1::WhoHasRequest {
            address: address.into(),
            at_wall_ms,
            ..Default::default()
        };
        let answer = berthd.admin().await.who_has(request).await;
        answer.expect("an answer").into_inner()
    };
    for (name, address) in balancers {
        eventually("the address is withheld", async || {
            who_has(address, 0).await.state() == v1::AddressState::Foreign
        })
        .await;
        let reason = format!("Service web/{name} has it");
        let now = who_has(address, 0).await;
        assert_eq!(now.withheld_reason, reason);
        assert_eq!(
            who_has(address, now.since_wall_ms).await.withheld_reason,
            reason
        );
        let request = v1::ListHistoryRequest {
            subject: Some(v1::list_history_request::Subject::Address(address.into())),
            ..Default::default()
        };
        let history = admin.list_history(request).await.expect("a history");
        assert_eq!(history.get_ref().groups[0].reason, reason);
    }
    assert_eq!(who_has("10.0.4.142", 0).await.withheld_reason, "");
}

/// Promise: `explain` lists a Service's backends. Control: an unknown Service is refused.
#[tokio::test]
async fn a_service_is_explained() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let mut backends = slice("shop", 2);
    backends.endpoints[1].ready = false;
    let facts = vec![
        Report::Service(service("shop")),
        Report::EndpointSlice(backends),
    ];
    let _source = list(&berthd, "main", true, facts).await;
    let mut admin = berthd.admin().await;
    let request = |name: &str| v1::ExplainPodRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: format!("svc/{name}"),
        stale: false,
    };
    let explained = admin.explain_pod(request("shop")).await.expect("explained");
    let text = explained.get_ref().findings.join("\n");
    for part in [
        "10.96.0.7",
        "Ready backends: 1 of 2",
        "10.88.0.1",
        "is not ready",
    ] {
        assert!(text.contains(part), "{text}");
    }
    let unknown = admin.explain_pod(request("blog")).await;
    assert_eq!(
        refusal(&unknown.expect_err("refused")).code(),
        RefusalCode::NotFound
    );
}
