//! Defines `Trouble`, in which scheduling and the NetworkPolicy service report a problem.
//! `berthd-diagnostics` turns it into a finding.

use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::id::ClusterName;
use berth_domain::row::Allocation;

/// One problem with one object.
#[derive(Clone, Debug)]
pub struct Trouble {
    pub reason: Reason,
    pub subject: Subject,
    /// Describes the cause, and what to do about it.
    pub message: String,
}

/// The object that a trouble or a finding is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Subject {
    pub kind: Kind,
    /// The object's Kubernetes cluster. Empty if it does not belong to a single cluster.
    pub cluster: String,
    pub namespace: String,
    pub name: String,
}

impl Subject {
    /// Creates the subject for an object that has no namespace or cluster.
    pub fn named(kind: Kind, name: impl ToString) -> Self {
        Self {
            kind,
            cluster: String::new(),
            namespace: String::new(),
            name: name.to_string(),
        }
    }

    pub fn node(name: impl ToString) -> Self {
        Self::named(Kind::Node, name)
    }

    /// Creates the subject that stands for Berth's servers as a whole.
    pub fn cluster(ledger: &Ledger) -> Self {
        Self::named(Kind::Cluster, ledger.cluster())
    }

    pub fn pod(cluster: &ClusterName, namespace: impl ToString, name: impl ToString) -> Self {
        Self {
            cluster: cluster.to_string(),
            namespace: namespace.to_string(),
            ..Self::named(Kind::Pod, name)
        }
    }

    /// Creates the subject for the pod that has this allocation.
    pub fn holder(row: &Allocation) -> Self {
        Self::pod(&row.key.cluster, &row.pod.namespace, &row.pod.name)
    }
}
