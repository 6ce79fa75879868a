//! Defines the errors that make the operator exit. Errors that may be temporary are logged and
//! retried instead.

use std::path::PathBuf;
use std::time::Duration;

/// A fatal error: the operator is misconfigured, lacks something that it needs, or must stop
/// leading.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Neither `KUBECONFIG` nor a service account provides a usable Kubernetes client
    /// configuration.
    #[error(
        "cannot load the Kubernetes client configuration (set KUBECONFIG, or run in a pod with a service account)"
    )]
    Kubernetes(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The options for connecting to Berth's servers are invalid or inconsistent.
    #[error("invalid options for connecting to Berth's servers")]
    Berth(#[from] berth_client::Error),
    /// The servers rejected the cluster name that this operator reports. Retrying cannot help until
    /// it is restarted with other flags.
    #[error(
        "Berth's servers rejected this operator's --cluster (Helm value operator.cluster): {0}"
    )]
    Refused(String),
    /// A client certificate was given without the CA that signed the servers' certificates.
    #[error(transparent)]
    TlsFlags(#[from] berth_context::Error),
    /// The named feature writes certificates, but the flags for their paths are missing.
    #[error(
        "{0} requires --tls-ca, --tls-cert and --tls-key, the files to which it writes the certificates and key"
    )]
    NoFiles(&'static str),
    /// The pod's certificate request was denied.
    #[error("cannot get a certificate")]
    Denied(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// `delete-folders` could not delete a folder.
    #[error(
        "cannot delete Berth's data on this node (run `kubectl berth uninstall --purge` again)"
    )]
    Folders(#[source] std::io::Error),
    /// `remove-finalizers` could not update every object.
    #[error(
        "cannot remove Berth's finalizer from some of its custom resources (run this command again)"
    )]
    Finalizers(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// `run-agent` could not exec the agent.
    #[error(transparent)]
    Program(#[from] berth_operator_node::data_path::ExecError),
    /// `install` or `survey` lacks the privileges to access the node.
    #[error(
        "cannot reach the node's files or its container runtime (run this command in a privileged container with hostPID)"
    )]
    Node(#[source] std::io::Error),
    /// `wait agent-end` could not check the lock that shows whether an agent is running.
    #[error("cannot lock {} to wait for berth-agent to exit (run this command as the agent's user)", path.display())]
    Lock {
        /// The path of the agent's lock file.
        path: PathBuf,
        source: std::io::Error,
    },
    /// Logging or tracing could not be initialized.
    #[error("cannot set up logging and tracing")]
    Telemetry(#[from] berth_telemetry::Error),
    /// The listener for metrics and health probes could not be bound.
    #[error(
        "cannot listen on {address} for metrics and health probes (choose another address, or free the port)"
    )]
    Listen {
        /// The address given with `--listen`.
        address: std::net::SocketAddr,
        source: std::io::Error,
    },
    /// The tokio runtime could not be created.
    #[error("cannot start the async runtime")]
    Runtime(#[source] std::io::Error),
    /// The signal handlers could not be installed.
    #[error("cannot install signal handlers")]
    Signals(#[source] std::io::Error),
    /// The Lease was taken over or was not renewed in time, so another operator may now be leading.
    #[error(
        "lost the leader election Lease {lease}: {reason}; exiting so that another operator can take over"
    )]
    LeaseLost {
        /// The Lease's namespace and name, such as "kube-system/berth-operator".
        lease: String,
        /// A description of why the Lease was lost.
        reason: String,
    },
    /// This operator's node cannot reach the servers' leader. It exits because an operator on
    /// another node may be able to.
    #[error(
        "the servers have a leader that this node cannot reach (open TCP 7400 between the nodes); exiting so that another operator can take over"
    )]
    CutOff,
    /// The operator has been unable to list or watch one kind of object for too long. It exits
    /// because the servers rely on its reports, which may now be out of date.
    #[error("exiting after failing to list or watch {kind} for {} s (check that this pod can reach the Kubernetes API server)", elapsed.as_secs())]
    Blind {
        /// The plural name of the kind, such as "pods".
        kind: &'static str,
        /// The time since the API server last answered.
        elapsed: Duration,
        /// The error of the last attempt.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}
