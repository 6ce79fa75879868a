//! Probes against a TLS server on loopback.

use rcgen::{CertificateParams, DnType, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

async fn is_taken_for_n1(common_name: &str) -> bool {
    let key = KeyPair::generate().expect("a key");
    let mut parameters = CertificateParams::default();
    parameters
        .distinguished_name
        .push(DnType::CommonName, common_name);
    let certificate = parameters.self_signed(&key).expect("a certificate");
    let config = ServerConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivateKeyDer::Pkcs8(key.serialize_der().into()),
        )
        .expect("a configuration");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let serve = async {
        let (socket, _) = listener.accept().await.expect("a probe");
        TlsAcceptor::from(Arc::new(config))
            .accept(socket)
            .await
            .expect_err("the probe trusts nobody");
    };
    tokio::join!(
        answers_as("n1", listener.local_addr().expect("an address")),
        serve
    )
    .0
    .is_some()
}

/// Promise: a deleted machine is known by its kubelet or its server. A new machine at its address is not (the control).
#[tokio::test]
async fn a_machine_is_known_by_its_certificate() {
    for name in ["system:node:n1", "N1@1767225600", "member/berth-0"] {
        assert!(is_taken_for_n1(name).await, "{name}");
    }
    assert!(!is_taken_for_n1("system:node:n10").await);
}
