//! Certificates that end while their connections are open: by command, by CRL, by expiry, and with their node.

use crate::harness::*;
use crate::tls::{Authority, serial};
use berth_client::{Client, Options, TlsFiles, agent_reports_revocation};
use berth_proto::peer::v1::peer_client::PeerClient;
use berth_proto::v1;
use berth_proto::v1::facts_client::FactsClient;
use futures::{Stream, StreamExt, stream};
use rustix::process::Signal;
use std::fs;
use std::time::Duration;
use tokio::time::timeout;
use tower::ServiceExt;

const DAY: Duration = Duration::from_secs(86_400);

/// A certificate and its key.
type Pair = (String, String);

/// One replica with TLS on all three ports, a vSwitch and worker-1.
struct Site {
    berthd: Berthd,
    admin: Client,
    authority: Authority,
    flags: Vec<String>,
    folder: tempfile::TempDir,
}

fn uri(name: &str) -> String {
    format!("spiffe://example.org/berth/{name}")
}

fn client(berthd: &Berthd, folder: &std::path::Path, (certificate, key): &Pair) -> Client {
    let stem = folder.join(hex(certificate));
    let identity = (stem.with_extension("pem"), stem.with_extension("key"));
    fs::write(&identity.0, certificate).expect("written");
    fs::write(&identity.1, key).expect("written");
    let mut options = Options::endpoints([berthd.client.clone()]);
    options.deadline = PATIENCE;
    options.tls = Some(TlsFiles {
        authority: folder.join("trusted.pem"),
        identity: Some(identity),
        server_name: None,
    });
    Client::new(options).expect("good files")
}

