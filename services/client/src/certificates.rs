//! Loads TLS certificates from files, and reloads them when the files change. A working set is
//! never replaced by a broken or expired one.

mod pair;

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use berth_conventions::input::{CERTIFICATE, PRIVATE_KEY, pem_file};
use futures::{Stream, StreamExt};
use parking_lot::{Mutex, MutexGuard};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};
use tracing::{info, warn};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::channel::Failure;
use crate::trust::{chain, date};
use crate::verifier::Verifier;
use crate::{Authorities, Error, PeerCertificate, TlsFiles};
use pair::Unusable;

/// The minimum interval between checks of the certificate files when they are used. There can be
/// thousands of connections, but the files change only every few weeks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the certificate files are checked in the background, even if no connection is made.
const RENEW_EVERY: Duration = Duration::from_secs(5);
/// How often an open connection rechecks its peer's certificate against the wall clock. A single
/// timer is not enough, because timers do not follow changes to that clock.
const CLOCK_EVERY: Duration = Duration::from_secs(60);
/// The interval between log warnings about a certificate that is not being renewed.
const REMIND_EVERY: Duration = Duration::from_secs(3_600);
/// Controls when we warn that our certificate is about to expire. With the value 10, warnings start
/// when a tenth of its lifetime remains. Automatic renewal starts when a third remains, so by then
/// it has failed.
const REMINDED_SHARE: i64 = 10;

/// The names of a client's options for the CA, certificate and key files, as shown in error
/// messages.
pub(crate) const OPTIONS: [&str; 3] = ["tls.ca", "tls.cert", "tls.key"];

/// The TLS certificates of a client or server, kept up to date with their files. Clones share the
/// loaded state.
#[derive(Clone)]
pub struct Certificates {
    shared: Arc<Shared>,
}

