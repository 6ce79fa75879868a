//! Why the operator ends. Everything that may pass by itself is tried again and logged instead.

use std::path::PathBuf;
use std::time::Duration;

/// Broken machinery, or a turn that is over.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Neither KUBECONFIG nor a service account says where Kubernetes is.
    #[error(
        "cannot load the Kubernetes client configuration (set KUBECONFIG, or run in a pod with a service account)"
    )]
    Kubernetes(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The options for Berth's servers do not go together.
    #[error("invalid options for connecting to Berth's servers")]
    Berth(#[from] berth_client::Error),
    /// What it says of itself is wrong, and stays so until it is started in another way.
    #[error(
        "Berth's servers rejected this operator's --cluster (Helm value operator.cluster): {0}"
    )]
    Refused(String),
    /// Certificates of our own without the authority that signed the servers'.
    #[error("--tls-cert requires --tls-ca, the CA that signed the servers' certificates")]
    NoAuthority,
    /// Certificates are to be written, and nobody said where.
    #[error(
        "{0} requires --tls-ca, --tls-cert and --tls-key, the files to which it writes the certificates and key"
    )]
    NoFiles(&'static str),
    /// The pod gets no certificate.
    #[error("cannot get a certificate")]
    Denied(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// `remove-finalizers` has not reached every object.
    #[error(
        "cannot remove Berth's finalizer from some of its custom resources (run this command again)"
    )]
    Finalizers(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// `run-agent` or `mount-bpf` cannot become its program.
    #[error("cannot run {} (check its name and PATH)", program.display())]
    Program {
        /// As given.
        program: PathBuf,
        source: std::io::Error,
    },
    /// `install` or `survey` lacks its privileges.
    #[error(
        "cannot reach the node's files or its container runtime (run this command in a privileged container with hostPID)"
    )]
    Node(#[source] std::io::Error),
    /// `wait agent-end` cannot tell whether an agent runs.
    #[error("cannot lock {} to wait for berth-agent to exit (run this command as the agent's user)", path.display())]
    Lock {
        /// The agent's lock.
        path: PathBuf,
        source: std::io::Error,
    },
    /// Log lines or spans cannot be sent.
    #[error("cannot set up logging and tracing")]
    Telemetry(#[from] berth_telemetry::Error),
    /// The listener for metrics and probes.
    #[error(
        "cannot listen on {address} for metrics and health probes (choose another address, or free the port)"
    )]
    Listen {
        /// As given.
        address: std::net::SocketAddr,
        source: std::io::Error,
    },
    /// The system gives no runtime.
    #[error("cannot start the async runtime")]
    Runtime(#[source] std::io::Error),
    /// Signals cannot be received.
    #[error("cannot install signal handlers")]
    Signals(#[source] std::io::Error),
    /// Another one leads, or might: the Lease was not renewed in time.
    #[error(
        "lost the leader election Lease {lease}: {reason}; exiting so that another operator can take over"
    )]
    LeaseLost {
        /// "kube-system/berth-operator"
        lease: String,
        /// What came between.
        reason: String,
    },
    /// Another operator may reach the servers.
    #[error(
        "the servers have a leader that this node cannot reach (open TCP 7400 between the nodes); exiting so that another operator can take over"
    )]
    CutOff,
    /// What is told must be true, and nobody can say whether it still is.
    #[error("exiting after failing to list or watch {kind} for {} s (check that this pod can reach the Kubernetes API server)", for_so_long.as_secs())]
    Blind {
        /// "pods"
        kind: &'static str,
        /// Since the API server last answered.
        for_so_long: Duration,
        /// The last failure.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// The error and what caused it, on one line: kube's own words alone do not say why.
pub fn chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| (*cause).source());
    let mut text = error.to_string();
    for cause in causes.map(ToString::to_string) {
        // Some name their cause themselves.
        if !text.ends_with(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}
