//! A cluster as the chart installs it: TLS, roles, an operator's facts, and a real pod. The load tester finds it by the current context.

use std::fs;
use std::process::{Command, Stdio};

use berth_client::{Client, FactsSession, FactsSource, Options};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::*;
use berth_testkit::certificates::{Authority, Files};
use berth_testkit::polling::{PATIENCE, eventually};
use berth_testkit::process::{Cluster, Setup};
use tempfile::TempDir;
use tokio::process::Child;
use tokio_stream::{self as stream, StreamExt};

use super::{load_test, output, write_scenario};
use crate::programs::world;

/// The scenario asks for the same range.
const REAL_CIDR: &str = "10.0.3.0/24";

struct Shared {
    admin: Client,
    node: Client,
    _operator: FactsSession,
    _cluster: Cluster,
    home: TempDir,
}

impl Shared {
    async fn start() -> Self {
        let (authority, home) = (Authority::new(), TempDir::new().expect("a folder"));
        let [server, admin, node, operator] = [
            "member/berth-1",
            "admin/eve",
            "node/worker-1",
            "operator/main",
        ]
        .map(|name| authority.issue(name, home.path()));
        let setup = Setup::default().client_tls(&server, &admin);
        let start = tokio::task::spawn_blocking(move || Cluster::start_with(1, &setup));
        let cluster = start.await.expect("no panic").expect("it starts");
        let (endpoints, Files { ca, cert, key }) = (cluster.endpoints(), &admin);
        let contexts = format!(
            "current = 'a'\n[contexts.a]\nendpoints = {endpoints:?}\ntls_ca = {ca:?}\ntls_cert = {cert:?}\ntls_key = {key:?}"
        );
        fs::create_dir(home.path().join("berth")).expect("made");
        fs::write(home.path().join("berth/contexts.toml"), contexts).expect("written");
        write_scenario(home.path(), REAL_CIDR);

        let [admin, node, operator] = [admin, node, operator].map(|files| {
            let options = Options {
                tls: Some(files.client()),
                deadline: PATIENCE,
                ..Options::endpoints(&endpoints)
            };
            Client::new(options).expect("the files are read")
        });
        world(&admin, REAL_CIDR, 0).await.expect("made");
        let worker = Report::Node(NodeFact {
            name: "worker-1".into(),
            ..Default::default()
        });
        let operator = FactsSource::new("default", "operator")
            .fenced(2_000)
            .start(operator, [worker]);
        operator.settled(PATIENCE).await.expect("reported");
        node.allocate(real_add("worker-1"))
            .await
            .expect("an address");
        let claim = CreateClaimRequest {
            cluster: "default".into(),
            namespace: "load-pods".into(),
            pod: "static-0".into(),
            vswitch: "pods".into(),
            policy: "never".into(),
            ..Default::default()
        };
        admin.create_claim(claim).await.expect("made");
        Self {
            admin,
            node,
            _operator: operator,
            _cluster: cluster,
            home,
        }
    }

    /// Subnets, nodes, claims and allocations.
    async fn contents(&self) -> [Vec<String>; 4] {
        let subnets = self
            .admin
            .list_vswitches(Default::default())
            .await
            .expect("listed")
            .vswitches;
        let nodes = self
            .admin
            .list_nodes(Default::default())
            .await
            .expect("listed")
            .nodes;
        let claims = self
            .admin
            .list_claims(Default::default())
            .await
            .expect("listed")
            .claims;
        let pods = self
            .admin
            .list_allocations(Default::default())
            .await
            .expect("listed")
            .allocations;
        [
            subnets.into_iter().map(|row| row.name).collect(),
            nodes.into_iter().map(|row| row.name).collect(),
            claims.into_iter().map(|row| row.name).collect(),
            pods.into_iter().flat_map(|row| row.addresses).collect(),
        ]
    }

    /// Returns once the run's static pods have their claims.
    async fn start_long_run(&self) -> Child {
        let claims = async || self.contents().await[2].len();
        let before = claims().await;
        let run = load_test(
            self.home.path(),
            "run --scenario churn.toml --seconds 600 --yes",
        )
        .stderr(Stdio::null())
        .spawn();
        eventually("the run's claims", async || claims().await == before + 2).await;
        run.expect("it starts")
    }

    async fn watch(&self) -> tonic::Streaming<NetworkUpdate> {
        let request = WatchNetworkRequest {
            node: "worker-1".into(),
            ..Default::default()
        };
        self.node.watch_network(request).await.expect("a stream")
    }
}

fn real_add(node: &str) -> AllocateRequest {
    AllocateRequest {
        attachment: Some(AttachmentKey {
            cluster: "default".into(),
            network: "pod-network".into(),
            container_id: format!("on-{node}"),
            interface: "eth0".into(),
        }),
        node: node.into(),
        boot_id: "boot-1".into(),
        invoked_at_ms: 1,
        ..Default::default()
    }
}

/// Reads until the node `last` is announced, which shows that the stream carries real changes.
async fn assert_only_real(mut updates: tonic::Streaming<NetworkUpdate>, last: &str) {
    let mut has_last = false;
    let read = async {
        loop {
            let update = updates.message().await.expect("open").expect("an update");
            let mut subnets = update.subnets.iter().flat_map(|all| &all.subnets);
            let mut addresses = update.locations.iter().flat_map(|at| at.addresses());
            assert!(
                subnets.all(|pod_subnet| pod_subnet.cidr == REAL_CIDR),
                "{update:?}"
            );
            assert!(
                addresses.all(|address| address.to_string().starts_with("10.0.3.")),
                "{update:?}"
            );
            assert!(
                update
                    .nodes
                    .iter()
                    .all(|peer_node| peer_node.name.starts_with("worker-")),
                "{update:?}"
            );
            has_last |= update.nodes.iter().any(|peer_node| peer_node.name == last);
            if has_last && update.synced {
                return;
            }
        }
    };
    tokio::time::timeout(PATIENCE, read)
        .await
        .expect("the node is announced");
}

