//! The server's side of TLS. Each new connection uses the current certificate files, and the log names each rejected caller.

use super::listener::Connection;
use crate::grpc::limits;
use crate::grpc::principal::Caller;
use berth_client::{Certificates, Pem, distrust};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig, SignatureScheme,
};
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::{debug, warn};

/// Who is turned away comes again every second; it is said once in this time.
const SAY_EVERY: Duration = Duration::from_secs(60);
/// Different ones that are remembered for it.
const SAID_MAX: usize = 256;
/// So long the other side has to read why: a socket that is closed on unread bytes takes back what was sent.
const LINGER: Duration = Duration::from_secs(1);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// One listener's.
pub struct Acceptor {
    certificates: Certificates,
    provider: Arc<CryptoProvider>,
    made: Mutex<Made>,
    said: Mutex<BTreeMap<String, Instant>>,
    protocols: Vec<Vec<u8>>,
}

/// Of the certificates with this number.
#[derive(Clone)]
struct Made {
    number: u64,
    own: Arc<SingleCertAndKey>,
    verifier: Arc<dyn ClientCertVerifier>,
}

/// Looks at one connection's certificate, and notes whose it was if it is refused.
#[derive(Debug)]
struct Doorman {
    verifier: Arc<dyn ClientCertVerifier>,
    refused: Arc<OnceLock<String>>,
}

// === impl Acceptor ===

impl Acceptor {
    /// Fails if the certificates do not do for a server.
    pub fn new(certificates: Certificates) -> Result<Self, Failure> {
        let provider = Arc::new(ring::default_provider());
        let made = Mutex::new(Made::new(&certificates.current(), &provider)?);
        Ok(Self {
            certificates,
            provider,
            made,
            protocols: vec![b"h2".to_vec()],
            said: Mutex::default(),
        })
    }

    /// None if the other side is not let in, or does not want to be.
    pub async fn accept(&self, connection: Connection) -> Option<TlsStream<Connection>> {
        let from = connection.from();
        let refused = Arc::default();
        let config = match self.config(&refused) {
            Ok(config) => config,
            Err(error) => {
                warn!(%error, "a connection cannot be secured");
                return None;
            }
        };
        let handshake = TlsAcceptor::from(Arc::new(config)).accept(connection);
        match timeout(limits::HANDSHAKE_TIMEOUT, handshake.into_fallible()).await {
            Ok(Ok(stream)) => Some(stream),
            Ok(Err((error, connection))) => {
                self.say(from, refused.get(), &error);
                tokio::spawn(timeout(LINGER, linger(connection)));
                None
            }
            Err(_) => {
                debug!(?from, "a connection was not secured in time");
                None
            }
        }
    }

    /// Most scripts speak no HTTP/2.
    pub fn with_http1(mut self) -> Self {
        self.protocols.push(b"http/1.1".to_vec());
        self
    }

    /// No session is resumed: it would spare an expired certificate the look.
    fn config(&self, refused: &Arc<OnceLock<String>>) -> Result<ServerConfig, rustls::Error> {
        let Made { own, verifier, .. } = self.made();
        let refused = Arc::clone(refused);
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(Arc::new(Doorman { verifier, refused }))
            .with_cert_resolver(own);
        config.alpn_protocols.clone_from(&self.protocols);
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    fn made(&self) -> Made {
        let pem = self.certificates.current();
        let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        if made.number != pem.number {
            match Made::new(&pem, &self.provider) {
                Ok(fresh) => *made = fresh,
                Err(error) => {
                    warn!(%error, "renewed certificates do not do for a server, the old ones stay in use");
                    made.number = pem.number;
                }
            }
        }
        made.clone()
    }

    /// In the log, what concerns certificates: to the caller it looks like a server that is away.
    fn say(&self, from: Option<IpAddr>, who: Option<&String>, error: &io::Error) {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
        let reason = match inner {
            Some(rustls::Error::NoCertificatesPresented) => Some("shows no certificate".to_owned()),
            Some(rustls::Error::InvalidMessage(_)) => {
                Some("speaks clear text: https:// is wanted here".to_owned())
            }
            _ => distrust(error, self.certificates.own_file()),
        };
        let Some(reason) = reason else {
            debug!(?from, %error, "a connection was not secured");
            return;
        };
        let address = from.map(|from| from.to_string()).unwrap_or_default();
        let name = who.map_or("somebody", String::as_str);
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        said.retain(|_, at| at.elapsed() < SAY_EVERY);
        let line = format!("{name} at {address} {reason}");
        if said.len() < SAID_MAX && !said.contains_key(&line) {
            warn!(name, address, reason, "a connection is refused");
            said.insert(line, Instant::now());
        }
    }
}

/// Until the other side has closed.
async fn linger(mut connection: Connection) -> io::Result<()> {
    connection.shutdown().await?;
    let mut unread = [0; 1024];
    while connection.read(&mut unread).await? > 0 {}
    Ok(())
}

// === impl Made ===

impl Made {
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
            .ok_or("a server needs a certificate")?;
        let chain = CertificateDer::pem_slice_iter(certificate).collect::<Result<Vec<_>, _>>()?;
        let own = CertifiedKey::from_der(chain, PrivateKeyDer::from_pem_slice(key)?, provider)?;
        Ok(Self {
            number: pem.number,
            own: Arc::new(own.into()),
            verifier,
        })
    }
}

// === impl Doorman ===

impl ClientCertVerifier for Doorman {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.verifier.verify_client_cert(own, between, now);
        if verified.is_err() {
            let caller = Caller::from_certificate(own);
            let name = caller.map_or_else(|why| why.to_string(), |who| who.principal.to_string());
            self.refused.get_or_init(|| name);
        }
        verified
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
