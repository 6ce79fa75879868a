//! A cluster that gets its certificates from the operator: nobody copies a file.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use berth_client::{Client, Options};
use berth_operator_tests::api_server::ApiServer;
use berth_operator_tests::kubernetes::Kubernetes;
use berth_operator_tests::operator::Operator;
use berth_proto::v1::StatusRequest;
use berth_testkit::certificates::{Authority, Files};
use berth_testkit::polling::eventually;
use berth_testkit::process::{Cluster, Process, Setup, binary, reserve_port};
use berth_testkit::repetitions;
use serde_json::json;
use tempfile::TempDir;

const EVENTS: &str = "/apis/events.k8s.io/v1/namespaces/kube-system/events";

/// The Services that the chart makes.
async fn begin(kubernetes: &Kubernetes) {
    for name in ["berth", "berth-0"] {
        let service = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": name}, "spec": {"clusterIP": "10.0.0.7"},
        });
        let path = "/api/v1/namespaces/berth/services";
        kubernetes.create(path, &service).await;
    }
}

fn absent_server() -> String {
    format!("https://127.0.0.1:{}", reserve_port().expect("a port"))
}

fn operator(server: &ApiServer, endpoint: &str, folder: &Path, more: &[&str]) -> Operator {
    let file = |name: &str| folder.join(name).to_string_lossy().into_owned();
    let flags = ["--authority-for", "1", "--lease-namespace", "berth"];
    let (ca, cert, key) = (file("ca.pem"), file("cert.pem"), file("key.pem"));
    let files = ["--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key];
    let flags = [&flags[..], &files, more].concat();
    Operator::start_with("one", server.kubeconfig(), endpoint, &flags)
}

/// What kubelet makes of a Secret.
async fn mount(kubernetes: &Kubernetes, name: &str, folder: &Path) {
    let path = format!("/api/v1/namespaces/berth/secrets/{name}");
    let secret = eventually(name, async || kubernetes.get(&path).await).await;
    for (name, text) in secret["data"].as_object().expect("data") {
        let text = BASE64_STANDARD.decode(text.as_str().expect("text"));
        fs::write(folder.join(name), text.expect("base64")).expect("written");
    }
}

fn node_command(kubeconfig: &Path, name: &str, files: &Files) -> Command {
    let mut command = Command::new(binary("berth-operator").expect("the program is built"));
    command
        .args(["node", "--node", name])
        .arg("--kubeconfig")
        .arg(kubeconfig)
        .arg("--tls-ca")
        .arg(&files.ca)
        .arg("--tls-cert")
        .arg(&files.cert)
        .arg("--tls-key")
        .arg(&files.key);
    command
}

/// `berth-operator node --certificate-only`, as an agent's pod runs it before the agent.
async fn node(kubeconfig: &Path, name: &str, files: &Files) -> Output {
    let mut command = node_command(kubeconfig, name, files);
    command.arg("--certificate-only");
    let ended = tokio::task::spawn_blocking(move || command.output()).await;
    ended.expect("no panic").expect("it starts")
}

fn client(endpoint: &str, files: &Files) -> Client {
    let options = Options {
        tls: Some(files.client()),
        ..Options::endpoints([endpoint])
    };
    Client::new(options).expect("good files")
}

/// Promise: the operator makes everything that a first start waits for, without a server; a replica, a node and the operator itself then speak
/// with each other. A node's pod gets its own node's certificate, and one that is still good needs neither Kubernetes nor the operator.
#[tokio::test(flavor = "multi_thread")]
async fn nobody_copies_a_file() {
    let server = ApiServer::start().await;
    let kubernetes = Kubernetes::of(&server).await;
    begin(&kubernetes).await;
    let folder = TempDir::with_prefix("berth-certificates-").expect("a folder");
    let folder = folder.path();
    let first = operator(&server, &absent_server(), folder, &[]);
    mount(&kubernetes, "berth-member-0", folder).await;

    let own = |name: &str| Files {
        ca: folder.join("client-ca.pem"),
        cert: folder.join(format!("{name}.pem")),
        key: folder.join(format!("{name}.key")),
    };
    let (replica, worker) = (own("client"), own("node"));
    let agent = server.kubeconfig_of_agent("worker-1");
    let got = node(&agent, "worker-1", &worker).await;
    assert!(got.status.success(), "{got:?}");
    let mode = fs::metadata(&worker.key).expect("a key").permissions();
    assert_eq!(mode.mode() & 0o777, 0o600);

    let got = node(&agent, "worker-2", &own("other")).await;
    let said = String::from_utf8_lossy(&got.stderr).into_owned();
    assert!(said.contains("runs on worker-1"), "{said}");
    let shown = async || {
        let events = kubernetes.list(EVENTS).await;
        events
            .iter()
            .any(|event| event["reason"] == "WrongNode")
            .then_some(())
    };
    eventually("kubectl describe shows why", shown).await;

    // The operator's own certificate is as good as an administrator's for being ready.
    let setup = Setup::default().client_tls(&replica, &operators(folder));
    let cluster = tokio::task::spawn_blocking(move || Cluster::start_with(1, &setup)).await;
    let cluster = cluster.expect("no panic").expect("berthd");
    let endpoint = cluster.endpoints().remove(0);
    assert!(first.stop().await.success());
    server.down(true);
    let again = node(&agent, "worker-1", &worker).await;
    assert!(
        again.status.success() && again.stderr.is_empty(),
        "{again:?}"
    );
    server.down(false);
    let second = operator(&server, &endpoint, folder, &[]);
    second.await_sync().await;
    let agent = client(&endpoint, &worker);
    let status = StatusRequest {
        node: "worker-1".to_owned(),
        ..StatusRequest::default()
    };
    agent.status(status).await.expect("a node may ask");
}

/// Promise: `credentials` fills a listed observer's folder, and renews it when the authority changes. Another account's name is
/// denied (control).
#[tokio::test(flavor = "multi_thread")]
async fn a_client_gets_and_renews_its_credentials() {
    let server = ApiServer::start().await;
    let kubernetes = Kubernetes::of(&server).await;
    begin(&kubernetes).await;
    let hosts = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "berth-hosts"},
        "data": {"hosts": "127.0.0.2 127.0.0.1 berth-0\n::1 127.0.0.1 berth-0\n::1 ::1 berth-1\n"},
    });
    kubernetes
        .create("/api/v1/namespaces/berth/configmaps", &hosts)
        .await;
    let folder = TempDir::new().expect("a folder");
    let folder = folder.path();
    let flags = ["--observers=berth/berth-agent,shop/siem"];
    let _operator = operator(&server, &absent_server(), folder, &flags);
    let credentials = |account: &str| {
        let mut command = Command::new(binary("berth-operator").expect("the program is built"));
        command
            .args(["credentials", "--observer", account])
            .arg(folder);
        command
            .arg("--kubeconfig")
            .arg(server.kubeconfig_of_agent("worker-1"));
        command
    };
    let once = |account| {
        tokio::task::block_in_place(|| {
            credentials(account)
                .arg("--once")
                .output()
                .expect("it starts")
        })
    };
    let denied = once("shop/siem");
    assert!(
        String::from_utf8_lossy(&denied.stderr).contains("may only request"),
        "{denied:?}"
    );
    assert!(!denied.status.success() && !folder.join("tls.crt").exists());

    assert!(once("berth/berth-agent").status.success());
    let read = |name| fs::read_to_string(folder.join(name)).expect("written");
    assert_eq!(
        read("endpoints"),
        "https://127.0.0.1:7400,https://[::1]:7400"
    );
    let first_authority = read("ca.crt");
    let first_certificate = read("tls.crt");
    let _sidecar = Process::start(
        &mut credentials("berth/berth-agent"),
        &folder.join("sidecar.log"),
    )
    .expect("it starts");
    kubernetes
        .delete("/api/v1/namespaces/berth/secrets/berth-authority")
        .await;
    eventually("a new certificate", async || {
        (read("tls.crt") != first_certificate).then_some(())
    })
    .await;
    assert_ne!(read("ca.crt"), first_authority);
}

