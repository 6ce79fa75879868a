//! `berthctl flows` on a real server, which asks the test in an agent's place.

use crate::world::*;
use berth_client::{Client, FactsSession, FactsSource};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::*;
use berth_testkit::polling::{PATIENCE, wait_for};
use std::net::Ipv4Addr;

const NODE: &str = "ip-192-168-104-217.ec2.internal";
const NODE_ADDRESS: &str = "192.168.104.217";
/// Each pod's namespace, StatefulSet and number.
const PODS: [(&str, &str, u8); 6] = [
    ("shop", "web", 0),
    ("shop", "web", 1),
    ("shop", "checkout-payment-gateway-v2", 0),
    ("shop", "db", 0),
    ("ingress-nginx", "controller", 0),
    ("batch", "report", 0),
];

fn facts() -> Vec<Report> {
    let pod = |(namespace, set, number): (&str, &str, u8)| {
        Report::Pod(PodFact {
            namespace: namespace.into(),
            name: format!("{set}-{number}"),
            uid: format!("{set}-{number}-{NODE}"),
            node: NODE.into(),
            owner: format!("StatefulSet/{set}"),
            ..PodFact::default()
        })
    };
    let node = Report::Node(NodeFact {
        name: NODE.into(),
        addresses: vec![NODE_ADDRESS.into()],
        ..NodeFact::default()
    });
    PODS.map(pod).into_iter().chain([node]).collect()
}

fn record(source: &str, destination: &str, port: u32) -> FlowRecord {
    let octets = |text: &str| {
        text.parse::<Ipv4Addr>()
            .expect("an address")
            .octets()
            .to_vec()
    };
    FlowRecord {
        source: octets(source).into(),
        destination: octets(destination).into(),
        protocol: "TCP".into(),
        port,
        calls: 7,
        ..FlowRecord::default()
    }
}

/// Stands in for the agent of [`NODE`]. Like an agent, it opens its stream again when that breaks.
async fn answer_flow_queries(client: Client, records: Vec<FlowRecord>) {
    loop {
        let request = WatchFlowQueriesRequest { node: NODE.into() };
        let mut queries = client.watch_flow_queries(request).await.expect("a stream");
        while let Ok(Some(query)) = queries.message().await {
            let answer = FlowAnswer {
                node: NODE.into(),
                id: query.id,
                now_wall_ms: now_ms(),
                records: records.clone(),
                knows_open: true,
                ..FlowAnswer::default()
            };
            client.answer_flow_query(answer).await.expect("taken");
        }
    }
}

/// Six pods on a node with a long name, whose calls are always a moment old. The other two nodes give no flows.
pub fn world_with_flows() -> (World, FactsSession) {
    let world = World::new("10.0.3.0/24");
    world.ctl(&format!("node register {NODE} --zone a --identity i-long"));
    let session = world.runtime.block_on(async {
        let session = FactsSource::new("default", "test").start(world.client.clone(), facts());
        session.settled(PATIENCE).await.expect("settled");
        session
    });
    let [web, other_web, checkout, db, ingress, report] = PODS.map(|(namespace, set, number)| {
        let request = add(&format!("{namespace}/{set}-{number}"), NODE);
        let answer = world.runtime.block_on(world.client.allocate(request));
        answer.expect("an address").addresses.swap_remove(0).address
    });
    let records = vec![
        record(&ingress, &web, 8080),
        record(&web, &checkout, 443),
        record(&other_web, &checkout, 443),
        record(&checkout, &db, 5432),
        record(&checkout, "203.0.113.9", 443),
        FlowRecord {
            stage: FlowStage::Denied.into(),
            ..record(&report, &db, 5432)
        },
    ];
    world
        .runtime
        .spawn(answer_flow_queries(world.client.clone(), records));
    wait_for("the node answers", || {
        world.ctl("flows").contains("shop/web-0")
    });
    (world, session)
}

/// Promise: `flows` filters by either end and by the verdict, sums up workloads, writes CSV, and names the nodes that it lacks.
#[test]
fn flows_are_a_list() {
    let (world, _facts) = world_with_flows();
    for (options, lines) in [
        ("--since 1h", 6),
        ("shop/db-0", 2),
        ("--namespace batch", 1),
        ("--workload shop/web", 3),
        ("--workload shop/web --by workload", 2),
        ("--denied", 1),
        ("--namespace other", 0),
    ] {
        let answer = world.json(&format!("flows {options}"));
        assert_eq!(
            answer["items"].as_array().map(Vec::len),
            Some(lines),
            "{options}: {answer}"
        );
    }
    let csv = world.ctl("flows --denied -o csv");
    assert!(
        csv.contains("\nbatch/report-0,shop/db-0,TCP,5432,denied,7,"),
        "{csv}"
    );
    let empty = world.ctl("flows --namespace other -o csv");
    assert_eq!(empty.lines().next(), csv.lines().next());
    let gaps = &world.json("flows")["gaps"];
    assert_eq!(
        gaps[0]["nodes"],
        serde_json::json!(["worker-1", "worker-2"])
    );
}
