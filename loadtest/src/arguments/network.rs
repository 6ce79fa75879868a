//! `berth-loadtest network`

use std::path::PathBuf;
use std::time::Duration;

use berth_loadtest::Watched;
use berth_loadtest::network::{Authority, Load, Plan};
use clap::{Args, value_parser};

/// See [`super::Command::Network`].
#[derive(Debug, Args)]
pub struct NetworkArguments {
    /// Client endpoints of all members
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "URL",
        default_value = "http://127.0.0.1:7400"
    )]
    endpoints: Vec<String>,
    /// Simulated nodes
    #[arg(long, default_value_t = 1_000, value_parser = value_parser!(u32).range(1..=10_000))]
    nodes: u32,
    /// Pods in all, spread evenly
    #[arg(long, default_value_t = 30_000, value_parser = value_parser!(u64).range(1_000..=1_000_000))]
    pods: u64,
    /// What the servers do while it is measured
    #[arg(long, value_enum, default_value_t = Load::Changes)]
    load: Load,
    /// Measured, after one second that is not
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u64).range(1..=60))]
    seconds: u64,
    /// For https endpoints: the authority that the servers trust, and that signed their certificates
    #[arg(long, value_name = "FILE", requires_all = ["tls_ca_key", "certificates"])]
    tls_ca: Option<PathBuf>,
    /// Its key, to sign a certificate for each node
    #[arg(long, value_name = "FILE", requires = "tls_ca")]
    tls_ca_key: Option<PathBuf>,
    /// An existing folder for those certificates
    #[arg(long, value_name = "FOLDER", requires = "tls_ca")]
    certificates: Option<PathBuf>,
    /// A server's process, to report the leader's processor time; repeat it for each
    #[arg(long, value_name = "ENDPOINT=PROCESS_ID", value_parser = Watched::parse)]
    watch: Vec<Watched>,
    /// Writes what was measured there
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

impl NetworkArguments {
    /// What to do.
    pub fn plan(&self) -> Plan {
        Plan {
            endpoints: self.endpoints.clone(),
            authority: self.authority(),
            nodes: self.nodes,
            pods: self.pods,
            length: Duration::from_secs(self.seconds),
            load: self.load,
            servers: self.watch.clone(),
        }
    }

    fn authority(&self) -> Option<Authority> {
        Some(Authority {
            certificate: self.tls_ca.clone()?,
            key: self.tls_ca_key.clone()?,
            folder: self.certificates.clone()?,
        })
    }
}