/// Promise: the operator signs with the authorities in the user's TLS Secrets, trusts none of their issuers, and makes none of its own.
#[tokio::test(flavor = "multi_thread")]
async fn authorities_can_come_from_cert_manager() {
    let server = ApiServer::start().await;
    let kubernetes = Kubernetes::of(&server).await;
    begin(&kubernetes).await;
    let folder = TempDir::new().expect("a folder");
    let flags = ["--authority-secrets=company"];
    let _operator = operator(&server, &absent_server(), folder.path(), &flags);
    let secrets = "/api/v1/namespaces/berth/secrets";
    let authorities = ["client", "peer"].map(|part| (part, Authority::new().pems()));
    for (part, (certificate, key)) in &authorities {
        let chain = certificate.clone() + &Authority::new().pems().0;
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": format!("company-{part}")},
            "data": {"tls.crt": BASE64_STANDARD.encode(chain), "tls.key": BASE64_STANDARD.encode(key)},
        });
        kubernetes.create(secrets, &secret).await;
    }
    mount(&kubernetes, "berth-member-0", folder.path()).await;
    for (part, (certificate, _)) in authorities {
        let trusted = fs::read_to_string(folder.path().join(format!("{part}-ca.pem")));
        assert_eq!(trusted.expect("mounted"), certificate);
    }
    assert_eq!(
        kubernetes.get(&format!("{secrets}/berth-authority")).await,
        None
    );
}

