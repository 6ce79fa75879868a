//! The client's options: how to reach the Berth servers, and how long to keep trying.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use berth_conventions::input;

/// The options for creating a client. [`crate::Client::new`] validates them.
#[derive(Clone, Debug)]
pub struct Options {
    /// The servers' endpoints, each of the form "http://host:port", "https://host:port" or
    /// "unix:///path". At least one is required, and the first is tried first.
    pub endpoints: Vec<String>,
    /// For servers that are reached through a tunnel or port forward. Maps each such server's own
    /// endpoint to the endpoint that the client should connect to instead.
    pub tunnels: BTreeMap<String, String>,
    /// A file that gives the current addresses of the endpoints' hosts. See [`crate::HostsFile`].
    pub hosts_file: Option<PathBuf>,
    /// The certificate files, which are required for https endpoints.
    pub tls: Option<TlsFiles>,
    /// The total time limit of each call, including retries. [`crate::Client::until`] overrides it.
    pub deadline: Duration,
    /// Whether to keep retrying until the deadline if no endpoint accepts a connection. The CNI
    /// plugin needs that. A person who mistyped an endpoint should instead get the error
    /// immediately.
    ///
    /// This setting does not affect leader elections: a call always waits for those.
    pub wait_for_server: bool,
    /// A W3C `traceparent` header to send unchanged with each call.
    pub traceparent: Option<String>,
}

/// The paths of the PEM files for TLS. They are read when the client is created, and again whenever
/// they change.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// The file with the CA that signed the servers' certificates. No other CA is trusted.
    pub authority: PathBuf,
    /// The files with the client's own certificate and its private key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The name to expect in the servers' certificates, if it differs from the endpoint's host.
    pub server_name: Option<String>,
}

/// The default time limit of a call. It is meant for interactive use, because the CNI plugin sets
/// its own deadline.
const DEADLINE_DEFAULT: Duration = Duration::from_secs(10);

// === impl Options ===

impl Options {
    /// Creates default options for these server endpoints. One server is enough, because the client
    /// finds the leader through it.
    pub fn endpoints<I>(endpoints: I) -> Self
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        Self {
            // Trim the endpoints, because a list such as "http://a:7400, http://b:7400" in an
            // environment variable leaves spaces.
            endpoints: { endpoints.into_iter().map(Into::into) }
                .map(|endpoint: String| input::endpoint(&endpoint))
                .filter(|endpoint| !endpoint.is_empty())
                .collect(),
            tunnels: BTreeMap::new(),
            hosts_file: None,
            tls: None,
            deadline: DEADLINE_DEFAULT,
            wait_for_server: true,
            traceparent: None,
        }
    }

    /// Creates default options for calling a node's agent on its Unix socket.
    pub fn socket(path: &str) -> Self {
        Self::endpoints([format!("unix://{path}")])
    }
}
