use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use kube::Config;
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::ServerConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use tokio_rustls::TlsAcceptor;

use super::{client, parse_api_server};
use crate::chain;

type Authority = CertifiedIssuer<'static, KeyPair>;

/// The address for which the cluster's certificate is valid. The test's sockets stand in for it.
const USUAL: &str = "127.0.0.1";

fn authority() -> Authority {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    CertifiedIssuer::self_signed(parameters, key).expect("a CA")
}

/// A TLS server that records the requests that it gets.
struct Server {
    address: SocketAddr,
    received: Arc<Mutex<String>>,
}

impl Server {
    /// Starts a server on another address than [`USUAL`], with a certificate for `name`.
    async fn start(authority: &Authority, name: &str) -> Self {
        let key = KeyPair::generate().expect("a key");
        let parameters = CertificateParams::new([name.to_owned()]).expect("a name");
        let certificate = parameters.signed_by(&key, authority).expect("signed");
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let key = key.serialize_der().try_into().expect("a key");
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key);
        let acceptor = TlsAcceptor::from(Arc::new(config.expect("a matching key")));
        let listener = TcpListener::bind("127.0.0.2:0").await.expect("a port");
        let server = Self {
            address: listener.local_addr().expect("an address"),
            received: Arc::default(),
        };
        let received = server.received.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(stream).await else {
                    continue;
                };
                let mut request = Vec::with_capacity(4096);
                stream.read_buf(&mut request).await.ok();
                *received.lock() += &String::from_utf8_lossy(&request);
                let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
                stream.write_all(answer).await.ok();
                stream.shutdown().await.ok();
            }
        });
        server
    }

    fn received(&self) -> String {
        self.received.lock().clone()
    }
}

async fn call(usual: SocketAddr, authority: &Authority, others: &[&Server]) -> Result<(), String> {
    let mut config = Config::new(format!("https://{usual}").parse().expect("a URL"));
    config.root_cert = Some(vec![authority.der().to_vec()]);
    config.auth_info.token = Some("secret".into());
    let others = BTreeSet::from_iter(others.iter().map(|server| server.address));
    let client = client(config, move || others.clone()).expect("a client");
    let request = http::Request::get("/version").body(Vec::new());
    let answer = client.request_text(request.expect("a request")).await;
    answer.map(drop).map_err(|error| chain(&error))
}

/// Promise: if the usual address refuses or is silent, another address gets the request, but only
/// with the cluster's certificate. Without one, the error names the Helm value (the control).
#[tokio::test]
async fn only_the_clusters_api_server_gets_the_token() {
    let cluster = authority();
    let real = Server::start(&cluster, USUAL).await;
    let other_cluster = Server::start(&authority(), USUAL).await;
    let kubelet = Server::start(&cluster, "127.0.0.2").await;
    let silent = TcpListener::bind((USUAL, 0)).await.expect("a port");
    let silent = silent.local_addr().expect("an address");
    let refusing = TcpSocket::new_v4().expect("a socket");
    let any_port = SocketAddr::new(silent.ip(), 0);
    refusing.bind(any_port).expect("a port");
    let refusing = refusing.local_addr().expect("an address");

    let all = [&other_cluster, &kubelet, &real];
    let (after_silence, after_refusal, without_real, without_any) = tokio::join!(
        call(silent, &cluster, &all),
        call(refusing, &cluster, &all),
        call(refusing, &cluster, &all[..2]),
        call(refusing, &cluster, &[]),
    );
    assert_eq!([after_silence, after_refusal], [Ok(()), Ok(())]);
    assert_eq!(real.received().matches("Bearer secret").count(), 2);
    for failed in [without_real, without_any] {
        let error = failed.expect_err("no API server answers");
        assert!(error.contains("apiServer.host"), "{error}");
    }
    assert_eq!(other_cluster.received() + &kubelet.received(), "");
}

/// Promise: only root's established connections to port 6443 count, in both families.
#[test]
#[cfg(target_endian = "little")]
fn the_kernels_socket_list_is_parsed() {
    let parse = |peer: &str, state: &str, user: &str| {
        let line = format!(
            "  7: 0B6433C6:A1B2 {peer} {state} 00000000:00000000 02:00000A3C 00000000  {user}  0 4242 2"
        );
        parse_api_server(&line).map(|address| address.to_string())
    };
    for (peer, meant) in [
        ("0A6433C6:192B", "198.51.100.10:6443"),
        (
            "B80D0120000000000000000010000000:192B",
            "[2001:db8::10]:6443",
        ),
        (
            "0000000000000000FFFF00000A6433C6:192B",
            "198.51.100.10:6443",
        ),
    ] {
        assert_eq!(parse(peer, "01", "0").as_deref(), Some(meant));
        assert_eq!(parse(peer, "06", "0"), None);
        assert_eq!(parse(peer, "01", "1000"), None);
    }
    assert_eq!(parse("0A6433C6:01BB", "01", "0"), None);
}
