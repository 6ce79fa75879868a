//! NetworkPolicies and the cluster's choice about them, from the API server to the servers.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use berth_operator_tests::operator::Operator;
use berth_operator_tests::sink::Sink;
use berth_proto::v1::*;
use berth_testkit::polling::eventually;
use prost::Message;

use crate::world::Api;

const POLICY: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db}
spec:
  podSelector: {matchLabels: {app: db}}
  egress:
    - to:
        - namespaceSelector: {}
          podSelector: {matchExpressions: [{key: tier, operator: Exists}]}
        - ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}
      ports: [{port: 8000, endPort: 8080}, {port: dns, protocol: UDP}, {protocol: SCTP}]
";

const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: db-0}
spec:
  initContainers:
    - {name: once, image: a, ports: [{name: setup, containerPort: 1}], securityContext: {capabilities: {add: [NET_ADMIN]}}}
    - {name: proxy, image: a, restartPolicy: Always, ports: [{name: dns, containerPort: 53, protocol: UDP}]}
  containers:
    - {name: db, image: a, ports: [{name: sql, containerPort: 5432}, {containerPort: 9}]}
";

fn expected_policy() -> NetworkPolicyFact {
    let selector = |key: &str, operator: &str, values: Vec<String>| {
        let (key, operator) = (key.into(), operator.into());
        let requirements = vec![PolicyRequirement {
            key,
            operator,
            values,
        }];
        Some(PolicySelector { requirements })
    };
    let port = |protocol: IpProtocol, number, end, name: &str| PolicyPort {
        protocol: protocol.into(),
        number,
        end,
        name: name.into(),
    };
    let pods = PolicyPeer {
        pods: selector("tier", "Exists", vec![]),
        namespaces: Some(PolicySelector::default()),
        ..PolicyPeer::default()
    };
    let block = PolicyPeer {
        cidr: "10.0.0.0/8".into(),
        except: vec!["10.1.0.0/16".into()],
        ..PolicyPeer::default()
    };
    let ports = vec![
        port(IpProtocol::Tcp, 8000, 8080, ""),
        port(IpProtocol::Udp, 0, 0, "dns"),
        port(IpProtocol::Sctp, 0, 0, ""),
    ];
    let rules = vec![PolicyRule {
        peers: vec![pods, block],
        ports,
    }];
    NetworkPolicyFact {
        namespace: "shop".into(),
        name: "db".into(),
        gone: false,
        pods: selector("app", "In", vec!["db".into()]),
        ingress: Some(PolicyRules::default()),
        egress: Some(PolicyRules { rules }),
    }
}

fn operator(api: &Api, sink: &Sink) -> Operator {
    let flags = [
        "--network=berth-network",
        "--lease-namespace=berth",
        "--lease-seconds=60",
    ];
    let kubeconfig = api.kubeconfig_of("berth", "berth-operator");
    Operator::start_with("one", &kubeconfig, sink.endpoint(), &flags)
}

/// Waits until the newest stream has begun so.
async fn begun(sink: &Sink, reports: bool, mode: NetworkPolicyMode) {
    eventually(&format!("policies: {reports}, {mode:?}"), async || {
        let last = sink.begun().pop()?;
        (last.reports_network_policies == reports && last.network_policy_mode() == mode)
            .then_some(())
    })
    .await;
}

fn recorded_mode(api: &Api) -> String {
    api.kubectl("get --namespace=berth configmap/berth-node --output=jsonpath={.data.BERTH_AGENT_NETWORK_POLICY}")
}

/// Promise: a new cluster enforces. Its policies and its pods' named ports reach the servers, and a policy's trouble becomes its event.
#[tokio::test(flavor = "multi_thread")]
async fn policies_reach_the_servers() {
    let api = Api::start().await;
    api.apply(&format!("{POLICY}---{POD}")).expect("accepted");
    let sink = Sink::start().await;
    sink.troubles().are(vec![Trouble {
        kind: "NetworkPolicy".into(),
        namespace: "shop".into(),
        name: "db".into(),
        reason: "NotEnforced".into(),
        message: "the cause".into(),
        ..Trouble::default()
    }]);
    let _operator = operator(&api, &sink);
    let picture = eventually("a first list", async || sink.picture()).await;
    assert_eq!(
        picture["policy shop/db"],
        format!("{:?}", expected_policy())
    );
    assert_eq!(
        sink.begun()[0].network_policy_mode(),
        NetworkPolicyMode::Enforce
    );
    assert_eq!(recorded_mode(&api), "enforce");

    let pod = sink.pod("db-0").expect("reported");
    let ports = pod.ports.iter();
    let ports: Vec<_> = ports
        .map(|port| (&*port.name, port.protocol(), port.number))
        .collect();
    assert_eq!(
        ports,
        [("sql", IpProtocol::Tcp, 5432), ("dns", IpProtocol::Udp, 53)]
    );
    assert_eq!(pod.unconfined, "container once has NET_ADMIN");

    api.event("db", "NotEnforced").await;
    let events = api.kubectl("events --namespace=shop --for=networkpolicy/db");
    assert!(events.contains("the cause"), "{events}");
    api.kubectl("delete --namespace=shop networkpolicy/db");
    eventually("the policy is gone", async || {
        (!sink.picture()?.contains_key("policy shop/db")).then_some(())
    })
    .await;
}

