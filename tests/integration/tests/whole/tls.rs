//! The shim over TLS, with its certificate files in `ipam.tls`.

use std::fs;
use std::path::Path;

use berth_client::{Client, Options};
use berth_testkit::agent::Agent;
use berth_testkit::certificates::{Authority, Files};
use berth_testkit::plugin::Answer;
use berth_testkit::polling::{PATIENCE, wait_for};
use berth_testkit::process::{Cluster, Setup};
use serde_json::{Value, json};
use tempfile::TempDir;
use tonic::body::Body;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};
use tower::ServiceExt;

use crate::programs::{add, ipam, printed, word, world};

/// One replica that speaks TLS, an administrator of it, and the folder with the certificates.
struct Secure {
    cluster: Cluster,
    authority: Authority,
    folder: TempDir,
}

// === impl Secure ===

impl Secure {
    async fn start() -> Self {
        let (authority, folder) = (Authority::new(), TempDir::new().expect("a folder"));
        let server = authority.issue("member/berth-1", folder.path());
        let administrator = authority.issue("admin/eve", folder.path());
        let setup = Setup::default().client_tls(&server, &administrator);
        let start = tokio::task::spawn_blocking(move || Cluster::start_with(1, &setup));
        let cluster = start.await.expect("no panic").expect("it starts");
        let options = Options {
            tls: Some(administrator.client()),
            deadline: PATIENCE,
            ..Options::endpoints(cluster.endpoints())
        };
        let client = Client::new(options).expect("the files are read");
        world(&client, "10.0.3.0/24", 0).await.expect("made");
        Self {
            cluster,
            authority,
            folder,
        }
    }

    fn ipam(&self, tls: Value) -> Value {
        json!({
            "type": "berth-cni", "endpoints": self.cluster.endpoints(), "node": "worker-1",
            "deadline_ms": 100_000, "tls": tls,
        })
    }

    fn node(&self, name: &str) -> Files {
        self.authority
            .issue(&format!("node/{name}"), self.folder.path())
    }

    fn add(&self, container: &str, files: &Files) -> Answer {
        add(&self.ipam(tls(files)), container, &[])
    }

    fn assert_unreachable(&self, files: &Files, reason: &str) {
        assert_unreachable(self.ipam(tls(files)), reason);
    }
}

/// Every ADD must fail. It lasts until its deadline, and on a busy machine a short one may end before the handshake.
fn assert_unreachable(mut ipam: Value, reason: &str) {
    ipam["deadline_ms"] = 1_500.into();
    wait_for(reason, || {
        let answer = add(&ipam, "c1", &[]);
        assert_eq!(answer.exit, 1, "{answer:?}");
        let is_told = code(&answer) == (1, 11) && message(&answer).contains(reason);
        is_told.then_some(()).ok_or(answer)
    });
}

fn tls(files: &Files) -> Value {
    json!({ "ca": files.ca, "cert": files.cert, "key": files.key })
}

