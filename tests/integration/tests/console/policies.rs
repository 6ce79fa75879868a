//! berthctl's commands about NetworkPolicies, on a real server.

use crate::world::*;
use berth_client::{FactsSession, FactsSource, PolicyReporting};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::*;
use berth_testkit::polling::{PATIENCE, wait_for};

const PODS: [(&str, &str); 3] = [("db-0", "db"), ("web-0", "web"), ("job-0", "job")];

fn app(name: &str) -> Option<PolicySelector> {
    let requirements = vec![PolicyRequirement {
        key: "app".into(),
        operator: "In".into(),
        values: vec![name.into()],
    }];
    Some(PolicySelector { requirements })
}

/// Only web may reach db, on its port sql.
fn facts() -> Vec<Report> {
    let pod = |(name, app): (&str, &str)| {
        Report::Pod(PodFact {
            namespace: "shop".into(),
            name: name.into(),
            uid: format!("{name}-worker-1"),
            node: "worker-1".into(),
            labels: [("app".into(), app.into())].into(),
            ports: vec![NamedPort {
                name: "sql".into(),
                protocol: IpProtocol::Tcp.into(),
                number: 5432,
            }],
            ..PodFact::default()
        })
    };
    let rules = vec![PolicyRule {
        peers: vec![PolicyPeer {
            pods: app("web"),
            ..PolicyPeer::default()
        }],
        ports: vec![PolicyPort {
            protocol: IpProtocol::Tcp.into(),
            name: "sql".into(),
            ..PolicyPort::default()
        }],
    }];
    let policy = Report::NetworkPolicy(NetworkPolicyFact {
        namespace: "shop".into(),
        name: "only-web".into(),
        pods: app("db"),
        ingress: Some(PolicyRules { rules }),
        ..NetworkPolicyFact::default()
    });
    PODS.map(pod).into_iter().chain([policy]).collect()
}

/// With three pods, a policy, and two denials that the test reports in the agent's place.
pub fn world_with_denials() -> (World, FactsSession) {
    let world = World::new("10.0.3.0/24");
    let source = FactsSource::new("default", "test").with_policies(PolicyReporting {
        is_complete: true,
        mode: NetworkPolicyMode::Enforce,
    });
    let session = world.runtime.block_on(async {
        let session = source
            .with_services(true)
            .start(world.client.clone(), facts());
        session.settled(PATIENCE).await.expect("settled");
        session
    });
    let [db, web, job] = PODS.map(|(name, _)| world.add(&format!("shop/{name}")));
    wait_for("the leader knows the pods' addresses", || {
        let output = world
            .command(&format!("trace {job} {db} --port 80"))
            .output();
        output.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains("shop/job-0"))
    });
    let denial = |source: &str, destination: &str, protocol: &str, port, egress| Denial {
        source: source.into(),
        destination: destination.into(),
        protocol: protocol.into(),
        port,
        egress,
        packets: 3,
        ..Denial::default()
    };
    let report = PolicyReport {
        node: "worker-1".into(),
        mode: NetworkPolicyMode::Enforce.into(),
        denials: vec![
            denial(&job, &db, "TCP", 5432, false),
            denial(&web, "203.0.113.9", "UDP", 53, true),
        ],
        ..PolicyReport::default()
    };
    world
        .runtime
        .block_on(world.client.report_policies(report))
        .expect("taken");
    (world, session)
}

/// Promise: `trace` names the policy, and its exit status is the verdict. `explain` names a pod's policies.
#[test]
fn trace_says_why() {
    let (world, _facts) = world_with_denials();
    for port in ["5432", "TCP/5432", "sql"] {
        let answer = world.json(&format!("trace shop/web-0 shop/db-0 --port {port}"));
        assert_eq!(answer["ingress"]["policy"], "shop/only-web", "{port}");
    }
    for denied in [
        "shop/job-0 shop/db-0 --port 5432",
        "shop/web-0 shop/db-0 --port 5432/udp",
    ] {
        let output = world
            .command(&format!("trace {denied}"))
            .output()
            .expect("it runs");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(
            text.starts_with("denied: ") && text.contains("only-web"),
            "{text}"
        );
        assert_eq!(output.status.code(), Some(1));
    }
    world.refuses("trace shop/web-9 shop/db-0 --port 80", "web-9");
    assert!(world.ctl("explain shop/db-0").contains("shop/only-web"));
    assert!(!world.ctl("explain shop/web-0").contains("only-web"));
}

/// Promise: `trace` follows a Service to its backend and target port, by any of its names and by its address.
#[test]
fn trace_follows_a_service() {
    let (world, facts) = world_with_denials();
    let address = world.add("shop/db-0");
    facts.report(Report::Service(ServiceFact {
        namespace: "shop".into(),
        name: "db".into(),
        cluster_ips: vec!["10.96.0.7".into()],
        ports: vec![NamedServicePort {
            protocol: IpProtocol::Tcp.into(),
            port: 80,
            ..NamedServicePort::default()
        }],
        ..ServiceFact::default()
    }));
    facts.report(Report::EndpointSlice(EndpointSliceFact {
        namespace: "shop".into(),
        name: "db-1".into(),
        service: "db".into(),
        ports: vec![NamedPort {
            protocol: IpProtocol::Tcp.into(),
            number: 5432,
            ..NamedPort::default()
        }],
        endpoints: vec![ServiceEndpoint {
            address,
            ready: true,
            ..ServiceEndpoint::default()
        }],
        ..EndpointSliceFact::default()
    }));
    world
        .runtime
        .block_on(facts.settled(PATIENCE))
        .expect("settled");
    for service in ["shop/svc/db", "db.shop.svc.cluster.local", "10.96.0.7"] {
        for (caller, is_allowed) in [("shop/web-0", true), ("shop/job-0", false)] {
            let output = world
                .command(&format!("trace {caller} {service} --port 80"))
                .output()
                .expect("it runs");
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(text.contains("only-web"), "{output:?}");
            assert_eq!(output.status.success(), is_allowed, "{text}");
        }
    }
    world.refuses(
        "trace shop/web-0 shop/svc/db --port 5432",
        "not a target port",
    );
}

/// Promise: `denials` names the pods, and takes its own filters and those of every list.
#[test]
fn denials_are_a_list() {
    let (world, _facts) = world_with_denials();
    for (options, sources) in [
        ("--sort-by port", "shop/web-0\nshop/job-0"),
        ("--pod shop/db-0", "shop/job-0"),
        ("-n shop --pod web-0", "shop/web-0"),
        ("--filter direction=egress,port=53", "shop/web-0"),
        ("--node worker-2", ""),
        ("--namespace other", ""),
    ] {
        assert_eq!(
            world.ctl(&format!("denials -o name {options}")).trim(),
            sources,
            "{options}"
        );
    }
    let csv = world.ctl("denials --pod shop/web-0 -o csv");
    assert!(
        csv.contains("\nshop/web-0,203.0.113.9,UDP,53,egress,dropped,3,worker-1,"),
        "{csv}"
    );
    assert_eq!(
        world.json("denials --pod shop/db-0")["items"][0]["port"],
        5432
    );
    world.refuses("denials --pod db-0", "NAMESPACE/NAME");
    world.refuses("denials -n other --pod shop/db-0", "leave out --namespace");
}
