//! What administrators learn about NetworkPolicies: traces, denials and troubles.

use crate::harness::*;
use crate::network::client;
use crate::network_policy::{ENFORCE, Node, bind, list, pod, policy, shop};
use berth_client::Client;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{self, NetworkPolicyMode};

async fn trace(
    client: &Client,
    from: &str,
    to: &str,
    port: &str,
) -> Result<v1::TraceResponse, String> {
    let request = v1::TraceRequest {
        from: from.into(),
        to: to.into(),
        port: port.into(),
        ..Default::default()
    };
    client
        .trace(request)
        .await
        .map_err(|error| error.to_string())
}

/// Of web/db, as "Reason: message".
async fn troubles(client: &Client) -> Vec<String> {
    let troubles = client
        .list_troubles(Default::default())
        .await
        .expect("troubles")
        .troubles;
    let own = troubles.iter().filter(|trouble| {
        (&*trouble.kind, &*trouble.namespace, &*trouble.name) == ("NetworkPolicy", "web", "db")
    });
    own.map(|trouble| format!("{}: {}", trouble.reason, trouble.message))
        .collect()
}

async fn until_trouble(client: &Client, text: &str) {
    eventually(text, async || {
        let troubles = troubles(client).await;
        if troubles.iter().any(|item| item.contains(text)) {
            Ok(())
        } else {
            Err(troubles)
        }
    })
    .await;
}

/// Promise: a trace finds pods by name and by address, names the deciding rule, and says what is wrong with a question.
/// A pod's explanation lists its policies.
#[tokio::test]
async fn a_trace_names_the_rule() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    assert!(
        trace(&client, "web/front", "web/db", "80")
            .await
            .expect_err("no facts")
            .contains("berth-operator")
    );
    let mut source = list(&berthd, "main", Some(NetworkPolicyMode::Audit), shop()).await;
    let ports = vec![v1::NamedPort {
        name: "sql".into(),
        protocol: 6,
        number: 5432,
    }];
    source
        .say(Report::Pod(v1::PodFact { ports, ..pod("db") }))
        .await
        .expect("taken");
    let (front, _) = bind(&client, add("front")).await;

    let allowed = trace(&client, &front, "web/db", "sql")
        .await
        .expect("a trace");
    let ingress = allowed.ingress.expect("a step");
    assert_eq!(
        (allowed.allowed, allowed.from, &*allowed.port),
        (true, format!("web/front ({front})"), "TCP/5432")
    );
    assert_eq!((&*ingress.policy, ingress.rule), ("web/db", 1));
    assert!(allowed.notes[0].contains("audit"), "{:?}", allowed.notes);
    assert!(
        !trace(&client, "192.0.2.1", "web/db", "5432")
            .await
            .expect("a trace")
            .allowed
    );
    let request = v1::ExplainPodRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: "db".into(),
        stale: false,
    };
    let explained = client.explain_pod(request).await.expect("explained");
    assert_eq!(
        (explained.ingress_policies, explained.egress_policies),
        (vec!["web/db".to_owned()], vec![])
    );
    assert!(
        explained
            .findings
            .concat()
            .contains("limit its ingress: web/db")
    );
    for (from, to, port, cause) in [
        ("front", "web/db", "80", "NAMESPACE/POD"),
        ("web/nobody", "web/db", "80", "web/nobody"),
        ("web/front", "web/db", "http", "no port named"),
        ("web/front", "web/db", "65536", "1 to 65535"),
        ("web/front", "web/db", "", "1 to 65535"),
        ("web/front", "fd00::1", "80", "family"),
    ] {
        let refused = trace(&client, from, to, port).await.expect_err(cause);
        assert!(refused.contains(cause), "{refused}");
    }
}

/// Promise: reported denials are logged and listed with their pods' names, repeats add up, and a bad entry loses no other.
#[tokio::test]
async fn denials_name_their_pods() {
    let folder = directory();
    let mut berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let (db, _) = bind(&client, add("db")).await;
    let denial = |source: &str| v1::Denial {
        source: source.into(),
        destination: db.clone(),
        protocol: "TCP".into(),
        port: 5432,
        packets: 3,
        source_pod: "made/up".into(),
        ..Default::default()
    };
    let denials = vec![denial("192.0.2.1"), denial("junk"), denial("192.0.2.1")];
    let report = v1::PolicyReport {
        node: "worker-1".into(),
        denials,
        ..Default::default()
    };
    client.report_policies(report).await.expect("taken");
    assert!(berthd.until("deny a connection").contains("web/db"));

    let listed = async |namespace: &str, pod: &str, node: &str| {
        let request = v1::ListDenialsRequest {
            namespace: namespace.into(),
            pod: pod.into(),
            node: node.into(),
        };
        client
            .list_denials(request)
            .await
            .map(|answer| answer.denials)
    };
    let found = listed("web", "db", "Worker-1").await.expect("denials");
    let found: Vec<_> = found
        .iter()
        .map(|one| (&*one.source_pod, &*one.destination_pod, one.packets))
        .collect();
    assert_eq!(found, [("", "web/db", 6)]);
    for (namespace, pod, node) in [("bank", "", ""), ("web", "front", ""), ("", "", "worker-2")] {
        assert_eq!(listed(namespace, pod, node).await.expect("denials"), []);
    }
    assert!(listed("", "db", "").await.is_err());
}

