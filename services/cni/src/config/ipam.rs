//! Parses Berth's `ipam` object, which sets the servers' endpoints, the node's name, the deadline
//! and similar options.

use std::path::PathBuf;
use std::time::Duration;

use super::definition::Definition;
use super::routes::Route;
use super::section::Section;
use super::spelling;
use crate::error::Error;

/// Berth's own keys in the `ipam` object.
pub const KEYS: [&str; 10] = [
    "type",
    "endpoints",
    "socket",
    "node",
    "vswitch",
    "deadline_ms",
    "cluster",
    "tls",
    "routes",
    "status_fails_when_full",
];
const TLS_KEYS: [&str; 3] = ["ca", "cert", "key"];

/// An example `ipam` object for error messages.
pub const EXAMPLE: &str = r#"{"type": "berth-cni", "endpoints": ["http://127.0.0.1:7400"]}"#;

/// The allowed range of `deadline_ms`. A call could not reliably finish in under a second, and no
/// runtime waits longer than two minutes.
pub(super) const DEADLINE_MS: std::ops::RangeInclusive<u64> = 1_000..=120_000;
/// The default deadline of a CNI call. It is long enough for a leader election, and short enough
/// that the kubelet retries soon after a failure.
pub(super) const DEADLINE_DEFAULT_MS: u64 = 30_000;
/// The maximum number of server endpoints. This is generous, because a cluster has three or five
/// servers.
const ENDPOINTS_MAX: usize = 16;
/// The maximum length of a node's name. It equals the maximum length of a DNS name.
const NODE_BYTES_MAX: usize = 253;
/// The maximum length of the name of a cluster or a vSwitch.
pub(super) const NAME_BYTES_MAX: usize = 63;
/// The cluster name to use if none is configured. A name is needed only if Berth serves several
/// Kubernetes clusters.
const CLUSTER_DEFAULT: &str = "default";

/// The validated `ipam` object of the CNI configuration.
#[derive(Clone, Debug)]
pub struct Ipam {
    /// Where to send requests, from the key `endpoints` or `socket`.
    pub server: Server,
    /// The node's name, from the key `node`. Defaults to the hostname in lower case, as in the
    /// kubelet.
    pub node: String,
    /// The name of the vSwitch (subnet) to allocate from. If empty, the server chooses one.
    pub vswitch: String,
    /// The time limit for the whole call, from the key `deadline_ms`. It counts from the start of
    /// this process.
    pub deadline: Duration,
    /// The name of the Kubernetes cluster that the node belongs to.
    pub cluster: String,
    /// The routes to add to the pod, which are passed on to the main plugin.
    pub routes: Vec<Route>,
    /// Whether the CNI command STATUS fails when the only problem is that no address is left.
    ///
    /// Off by default. A failing STATUS makes the kubelet mark the whole node as not ready,
    /// although its running pods are healthy.
    pub status_fails_when_full: bool,
    /// The settings from the remaining keys in `ipam`. Berth accepts these keys for compatibility
    /// with the IPAM plugins Whereabouts and `host-local`.
    pub definition: Definition,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Server {
    /// Requests go directly to the Berth servers.
    Endpoints {
        /// The servers' URLs, such as "http://host:port" or "https://host:port". Never empty.
        endpoints: Vec<String>,
        /// The certificates, which are required for https endpoints.
        tls: Option<Tls>,
    },
    /// Requests go to the node's agent at this socket path. Set by the key `socket`, or by a single
    /// endpoint that starts with "unix://".
    Socket(String),
}

/// The paths of the PEM files for mutual TLS with the servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// The certificate of the CA that signs the servers' certificates.
    pub ca: PathBuf,
    /// This node's client certificate.
    pub cert: PathBuf,
    pub key: PathBuf,
}

// === impl Ipam ===

impl Ipam {
    /// Parses and validates the `ipam` object. The error names the invalid key.
    pub fn read(section: &Section<'_>, is_main: bool) -> Result<Self, Error> {
        spelling::check(section, &KEYS)?;
        let names_server = section.value("endpoints").or(section.value("socket"));
        let is_minimal = !is_main && names_server.is_none();
        let installed = is_minimal.then(installed_cluster).flatten();
        let default_cluster = installed.as_deref().unwrap_or(CLUSTER_DEFAULT);
        Ok(Self {
            server: Server::read(section, is_main)?,
            node: node(section)?,
            vswitch: name(section, "vswitch", "", NAME_BYTES_MAX)?,
            deadline: deadline(section)?,
            cluster: name(section, "cluster", default_cluster, NAME_BYTES_MAX)?,
            routes: Route::read_all(section)?,
            status_fails_when_full: section.boolean("status_fails_when_full")?.unwrap_or(false),
            definition: Definition::read(section, is_minimal),
        })
    }
}

/// Reads the cluster's name from the file that the installer writes next to this binary. The file
/// saves users from repeating the name in every network definition.
fn installed_cluster() -> Option<String> {
    let file = std::env::current_exe().ok()?.with_extension("cluster");
    let name = std::fs::read_to_string(file).ok()?;
    Some(name.trim().to_owned()).filter(|name| !name.is_empty())
}

// === impl Server ===

