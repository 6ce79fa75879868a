//! The server side of TLS. Each new connection uses the current contents of the certificate files,
//! and each rejected client is logged.

use berth_client::{Authorities, Certificates, PeerCertificate, Pem, explain_tls_failure};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme,
};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::pending;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::{debug, info, warn};

/// A connection whose TLS handshake takes longer than this is dropped. Otherwise an unauthenticated
/// client could tie up sockets (as in Typha's CVE-2023-41378).
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The minimum time before the same handshake failure is logged again. A rejected client retries
/// every second, which would otherwise flood the log.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of distinct failed handshakes that are logged within `LOG_INTERVAL`.
const LOGGED_MAX: usize = 256;
/// How long a rejected client gets to read the TLS alert. Closing a socket with unread data resets
/// the connection, which can discard the alert.
const LINGER: Duration = Duration::from_secs(1);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A list of client certificates that a program refuses, in addition to those in the certificate
/// authority's CRLs.
pub trait Denylist: Debug + Send + Sync {
    /// Returns true if the certificate is currently on the list.
    fn contains(&self, certificate: &PeerCertificate) -> bool;
    /// Returns a future that completes once the certificate is on the list.
    fn until_listed(&self, certificate: &PeerCertificate) -> BoxFuture<'static, ()>;
}

/// The client certificate with which a connection was accepted.
pub struct Credential {
    /// The client's certificate, which the TLS handshake has verified.
    pub certificate: Arc<PeerCertificate>,
    acceptor: Arc<Acceptor>,
    /// The trusted certificate authorities and their CRLs at the time of the handshake.
    authorities: Arc<Authorities>,
}

/// Performs the server side of the TLS handshakes for one listener.
pub struct Acceptor {
    certificates: Certificates,
    provider: Arc<CryptoProvider>,
    material: Mutex<TlsMaterial>,
    logged: Mutex<BTreeMap<String, Instant>>,
    protocols: Vec<Vec<u8>>,
    verifies_clients: bool,
    denylist: Option<Arc<dyn Denylist>>,
}

/// The parsed server certificate and the verifier for client certificates. Both are built from the
/// certificate files, and `number` identifies which version of those files was used.
#[derive(Clone)]
struct TlsMaterial {
    number: u64,
    server_certificate: Arc<SingleCertAndKey>,
    authorities: Arc<Authorities>,
    verifier: Arc<dyn ClientCertVerifier>,
}

/// Verifies the client certificate of a single connection, and keeps it for use after the
/// handshake.
#[derive(Debug)]
struct ConnectionVerifier {
    verifier: Arc<dyn ClientCertVerifier>,
    authorities: Arc<Authorities>,
    denylist: Option<Arc<dyn Denylist>>,
    presented: OnceLock<Arc<PeerCertificate>>,
}

impl Credential {
    /// Waits until the client's certificate has expired or is revoked. The caller must then close
    /// the connection. Never returns if `credential` is `None`.
    pub async fn until_invalid(credential: Option<&Self>) {
        let Some(own) = credential else {
            return pending().await;
        };
        let acceptor = &own.acceptor;
        let certificate = &*own.certificate;
        let listed = async {
            acceptor.denylist.as_ref()?.until_listed(certificate).await;
            Some("its certificate is revoked")
        };
        let authorities = Arc::clone(&own.authorities);
        let reason = tokio::select! {
            Some(reason) = listed => reason,
            reason = acceptor.certificates.until_invalid(certificate, authorities) => reason,
        };
        let PeerCertificate { name, serial, .. } = certificate;
        info!(name, serial, reason, "closing a client's connection");
    }
}

// === impl Acceptor ===

impl Acceptor {
    /// Creates an acceptor that requires client certificates. Fails if `certificates` has no valid
    /// server certificate and key.
    pub fn new(certificates: Certificates) -> Result<Self, Failure> {
        let provider = Arc::new(ring::default_provider());
        let made = Mutex::new(TlsMaterial::new(&certificates.current(), &provider)?);
        Ok(Self {
            certificates,
            provider,
            material: made,
            protocols: vec![b"h2".to_vec()],
            verifies_clients: true,
            logged: Mutex::default(),
            denylist: None,
        })
    }

    /// Makes the acceptor also refuse the certificates on this list.
    pub fn with_denylist(mut self, denylist: Arc<dyn Denylist>) -> Self {
        self.denylist = Some(denylist);
        self
    }

    /// Makes the acceptor stop asking for client certificates. It then accepts every client, and
    /// connections have no [`Credential`]. This is for webhooks, because the Kubernetes API server
    /// presents no certificate when it calls one.
    pub fn without_client_certificates(mut self) -> Self {
        self.verifies_clients = false;
        self
    }

    /// Performs the TLS handshake on a new connection. Returns `None` if the client is rejected,
    /// aborts the handshake, or takes too long.
    pub(crate) async fn accept(
        self: Arc<Self>,
        connection: TcpStream,
    ) -> Option<(TlsStream<TcpStream>, Option<Credential>)> {
        let from = connection.peer_addr().ok().map(|at| at.ip().to_canonical());
        let (config, verifier) = self
            .config()
            .inspect_err(|error| warn!(%error, "cannot set up TLS for an incoming connection; check the server's certificate, key and CA files"))
            .ok()?;
        let handshake = TlsAcceptor::from(Arc::new(config)).accept(connection);
        match timeout(HANDSHAKE_TIMEOUT, handshake.into_fallible()).await {
            Ok(Ok(stream)) if !self.verifies_clients => Some((stream, None)),
            Ok(Ok(stream)) => {
                let credential = Credential {
                    certificate: Arc::clone(verifier.presented.get()?),
                    authorities: Arc::clone(&verifier.authorities),
                    acceptor: self,
                };
                Some((stream, Some(credential)))
            }
            Ok(Err((error, connection))) => {
                self.log_failed_handshake(
                    from,
                    verifier.presented.get().map(|shown| &shown.name),
                    &error,
                );
                drop(timeout(LINGER, linger(connection)).await);
                None
            }
            Err(_) => {
                debug!(?from, "a connection was not secured in time");
                None
            }
        }
    }

