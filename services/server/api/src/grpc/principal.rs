//! Identifies the caller by its client certificate, and defines the identities of callers that have
//! no certificate.

use super::authorisation::Role;
use berth_client::{LOCAL_ADDRESS_HEADER, PeerCertificate};
use berth_domain::id::{AuthorityKeyId, BootId, NodeName, Principal, SerialNumber};
use berth_domain::row::{Certificate, Identity};
use berthd_leader::registration::{BootCall, BootNote, CertificateNote};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The authenticated client of a call, which is passed to every handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The caller's role, which determines the methods that it may call.
    pub role: Role,
    /// The caller's name without its role, such as "worker-1". Empty for a caller without a
    /// certificate.
    pub name: Arc<str>,
    /// The caller's full identity as the history records it, such as "node/worker-1" or "local".
    pub principal: Principal,
    /// The ID of the distributed trace that the request belongs to.
    pub trace_id: Option<[u8; 16]>,
    /// The caller's client certificate. `None` if the connection does not use TLS.
    pub certificate: Option<Arc<Certificate>>,
    /// True if the caller is an agent that has seen changes which the ledger lacks.
    pub is_ahead: bool,
    /// The IP address of the calling machine. `None` if it is unknown or a loopback address, which
    /// every machine has.
    pub address: Option<IpAddr>,
    /// How long the caller waits for this call, from its `grpc-timeout` header.
    pub timeout: Option<Duration>,
}

/// The reason why a client certificate does not identify a caller with a Berth role.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The certificate cannot be parsed.
    #[error("the client certificate cannot be read; issue a new one")]
    Unreadable,
    /// The certificate has more than one URI name, so it is unclear which one identifies the
    /// caller.
    #[error(
        "the client certificate has {0} URI names (SANs); at most one is allowed, so reissue it with one"
    )]
    Ambiguous(usize),
    /// The certificate's name does not end in a Berth role and a name.
    #[error(
        "the client certificate's name {0:?} has no Berth role; it must end in node/NAME, admin/NAME, operator/NAME, observer/NAME or member/NAME"
    )]
    Unknown(String),
}

// === impl Caller ===

impl Caller {
    /// Returns the identity of a client that has no certificate, and may make changes. That is
    /// root, the server's user, a member of its group, or with `--insecure-listen` another machine.
    pub fn local() -> Self {
        Self::new(Role::Local, "")
    }

    /// Returns the read-only identity of any other client without a certificate, and of a user of
    /// the console who has not signed in.
    pub fn anonymous() -> Self {
        Self::new(Role::Observer, "anonymous")
    }

    /// Returns the identity of another replica that connects to a peer listener without TLS.
    pub fn unnamed_member() -> Self {
        Self::new(Role::Member, "")
    }

