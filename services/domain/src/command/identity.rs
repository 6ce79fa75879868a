//! Commands that revoke identities and record the nodes' certificates.

use crate::id::{NodeId, Principal, SerialNumber};
use crate::row::Certificate;
use crate::stored::stored;

stored! {
    /// Revokes an identity or one of its certificates, or undoes that.
    ///
    /// The whole identity of a server that is still a member cannot be revoked. That server's vote
    /// might be needed to undo the revocation.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetRevoked {
        /// The identity whose revocation changes, such as `admin/bob`.
        pub identity: Principal = 1,
        /// The serial number of the certificate. If it is empty, the whole identity is affected.
        pub serial: SerialNumber = 2,
        /// True to revoke, and false to undo a revocation.
        pub revoked: bool = 3,
    }
}

stored! {
    /// Records which certificate a node uses, so that it can be revoked when the node is removed.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetNodeCertificate {
        /// The node whose agent uses the certificate.
        pub node: NodeId = 1,
        /// The node's certificate. If `None`, removing the node revokes nothing.
        pub certificate: Option<Certificate> = 2,
    }
}
