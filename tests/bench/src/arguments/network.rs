//! Defines the options of `berth-bench network`.

use std::path::PathBuf;
use std::time::Duration;

use berth_loadtest::Cluster;
use berth_loadtest::Watched;
use berth_loadtest::arguments::ClusterArguments;
use clap::{Args, value_parser};

use crate::network::{Authority, Load, Plan};

#[derive(Debug, Args)]
pub struct NetworkArguments {
    #[command(flatten)]
    pub cluster: ClusterArguments,
    /// Number of simulated nodes
    #[arg(long, default_value_t = 1_000, value_parser = value_parser!(u32).range(1..=10_000))]
    nodes: u32,
    /// Total number of pods, spread evenly over the nodes
    #[arg(long, default_value_t = 30_000, value_parser = value_parser!(u64).range(1_000..=1_000_000))]
    pods: u64,
    /// The load to apply during the measurement
    #[arg(long, value_enum, default_value_t = Load::Changes)]
    load: Load,
    /// How many seconds to measure, after one second of warm-up
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u64).range(1..=60))]
    seconds: u64,
    /// For https endpoints: the private key of --tls-ca, used to sign a certificate for each node
    #[arg(
        long,
        value_name = "FILE",
        requires = "certificates",
        conflicts_with = "local"
    )]
    tls_ca_key: Option<PathBuf>,
    /// An existing directory for the nodes' certificates
    #[arg(long, value_name = "FOLDER", requires = "tls_ca_key")]
    certificates: Option<PathBuf>,
    /// A server's process, used to report the leader's CPU time; repeat it for each server
    #[arg(long, value_name = "ENDPOINT=PROCESS_ID", value_parser = Watched::parse)]
    watch: Vec<Watched>,
    /// Write the report to this file as JSON; - is the standard output
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

impl NetworkArguments {
    pub fn plan(&self, cluster: Cluster) -> Plan {
        let local = cluster
            .options()
            .endpoints
            .into_iter()
            .zip(cluster.servers())
            .map(|(name, server)| Watched { name, ..server });
        Plan {
            authority: self.authority(&cluster),
            cluster,
            nodes: self.nodes,
            pods: self.pods,
            length: Duration::from_secs(self.seconds),
            load: self.load,
            servers: local.chain(self.watch.clone()).collect(),
        }
    }

    fn authority(&self, cluster: &Cluster) -> Option<Authority> {
        Some(Authority {
            certificate: cluster.options().tls?.authority,
            key: self.tls_ca_key.clone()?,
            folder: self.certificates.clone()?,
        })
    }
}