/// Promise: an open policy is an error, for the operator and for other callers.
#[tokio::test]
async fn an_open_policy_fails_every_check() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let mode = Some(NetworkPolicyMode::Unspecified);
    let _unchosen = list(&berthd, "main", mode, shop()).await;
    until_trouble(&client(&[&berthd]), "network.policy to enforce").await;
    for cluster in ["", "main"] {
        let request = v1::ListTroublesRequest {
            cluster: cluster.into(),
        };
        let listed = v1::checks_client::ChecksClient::new(berthd.channel().await)
            .list_troubles(request)
            .await;
        let first = listed.expect("a list").into_inner().troubles.remove(0);
        assert_eq!([first.reason, first.severity], ["NotEnforced", "error"]);
    }
}

/// Promise: a policy that does not hold has a trouble with the cause; one that holds, or is switched off, has none.
#[tokio::test]
async fn a_policy_says_where_it_does_not_hold() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    let _unchosen = list(
        &berthd,
        "main",
        Some(NetworkPolicyMode::Unspecified),
        shop(),
    )
    .await;
    until_trouble(&client, "Helm value network.policy to enforce").await;
    let warnings = client
        .list_warnings(Default::default())
        .await
        .expect("warnings")
        .warnings;
    assert!(warnings.iter().any(|one| one.kind == "NetworkPolicy"));
    let _off = list(&berthd, "main", Some(NetworkPolicyMode::Off), shop()).await;
    assert_eq!(troubles(&client).await, [""; 0]);

    let mut source = list(&berthd, "main", ENFORCE, shop()).await;
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    eventually("the nodes have had their time", async || {
        let traced = trace(&client, "web/front", "web/db", "80").await;
        traced
            .expect("a trace")
            .notes
            .concat()
            .contains("is not fetching")
    })
    .await;
    assert_eq!(troubles(&client).await, [""; 0], "no pod runs yet");
    bind(&client, add("db")).await;
    until_trouble(&client, "an IPAM-only plugin").await;
    let _other = Node::watch(&client, "worker-2").await;
    until_trouble(&client, "node worker-1 is not fetching").await;
    let _own = Node::watch(&client, "worker-1").await;
    let sound = v1::PolicyReport {
        node: "worker-1".into(),
        ..Default::default()
    };
    let unenforced = |name: &str| {
        let pod = Some(v1::PolicyPod {
            namespace: "web".into(),
            name: name.into(),
            uid: String::new(),
        });
        let unenforced = vec![v1::UnenforcedPod {
            pod,
            reason: "it has\nNET_ADMIN".into(),
        }];
        v1::PolicyReport {
            unenforced,
            ..sound.clone()
        }
    };
    for (report, expected) in [
        (
            unenforced("db"),
            "PodNotEnforced: this policy may not be enforced for pod db: it has NET_ADMIN",
        ),
        (
            v1::PolicyReport {
                error: "no nft".into(),
                ..sound.clone()
            },
            "cannot install its NetworkPolicy rules: no nft",
        ),
        (
            v1::PolicyReport {
                mode: NetworkPolicyMode::Audit.into(),
                ..sound.clone()
            },
            "only audits",
        ),
    ] {
        client.report_policies(report).await.expect("taken");
        until_trouble(&client, expected).await;
    }
    client
        .report_policies(unenforced("front"))
        .await
        .expect("taken");
    assert_eq!(troubles(&client).await, [""; 0]);

    let mut broken = policy();
    broken.ingress.get_or_insert_default().rules[0].peers[0] = v1::PolicyPeer::default();
    source
        .say(Report::NetworkPolicy(broken))
        .await
        .expect("taken");
    until_trouble(&client, "InvalidRule: ingress rule 1").await;
}
