//! A certificate authority of a test, and what it signs, as files.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};

const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Signs certificates for 127.0.0.1.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

/// PEM files of one party.
#[derive(Clone, Debug)]
pub struct Files {
    /// The authority's certificate.
    pub ca: PathBuf,
    /// The party's own.
    pub cert: PathBuf,
    pub key: PathBuf,
}

// === impl Authority ===

impl Authority {
    /// One that nobody trusts yet.
    #[allow(clippy::new_without_default)] // each is another one
    pub fn new() -> Self {
        Self::lasting(CENTURY)
    }

    /// The same, good for so long.
    pub fn lasting(life: Duration) -> Self {
        let mut parameters = valid_for(life);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // OpenSSL takes a certificate that is named like its issuer for self-signed.
        parameters
            .distinguished_name
            .push(rcgen::DnType::CommonName, "authority");
        let key = KeyPair::generate().expect("a key");
        let pem = parameters.self_signed(&key).expect("signed").pem();
        let issuer = Issuer::new(parameters, key);
        Self { issuer, pem }
    }

    /// Its own certificate and key.
    pub fn pems(&self) -> (String, String) {
        (self.pem.clone(), self.issuer.key().serialize_pem())
    }

    /// A certificate for a role and a name, such as "node/worker-1", in files of this folder.
    pub fn issue(&self, name: &str, folder: &Path) -> Files {
        self.issue_for(CENTURY, name, folder)
    }

    /// The same, good for so long.
    pub fn issue_for(&self, life: Duration, name: &str, folder: &Path) -> Files {
        let mut parameters = valid_for(life);
        let address = "127.0.0.1".parse().expect("an address");
        let uri = format!("spiffe://example.org/berth/{name}");
        parameters.subject_alt_names = vec![
            SanType::IpAddress(address),
            SanType::URI(uri.as_str().try_into().expect("ascii")),
        ];
        let key = KeyPair::generate().expect("a key");
        let signed = parameters.signed_by(&key, &self.issuer).expect("signed");
        let write = |kind: &str, text: &str| {
            let path = folder.join(format!("{}-{kind}.pem", name.replace('/', "-")));
            fs::write(&path, text).expect("the file is written");
            path
        };
        Files {
            ca: write("ca", &self.pem),
            cert: write("cert", &signed.pem()),
            key: write("key", &key.serialize_pem()),
        }
    }
}

fn valid_for(life: Duration) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.not_after =
        rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().expect("after 1970") + life;
    parameters
}
