//! The kinds of objects that Berth decides by, or reports findings about.

use std::fmt;

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident,)+) => {
        /// The kind of an object. A Kubernetes object has its Kubernetes kind, and each variant is
        /// spelled as Kubernetes and Berth's API spell it.
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        #[allow(missing_docs, clippy::upper_case_acronyms)]
        pub enum Kind {
            $($(#[$doc])* $name,)+
            /// Any other kind, such as a custom resource that owns pods.
            Other(String),
        }

        impl Kind {
            /// Parses the name of a kind.
            pub fn named(name: &str) -> Self {
                match name {
                    $(stringify!($name) => Self::$name,)+
                    _ => Self::Other(name.to_owned()),
                }
            }

            /// Returns the kind's name.
            pub fn name(&self) -> &str {
                match self {
                    $(Self::$name => stringify!($name),)+
                    Self::Other(name) => name,
                }
            }
        }
    };
}

kinds! {
    // Kubernetes and its add-ons.
    CronJob,
    DaemonSet,
    Deployment,
    IPAMClaim,
    Job,
    NetworkPolicy,
    Node,
    Pod,
    ReplicaSet,
    Rollout,
    StatefulSet,
    VirtualMachine,
    // Berth's custom resources.
    BGPPeer,
    IPClaim,
    IPClaimTemplate,
    IPQuota,
    NodePool,
    PodNetworking,
    VSwitch,
    /// A claim in the ledger, which need not have an IPClaim.
    Claim,
    /// Berth's servers as a whole.
    Cluster,
    /// One of Berth's servers.
    Member,
    /// berth-operator, or one of its tasks.
    Operator,
    /// A namespace's quota in the ledger, which need not have an IPQuota.
    Quota,
    /// Any workload. Only the table of findings uses this kind.
    Workload,
}

impl Kind {
    /// Splits a reference such as "StatefulSet/db" into its kind and name. A text without a slash
    /// has an empty kind.
    pub fn split(object: &str) -> (Self, &str) {
        let (kind, name) = object.split_once('/').unwrap_or(("", object));
        (Self::named(kind), name)
    }

    /// Returns the kind in a reference such as "StatefulSet/db".
    pub fn of(object: &str) -> Self {
        Self::split(object).0
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}