fn hex(certificate: &str) -> String {
    serial(certificate)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

fn start(folder: &std::path::Path, flags: &[String]) -> Berthd {
    let data = folder.join("data").display().to_string();
    // On 127.0.0.1 the metrics port speaks clear text; this spelling of it gets TLS.
    let fixed = "--dev --session-ttl-s 20 --listen-client 127.0.0.1:0 --listen-peer 127.0.0.1:0 --listen-metrics [::ffff:127.0.0.1]:0 --data-dir";
    let flags = fixed
        .split(' ')
        .chain([data.as_str()])
        .chain(flags.iter().map(String::as_str));
    let mut berthd = Berthd::spawn(&flags.collect::<Vec<_>>());
    berthd.until_ready();
    berthd
}

impl Site {
    async fn new() -> Self {
        let (folder, authority) = (directory(), Authority::new());
        let flags =
            ["client", "peer"].map(|port| authority.flags(port, &uri("member/dev"), folder.path()));
        let flags = flags.concat();
        fs::write(folder.path().join("trusted.pem"), &authority.pem).expect("written");
        let berthd = start(folder.path(), &flags);
        let admin = client(&berthd, folder.path(), &authority.issue(&uri("admin/eve")));
        admin
            .create_vswitch(vswitch("pods", "10.0.3.0/24"))
            .await
            .expect("a vSwitch");
        admin.register_node(node("worker-1")).await.expect("a node");
        Self {
            berthd,
            admin,
            authority,
            flags,
            folder,
        }
    }

    fn issue(&self, name: &str) -> Pair {
        self.authority.issue(&uri(name))
    }

    fn client(&self, pair: &Pair) -> Client {
        client(&self.berthd, self.folder.path(), pair)
    }

    async fn revoke(
        &self,
        name: &str,
        serial: &str,
    ) -> Result<v1::CallerIdentity, berth_client::Error> {
        let request = v1::RevokeIdentityRequest {
            change: None,
            name: name.into(),
            serial: serial.into(),
        };
        self.admin.revoke_identity(request).await
    }

    fn add_crl(&self, file: &str, pair: &Pair) {
        let path = self.folder.path().join(file);
        let text = fs::read_to_string(&path).expect("there") + &self.authority.crl(&pair.0);
        fs::write(path, text).expect("written");
        self.berthd.signal(Signal::HUP);
    }

    async fn remove_worker(&self) {
        let request = v1::RemoveNodeRequest {
            change: None,
            name: "worker-1".into(),
            confirmed_dead: true,
        };
        self.admin.remove_node(request).await.expect("removed");
        self.admin
            .register_node(node("worker-1"))
            .await
            .expect("anew");
    }

    /// Whether worker-1 is served with this certificate; if not, it is told that it is revoked.
    async fn serves(&self, pair: &Pair) -> bool {
        let request = v1::StatusRequest {
            node: "worker-1".into(),
            ..Default::default()
        };
        let status = self.client(pair).status(request).await;
        status
            .inspect_err(|error| {
                assert!(error.is_revoked(), "{error}");
                // An agent passes this text on to the program that renews its certificate.
                assert!(agent_reports_revocation(&error.to_string()), "{error}");
            })
            .is_ok()
    }

    async fn watch(&self, pair: &Pair) -> impl Stream + Unpin + use<> {
        watch(self.client(pair)).await.expect("a stream")
    }

    async fn open_session(&self, node: &str, pair: &Pair) {
        let opened = open_session(self.client(pair), node).await;
        opened.expect("a session");
    }

    /// A certificate that outlasts a stall, and expires before a session does.
    fn issue_expiring(&self, name: &str) -> Pair {
        self.authority
            .issue_for(&uri(name), Duration::from_secs(15))
    }

    async fn channel(&self, address: &str, name: &str) -> tonic::transport::Channel {
        let endpoint = format!(
            "https://{}",
            address.replace("[::ffff:127.0.0.1]", "127.0.0.1")
        );
        let channel = self.authority.connect_to(endpoint, Some(self.issue(name)));
        channel.await.expect("let in")
    }
}

async fn watch(client: Client) -> Result<impl Stream + Unpin, berth_client::Error> {
    let request = v1::WatchNetworkRequest {
        node: "worker-1".into(),
        ..Default::default()
    };
    client.watch_network(request).await
}

async fn open_session(client: Client, node: &str) -> Result<(), berth_client::Error> {
    let request = v1::OpenSessionRequest {
        node: node.into(),
        boot_id: "boot-1".into(),
        ..Default::default()
    };
    client.open_session(request).await.map(drop)
}

async fn ends(what: &str, stream: impl Stream) {
    timeout(PATIENCE, stream.count()).await.expect(what);
}

/// Promise: a revoked identity loses its open streams on every port and gets no new connection, also after a restart, until it is
/// restored; nobody else loses anything.
#[tokio::test]
async fn a_revoked_identity_is_locked_out() {
    let mut site = Site::new().await;
    let worker = site.issue("node/WORKER-1");
    let watch = site.watch(&worker).await;
    let begin = v1::FactsReport {
        version: 1,
        report: Some(v1::facts_report::Report::Begin(v1::FactsBegin {
            cluster: "main".into(),
            source: "test".into(),
            epoch: 1,
            ..Default::default()
        })),
    };
    let clients = site.berthd.client.trim_start_matches("https://");
    let mut operator = FactsClient::new(site.channel(clients, "operator/one").await);
    let facts = operator.report(stream::iter([begin]).chain(stream::pending()));
    let facts = facts.await.expect("a stream").into_inner();
    let console = async |name| {
        let request = http::Request::get("/api/berth.v1.Admin/WatchHistory");
        let request = request.body(tonic::body::Body::empty()).expect("a request");
        let channel = site.channel(&site.berthd.metrics, name).await;
        let answer = channel.clone().oneshot(request).await.expect("answered");
        assert_eq!(answer.status(), 200);
        let lines = axum::body::Body::new(answer.into_body()).into_data_stream();
        (
            channel,
            lines.take_while(|line| std::future::ready(line.is_ok())),
        )
    };
    let (bob, mut ada) = (console("admin/bob").await, console("admin/ada").await);
    let mut peer = PeerClient::new(site.channel(&site.berthd.peer, "member/gone").await);
    let mut is_answered = async || {
        let asked = peer.fetch_history(berth_proto::peer::v1::FetchHistoryRequest::default());
        asked
            .await
            .is_err_and(|status| status.message().contains("this server belongs to cluster"))
    };
    assert!(is_answered().await);

    for name in ["node/worker-1", "operator/one", "admin/bob", "member/gone"] {
        assert!(site.revoke(name, "").await.expect("done").revoked);
    }
    ends("the node's watch ends", watch).await;
    ends("the facts end", facts).await;
    ends("the console's stream ends", bob.1).await;
    site.berthd.until("member/gone");
    assert!(!is_answered().await);
    site.admin
        .register_node(node("a-witness"))
        .await
        .expect("a node");
    while !String::from_utf8_lossy(&ada.1.next().await.expect("open").expect("a line"))
        .contains("a-witness")
    {}
    for (name, remedy) in [
        ("admin/eve", "your own"),
        ("member/dev", "member remove"),
        ("eve", "admin/NAME"),
    ] {
        let refused = site.revoke(name, "").await.expect_err(name).to_string();
        assert!(refused.contains(remedy), "{refused}");
    }

    drop((ada, bob.0));
    site.berthd.signal(Signal::TERM);
    site.berthd.ended();
    site.berthd = start(site.folder.path(), &site.flags);
    assert!(!site.serves(&worker).await && !site.serves(&site.issue("node/worker-1")).await);
    let restore = v1::RestoreIdentityRequest {
        name: "node/worker-1".into(),
        ..Default::default()
    };
    let admin = site.client(&site.issue("admin/eve"));
    admin.restore_identity(restore).await.expect("restored");
    assert!(site.serves(&worker).await);
}

/// Promise: a serial number, a CRL and expiry each end one certificate on its open connection, and no other of the same name.
#[tokio::test]
async fn one_certificate_ends_alone() {
    let site = Site::new().await;
    let [by_serial, by_crl, other] = [(); 3].map(|()| site.issue("node/worker-1"));
    let expiring = site.watch(&site.issue_expiring("node/worker-1")).await;
    let (first, second) = (site.watch(&by_serial).await, site.watch(&by_crl).await);
    site.revoke("node/worker-1", &hex(&by_serial.0))
        .await
        .expect("done");
    ends("by serial number", first).await;
    assert!(site.serves(&by_crl).await);
    site.add_crl("client-ca.pem", &by_crl);
    ends("by CRL", second).await;
    ends("by expiry", expiring).await;
    assert!(!site.serves(&by_serial).await && !site.serves(&by_crl).await);
    assert!(site.serves(&other).await);
}

/// Promise: a client does not talk to a server whose certificate is in its CRL.
#[tokio::test]
async fn a_revoked_server_is_not_called() {
    let site = Site::new().await;
    let own = fs::read_to_string(site.folder.path().join("client-cert.pem")).expect("there");
    site.add_crl("trusted.pem", &(own, String::new()));
    let asked = site
        .client(&site.issue("admin/eve"))
        .cluster_status(Default::default())
        .await;
    let refused = asked.expect_err("revoked");
    assert!(
        refused
            .to_string()
            .contains("presented a revoked certificate")
            && !refused.is_revoked(),
        "{refused}"
    );
}

/// Promise: a node's removal ends its certificates, with or without an agent; a machine with a newer one is served, even if it got
/// that before the removal.
#[tokio::test]
async fn a_nodes_identity_ends_with_the_node() {
    let site = Site::new().await;
    let old = site.issue("node/worker-1");
    let watch = site.watch(&old).await;
    site.remove_worker().await;
    ends("without an agent", watch).await;
    assert!(!site.serves(&old).await);

    let issue = || site.authority.issue_for(&uri("node/worker-1"), DAY);
    let (agent, successor) = (issue(), issue());
    site.open_session("worker-1", &agent).await;
    let watch = site.watch(&agent).await;
    site.remove_worker().await;
    ends("with an agent", watch).await;
    assert!(!site.serves(&agent).await);
    site.open_session("worker-1", &successor).await;
}

/// Promise: the sessions of nodes that are silent because of a revocation, a CRL or expiry outlast that of a node that fell silent later.
#[tokio::test]
async fn forced_silence_ends_no_session() {
    let site = Site::new().await;
    let names = ["revoked", "listed", "expired", "silent"];
    for name in names {
        site.admin.register_node(node(name)).await.expect("a node");
        let identity = format!("node/{name}");
        let pair = if name == "expired" {
            site.issue_expiring(&identity)
        } else {
            site.authority.issue_for(&uri(&identity), DAY)
        };
        site.open_session(name, &pair).await;
        match name {
            "revoked" => drop(site.revoke("node/revoked", "").await.expect("done")),
            "listed" => site.add_crl("client-ca.pem", &pair),
            _ => {}
        }
    }
    let ended = eventually("a session has ended", async || {
        let all = site
            .admin
            .list_sessions(Default::default())
            .await
            .expect("listed");
        let ended = all.sessions.into_iter().filter(|one| one.state != "open");
        let ended: Vec<String> = ended.map(|one| one.node).collect();
        (!ended.is_empty()).then_some(ended)
    });
    assert_eq!(ended.await, ["silent"]);
}
