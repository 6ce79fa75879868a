//! Defines each option of `berthd` in one place: its key in the configuration file, its environment
//! variable, its flag and its help text.

use super::number::whole_numbers;
use super::{Error, MemberOption};
use berth_conventions::input::{invisible_character_hint, text_file};
use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The default duration of a raft tick. Elections then start after 0.5 to 1 s without a leader, so
/// a new leader serves well within 1.5 s.
pub(super) const TICK_MS: u64 = 50;
/// The default number of raft log entries between snapshots. With full batches, that many entries
/// take about 50 MB. A restart replays them in a second or two.
pub(super) const SNAPSHOT_EVERY_ENTRIES: u64 = 20_000;
/// The default number of log entries that are kept from before the newest snapshot. A follower that
/// lags by fewer entries can catch up from the log, and needs no snapshot.
pub(super) const SNAPSHOT_KEEP_ENTRIES: u64 = 5_000;
/// The default delay before the cluster version is raised after an upgrade. It is long enough to
/// see whether the upgrade worked, and to roll back with one restart.
pub(super) const CLUSTER_VERSION_HOLD_OFF_S: u64 = 60;
/// The default size of the reserve file, which is deleted so that the server can start on a full
/// disk. It is enough for the database to open and write.
pub(super) const BALLAST_MIB: u64 = 64;
/// The default amount of free disk space below which the leader refuses new work. It is enough for
/// several seconds of writes at full load, plus one more snapshot.
pub(super) const DISK_LOW_MIB: u64 = 256;
pub(super) const LOG_FILTER: &str = "info";

