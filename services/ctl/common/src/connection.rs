//! Defines the global options that specify how to connect to the servers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use berth_context::{Context, TlsFlags};
use clap::Args;

use crate::time;

/// The default value of `--timeout`.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// The help for `--tls-ca`, which has a default only in berthctl.
const CA_HELP: &str = "PEM file of the CA that signed the servers' certificates; required for \
                       https [default: the one saved by `berthctl login`]";

/// The options for connecting to the cluster, which every command accepts.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Options of every command")]
#[command(mut_arg("tls_ca", |ca| ca.help(CA_HELP)))]
pub struct Connection {
    /// A server's client endpoint; repeat it or use commas for several. The leader is found
    /// automatically
    #[arg(
        long = "endpoint",
        visible_alias = "endpoints",
        global = true,
        env = "BERTH_ENDPOINTS",
        value_delimiter = ',',
        value_name = "URL",
        default_value = "http://127.0.0.1:7400"
    )]
    pub endpoints: Vec<String>,
    /// Take endpoints and certificates from this context; see `berthctl context`
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// The local tunnels through which endpoints are reached, such as kubectl port-forwards. See
    /// [`berth_client::Options`].
    #[arg(skip)]
    pub tunnels: BTreeMap<String, String>,
    /// A file in the format of /etc/hosts that gives the current addresses of the endpoints' host
    /// names
    #[arg(long, global = true, env = "BERTH_HOSTS_FILE", value_name = "FILE")]
    pub hosts_file: Option<PathBuf>,
    /// Total time to wait for a response, for example 10s
    #[arg(long, global = true, default_value = "10s", value_parser = time::parse_distance, allow_hyphen_values = true, value_name = "TIME")]
    pub timeout: Duration,
    #[command(flatten)]
    pub tls: TlsFlags,
    /// The time zone in which times are shown, and in which times without an offset are read:
    /// local, UTC, Asia/Shanghai or +08:00 [default: from the context or TZ, else UTC]
    #[arg(long, global = true, alias = "timezone", value_parser = time::zone::parse, allow_hyphen_values = true, value_name = "ZONE")]
    pub time_zone: Option<String>,
}

// === impl Connection ===

impl Connection {
    /// Returns a context with this connection's endpoints, certificates and time zone.
    pub fn to_context(&self) -> Context {
        Context {
            endpoints: self.endpoints.clone(),
            tls_ca: self.tls.tls_ca.clone(),
            tls_cert: self.tls.tls_cert.clone(),
            tls_key: self.tls.tls_key.clone(),
            time_zone: self.time_zone.clone(),
        }
    }
}
