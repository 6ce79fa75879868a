//! The options that name the TLS certificate and key files.

use super::{Error, Options, refuse};
use berth_client::Certificates;
use std::path::PathBuf;

/// The paths of the TLS files for one listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The CA certificate for verifying callers. A caller without a certificate signed by this CA
    /// is rejected.
    pub ca: PathBuf,
    /// The certificate that this server presents.
    pub certificate: PathBuf,
    pub key: PathBuf,
    keys: [&'static str; 3],
}

const CLIENT_KEYS: [&str; 3] = ["tls_client_ca", "tls_client_cert", "tls_client_key"];
const PEER_KEYS: [&str; 3] = ["tls_peer_ca", "tls_peer_cert", "tls_peer_key"];

// === impl TlsFiles ===

impl TlsFiles {
    /// Loads the CA certificate, the certificate and the key. An error names the option at fault.
    /// The files are reloaded when they change.
    pub fn read(&self) -> Result<Certificates, Error> {
        let files = berth_client::TlsFiles {
            authority: self.ca.clone(),
            identity: Some((self.certificate.clone(), self.key.clone())),
            server_name: None,
        };
        Certificates::read(files, self.keys).map_err(|error| match error {
            berth_client::Error::Option { option, reason } => refuse(option, reason),
            other => refuse(self.keys[0], other.to_string()),
        })
    }
}

pub(super) fn client(options: &Options) -> Result<Option<TlsFiles>, Error> {
    files(
        CLIENT_KEYS,
        [
            &options.tls_client_ca,
            &options.tls_client_cert,
            &options.tls_client_key,
        ],
    )
}

pub(super) fn peer(options: &Options) -> Result<Option<TlsFiles>, Error> {
    files(
        PEER_KEYS,
        [
            &options.tls_peer_ca,
            &options.tls_peer_cert,
            &options.tls_peer_key,
        ],
    )
}

fn files(keys: [&'static str; 3], paths: [&Option<PathBuf>; 3]) -> Result<Option<TlsFiles>, Error> {
    match paths {
        [None, None, None] => Ok(None),
        [Some(ca), Some(certificate), Some(key)] => Ok(Some(TlsFiles {
            ca: ca.clone(),
            certificate: certificate.clone(),
            key: key.clone(),
            keys,
        })),
        some => {
            let missing = some.iter().position(|path| path.is_none()).unwrap_or(0);
            let all = keys.join(", ");
            Err(refuse(
                keys[missing],
                format!("missing; set all of {all}, or none of them"),
            ))
        }
    }
}