/// Promise: beside real pods no command changes anything without consent, and with it the cluster is afterwards as before.
#[tokio::test]
async fn a_run_asks_first_and_leaves_nothing() {
    let shared = Shared::start().await;
    let (home, before) = (shared.home.path(), shared.contents().await);
    for words in [
        "run --scenario churn.toml",
        "fill --allocations 9",
        "storm",
        "hand-over",
        "plugins --berth-cni none",
    ] {
        let text = output(home, words, 1).await;
        assert!(
            text.contains("displaces") && text.contains("--yes"),
            "{text}"
        );
    }
    let text = output(home, "history --events 10000 --yes", 1).await;
    assert!(text.contains("a cluster of its own"), "{text}");
    assert_eq!(shared.contents().await, before);

    output(home, "run --scenario churn.toml --yes", 0).await;
    output(home, "fill --allocations 9 --yes", 0).await;
    assert_eq!(shared.contents().await, before);
    let identities = shared
        .admin
        .list_identities(Default::default())
        .await
        .expect("listed");
    assert!(
        !format!("{identities:?}").contains("berth-loadtest"),
        "{identities:?}"
    );
}

/// Promise: `clean` removes a killed run and spares a running one, which cleans up by itself after SIGTERM.
#[tokio::test]
async fn clean_tells_a_crashed_run_from_a_running_one() {
    let shared = Shared::start().await;
    let before = shared.contents().await;
    let mut running = shared.start_long_run().await;
    let with_one = shared.contents().await;
    shared.start_long_run().await.kill().await.expect("killed");
    assert_ne!(shared.contents().await[..3], with_one[..3]);

    eventually("the crashed run's removal", async || {
        output(shared.home.path(), "clean", 0)
            .await
            .contains("Removed")
    })
    .await;
    assert_eq!(shared.contents().await[..3], with_one[..3]);

    let terminate = format!("kill -TERM {}", running.id().expect("it runs"));
    assert!(
        Command::new("sh")
            .args(["-c", &terminate])
            .status()
            .expect("a shell")
            .success()
    );
    assert_eq!(running.wait().await.expect("it ends").code(), Some(130));
    assert_eq!(shared.contents().await, before);
}

/// Promise: during a run, real nodes hear nothing of it, and a real pod whose subnet is closed to it gets none of its addresses.
#[tokio::test]
async fn real_nodes_and_pods_get_nothing_of_a_run() {
    let shared = Shared::start().await;
    let changes = shared.watch().await;
    let _run = shared.start_long_run().await;
    // Without a zone, a node takes any subnet.
    let node = RegisterNodeRequest {
        name: "worker-2".into(),
        identity: "machine-2".into(),
        ..Default::default()
    };
    shared.admin.register_node(node).await.expect("registered");
    assert_only_real(changes, "worker-2").await;
    assert_only_real(shared.watch().await, "worker-2").await;

    let closed = SetNamespacesRequest {
        vswitch: "pods".into(),
        namespaces: vec!["others".into()],
        ..Default::default()
    };
    shared.admin.set_namespaces(closed).await.expect("set");
    let refused = shared
        .admin
        .allocate(real_add("worker-2"))
        .await
        .expect_err("no subnet");
    assert!(refused.to_string().contains("namespace"), "{refused}");

    // The control: an ordinary subnet in another zone does serve it.
    let other = CreateVSwitchRequest {
        name: "other".into(),
        zone: "b".into(),
        ipv4_cidr: "10.0.4.0/24".into(),
        ..Default::default()
    };
    shared.admin.create_vswitch(other).await.expect("made");
    let given = shared
        .admin
        .allocate(real_add("worker-2"))
        .await
        .expect("an address");
    assert!(given.addresses[0].address.starts_with("10.0.4."));
}

/// Promise: the rights for load tests let an administrator neither replace the operator's facts nor end a real pod.
#[tokio::test]
async fn an_administrator_speaks_only_for_simulated_pods() {
    let shared = Shared::start().await;
    for (cluster, is_allowed) in [("default", false), ("berth-loadtest-1", true)] {
        let begin = FactsBegin {
            cluster: cluster.into(),
            epoch: u64::MAX,
            ..Default::default()
        };
        let first = FactsReport {
            version: 1,
            report: Some(Report::Begin(begin)),
        };
        let opened = shared
            .admin
            .report_facts(|| stream::iter([first.clone()]).chain(stream::pending()))
            .await;
        assert_eq!(opened.is_ok(), is_allowed, "{cluster}");
    }
    let add = real_add("worker-1");
    let del = ReleaseRequest {
        attachment: add.attachment,
        node: add.node,
        boot_id: add.boot_id,
        invoked_at_ms: 2,
        ..Default::default()
    };
    let refused = shared.admin.release(del.clone()).await.expect_err("denied");
    assert!(refused.to_string().contains("a real pod"), "{refused}");
    assert!(shared.node.release(del).await.expect("its own").released);
}
