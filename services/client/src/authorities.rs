//! Parses the CA file, including its certificate revocation lists (CRLs). Checks a peer's
//! certificate against that file for as long as the connection lasts.
//!
//! We check the CRLs ourselves instead of passing them to rustls. rustls rejects version 1 CRLs,
//! which `openssl ca -gencrl` writes by default. We do not verify a CRL's signature, because anyone
//! who can write the CA file already controls what is trusted.

use std::collections::BTreeMap;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::prelude::{
    CertificateRevocationList, FromDer, GeneralName, ParsedExtension, X509Certificate,
};

use crate::certificates::now;

/// The parsed CA file: the trusted root certificates, and the certificates that its CRLs revoke.
#[derive(Debug, Default)]
pub struct Authorities {
    /// The trusted CA certificates, each with its subject key identifier.
    roots: Vec<(CertificateDer<'static>, String)>,
    /// Maps each revoked serial number to the names of the issuers that revoked it.
    revoked: BTreeMap<String, Vec<Vec<u8>>>,
}

/// The certificate that the other side of a TLS connection presented.
#[derive(Clone, Debug)]
pub struct PeerCertificate {
    /// The certificate chain, starting with the peer's own certificate. Never empty.
    chain: Vec<CertificateDer<'static>>,
    /// The peer's role and name for log messages, such as "admin/eve".
    pub name: String,
    /// The serial number in upper-case hexadecimal, without leading zeros.
    pub serial: String,
    /// The start of the certificate's validity, in seconds since the Unix epoch.
    pub not_before_s: i64,
    /// The end of the certificate's validity, in seconds since the Unix epoch.
    pub not_after_s: i64,
    /// The key identifier of the CA that signed the certificate. Empty if that is not one of our
    /// trusted CAs.
    pub authority: String,
}

impl Authorities {
    pub(crate) fn read(pem: &[u8]) -> Result<Self, String> {
        let mut read = Self::default();
        for root in CertificateDer::pem_slice_iter(pem).flatten() {
            let key_id = parse(&root).and_then(|root| {
                let mut extensions = root.extensions().iter();
                extensions.find_map(|extension| match extension.parsed_extension() {
                    ParsedExtension::SubjectKeyIdentifier(id) => Some(hexadecimal(id.0)),
                    _ => None,
                })
            });
            read.roots.push((root, key_id.unwrap_or_default()));
        }
        let unreadable = |error: &dyn std::fmt::Display| {
            format!(
                "contains an invalid certificate revocation list ({error}); generate the CRL again"
            )
        };
        for list in CertificateRevocationListDer::pem_slice_iter(pem) {
            let list = list.map_err(|error| unreadable(&error))?;
            let (_, list) =
                CertificateRevocationList::from_der(&list).map_err(|error| unreadable(&error))?;
            for entry in list.iter_revoked_certificates() {
                let issuers = read.revoked.entry(hexadecimal(entry.raw_serial()));
                issuers.or_default().push(list.issuer().as_raw().to_vec());
            }
        }
        Ok(read)
    }

    /// Returns the number of serial numbers that the CRLs revoke.
    pub(crate) fn revoked_count(&self) -> usize {
        self.revoked.len()
    }

    /// Returns true if any issuer's CRL lists this serial number.
    pub fn lists_serial(&self, serial: &str) -> bool {
        self.revoked.contains_key(serial)
    }

    /// Returns true if one of the trusted CAs has this key identifier.
    pub fn has_key(&self, key_id: &str) -> bool {
        self.roots.iter().any(|(_, id)| id == key_id)
    }

