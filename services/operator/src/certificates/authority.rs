//! Issues X.509 certificates and checks whether existing ones are still usable. This module does
//! not access the network or files.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType, date_time_ymd,
};
use x509_parser::pem::Pem;
use x509_parser::prelude::{GeneralName, X509Certificate};

const DAY: Duration = Duration::from_secs(24 * 3_600);
/// The lifetime of a CA certificate. It is meant to outlast the cluster, because replacing a CA
/// means replacing every certificate that it has signed.
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(10 * 365 * DAY.as_secs());
/// How far in the past a new certificate's validity starts, so that machines with a slow clock
/// accept it.
const BACKDATED_BY: Duration = Duration::from_secs(3_600);
/// The X.509 length limit for a common name. Longer names can be truncated safely, because the
/// servers read the URI in the subject alternative name instead.
const COMMON_NAME_CHARS: usize = 64;

/// A certificate and its private key, both in PEM format.
#[derive(Clone, Debug)]
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

/// The names for which a certificate is issued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// The role and name by which the servers identify the caller, such as "node/worker-1".
    pub name: String,
    /// The host names and IP addresses for which the certificate is valid as a server certificate.
    /// Empty for a client-only certificate.
    pub hosts: Vec<String>,
}

/// The result of checking whether a certificate is still usable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateStatus {
    Good,
    /// The certificate is valid but should be renewed. It is in the last third of its lifetime, or
    /// its CA is being replaced.
    DueForRenewal,
    /// The certificate's validity starts in the future. Either the issuer's clock was ahead, or
    /// this machine's clock is slow.
    NotYetValid,
    /// The certificate is unusable, for the given reason.
    Bad(&'static str),
}

/// A certificate authority with its key, which signs Berth's certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA's certificate in PEM format. During a CA rotation, it is followed by the certificate
    /// of the next or previous CA.
    pub pem: String,
}

// === impl Authority ===

impl Authority {
    /// Generates a key and a self-signed certificate for a new CA.
    pub fn make(name: &str) -> Result<Identity, rcgen::Error> {
        self_signed(name, &KeyPair::generate()?, since_1970())
    }

    /// Reissues a CA certificate with new validity dates. Returns `None` unless both the subject
    /// and the issuer of `old` are `CN={name}`, as in a certificate from [`Authority::make`].
    ///
    /// The key and name stay the same, so everything that the CA has signed stays valid. The new
    /// certificate can therefore be used before it has been distributed.
    pub fn renew(name: &str, old: &Identity) -> Result<Option<Identity>, rcgen::Error> {
        let is_ours = |certificate: X509Certificate<'_>| {
            certificate.issuer() == certificate.subject()
                && certificate.subject().to_string() == format!("CN={name}")
        };
        if !first_pem_block(&old.certificate).is_some_and(|pem| pem.parse_x509().is_ok_and(is_ours))
        {
            return Ok(None);
        }
        self_signed(name, &KeyPair::from_pem(&old.key)?, since_1970()).map(Some)
    }

    /// Loads a CA from its stored certificate and key. The error describes why they cannot be used.
    pub fn read(identity: &Identity) -> Result<Self, String> {
        let Identity { certificate, key } = identity;
        let key = KeyPair::from_pem(key).map_err(|error| {
            let next = "the key must be in PKCS #8 format (\"BEGIN PRIVATE KEY\"), as `openssl pkcs8 -topk8 -nocrypt` writes it";
            format!("cannot parse its private key ({error}); {next}")
        })?;
        let pem = first_pem_block(certificate).ok_or("its certificate is not in PEM format")?;
        let parsed = pem.parse_x509().map_err(|error| error.to_string())?;
        if !belongs_to(&parsed, &key) {
            return Err("its private key does not match the certificate".to_owned());
        }
        if !parsed.is_ca() {
            return Err("its certificate is not a CA certificate".to_owned());
        }
        let issuer = Issuer::from_ca_cert_pem(certificate, key);
        Ok(Self {
            issuer: issuer.map_err(|error| error.to_string())?,
            pem: certificate.clone(),
        })
    }

    /// Signs a certificate for the given subject and public key, and returns it in PEM format.
    pub fn sign(
        &self,
        subject: &Subject,
        key: &impl PublicKeyData,
        lifetime: Duration,
    ) -> Result<String, rcgen::Error> {
        let mut parameters =
            parameters(&subject.name, subject.hosts.clone(), since_1970(), lifetime)?;
        let uri = subject.uri().try_into()?;
        parameters.subject_alt_names.push(SanType::URI(uri));
        parameters.use_authority_key_identifier_extension = true;
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !subject.hosts.is_empty() {
            let serves = ExtendedKeyUsagePurpose::ServerAuth;
            parameters.extended_key_usages.push(serves);
        }
        Ok(parameters.signed_by(key, &self.issuer)?.pem())
    }

    /// Generates a new key and signs a certificate for it.
    pub fn issue(&self, subject: &Subject, lifetime: Duration) -> Result<Identity, rcgen::Error> {
        let key = KeyPair::generate()?;
        Ok(Identity {
            certificate: self.sign(subject, &key, lifetime)?,
            key: key.serialize_pem(),
        })
    }
}