struct Shared {
    files: TlsFiles,
    options: [&'static str; 3],
    state: Mutex<CertificatesState>,
    /// Notifies open connections when the CA file has been reloaded.
    authorities: watch::Sender<Arc<Authorities>>,
}

struct CertificatesState {
    pem: Arc<Pem>,
    seen: FileStamps,
    checked_at: Instant,
    reminded_at: Option<Instant>,
    /// The reason why the changed files could not be loaded, if any.
    reload_error: Option<String>,
}

/// The inode, size and modification time of each file, used to detect changes. `None` for a missing
/// file.
type FileStamps = Vec<Option<(u64, u64, i64, i64)>>;

/// The validated contents of the CA, certificate and key files.
pub struct Pem {
    /// The PEM text of the CAs that sign the other side's certificates.
    pub authority: Vec<u8>,
    /// The parsed CA file, with its trusted roots and revocation lists.
    pub authorities: Arc<Authorities>,
    /// The PEM text of our own certificate and of its private key, if we have them.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
    /// A counter that increases each time changed files are loaded.
    pub number: u64,
    server_name: Option<String>,
    /// The path of our certificate, and the start and end of its validity in Unix seconds.
    valid: Option<(String, i64, i64)>,
    /// The cached TLS connector. Building one is expensive, because it parses and checks the key.
    connector: OnceLock<TlsConnector>,
}

// === impl Certificates ===

impl Certificates {
    /// Reads and validates the TLS files. `options` has the names of the options for the CA, the
    /// certificate and the key. An error names both the option and the file.
    ///
    /// If the key does not match the certificate, a renewal may be replacing the two files. We then
    /// retry for up to three seconds.
    pub fn read(files: TlsFiles, options: [&'static str; 3]) -> Result<Self, Error> {
        Self::read_pausing(files, options, std::thread::sleep)
    }

    fn read_pausing(
        files: TlsFiles,
        options: [&'static str; 3],
        pause: impl FnMut(Duration),
    ) -> Result<Self, Error> {
        let read = || Ok((file_stamps(&files), Pem::read(&files, options, 0)?));
        let (seen, pem) = pair::read_matching(read, pause)?;
        let state = CertificatesState {
            pem: Arc::new(pem),
            seen,
            checked_at: Instant::now(),
            reminded_at: None,
            reload_error: None,
        };
        let authorities = watch::Sender::new(Arc::clone(&state.pem.authorities));
        let state = Mutex::new(state);
        Ok(Self {
            shared: Arc::new(Shared {
                files,
                options,
                state,
                authorities,
            }),
        })
    }

    /// Returns the current certificates. The files are checked for changes first, unless that was
    /// done within the last second.
    pub fn current(&self) -> Arc<Pem> {
        let mut state = self.state();
        if state.checked_at.elapsed() >= CHECK_INTERVAL {
            self.reload_if_changed(&mut state);
        }
        Arc::clone(&state.pem)
    }

    /// Waits until a peer's certificate stops being valid, and returns the reason. The certificate
    /// may expire, a CRL may revoke it, or its CA may be removed. `before` is the content of the CA
    /// file at the time when the certificate was accepted.
    pub async fn until_invalid(
        &self,
        peer: &PeerCertificate,
        mut before: Arc<Authorities>,
    ) -> &'static str {
        let mut authorities = self.shared.authorities.subscribe();
        while !peer.is_expired() {
            let current = Arc::clone(&authorities.borrow_and_update());
            if !Arc::ptr_eq(&current, &before)
                && let Some(reason) = current.rejects(peer, &before)
            {
                return reason;
            }
            before = current;
            let left = Duration::from_secs(peer.not_after_s.abs_diff(now()) + 1);
            // Wake up on a timeout or a changed CA file. The wait cannot fail, because the sender
            // lives as long as `self`.
            drop(tokio::time::timeout(left.min(CLOCK_EVERY), authorities.changed()).await);
        }
        "its certificate has expired"
    }

    /// Returns the path of our own certificate, if we have one.
    pub fn own_file(&self) -> Option<&Path> {
        let identity = self.shared.files.identity.as_ref();
        identity.map(|(certificate, _)| certificate.as_path())
    }

    /// Reloads the files if they have changed. If the new files are invalid or inconsistent, as
    /// when they are half written, the previous certificates stay in use.
    fn reload_if_changed(&self, state: &mut CertificatesState) {
        let Shared { files, options, .. } = &*self.shared;
        state.checked_at = Instant::now();
        let seen = file_stamps(files);
        if seen == state.seen && state.reload_error.is_none() {
            return;
        }
        let fresh = Pem::read(files, *options, state.pem.number + 1).map_err(|why| why.to_string());
        match fresh.and_then(|fresh| fresh.unless_worse(&state.pem)) {
            Ok(fresh) => {
                if !fresh.is_same(&state.pem) {
                    let until = fresh.valid.as_ref().map(|(_, _, until)| date(*until));
                    let file = files
                        .identity
                        .as_ref()
                        .map_or(&files.authority, |own| &own.0);
                    let revoked = fresh.authorities.revoked_count();
                    info!(file = %file.display(), until, revoked, "loaded renewed certificates");
                    let authorities = Arc::clone(&fresh.authorities);
                    self.shared.authorities.send_replace(authorities);
                    state.pem = Arc::new(fresh);
                    state.reminded_at = None;
                }
                state.reload_error = None;
            }
            Err(reason) => {
                if state.reload_error.as_ref() != Some(&reason) {
                    warn!(%reason, "cannot load the changed certificate files; still using the previous certificates. Correct the files; \
                        they are loaded again when they change");
                }
                state.reload_error = Some(reason);
            }
        }
        state.seen = seen;
    }

    /// Logs a warning, at most once an hour, if our certificate has expired or will expire soon.
    fn remind(&self, state: &mut CertificatesState) {
        let was_logged = state
            .reminded_at
            .is_some_and(|at| at.elapsed() < REMIND_EVERY);
        let now = now();
        let Some((file, from, until)) = &state.pem.valid else {
            return;
        };
        if was_logged || until - now > (until - from) / REMINDED_SHARE {
            return;
        }
        let when = date(*until);
        if now > *until {
            warn!(
                "the certificate {file} expired on {when}; replace the file with a renewed one (no restart is needed)"
            )
        } else {
            warn!(
                "the certificate {file} expires on {when}; replace the file with a renewed one (no restart is needed)"
            )
        }
        state.reminded_at = Some(Instant::now());
    }

    fn state(&self) -> MutexGuard<'_, CertificatesState> {
        self.shared.state.lock()
    }
}

/// Keeps the certificates up to date with their files, forever. Checks them periodically, and
/// immediately whenever `reload_requests` yields, as on SIGHUP. Meant for long-running programs.
pub async fn renew(all: Vec<Certificates>, reload_requests: impl Stream<Item = ()>) {
    let mut reload_requests = std::pin::pin!(reload_requests.fuse());
    loop {
        for certificates in &all {
            let mut state = certificates.state();
            certificates.reload_if_changed(&mut state);
            certificates.remind(&mut state);
        }
        tokio::select! {
            () = tokio::time::sleep(RENEW_EVERY) => {}
            Some(()) = reload_requests.next() => info!(files = all.len() * OPTIONS.len(), "reloading the certificate files"),
        }
    }
}

// === impl Pem ===

impl Pem {
    fn read(files: &TlsFiles, options: [&'static str; 3], number: u64) -> Result<Self, Unusable> {
        let [of_authority, of_certificate, of_key] = options;
        let authority = read(of_authority, &files.authority, CERTIFICATE)?;
        let authorities = Authorities::read(&authority).map_err(|reason| Error::Option {
            option: of_authority,
            reason: format!("{} {reason}", files.authority.display()),
        })?;
        let mut pem = Self {
            authority,
            authorities: Arc::new(authorities),
            identity: None,
            number,
            server_name: files.server_name.clone(),
            valid: None,
            connector: OnceLock::new(),
        };
        pem.check_usable(of_authority, &files.authority)?;
        if let Some((certificate, key)) = &files.identity {
            let text = read(of_certificate, certificate, CERTIFICATE)?;
            pem.valid = validity(&text)
                .map(|(from, until)| (certificate.display().to_string(), from, until));
            let key_text = read(of_key, key, PRIVATE_KEY)?;
            if pair::is_mismatch(&text, &key_text) {
                return Err(pair::mismatch(of_certificate, certificate, key));
            }
            pem.identity = Some((text, key_text));
            pem.check_usable(of_certificate, certificate)?;
        }
        Ok(pem)
    }

    /// Returns a TLS configuration for a tonic client. It ignores CRLs; use [`Pem::secure`] to
    /// apply them.
    pub fn client_tls(&self) -> ClientTlsConfig {
        self.own_tls()
            .ca_certificate(Certificate::from_pem(&self.authority))
    }

    /// Configures TLS on a tonic endpoint. The server's certificate must be valid for `host`, and
    /// must not be revoked.
    pub fn secure(&self, endpoint: Endpoint, host: &str) -> Result<Endpoint, Failure> {
        Ok(
            endpoint
                .tls_config_with_verifier(self.own_tls().domain_name(host), self.verifier()?)?,
        )
    }

    fn verifier(&self) -> Result<Arc<Verifier>, Failure> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(certificates(&self.authority)?);
        let inner =
            WebPkiServerVerifier::builder_with_provider(roots.into(), default_provider().into());
        Ok(Arc::new(Verifier {
            inner: inner.build()?,
            authorities: Arc::clone(&self.authorities),
        }))
    }