    /// Returns true if a CRL revokes any certificate in the chain.
    pub fn revokes<'a>(&self, chain: impl IntoIterator<Item = &'a CertificateDer<'a>>) -> bool {
        let is_listed = |certificate: X509Certificate<'_>| {
            let issuers = self.revoked.get(&hexadecimal(certificate.raw_serial()));
            issuers.is_some_and(|all| all.iter().any(|name| name == certificate.issuer().as_raw()))
        };
        !self.revoked.is_empty() && chain.into_iter().filter_map(parse).any(is_listed)
    }

    /// Checks a peer's certificate again after the CA file has changed from `before` to `self`.
    /// Returns the reason why the certificate is no longer valid, or `None` if it still is.
    ///
    /// This runs for every open connection, so it verifies signatures only if a CA was removed.
    pub(crate) fn rejects(&self, peer: &PeerCertificate, before: &Self) -> Option<&'static str> {
        if self.revokes(&peer.chain) {
            return Some("its certificate is revoked by the CA's CRL");
        }
        let mut dropped = before
            .roots
            .iter()
            .filter(|root| !self.roots.contains(root));
        let has_signed = |root: X509Certificate<'_>| {
            let mut kept = self.roots.iter().filter_map(|(der, _)| parse(der));
            let mut chain = peer.chain.iter().filter_map(parse);
            // A removed CA is still trusted if another certificate in the file has the same key, as
            // after a renewal.
            !kept.any(|kept| kept.public_key() == root.public_key())
                && chain.any(|certificate| {
                    certificate
                        .verify_signature(Some(root.public_key()))
                        .is_ok()
                })
        };
        dropped
            .any(|(der, _)| parse(der).is_some_and(has_signed))
            .then_some("the CA that signed its certificate is no longer trusted")
    }

    /// Parses a peer's certificate chain without verifying it. Returns `None` if the chain does not
    /// start with a valid certificate.
    pub fn peer(&self, chain: Vec<CertificateDer<'static>>) -> Option<PeerCertificate> {
        let own = parse(chain.first()?)?;
        let mut extensions = own.extensions().iter();
        let authority = extensions.find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => {
                Some(hexadecimal(id.key_identifier.as_ref()?.0))
            }
            _ => None,
        });
        Some(PeerCertificate {
            name: name(&own),
            serial: hexadecimal(own.raw_serial()),
            not_before_s: own.validity().not_before.timestamp(),
            not_after_s: own.validity().not_after.timestamp(),
            authority: authority.filter(|id| self.has_key(id)).unwrap_or_default(),
            chain,
        })
    }
}

impl PeerCertificate {
    /// Returns the certificate chain: the peer's own certificate first, followed by its issuers.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.chain
    }

    /// Returns true if the certificate has expired. This only reads the clock, so it is cheap
    /// enough for every call.
    pub fn is_expired(&self) -> bool {
        now() > self.not_after_s
    }
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(der).ok().map(|(_, read)| read)
}

/// Returns a certificate's display name: the last two segments of its URI name, or else its
/// subject.
fn name(certificate: &X509Certificate<'_>) -> String {
    uri(certificate).map_or_else(|| certificate.subject().to_string(), last_two_parts)
}

/// Returns the role and name, such as "admin/eve", from the first certificate in a PEM file. Like
/// the servers, we take them from the certificate's URI name, or else from its common name.
pub(crate) fn role_and_name(pem: &[u8]) -> Option<String> {
    let der = CertificateDer::pem_slice_iter(pem).next()?.ok()?;
    let certificate = parse(&der)?;
    let common = certificate.subject().iter_common_name().next();
    let whole = uri(&certificate).or(common.and_then(|name| name.as_str().ok()));
    whole.map(last_two_parts)
}

fn uri<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a str> {
    let names = certificate.subject_alternative_name().ok()??;
    names
        .value
        .general_names
        .iter()
        .find_map(|name| match name {
            GeneralName::URI(uri) => Some(*uri),
            _ => None,
        })
}

fn last_two_parts(name: &str) -> String {
    name[name.rmatch_indices('/').nth(1).map_or(0, |(at, _)| at + 1)..].to_owned()
}

fn hexadecimal(bytes: &[u8]) -> String {
    let digits: String = bytes.iter().map(|byte| format!("{byte:02X}")).collect();
    match digits.trim_start_matches('0') {
        "" => "0".to_owned(),
        digits => digits.to_owned(),
    }
}