    /// Makes the acceptor offer HTTP/1.1 in addition to HTTP/2, because most scripts do not support
    /// HTTP/2.
    pub(crate) fn with_http1(mut self) -> Self {
        self.protocols.push(b"http/1.1".to_vec());
        self
    }

    /// Builds the TLS configuration for one connection. Session resumption is disabled, because a
    /// resumed session would skip the check for an expired certificate.
    fn config(&self) -> Result<(ServerConfig, Arc<ConnectionVerifier>), rustls::Error> {
        let made = self.current_material();
        let connection_verifier = Arc::new(ConnectionVerifier {
            verifier: made.verifier,
            authorities: made.authorities,
            denylist: self.denylist.clone(),
            presented: OnceLock::new(),
        });
        let verifier: Arc<dyn ClientCertVerifier> = if self.verifies_clients {
            connection_verifier.clone()
        } else {
            WebPkiClientVerifier::no_client_auth()
        };
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(made.server_certificate);
        config.alpn_protocols.clone_from(&self.protocols);
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok((config, connection_verifier))
    }

    fn current_material(&self) -> TlsMaterial {
        let pem = self.certificates.current();
        let mut made = self.material.lock();
        if made.number != pem.number {
            match TlsMaterial::new(&pem, &self.provider) {
                Ok(fresh) => *made = fresh,
                Err(error) => {
                    warn!(%error, "cannot use the server's renewed TLS certificate and key; still using the previous ones until you correct the files");
                    made.number = pem.number;
                }
            }
        }
        made.clone()
    }

    /// Logs a failed handshake. If the failure concerns certificates, it is logged as a
    /// rate-limited warning.
    ///
    /// To the client, such a failure just looks like an unreachable server. So the server's log has
    /// to explain the cause.
    fn log_failed_handshake(&self, from: Option<IpAddr>, who: Option<&String>, error: &io::Error) {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
        let reason = match inner {
            Some(rustls::Error::NoCertificatesPresented) => {
                Some("presented no client certificate; give the client one, or ignore this if it is a probe or a port scan".to_owned())
            }
            Some(rustls::Error::InvalidMessage(_)) => {
                Some("connected without TLS; clients must use an https:// endpoint".to_owned())
            }
            _ => explain_tls_failure(error, self.certificates.own_file()),
        };
        let Some(reason) = reason else {
            debug!(?from, %error, "a connection was not secured");
            return;
        };
        let address = from.map(|from| from.to_string()).unwrap_or_default();
        let name = who.map_or("unknown", String::as_str);
        let mut said = self.logged.lock();
        said.retain(|_, at| at.elapsed() < LOG_INTERVAL);
        let line = format!("{name} at {address} {reason}");
        if said.len() < LOGGED_MAX && !said.contains_key(&line) {
            warn!(name, address, reason, "TLS handshake with a client failed");
            said.insert(line, Instant::now());
        }
    }
}

/// Closes the sending side of the connection, and then discards incoming data until the client
/// closes its side.
async fn linger(mut connection: TcpStream) -> io::Result<()> {
    connection.shutdown().await?;
    let mut unread = [0; 1024];
    while connection.read(&mut unread).await? > 0 {}
    Ok(())
}

// === impl Made ===

impl TlsMaterial {
    fn new(pem: &Pem, provider: &Arc<CryptoProvider>) -> Result<Self, Failure> {
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(&pem.authority) {
            roots.add(root?)?;
        }
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(provider))
                .build()?;
        let (certificate, key) = pem
            .identity
            .as_ref()
            .ok_or("no server certificate is configured")?;
        let chain = CertificateDer::pem_slice_iter(certificate).collect::<Result<Vec<_>, _>>()?;
        let own = CertifiedKey::from_der(chain, PrivateKeyDer::from_pem_slice(key)?, provider)?;
        Ok(Self {
            number: pem.number,
            server_certificate: Arc::new(own.into()),
            authorities: Arc::clone(&pem.authorities),
            verifier,
        })
    }
}

// === impl Doorman ===

impl ClientCertVerifier for ConnectionVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let chain = [end_entity]
            .into_iter()
            .chain(intermediates)
            .map(|certificate| certificate.clone().into_owned())
            .collect();
        let peer = self
            .authorities
            .peer(chain)
            .ok_or(CertificateError::BadEncoding)?;
        let peer = self.presented.get_or_init(|| Arc::new(peer));
        let verified = self
            .verifier
            .verify_client_cert(end_entity, intermediates, now)?;
        let is_listed = self
            .denylist
            .as_ref()
            .is_some_and(|list| list.contains(peer));
        if is_listed || self.authorities.revokes(peer.chain()) {
            Err(CertificateError::Revoked.into())
        } else {
            Ok(verified)
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verifier.verify_tls12_signature(message, own, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verifier.verify_tls13_signature(message, own, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}