fn self_signed(name: &str, key: &KeyPair, now: Duration) -> Result<Identity, rcgen::Error> {
    let mut parameters = parameters(name, Vec::new(), now, AUTHORITY_LIFETIME)?;
    // Use the current time as the serial number. The default is derived from the key, so it would
    // not change when the certificate is renewed.
    parameters.serial_number = Some(now.as_nanos().to_be_bytes().to_vec().into());
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(Identity {
        certificate: parameters.self_signed(key)?.pem(),
        key: key.serialize_pem(),
    })
}

fn parameters(
    name: &str,
    hosts: Vec<String>,
    now: Duration,
    lifetime: Duration,
) -> Result<CertificateParams, rcgen::Error> {
    let mut parameters = CertificateParams::new(hosts)?;
    let common: String = name.chars().take(COMMON_NAME_CHARS).collect();
    parameters.distinguished_name = DistinguishedName::new();
    parameters
        .distinguished_name
        .push(DnType::CommonName, common);
    let now = date_time_ymd(1970, 1, 1) + now;
    parameters.not_before = now - BACKDATED_BY;
    parameters.not_after = now + lifetime;
    Ok(parameters)
}

// === impl Subject ===

impl Subject {
    fn uri(&self) -> String {
        format!("spiffe://berth/{}", self.name)
    }

    fn names(&self) -> BTreeSet<String> {
        let hosts = self.hosts.iter().cloned();
        hosts.chain([self.uri()]).collect()
    }
}

// === impl Identity ===

impl Identity {
    /// Checks whether a peer that trusts the CAs in `trusted` would accept this certificate for
    /// `subject`. `trusted` is a PEM bundle whose first entry is the CA that currently signs.
    pub fn status(&self, subject: &Subject, trusted: &str) -> CertificateStatus {
        self.status_at(subject, trusted, since_1970())
    }

    fn status_at(&self, subject: &Subject, trusted: &str, now: Duration) -> CertificateStatus {
        if self.certificate.is_empty() {
            return CertificateStatus::Bad("there is no certificate yet");
        }
        let Some(pem) = first_pem_block(&self.certificate) else {
            return CertificateStatus::Bad("the certificate is not in PEM format");
        };
        let Ok(certificate) = pem.parse_x509() else {
            return CertificateStatus::Bad("the certificate cannot be parsed");
        };
        if names(&certificate) != subject.names() {
            return CertificateStatus::Bad(
                "the certificate was issued for other names, not the ones it needs now",
            );
        }
        if !KeyPair::from_pem(&self.key).is_ok_and(|key| belongs_to(&certificate, &key)) {
            return CertificateStatus::Bad("the saved private key does not match the certificate");
        }
        let Some(signer) = signer_position(&certificate, trusted) else {
            return CertificateStatus::Bad(
                "the certificate was signed by another CA, which Berth does not currently trust",
            );
        };
        match status_from_validity(&certificate, now) {
            CertificateStatus::Good | CertificateStatus::NotYetValid if signer > 0 => {
                CertificateStatus::DueForRenewal
            }
            standing => standing,
        }
    }
}