/// The options as given in the configuration file, the environment or the flags, before validation.
/// An unknown key in the file is an error.
#[derive(Args, Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default)]
pub struct Options {
    /// This server's name, unique in the cluster [default: the host name, or "dev" with --dev]
    #[arg(long, env = "BERTH_NAME")]
    pub name: Option<String>,
    /// Directory for this server's data; must be on a local disk [default with --dev: ./berth-data]
    #[arg(long, env = "BERTH_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address to listen on for clients (gRPC) [default: 127.0.0.1:7400]
    #[arg(long, env = "BERTH_LISTEN_CLIENT")]
    pub listen_client: Option<SocketAddr>,
    /// Address to listen on for the other servers (gRPC) [default: 127.0.0.1:7401]
    #[arg(long, env = "BERTH_LISTEN_PEER")]
    pub listen_peer: Option<SocketAddr>,
    /// Address to listen on for /metrics and the console. Serves HTTP on loopback, and otherwise
    /// HTTPS with client certificates [default: 127.0.0.1:7402]
    #[arg(long, env = "BERTH_LISTEN_METRICS")]
    pub listen_metrics: Option<SocketAddr>,
    /// URL at which clients reach this server, such as "http://10.0.0.5:7400" [default: derived
    /// from --listen-client]
    #[arg(long, env = "BERTH_ADVERTISE_CLIENT")]
    pub advertise_client: Option<String>,
    /// URL at which the other servers reach this one, such as "http://10.0.0.5:7401" [default:
    /// derived from --listen-peer]
    #[arg(long, env = "BERTH_ADVERTISE_PEER")]
    pub advertise_peer: Option<String>,
    /// File in /etc/hosts format with the other servers' current addresses; reread for each
    /// connection
    #[arg(long, env = "BERTH_HOSTS_FILE")]
    pub hosts_file: Option<PathBuf>,
    /// Allow listening without TLS on non-loopback addresses; anyone who can reach the port gets
    /// full access
    #[arg(long, env = "BERTH_INSECURE_LISTEN", num_args = 0..=1, default_missing_value = "true")]
    pub insecure_listen: Option<bool>,
    /// The cluster's id, which must be the same on all servers [default: a hash of the member list]
    #[arg(long, env = "BERTH_CLUSTER_ID")]
    pub cluster_id: Option<String>,
    /// A server of a new cluster; repeat for each:
    /// name=berth-1,client=http://…:7400,peer=http://…:7401[,id=1]
    #[arg(
        long = "member",
        env = "BERTH_MEMBERS",
        value_name = "MEMBER",
        value_delimiter = ';'
    )]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<MemberOption>,
    /// Promote learners automatically only if the cluster then has at least this many voters. Set
    /// it to 3 to avoid having two voters, which cannot survive the failure of either [default: 1]
    #[arg(long, env = "BERTH_MIN_VOTERS")]
    pub min_voters: Option<u64>,
    /// CA certificate for verifying clients (PEM); if set, every client must present a certificate
    #[arg(long, env = "BERTH_TLS_CLIENT_CA")]
    pub tls_client_ca: Option<PathBuf>,
    /// Certificate that this server presents to clients (PEM)
    #[arg(long, env = "BERTH_TLS_CLIENT_CERT")]
    pub tls_client_cert: Option<PathBuf>,
    /// Private key for --tls-client-cert (PEM)
    #[arg(long, env = "BERTH_TLS_CLIENT_KEY")]
    pub tls_client_key: Option<PathBuf>,
    /// CA certificate for verifying the other servers (PEM); should differ from the client CA
    #[arg(long, env = "BERTH_TLS_PEER_CA")]
    pub tls_peer_ca: Option<PathBuf>,
    /// Certificate that this server presents to the other servers, as both TLS server and client
    /// (PEM)
    #[arg(long, env = "BERTH_TLS_PEER_CERT")]
    pub tls_peer_cert: Option<PathBuf>,
    /// Private key for --tls-peer-cert (PEM)
    #[arg(long, env = "BERTH_TLS_PEER_KEY")]
    pub tls_peer_key: Option<PathBuf>,
    /// Number of raft log entries between snapshots [default: 20000]
    #[arg(long, env = "BERTH_SNAPSHOT_EVERY_ENTRIES")]
    pub snapshot_every_entries: Option<u64>,
    /// Number of raft log entries to keep after a snapshot, so that slow followers can catch up
    /// [default: 5000]
    #[arg(long, env = "BERTH_SNAPSHOT_KEEP_ENTRIES")]
    pub snapshot_keep_entries: Option<u64>,
    /// Length of a raft tick in ms; heartbeats are sent every 2 ticks, and elections start after 10
    /// to 20 [default: 50]
    #[arg(long, env = "BERTH_TICK_MS")]
    pub tick_ms: Option<u64>,
    /// Do not raise the cluster version above this automatically, so that a rollback stays
    /// possible. A value below 12 means 12 [default: no limit]
    #[arg(long, env = "BERTH_HOLD_CLUSTER_VERSION")]
    pub hold_cluster_version: Option<u32>,
    /// Seconds to wait before raising the cluster version, once all servers support the next one
    /// [default: 60]
    #[arg(long, env = "BERTH_CLUSTER_VERSION_HOLD_OFF_S")]
    pub cluster_version_hold_off_s: Option<u64>,
    /// Start the wait of --cluster-version-hold-off-s only when the agents of all ready nodes are
    /// upgraded too [default: false]
    #[arg(long, env = "BERTH_CLUSTER_VERSION_WAITS_FOR_AGENTS", num_args = 0..=1, default_missing_value = "true")]
    pub cluster_version_waits_for_agents: Option<bool>,
    /// Seconds until an agent's session expires if it is not renewed. If a vSwitch uses fencing
    /// "lease", a node that cannot renew blocks its static addresses after three quarters of this
    /// time [default: 60]
    #[arg(long, env = "BERTH_SESSION_TTL_S")]
    pub session_ttl_s: Option<u64>,
    /// Seconds without contact from berth-operator after which its reports count as out of date.
    /// While they are out of date, pods that may need a static address must wait [default: 120]
    #[arg(long, env = "BERTH_FACTS_STALE_AFTER_S")]
    pub facts_stale_after_s: Option<u64>,
    /// Allow agents to look up which pods their recorded network flows belong to. The agents'
    /// --flows-export needs this [default: true]
    #[arg(long, env = "BERTH_ALLOW_FLOWS_EXPORT", num_args = 0..=1, default_missing_value = "true")]
    pub allow_flows_export: Option<bool>,
    /// Disk space in MiB to reserve, so that the server can still start when the disk is full
    /// [default: 64]
    #[arg(long, env = "BERTH_BALLAST_MIB")]
    pub ballast_mib: Option<u64>,
    /// Free disk space in MiB below which the leader refuses new addresses and configuration
    /// changes [default: 256]
    #[arg(long, env = "BERTH_DISK_LOW_MIB")]
    pub disk_low_mib: Option<u64>,
    /// Days to keep the history; 0 = forever [default: 365]
    #[arg(long, env = "BERTH_HISTORY_DAYS")]
    pub history_days: Option<u64>,
    /// Approximate size limit of the history in MiB; the oldest entries are deleted first; 0 = no
    /// limit [default: 4096]
    #[arg(long, env = "BERTH_HISTORY_MIB")]
    pub history_mib: Option<u64>,
    /// Where to store scheduled backups: a directory, or s3://BUCKET/PREFIX with credentials and
    /// endpoint in the AWS_* variables [default: the folder "backups" in the data directory]
    #[arg(long, env = "BERTH_BACKUP_TO")]
    pub backup_to: Option<String>,
    /// Store backups in the data directory if --backup-to is not set; with false, such a server
    /// makes no backups [default: true]
    #[arg(long, env = "BERTH_BACKUP_IN_DATA_DIR", num_args = 0..=1, default_missing_value = "true")]
    pub backup_in_data_dir: Option<bool>,
    /// Seconds between two backups [default: 21600]
    #[arg(long, env = "BERTH_BACKUP_INTERVAL_S")]
    pub backup_interval_s: Option<u64>,
    /// Number of its own backups that this server keeps [default: 8]
    #[arg(long, env = "BERTH_BACKUP_KEEP")]
    pub backup_keep: Option<u64>,
    /// Cloud provider in which to create ENIs for the nodes in pools [default: none]
    #[arg(long, env = "BERTH_CLOUD")]
    pub cloud: Option<CloudName>,
    /// The cloud's region, such as "cn-hangzhou"; credentials and endpoints are read from the
    /// environment, as for `berthctl cloud preflight` [default: this machine's, from the instance
    /// metadata]
    #[arg(long, env = "BERTH_REGION")]
    pub region: Option<String>,
    /// Rate limits for the cloud's API, such as "percent=50,AssignPrivateIpAddresses=800". ACTION=N
    /// allows N calls a minute for that action, and percent=N scales the default limits of all
    /// other actions [default: percent=100]
    #[arg(long, env = "BERTH_CLOUD_RATES")]
    pub cloud_rates: Option<String>,
    /// The node pool for Kubernetes nodes that have no berth.io/pool label. If that pool does not
    /// exist yet, the nodes wait for it [default: none]
    #[arg(long, env = "BERTH_DEFAULT_POOL")]
    pub default_pool: Option<String>,
    /// Let Kubernetes nodes join a pool even if their instance type supports too few pods; see
    /// `berthctl capacity` [default: false]
    #[arg(long, env = "BERTH_ALLOW_FEW_PODS", num_args = 0..=1, default_missing_value = "true")]
    pub allow_few_pods: Option<bool>,
    /// Seconds after which an orphaned ENI is deleted; at least 600, or 0 = never. An ENI is
    /// orphaned if this cluster created it, but it is unused and Berth has no record of it. ENIs
    /// from before a restore are never deleted this way [default: 600]
    #[arg(long, env = "BERTH_ORPHAN_AFTER_S")]
    pub orphan_after_s: Option<u64>,
    /// OTLP/gRPC collector to send traces to, such as "http://127.0.0.1:4317" [default: from the
    /// OTEL_* variables, else none]
    #[arg(long, env = "BERTH_OTLP_ENDPOINT")]
    pub otlp_endpoint: Option<String>,
    /// Log format [default: human]
    #[arg(long, env = "BERTH_LOG_FORMAT")]
    pub log_format: Option<LogFormat>,
    /// Log level, optionally per module, such as "info" or "berthd=debug,warn" [default: info]
    #[arg(long, env = "BERTH_LOG_FILTER")]
    pub log_filter: Option<String>,
}