fn message(answer: &Answer) -> String {
    printed(answer)["msg"]
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

fn code(answer: &Answer) -> (i32, u64) {
    (
        answer.exit,
        printed(answer)["code"].as_u64().unwrap_or_default(),
    )
}

/// Promise: with the files of its node the shim gets an address over TLS; with another node's it is denied.
#[tokio::test]
async fn a_node_gets_its_addresses_over_tls() {
    let secure = Secure::start().await;
    assert!(secure.cluster.endpoints()[0].starts_with("https://"));
    let answer = secure.add("c1", &secure.node("worker-1"));
    assert_eq!(answer.exit, 0, "{answer:?}");
    assert_eq!(printed(&answer)["ips"][0]["address"], "10.0.3.2/24");
    let answer = secure.add("c2", &secure.node("worker-2"));
    assert_eq!(code(&answer), (1, 113), "{answer:?}");
    assert!(message(&answer).contains("node/worker-2 may not act for node worker-1"));
}

/// Promise: servers of an authority that the shim does not trust are not talked to, and a shim of an authority that the
/// servers do not trust gets nothing: code 11 within the deadline, with the certificate named as the reason.
#[tokio::test]
async fn strangers_get_nothing() {
    let secure = Secure::start().await;
    let elsewhere = TempDir::new().expect("a folder");
    let foreign = Authority::new().issue("node/worker-1", elsewhere.path());
    let own = secure.node("worker-1");
    // The shim trusts another authority than the server's.
    let mistrusts = Files {
        ca: foreign.ca.clone(),
        ..own.clone()
    };
    secure.assert_unreachable(&mistrusts, "certificate");
    // The server does not trust the shim's.
    let mistrusted = Files {
        ca: own.ca.clone(),
        ..foreign
    };
    secure.assert_unreachable(&mistrusted, &mistrusted.cert.to_string_lossy());
    let answer = secure.add("c1", &own);
    assert_eq!(answer.exit, 0, "the control: {answer:?}");
}

/// Promise: clear text to a server that speaks TLS is code 11 within the deadline.
#[tokio::test]
async fn clear_text_gets_nothing() {
    let secure = Secure::start().await;
    let endpoint = secure.cluster.endpoints()[0].replace("https://", "http://");
    assert_unreachable(ipam(&[endpoint]), "127.0.0.1");
}

/// Promise: a file that is not there, or is no PEM file of its kind, is named by its key and path: code 7.
#[tokio::test]
async fn a_bad_file_is_named() {
    let secure = Secure::start().await;
    let own = secure.node("worker-1");
    let garbage = secure.folder.path().join("garbage.pem");
    fs::write(&garbage, "no certificate").expect("written");
    let missing = Path::new("/nowhere/ca.pem");
    for bad in [missing, &garbage] {
        for key in ["ca", "cert", "key"] {
            let mut tls = tls(&own);
            tls[key] = json!(bad);
            let answer = add(&secure.ipam(tls), "c1", &[]);
            assert_eq!(code(&answer), (1, 7), "{key} {bad:?}: {answer:?}");
            let named = format!("ipam.tls.{key}");
            let message = message(&answer);
            let path = bad.to_string_lossy();
            assert!(
                message.contains(&named) && message.contains(&*path),
                "{message}"
            );
        }
    }
}

/// An agent that answers /metrics on every address, and where.
fn agent(secure: &Secure) -> (Agent, String) {
    let own = secure.node("worker-1");
    let options = [
        "--listen=0.0.0.0:0",
        "--tls-ca",
        word(&own.ca),
        "--tls-cert",
        word(&own.cert),
        "--tls-key",
        word(&own.key),
    ];
    let agent = Agent::identified(
        "worker-1",
        "machine-1",
        &secure.cluster.endpoints()[0],
        &options,
    );
    let address = agent
        .metrics_address()
        .replace("0.0.0.0", "https://127.0.0.1");
    (agent, address)
}

/// Promise: the agent's /metrics leaves loopback only over TLS, and only for who has a certificate of the same authority.
#[tokio::test]
async fn metrics_elsewhere_need_a_certificate() {
    let secure = Secure::start().await;
    let (_agent, address) = agent(&secure);
    let scrape = async |files: &Files, is_shown: bool| {
        let read = |path| fs::read(path).expect("it is there");
        let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(read(&files.ca)));
        if is_shown {
            tls = tls.identity(Identity::from_pem(read(&files.cert), read(&files.key)));
        }
        let endpoint = Endpoint::from_shared(address.clone())?.tls_config(tls)?;
        let request = http::Request::get(format!("{address}/metrics")).body(Body::empty());
        let answer = endpoint
            .connect()
            .await?
            .oneshot(request.expect("a request"));
        answer.await.map(|answer| answer.status())
    };
    let observer = secure
        .authority
        .issue("observer/prometheus", secure.folder.path());
    let status = scrape(&observer, true).await.expect("it is let in");
    assert_eq!(status, http::StatusCode::OK);
    assert!(
        scrape(&observer, false).await.is_err(),
        "without a certificate"
    );
}