impl CertificateStatus {
    /// Returns true if the certificate should be replaced.
    ///
    /// If the local clock is slow, a good certificate can appear to be not valid yet. It is kept in
    /// that case, because a replacement issued on this machine would have wrong dates.
    pub fn needs_renewal(self, is_clock_slow: bool) -> bool {
        match self {
            Self::Good => false,
            Self::NotYetValid => !is_clock_slow,
            Self::DueForRenewal | Self::Bad(_) => true,
        }
    }

    pub fn is_valid(self) -> bool {
        matches!(self, Self::Good | Self::DueForRenewal)
    }
}

/// Checks only the validity dates of the first certificate in a PEM text. The signature is not
/// verified.
pub fn status_by_dates(text: &str) -> CertificateStatus {
    let standing = first_pem_block(text)
        .and_then(|pem| Some(status_from_validity(&pem.parse_x509().ok()?, since_1970())));
    standing.unwrap_or(CertificateStatus::Bad("the certificate cannot be parsed"))
}

fn status_from_validity(certificate: &X509Certificate<'_>, now: Duration) -> CertificateStatus {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let from = certificate.validity().not_before.timestamp();
    let until = certificate.validity().not_after.timestamp();
    if now >= until {
        CertificateStatus::Bad("the certificate has expired")
    } else if now < from {
        CertificateStatus::NotYetValid
    } else if until - now < (until - from) / 3 {
        CertificateStatus::DueForRenewal
    } else {
        CertificateStatus::Good
    }
}

/// Returns the first block of a PEM text. In a certificate chain, the later blocks belong to the
/// issuers.
fn first_pem_block(text: &str) -> Option<Pem> {
    Pem::iter_from_buffer(text.as_bytes()).next()?.ok()
}

fn belongs_to(certificate: &X509Certificate<'_>, key: &KeyPair) -> bool {
    *certificate.public_key().subject_public_key.data == *key.public_key_raw()
}

/// Finds the CA that signed the certificate, and returns its position in the PEM bundle `trusted`.
/// Returns `None` if no CA in the bundle signed it.
fn signer_position(certificate: &X509Certificate<'_>, trusted: &str) -> Option<usize> {
    let mut authorities = Pem::iter_from_buffer(trusted.as_bytes()).flatten();
    authorities.position(|pem| {
        let Ok(authority) = pem.parse_x509() else {
            return false;
        };
        let signed = certificate.verify_signature(Some(authority.public_key()));
        signed.is_ok()
    })
}

/// Returns the certificate's subject alternative names, in the same form as [`Subject::names`].
fn names(certificate: &X509Certificate<'_>) -> BTreeSet<String> {
    let extension = certificate.subject_alternative_name().ok().flatten();
    let names = extension
        .iter()
        .flat_map(|extension| &extension.value.general_names);
    let text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) | GeneralName::URI(name) => (*name).to_owned(),
        GeneralName::IPAddress(bytes) => {
            match (<[u8; 4]>::try_from(*bytes), <[u8; 16]>::try_from(*bytes)) {
                (Ok(four), _) => IpAddr::from(four).to_string(),
                (_, Ok(sixteen)) => IpAddr::from(sixteen).to_string(),
                _ => String::new(),
            }
        }
        other => other.to_string(),
    };
    names.map(text).collect()
}

fn since_1970() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests;