/// What the kubelets do, once: the replica's files, and the authorities that the node trusts.
async fn mount_all(kubernetes: &Kubernetes, folder: &Path, node: &Files) {
    let fresh = TempDir::new_in(folder).expect("a folder");
    mount(kubernetes, "berth-member-0", fresh.path()).await;
    let public = kubernetes.get("/api/v1/namespaces/berth/configmaps/berth-ca");
    let public = public.await.expect("published");
    let trusted = public["data"]["client-ca.pem"].as_str().expect("text");
    let name = node.ca.file_name().expect("a name");
    fs::write(fresh.path().join(name), trusted).expect("written");
    for file in fs::read_dir(fresh.path()).expect("a folder").flatten() {
        fs::rename(file.path(), folder.join(file.file_name())).expect("moved");
    }
}

/// Promise: the authorities are replaced while a node calls, and no call fails; afterwards the old one's certificates are
/// refused. The control is the immediate way, which does lock the node out.
#[tokio::test(flavor = "multi_thread")]
async fn the_authority_is_replaced_under_load() {
    let server = ApiServer::start().await;
    let kubernetes = Kubernetes::of(&server).await;
    begin(&kubernetes).await;
    let folder = TempDir::with_prefix("berth-rotation-").expect("a folder");
    let folder = folder.path();
    let own = |ca: &str, name: &str| Files {
        ca: folder.join(ca),
        cert: folder.join(format!("{name}.pem")),
        key: folder.join(format!("{name}.key")),
    };
    let (worker, old) = (own("node-ca.pem", "node"), own("node-ca.pem", "old"));
    let _operator = operator(&server, &absent_server(), folder, &[]);
    mount_all(&kubernetes, folder, &worker).await;
    let agent = server.kubeconfig_of_agent("worker-1");
    for files in [&worker, &old] {
        assert!(node(&agent, "worker-1", files).await.status.success());
    }
    let setup = Setup::default().client_tls(&own("client-ca.pem", "client"), &operators(folder));
    let cluster = tokio::task::spawn_blocking(move || Cluster::start_with(1, &setup)).await;
    let cluster = cluster.expect("no panic").expect("berthd");
    let endpoint = cluster.endpoints().remove(0);
    let ask = async |client: &Client| {
        let node = "worker-1".to_owned();
        let request = StatusRequest {
            node,
            ..StatusRequest::default()
        };
        client.status(request).await.map(drop)
    };
    let (lasting, stale) = (client(&endpoint, &worker), client(&endpoint, &old));
    ask(&stale).await.expect("the old authority is trusted");
    let mut sidecar = node_command(&agent, "worker-1", &worker);
    sidecar.arg("--socket").arg(folder.join("agent.sock"));
    let sidecar = Process::start(&mut sidecar, &folder.join("sidecar.log")).expect("it starts");

    let secret = "/api/v1/namespaces/berth/secrets/berth-authority";
    let rotate = json!({"metadata": {"annotations": {"berth.io/rotate": "20s"}}});
    kubernetes.patch(secret, &rotate).await;
    let is_done = AtomicBool::new(false);
    let load = async {
        while !is_done.load(Ordering::Relaxed) {
            ask(&lasting).await.expect("on a lasting connection");
            let fresh = client(&endpoint, &worker);
            ask(&fresh).await.expect("on a new connection");
            tokio::time::sleep(Duration::from_millis(repetitions(250, 50))).await;
        }
    };
    let rotation = async {
        let first = fs::read(&worker.cert).expect("there");
        let renewed = async || {
            mount_all(&kubernetes, folder, &worker).await;
            (fs::read(&worker.cert).expect("there") != first).then_some(())
        };
        eventually("the node has a new certificate", renewed).await;
        let refused = async || {
            mount_all(&kubernetes, folder, &worker).await;
            ask(&stale).await.err()
        };
        let refused = eventually("the old authority is dropped", refused).await;
        assert!(
            refused.to_string().contains("trusts the CA that signed"),
            "{refused}"
        );
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(load, rotation);
    ask(&lasting).await.expect("the new authority is trusted");
    let after = kubernetes.get(secret).await.expect("there");
    assert!(after["metadata"]["annotations"]["berth.io/rotate"].is_null());

    drop(sidecar);
    kubernetes.delete(secret).await;
    let refused = async || {
        mount_all(&kubernetes, folder, &worker).await;
        ask(&lasting).await.err()
    };
    eventually("a stolen authority is dropped at once", refused).await;
}

/// Promise: if the user's Secrets ask for rotations, a changed authority is trusted beside the old one before it replaces it.
#[tokio::test(flavor = "multi_thread")]
async fn a_provided_authority_is_rotated() {
    let server = ApiServer::start().await;
    let kubernetes = Kubernetes::of(&server).await;
    begin(&kubernetes).await;
    let secrets = "/api/v1/namespaces/berth/secrets";
    let [old, peer, new] = [(); 3].map(|()| Authority::new().pems());
    let data = |(certificate, key): &(String, String)| json!({"tls.crt": BASE64_STANDARD.encode(certificate), "tls.key": BASE64_STANDARD.encode(key)});
    for (name, authority) in [("company-client", &old), ("company-peer", &peer)] {
        let metadata = json!({"name": name, "annotations": {"berth.io/rotate": "5s"}});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data(authority)});
        kubernetes.create(secrets, &secret).await;
    }
    let folder = TempDir::new().expect("a folder");
    let flags = ["--authority-secrets=company"];
    let _operator = operator(&server, &absent_server(), folder.path(), &flags);
    let trusts = async |expected: String| {
        let look = async || {
            mount(&kubernetes, "berth-member-0", folder.path()).await;
            let trusted = fs::read_to_string(folder.path().join("client-ca.pem"));
            (trusted.expect("mounted") == expected).then_some(())
        };
        eventually(&expected, look).await;
    };
    trusts(old.0.clone()).await;
    let (path, change) = (
        format!("{secrets}/company-client"),
        json!({"data": data(&new)}),
    );
    kubernetes.patch(&path, &change).await;
    trusts(old.0.clone() + &new.0).await;
    trusts(new.0.clone() + &old.0).await;
    trusts(new.0).await;
}

fn operators(folder: &Path) -> Files {
    Files {
        ca: folder.join("ca.pem"),
        cert: folder.join("cert.pem"),
        key: folder.join("key.pem"),
    }
}
