//! Issues a certificate for each simulated node. The servers let a node watch the network only with
//! a certificate that carries its own name.

use std::fs;
use std::path::{Path, PathBuf};

use berth_client::{Options, TlsFiles};
use berth_loadtest::Error;
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};

/// The files of the CA that the servers trust.
#[derive(Clone, Debug)]
pub struct Authority {
    /// The path of the CA's certificate, in PEM format.
    pub certificate: PathBuf,
    /// The path of the CA's private key, in PEM format.
    pub key: PathBuf,
    /// An existing folder to which the issued certificates and keys are written.
    pub folder: PathBuf,
}

/// Issues client certificates from a CA. Without a CA, all clients connect without TLS.
pub(super) struct Identities(Option<(Authority, Issuer<'static, KeyPair>)>);

impl Identities {
    pub fn new(authority: Option<&Authority>, own: Option<TlsFiles>) -> Result<Self, Error> {
        if authority.is_none() && own.is_some() {
            return Err(Error::Refused("with TLS, each simulated node needs a certificate; add --tls-ca-key and --certificates, or use --local".into()));
        }
        let Some(files) = authority else {
            return Ok(Self(None));
        };
        let read = |path: &Path| fs::read_to_string(path).map_err(failed(path));
        let key = KeyPair::from_pem(&read(&files.key)?).map_err(unusable(&files.key))?;
        let issuer = Issuer::from_ca_cert_pem(&read(&files.certificate)?, key);
        Ok(Self(Some((
            files.clone(),
            issuer.map_err(unusable(&files.certificate))?,
        ))))
    }

    /// Returns the connection options for a client with this role and name. If there is a CA, it
    /// issues a certificate for the client.
    pub fn options(&self, endpoints: &[String], role: &str, name: &str) -> Result<Options, Error> {
        let mut options = Options::endpoints(endpoints);
        let Some((files, issuer)) = &self.0 else {
            return Ok(options);
        };
        let mut parameters = CertificateParams::default();
        parameters
            .distinguished_name
            .push(DnType::CommonName, format!("{role}/{name}"));
        let key = KeyPair::generate().map_err(unusable(&files.key))?;
        let certificate = parameters
            .signed_by(&key, issuer)
            .map_err(unusable(&files.key))?;
        let write = |kind: &str, text: String| {
            let path = files.folder.join(format!("{name}.{kind}"));
            fs::write(&path, text).map_err(failed(&path))?;
            Ok::<_, Error>(path)
        };
        options.tls = Some(TlsFiles {
            authority: files.certificate.clone(),
            identity: Some((
                write("crt", certificate.pem())?,
                write("key", key.serialize_pem())?,
            )),
            server_name: None,
        });
        Ok(options)
    }
}

fn failed(path: &Path) -> impl FnOnce(std::io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::File { path, source }
}

fn unusable(path: &Path) -> impl FnOnce(rcgen::Error) -> Error {
    let failed = failed(path);
    move |error| {
        failed(std::io::Error::other(format!(
            "{error}; --tls-ca must be a CA certificate in PEM format, and --tls-ca-key its PKCS #8 key"
        )))
    }
}
