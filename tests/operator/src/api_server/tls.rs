//! The listener: TCP with TLS on it.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use berth_testkit::certificates::Files;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

pub(super) struct Listener {
    address: SocketAddr,
    /// Callers whose handshake is done. Each does it by itself: one that is frozen in the middle holds up nobody.
    callers: mpsc::UnboundedReceiver<(TlsStream<TcpStream>, SocketAddr)>,
}

impl Listener {
    /// With the certificate in these files.
    pub fn new(socket: TcpListener, files: &Files) -> Self {
        let address = socket.local_addr().expect("an address");
        let (ready, callers) = mpsc::unbounded_channel();
        tokio::spawn(listen(socket, acceptor(files), ready));
        Self { address, callers }
    }
}

impl axum::serve::Listener for Listener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        match self.callers.recv().await {
            Some(caller) => caller,
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        Ok(self.address)
    }
}

type Ready = mpsc::UnboundedSender<(TlsStream<TcpStream>, SocketAddr)>;

async fn listen(socket: TcpListener, acceptor: TlsAcceptor, ready: Ready) {
    while !ready.is_closed() {
        let Ok((stream, address)) = socket.accept().await else {
            continue;
        };
        let (acceptor, ready) = (acceptor.clone(), ready.clone());
        tokio::spawn(async move {
            if let Ok(stream) = acceptor.accept(stream).await {
                drop(ready.send((stream, address)));
            }
        });
    }
}

fn acceptor(files: &Files) -> TlsAcceptor {
    let certificate = |path: &Path| CertificateDer::from_pem_file(path).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(&files.key).expect("a key");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the provider has them")
        .with_no_client_auth()
        .with_single_cert(vec![certificate(&files.cert)], key)
        .expect("they belong together");
    TlsAcceptor::from(Arc::new(config))
}