    /// Identifies the caller from the client certificate that the TLS handshake has verified.
    pub fn from_peer(peer: &PeerCertificate) -> Result<Self, Error> {
        let caller = Self::from_certificate(peer.chain().first().ok_or(Error::Unreadable)?)?;
        let ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000);
        let certificate = Certificate {
            serial: SerialNumber::new(&peer.serial).map_err(|_| Error::Unreadable)?,
            not_before_ms: ms(peer.not_before_s),
            not_after_ms: ms(peer.not_after_s),
            authority: AuthorityKeyId::new(&peer.authority).map_err(|_| Error::Unreadable)?,
        };
        Ok(Self {
            certificate: Some(Arc::new(certificate)),
            ..caller
        })
    }

    /// Returns the name under which this caller's revocations are stored. A node's name is
    /// normalised, so that all its spellings are the same identity.
    pub fn identity(&self) -> Principal {
        let node = self.node().and_then(|node| Identity::name_of_node(&node));
        node.unwrap_or_else(|| self.principal.clone())
    }

    /// Returns the details needed to record this caller's certificate in the ledger. Returns `None`
    /// unless the caller is a node with a certificate.
    pub(crate) fn certificate_note(&self, has_session: bool) -> Option<CertificateNote> {
        Some(CertificateNote {
            certificate: Arc::clone(self.certificate.as_ref()?),
            node: self.node()?,
            principal: self.principal.clone(),
            has_session,
        })
    }

    /// Sets [`Self::address`] for one call. The address in the call's headers is preferred to the
    /// connection's, because behind a proxy or NAT the connection does not show the machine.
    pub(crate) fn locate(&mut self, headers: &http::HeaderMap) {
        let header = headers.get(LOCAL_ADDRESS_HEADER);
        let reported = header.and_then(|value| value.to_str().ok()?.parse::<IpAddr>().ok());
        let known = reported.into_iter().chain(self.address);
        self.address = known
            .map(|address| address.to_canonical())
            .find(|address| !address.is_loopback());
    }

    /// Returns the details needed to record from which IP address a node's boot calls. Returns
    /// `None` if the address or the boot ID is unknown.
    pub(crate) fn boot_note(
        &self,
        node: &NodeName,
        boot: &BootId,
        call: BootCall,
    ) -> Option<BootNote> {
        let address = self.address.filter(|_| !boot.as_str().is_empty())?;
        Some(BootNote {
            principal: self.principal.clone(),
            node: node.clone(),
            boot: boot.clone(),
            address,
            call,
        })
    }

    /// Returns the caller's node name, or `None` if the caller is not a node.
    fn node(&self) -> Option<NodeName> {
        NodeName::parse_lenient(&self.name)
            .ok()
            .filter(|_| self.role == Role::Node)
    }

    /// Identifies the caller from a DER-encoded certificate. Uses its URI name (SAN) if it has one,
    /// and otherwise its common name.
    fn from_certificate(der: &[u8]) -> Result<Self, Error> {
        let (_, certificate) = X509Certificate::from_der(der).map_err(|_| Error::Unreadable)?;
        let names = certificate
            .subject_alternative_name()
            .map_err(|_| Error::Unreadable)?;
        let uris: Vec<&str> = names
            .iter()
            .flat_map(|extension| &extension.value.general_names)
            .filter_map(|name| match name {
                GeneralName::URI(uri) => Some(*uri),
                _ => None,
            })
            .collect();
        match uris[..] {
            [uri] => Self::from_name(uri),
            [] => Self::from_name(common_name(&certificate).unwrap_or_default()),
            _ => Err(Error::Ambiguous(uris.len())),
        }
    }

    /// Parses a caller from a name whose last two slash-separated parts are a role and a name, such
    /// as "node/worker-1".
    pub fn from_name(text: &str) -> Result<Self, Error> {
        let unknown = || Error::Unknown(text.into());
        let (rest, name) = text.rsplit_once('/').ok_or_else(unknown)?;
        let role = match rest.rsplit('/').next() {
            Some("node") => Role::Node,
            Some("admin") => Role::Admin,
            Some("operator") => Role::Operator,
            Some("observer") => Role::Observer,
            Some("member") => Role::Member,
            _ => return Err(unknown()),
        };
        if name.is_empty() || Principal::new(&format!("{role}/{name}")).is_err() {
            return Err(unknown());
        }
        Ok(Self::new(role, name))
    }

    fn new(role: Role, name: &str) -> Self {
        let text = match name {
            "" => role.to_string(),
            name => format!("{role}/{name}"),
        };
        Self {
            role,
            name: name.into(),
            // This cannot fail, because every role is a valid principal, and `from_name` has
            // already validated any name that comes from outside.
            principal: Principal::new(&text).expect("checked"),
            trace_id: None,
            certificate: None,
            is_ahead: false,
            address: None,
            timeout: None,
        }
    }
}

fn common_name<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a str> {
    let mut names = certificate.subject().iter_common_name();
    match (names.next(), names.next()) {
        (Some(only), None) => only.as_str().ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair, SanType};

    fn certificate(common: &str, uris: &[&str]) -> Vec<u8> {
        let mut parameters = CertificateParams::default();
        parameters
            .distinguished_name
            .push(DnType::CommonName, common);
        for uri in uris {
            let uri = (*uri).try_into().expect("ascii");
            parameters.subject_alt_names.push(SanType::URI(uri));
        }
        let key = KeyPair::generate().expect("a key");
        parameters.self_signed(&key).expect("signed").der().to_vec()
    }

    /// Promise: the certificate says who calls; the URI name counts before the common name.
    #[test]
    fn the_certificate_names_the_caller() {
        let of = |common, uris: &[&str]| {
            Caller::from_certificate(&certificate(common, uris))
                .map(|caller| caller.principal.to_string())
        };
        let uri = "spiffe://example.org/berth/node/worker-1";
        assert_eq!(of("admin/eve", &[uri]).as_deref(), Ok("node/worker-1"));
        assert_eq!(of("admin/eve", &[]).as_deref(), Ok("admin/eve"));
    }

    /// Promise: a certificate that names nobody, or two, is nobody.
    #[test]
    fn a_certificate_without_a_role_is_nobody() {
        let of = |common, uris: &[&str]| Caller::from_certificate(&certificate(common, uris));
        for name in [
            "worker-1",
            "root/eve",
            "admin/",
            "",
            "adminx/eve",
            "admin/e e",
        ] {
            assert!(matches!(of(name, &[]), Err(Error::Unknown(_))), "{name}");
        }
        let two = ["spiffe://a/node/a", "spiffe://a/admin/b"];
        assert_eq!(of("admin/eve", &two), Err(Error::Ambiguous(2)));
        // A URI that names nobody does not fall back to the common name.
        assert!(of("admin/eve", &["https://example.org/x"]).is_err());
        assert_eq!(Caller::from_certificate(b"no"), Err(Error::Unreadable));
    }
}