impl Server {
    fn read(section: &Section<'_>, is_main: bool) -> Result<Self, Error> {
        let endpoints = section.texts("endpoints")?;
        let socket = section.text("socket")?;
        match (endpoints, socket) {
            (Some(_), Some(_)) => Err(Error::config(
                "ipam.endpoints and ipam.socket are both set; remove one",
            )),
            (None, None) if is_main || super::has_agent(super::AGENT_SOCKET) => {
                Ok(Self::Socket(super::AGENT_SOCKET.to_owned()))
            }
            (None, None) => Err(Error::config(format!(
                "ipam.endpoints is missing, and berth-agent's socket {} does not exist, so berth-cni cannot request an address; start \
                 berth-agent on this node. If you run Berth without agents, list the servers in the CNI configuration's ipam, as in \
                 {EXAMPLE}",
                super::AGENT_SOCKET
            ))),
            (None, Some(socket)) => Self::from_socket("ipam.socket", &socket),
            (Some(endpoints), None) => Self::from_endpoints(section, endpoints),
        }
    }

    fn from_socket(key: &str, path: &str) -> Result<Self, Error> {
        if path.starts_with('/') {
            return Ok(Self::Socket(path.to_owned()));
        }
        Err(Error::config(format!(
            "{key} is {path:?}; it must be an absolute path such as \"/run/berth/agent.sock\""
        )))
    }

    fn from_endpoints(section: &Section<'_>, endpoints: Vec<String>) -> Result<Self, Error> {
        let count = endpoints.len();
        if count == 0 || count > ENDPOINTS_MAX {
            let message =
                format!("ipam.endpoints has {count} entries; it must have 1 to {ENDPOINTS_MAX}");
            return Err(Error::config(message));
        }
        let tls = section.section("tls")?;
        let tls = tls.map(|tls| Tls::read(&tls)).transpose()?;
        if let [only] = endpoints.as_slice()
            && let Some(path) = only.strip_prefix("unix://")
        {
            return Self::from_socket("ipam.endpoints[0]", path);
        }
        for (at, endpoint) in endpoints.iter().enumerate() {
            if endpoint.starts_with("unix://") {
                return Err(Error::config(format!(
                    "ipam.endpoints[{at}] is berth-agent's socket {endpoint:?}, which cannot be combined with other endpoints; remove the others"
                )));
            }
            let secure = endpoint.starts_with("https://");
            if !secure && !endpoint.starts_with("http://") {
                return Err(Error::config(format!(
                    "ipam.endpoints[{at}] is {endpoint:?}; it must be a URL such as \"http://127.0.0.1:7400\""
                )));
            }
            if secure && tls.is_none() {
                return Err(Error::config(format!(
                    "ipam.endpoints[{at}] is {endpoint:?}, but ipam.tls is missing; https needs ipam.tls.ca, ipam.tls.cert and ipam.tls.key"
                )));
            }
        }
        Ok(Self::Endpoints { endpoints, tls })
    }
}

// === impl Tls ===

impl Tls {
    fn read(section: &Section<'_>) -> Result<Self, Error> {
        spelling::check(section, &TLS_KEYS)?;
        let file = |key: &str| match section.text(key)? {
            Some(path) => Ok(PathBuf::from(path)),
            None => Err(Error::config(format!(
                "{} is missing; set it to the path of a PEM file",
                section.path_of(key)
            ))),
        };
        Ok(Self {
            ca: file("ca")?,
            cert: file("cert")?,
            key: file("key")?,
        })
    }
}

pub(super) fn name(
    section: &Section<'_>,
    key: &str,
    default: &str,
    limit: usize,
) -> Result<String, Error> {
    let text = section.text(key)?.unwrap_or_default();
    if text.is_empty() {
        return Ok(default.to_owned());
    }
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    let path = section.path_of(key);
    if text.len() > limit {
        let message = format!("{path} is too long: {} bytes (at most {limit})", text.len());
        return Err(Error::config(message));
    }
    match text.chars().find(|c| !plain(*c)) {
        None => Ok(text),
        Some(bad) => Err(Error::config(format!(
            "{path} is {text:?}, which contains {bad:?}; only letters, digits, '_', '.' and '-' are allowed"
        ))),
    }
}

pub(super) fn node(section: &Section<'_>) -> Result<String, Error> {
    // Normalize the name as Kubernetes does: lower case, and no trailing dot.
    let configured = name(section, "node", &host(), NODE_BYTES_MAX)?;
    Ok(configured.trim_end_matches('.').to_lowercase())
}

/// Returns this machine's hostname in lower case, which is the kubelet's default node name.
pub(super) fn host() -> String {
    let uname = rustix::system::uname();
    let host = uname.nodename().to_string_lossy();
    // A fully qualified hostname may end in a dot.
    host.trim().trim_end_matches('.').to_lowercase()
}

fn deadline(section: &Section<'_>) -> Result<Duration, Error> {
    let milliseconds = section
        .number("deadline_ms")?
        .unwrap_or(DEADLINE_DEFAULT_MS);
    if DEADLINE_MS.contains(&milliseconds) {
        return Ok(Duration::from_millis(milliseconds));
    }
    Err(Error::config(format!(
        "ipam.deadline_ms is {milliseconds}; it must be between {} and {}",
        DEADLINE_MS.start(),
        DEADLINE_MS.end()
    )))
}
