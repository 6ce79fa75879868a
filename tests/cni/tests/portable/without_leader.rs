//! A node while the servers have no quorum: ordinary pods get the warm addresses that its agent was lent, and afterwards the servers know of
//! all of it. Real servers, a real agent, the real plugin, without root.

use std::collections::BTreeSet;

use berth_cni_tests::admin::{Admin, until};
use berth_cni_tests::agent::Agent;
use berth_cni_tests::plugin::{self, Answer};
use berth_testkit::berthctl;
use berth_testkit::polling::wait_for;
use berth_testkit::process::{Cluster, Setup};
use serde_json::json;

const NODE: &str = "worker-1";
const WARM: usize = 12;
/// The shortest there is: the outage is longer, and what is lent does not end with the session.
const SESSION_TTL_S: &str = "4";

/// Three servers, and a node with an agent.
struct Site {
    agent: Agent,
    admin: Admin,
    cluster: Cluster,
}

// === impl Site ===

impl Site {
    fn new() -> Self {
        let setup = Setup::default().flag("--session-ttl-s", SESSION_TTL_S);
        let cluster = Cluster::start_with(3, &setup).unwrap_or_else(|error| panic!("{error}"));
        let endpoints = cluster.endpoints();
        let admin = Admin::new(&endpoints[0]);
        admin.wait_for_version();
        admin.create_vswitch("zone-a", "a", "198.51.100.0/24", "198.51.100.1");
        admin.create_claim("db-0", "zone-a");
        admin.register_warm_node(NODE, "a", WARM as u32);
        let agent = Agent::start(NODE, &endpoints.join(","), &["--listen", "127.0.0.1:0"]);
        Self {
            agent,
            admin,
            cluster,
        }
    }

    /// What a runtime says for a pod of this name in that namespace, which has no annotations.
    fn call(&self, verb: &str, namespace: &str, pod: &str, deadline_ms: u64) -> Answer {
        let config = json!({
            "cniVersion": "1.1.0",
            "name": "pods",
            "type": "bridge",
            "runtimeConfig": { "io.kubernetes.cri.pod-annotations": {} },
            "ipam": { "type": "berth-cni", "endpoints": [self.agent.endpoint()], "deadline_ms": deadline_ms },
        });
        let arguments =
            format!("K8S_POD_NAMESPACE={namespace};K8S_POD_NAME={pod};K8S_POD_UID=uid-{pod}");
        let environment = [
            ("CNI_COMMAND", verb),
            ("CNI_CONTAINERID", pod),
            ("CNI_IFNAME", "eth0"),
            ("CNI_NETNS", "/proc/self/ns/net"),
            ("CNI_PATH", "/opt/cni/bin"),
            ("CNI_ARGS", &arguments),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
        plugin::call(&environment, &config)
    }

    fn add(&self, pod: &str) -> String {
        let answer = self.call("ADD", "web", pod, 60_000);
        assert_eq!(answer.exit, 0, "{pod}: {:?}", answer.json);
        let result = answer.json.expect("a result");
        assert_eq!(result["ips"][0]["gateway"], "198.51.100.1");
        let address = result["ips"][0]["address"].as_str().expect("an address");
        address.trim_end_matches("/24").to_owned()
    }
}

/// Promise: without a quorum every ordinary ADD is served while the node has warm addresses, over restarts of the agent, a static one waits with
/// the reason, and a repeated one gets the same. When the servers are back they hear of all of it, nothing is anybody's twice, and the history
/// has who held what.
#[test]
fn pods_start_without_a_quorum() {
    let mut site = Site::new();
    until("the agent has what is warm", || {
        site.agent.lent("zone-a") == WARM
    });
    let before = site.add("before");
    // After a stall the agent serves this pod by itself too, and its report must not count among those below.
    until("the servers know of the first pod", || {
        site.agent.metrics().contains("berth_agent_calls_waiting 0")
    });
    for member in &mut site.cluster.members()[1..] {
        member.kill().expect("it is ours");
    }
    let mut given = vec![("before", before)];
    given.extend(["a", "b"].map(|pod| (pod, site.add(pod))));
    site.agent.kill();
    site.agent.restart();
    given.extend(["c", "d"].map(|pod| (pod, site.add(pod))));
    assert_eq!(site.add("b"), given[2].1, "a repeat gets the same");
    until("the node is ready", || {
        site.call("STATUS", "web", "x", 2_000).exit == 0
    });
    // The reason comes just before the deadline, so a stall hides it. Every answer must be a refusal.
    until("the static pod is told why it waits", || {
        let waits = site
            .call("ADD", "shop", "db-0", 2_000)
            .json
            .expect("an error");
        assert_eq!(waits["code"], 11, "{waits}");
        waits["msg"].to_string().contains("namespace shop")
    });
    assert_eq!(site.call("DEL", "web", "a", 60_000).exit, 0);
    let metrics = site.agent.metrics();
    for line in [
        "berth_agent_calls_total{call=\"ADD\",outcome=\"alone\"}",
        "berth_agent_calls_total{call=\"ADD\",outcome=\"refused\"}",
        "berth_agent_calls_total{call=\"DEL\",outcome=\"alone\"} 1",
        "berth_agent_call_seconds_count{call=\"ADD\"}",
        "berth_agent_calls_waiting 5",
    ] {
        assert!(metrics.contains(line), "{line} is not in {metrics}");
    }
    site.agent.kill();
    site.agent.restart();

    for member in &mut site.cluster.members()[1..] {
        member.restart().expect("it starts");
    }
    site.cluster.wait_until_ready().expect("a leader");
    let lives = |pod: &str| pod != "a";
    until("the servers know what the pods have", || {
        given.iter().all(|(pod, address)| {
            let expected = if lives(pod) {
                vec![address.clone()]
            } else {
                vec![]
            };
            site.admin.addresses_of(pod) == expected
        })
    });
    given.extend(["e", "f"].map(|pod| (pod, site.add(pod))));
    let distinct: BTreeSet<&String> = given.iter().map(|(_, address)| address).collect();
    assert_eq!(distinct.len(), given.len(), "{given:?}");
    let endpoints = site.cluster.endpoints();
    wait_for("all servers have caught up, and the check passes", || {
        let answer = berthctl::call(&endpoints, &["check"]);
        if answer.exit == 0 {
            Ok(())
        } else {
            Err(answer)
        }
    });
    until(
        "`version` names the servers' and the agent's release",
        || {
            let all = berthctl::run(&endpoints, "version");
            [&all["servers"][2], &all["agents"][0]]
                .iter()
                .all(|one| one["version"] == all["client_version"])
        },
    );
    let history = berthctl::run(&endpoints, &format!("history --ip {}", given[3].1)).to_string();
    for word in ["web/c", "while no leader was reachable"] {
        assert!(history.contains(word), "{word}: {history}");
    }
    let whohas =
        |options: &str| berthctl::run(&endpoints, &format!("whohas {} {options}", given[3].1));
    let now = whohas("");
    let started = now["allocation"]["bound_at"].as_str().expect("a time");
    assert_eq!(whohas(&format!("--at {started}"))["allocation"]["pod"], "c");
}
