//! Identities. An identity is the name in a caller's certificate. Its row records the certificate
//! in use and any revocations.

use crate::id::{AuthorityKeyId, NodeName, Principal, SerialNumber};
use crate::stored::stored;

stored! {
    /// The current certificate of one caller, and the caller's revoked certificates. A row exists
    /// only if there is at least one of the two.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Identity {
        /// The identity's name, including its role, such as "admin/eve". [`Identity::name_of_node`]
        /// builds the name for a node.
        pub name: Principal = 1,
        /// For a node, the certificate that its agent last used. It is revoked when the node is
        /// removed.
        pub certificate: Option<Certificate> = 2,
        /// The identity's revocations, oldest first.
        pub revocations: Vec<Revocation> = 3,
    }
}

stored! {
    /// The fields of a certificate that the ledger stores.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Certificate {
        /// The serial number. If it is empty, the row represents any certificate that became valid
        /// before `not_before_ms`.
        pub serial: SerialNumber = 1,
        /// The start of the validity period, in ms since 1970.
        pub not_before_ms: u64 = 2,
        /// The end of the validity period, in ms since 1970, or 0 if unknown.
        pub not_after_ms: u64 = 3,
        /// The key identifier of the authority that signed the certificate.
        pub authority: AuthorityKeyId = 4,
    }
}

stored! {
    /// Revokes the certificate with a given serial number, and all certificates that became valid
    /// before a given time.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Revocation {
        /// The serial number to revoke. If it is empty, no certificate is revoked by its number.
        pub serial: SerialNumber = 1,
        /// Certificates that became valid before this time (in ms since 1970) are revoked. 0
        /// matches none, and [`Revocation::ALL`] matches all.
        pub valid_before_ms: u64 = 2,
        /// The ledger time at which the revocation can be deleted, because the revoked certificate
        /// will have expired by then. If `None`, it is kept forever.
        pub expires_at_ms: Option<u64> = 3,
    }
}

impl Identity {
    /// Returns a node's identity, such as "node/worker-1". Returns `None` if the name is too long
    /// for any certificate that the servers accept.
    pub fn name_of_node(node: &NodeName) -> Option<Principal> {
        Principal::new(&format!("node/{}", node.to_lowercase())).ok()
    }

    /// Returns the node's name if this is the identity of a node.
    pub fn node(&self) -> Option<NodeName> {
        NodeName::new(self.name.as_str().strip_prefix("node/")?).ok()
    }

    /// Returns true if one of the identity's revocations covers this certificate.
    pub fn revokes(&self, certificate: &Certificate) -> bool {
        self.revocations
            .iter()
            .any(|revocation| revocation.covers(certificate))
    }
}

impl Certificate {
    /// Returns the revocation to add when the certificate's node is removed. It covers this
    /// certificate and all older ones.
    ///
    /// It does not cover everything up to the time of the removal, because a replacement machine
    /// may already have a newer certificate.
    pub fn revocation(&self, now_ms: u64) -> Revocation {
        let lifetime_ms = self.not_after_ms.checked_sub(self.not_before_ms);
        Revocation {
            serial: self.serial.clone(),
            valid_before_ms: self.not_before_ms,
            // Keep the revocation for the certificate's full lifetime, counted from now in ledger
            // time. That way, a wrong wall clock cannot end it early.
            expires_at_ms: lifetime_ms.map(|ms| now_ms.saturating_add(ms)),
        }
    }
}

impl Revocation {
    /// The value of `valid_before_ms` that revokes all certificates of an identity.
    pub const ALL: u64 = u64::MAX;

    /// Returns true if this revocation applies to the certificate.
    pub fn covers(&self, certificate: &Certificate) -> bool {
        certificate.not_before_ms < self.valid_before_ms
            || !self.serial.as_str().is_empty() && self.serial == certificate.serial
    }
}