    fn own_tls(&self) -> ClientTlsConfig {
        let mut tls = ClientTlsConfig::new();
        if let Some((certificate, key)) = &self.identity {
            tls = tls.identity(Identity::from_pem(certificate, key));
        }
        match &self.server_name {
            Some(name) => tls.domain_name(name.clone()),
            None => tls,
        }
    }

    /// Returns the TLS connector for a connection to `host`, and the name that the server's
    /// certificate must have.
    pub(crate) fn connector(
        &self,
        host: &str,
    ) -> Result<(TlsConnector, ServerName<'static>), Failure> {
        let name = self.server_name.as_deref().unwrap_or(host).to_owned();
        if let Some(connector) = self.connector.get() {
            return Ok((connector.clone(), name.try_into()?));
        }
        let builder = rustls::ClientConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(self.verifier()?);
        let mut config = match &self.identity {
            Some((own, key)) => builder
                .with_client_auth_cert(certificates(own)?, PrivateKeyDer::from_pem_slice(key)?)?,
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        // Disable TLS session resumption, because a resumed session would skip the check of the
        // server's certificate.
        config.resumption = Resumption::disabled();
        let connector = self.connector.get_or_init(|| Arc::new(config).into());
        Ok((connector.clone(), name.try_into()?))
    }

    /// Returns the time until our certificate expires, or `None` if we have no certificate.
    pub fn time_left(&self) -> Option<Duration> {
        let (_, _, until) = self.valid.as_ref()?;
        // If the certificate has expired, the difference is negative and no time is left.
        let left = u64::try_from(until - now()).unwrap_or(0);
        Some(Duration::from_secs(left))
    }

    /// Finds the CA in our certificate chain that expires first, and returns its subject and its
    /// expiry time in Unix seconds. Returns `None` if we have no certificate.
    pub fn authority_end(&self) -> Option<(String, u64)> {
        let own = certificates(&self.identity.as_ref()?.0).ok()?;
        let trusted = certificates(&self.authority).ok()?;
        let [own, trusted] = [&own, &trusted].map(|all| {
            let parsed = all
                .iter()
                .filter_map(|der| X509Certificate::from_der(der).ok());
            Vec::from_iter(parsed.map(|(_, certificate)| certificate))
        });
        let end = |certificate: &&X509Certificate<'_>| certificate.validity().not_after.timestamp();
        // Among the roots with the issuer's name, use the one that expires last. During a CA
        // rotation, the file has both the old and the new one.
        let issuer = own.last()?.issuer();
        let roots = trusted.iter().filter(|root| root.subject() == issuer);
        let first = own
            .iter()
            .skip(1)
            .chain(roots.max_by_key(end))
            .min_by_key(end)?;
        Some((
            first.subject().to_string(),
            end(&first).try_into().unwrap_or(0),
        ))
    }

    /// Fails if our own certificate has expired or is not valid yet, in which case no server would
    /// accept it.
    pub fn check_time(&self) -> Result<(), String> {
        match &self.valid {
            Some((file, _, until)) if now() > *until => Err(format!(
                "the certificate {file} expired on {} (this machine's time is {}); renew it, or correct the clock",
                date(*until),
                date(now())
            )),
            Some((file, from, _)) if now() < *from => Err(format!(
                "the certificate {file} is not valid until {}; check this machine's clock",
                date(*from)
            )),
            _ => Ok(()),
        }
    }

    /// Checks that the TLS library accepts the files that have been read so far.
    fn check_usable(&self, option: &'static str, path: &Path) -> Result<(), Error> {
        match Endpoint::from_static("https://127.0.0.1").tls_config(self.client_tls()) {
            Ok(_) => Ok(()),
            Err(error) => Err(Error::Option {
                option,
                reason: format!("{}: {}", path.display(), chain(&error)),
            }),
        }
    }

    /// Decides whether to switch from the `old` certificates to these newly loaded ones. Fails if
    /// our new certificate is expired or not yet valid, while the old one is still valid.
    fn unless_worse(self, old: &Self) -> Result<Self, String> {
        match self.check_time() {
            Err(reason) if old.check_time().is_ok() => Err(reason),
            _ => Ok(self),
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        self.authority == other.authority && self.identity == other.identity
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Failure> {
    Ok(CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>()?)
}

fn read(option: &'static str, path: &Path, what: &str) -> Result<Vec<u8>, Error> {
    pem_file(path, what).map_err(|reason| Error::Option {
        option,
        reason: format!("{} {reason}", path.display()),
    })
}

/// Returns the validity period of the first certificate in a PEM file, which is our own. Any others
/// belong to its issuers.
fn validity(pem: &[u8]) -> Option<(i64, i64)> {
    let der = CertificateDer::pem_slice_iter(pem).next()?.ok()?;
    let (_, certificate) = X509Certificate::from_der(&der).ok()?;
    let validity = certificate.validity();
    Some((
        validity.not_before.timestamp(),
        validity.not_after.timestamp(),
    ))
}

fn file_stamps(files: &TlsFiles) -> FileStamps {
    let own = files
        .identity
        .iter()
        .flat_map(|(certificate, key)| [certificate, key]);
    let all = std::iter::once(&files.authority).chain(own);
    let stamp = |path: &std::path::PathBuf| {
        let found = std::fs::metadata(path).ok()?;
        Some((found.ino(), found.len(), found.mtime(), found.mtime_nsec()))
    };
    all.map(stamp).collect()
}

pub(crate) fn now() -> i64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    since_1970.map_or(0, |since| {
        i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
    })
}