/// The supported cloud providers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum CloudName {
    /// Alibaba Cloud, or a compatible API.
    Alibaba,
}

/// The supported formats for log output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Plain text.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

// === impl Options ===

impl Options {
    /// Reads the options from a TOML file. An unknown key is an error that names the key and its
    /// line.
    pub fn from_file(path: &Path) -> Result<Self, Error> {
        let text = text_file(path).map_err(|source| Error::Read {
            path: path.into(),
            source,
        })?;
        let text = whole_numbers(text);
        toml::from_str(&text).map_err(|error| {
            let start = error.span().map_or(0, |span| span.start);
            let line = text.get(..start).unwrap_or_default().matches('\n').count();
            let unseen = invisible_character_hint(text.lines().nth(line).unwrap_or_default());
            // The error's own text repeats the whole line, however long that is.
            let mut reason = error.to_string();
            if reason.len() > 4_000 {
                reason = format!("line {}: {:.500}", line + 1, error.message());
            }
            Error::File {
                path: path.into(),
                reason: format!("{}{unseen}", reason.trim_end()),
            }
        })
    }

    /// Merges two sets of options. A value in `self` takes precedence, and `below` supplies the
    /// options that `self` does not set.
    pub fn merged_over(self, below: Self) -> Self {
        let mut merged = table(&below);
        merged.extend(table(&self));
        // The conversion cannot fail, because both tables were serialized from this type.
        merged.try_into().unwrap_or(self)
    }

    /// Formats the options as a TOML configuration file.
    pub fn to_toml(&self) -> String {
        table(self).to_string()
    }
}

fn table(options: &Options) -> toml::Table {
    // The conversion cannot fail, because every field is a string, a number, a boolean or a list of
    // tables of those.
    toml::Table::try_from(options).unwrap_or_default()
}