/// Promise: an upgrade enforces nothing and says how to. An operator without the rights reports
/// the rest, and the policies once it may. A choice reaches the running operator's servers, and
/// outlives the value.
#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_waits_for_a_choice() {
    let api = Api::start().await;
    api.kubectl("create configmap --namespace=berth berth-cluster");
    api.apply(POLICY).expect("accepted");
    let notes = api.notes(&[]);
    assert!(notes.contains("--set network.policy=audit"), "{notes}");
    let role = api.kubectl("get clusterrole/berth-operator --output=json");
    let replace = |role: &str| {
        let mut role: serde_json::Value = serde_json::from_str(role).expect("JSON");
        role["metadata"]["resourceVersion"].take();
        api.run("kubectl", &["replace", "--filename=-"], &role.to_string())
            .expect("replaced");
    };
    replace(&role.replace("networkpolicies", "ingresses"));

    let sink = Sink::start().await;
    let operator = operator(&api, &sink);
    let picture = eventually("a first list", async || sink.picture()).await;
    assert!(picture.contains_key("namespace shop") && !picture.contains_key("policy shop/db"));
    begun(&sink, false, NetworkPolicyMode::Unspecified).await;
    operator
        .await_log("to list and watch networkpolicies")
        .await;
    replace(&role);
    begun(&sink, true, NetworkPolicyMode::Unspecified).await;
    eventually("the policy", async || {
        sink.picture()?.remove("policy shop/db")
    })
    .await;
    assert_eq!(recorded_mode(&api), "");

    api.upgrade_only("network.yaml", &["network.policy=audit"]);
    begun(&sink, true, NetworkPolicyMode::Audit).await;
    let notes = api.notes(&[]);
    assert!(notes.contains("only audited"), "{notes}");
    api.upgrade_only("network.yaml", &[]);
    operator.stop().await;
    let sink = Sink::start().await;
    let _next = self::operator(&api, &sink);
    begun(&sink, true, NetworkPolicyMode::Audit).await;
    assert_eq!(recorded_mode(&api), "audit");
}

/// Promise: by default, a node's token reads no pod. With `agent.podSource=api-server` and no
/// operator, a node learns its own pods and their namespace's policies. It tells its agent and
/// berth-cni nothing of other pods, and a failure never reads as "no policies".
#[tokio::test(flavor = "multi_thread")]
async fn a_node_looks_up_its_own_pods() {
    let api = Api::start().await;
    let own = POD.replace(
        "{name: db-0}",
        "{name: db-1, labels: {app: db}, annotations: {berth.io/claim: vip}}",
    );
    api.apply(&format!("{POLICY}---{POD}---{own}  nodeName: worker-1"))
        .expect("accepted");
    let read = [
        "get",
        "pod/db-1",
        "--namespace=shop",
        "--as=system:serviceaccount:berth:berth-agent",
    ];
    let refusal = api.run("kubectl", &read, "").expect_err("it has no right");
    assert!(refusal.contains("Forbidden"), "{refusal}");
    api.upgrade_only("agent.yaml", &["agent.podSource=api-server"]);
    let folder = tempfile::tempdir().expect("a folder");
    let paths = [
        "socket",
        "tls-ca",
        "tls-cert",
        "tls-key",
        "cni-bin-dir",
        "cni-conf-dir",
    ]
    .map(|flag| format!("--{flag}={}", folder.path().join(flag).display()));
    let mut flags = vec!["node", "--node=worker-1"];
    flags.extend(paths.iter().map(String::as_str));
    let (kubeconfig, sink) = (
        api.kubeconfig_of("berth", "berth-agent"),
        Sink::start().await,
    );
    let _node = Operator::start_with("node", &kubeconfig, sink.endpoint(), &flags);
    let ask = async |socket: &str, namespace: &str, name: &str, uid: &str| {
        let connect = async || UnixStream::connect(folder.path().join(socket)).ok();
        let mut stream = eventually("it listens", connect).await;
        let pod = PolicyPod {
            namespace: namespace.into(),
            name: name.into(),
            uid: uid.into(),
        };
        stream.write_all(&pod.encode_to_vec()).expect("sent");
        stream.shutdown(Shutdown::Write).expect("connected");
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).expect("an answer");
        PodLookup::decode_length_delimited(&answer[..]).expect("a lookup")
    };
    let look_up = async |namespace: &str, name: &str| ask("pods.sock", namespace, name, "").await;
    // The node reports an error when the API server is slow.
    let answer = async |namespace: &str, name: &str| {
        eventually("the API server answers", async || {
            let found = look_up(namespace, name).await;
            if found.error.is_empty() {
                Ok(found)
            } else {
                Err(found.error)
            }
        })
        .await
    };
    let found = answer("shop", "db-1").await;
    assert_eq!(found.policies, [expected_policy()]);
    assert_eq!(found.pod.expect("its own").labels["app"], "db");
    for name in ["db-0", "absent"] {
        let found = answer("shop", name).await;
        assert_eq!((found.policies.len(), found.pod), (1, None));
    }
    assert_eq!(answer("default", "any").await, PodLookup::default());
    assert!(look_up("shop", "no name").await.error.contains("not valid"));
    let for_plugin =
        async |name: &str, uid: &str| ask("annotations.sock", "shop", name, uid).await.pod;
    let own = eventually("it answers", async || for_plugin("db-1", "").await).await;
    assert_eq!(own.annotations["berth.io/claim"], "vip");
    eventually("the uid fits", async || for_plugin("db-1", &own.uid).await).await;
    assert_eq!(for_plugin("db-1", "a namesake's").await, None);
    assert_eq!(for_plugin("db-0", "").await, None);
    api.kubectl("delete clusterrolebinding/berth-agent");
    eventually("it is refused", async || {
        look_up("shop", "db-1")
            .await
            .error
            .contains("403")
            .then_some(())
    })
    .await;
}
