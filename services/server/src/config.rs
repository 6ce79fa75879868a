//! The configuration of `berthd`. It comes from a TOML file, from `BERTH_*` environment variables,
//! and from flags. Each of these overrides the ones before it.
//!
//! [`Options`] holds the values as given, and every key is optional. [`Config`] holds the validated
//! result, with defaults filled in. The rest of the server reads only `Config`, not the flags or
//! these variables.

mod backup;
mod flags;
mod listeners;
mod member;
mod number;
mod options;
mod start;
mod tls;

pub use backup::BackupSchedule;
pub use flags::Flags;
pub use listeners::Listeners;
pub use member::MemberOption;
pub use options::{CloudName, LogFormat, Options};
pub use start::{ClusterState, Member, Start};
pub use tls::TlsFiles;

use berth_cloud::budget::Limits;
use berth_cloud::id::RegionId;
use berth_domain::id::{NodeName, NodePoolName};
use berth_domain::version::{ClusterVersion, LOWEST_SERVED};
use berthd_allocator::cloud::ORPHAN_AFTER_MS;
use berthd_allocator::sessions::Times;
use berthd_facts::STALE_AFTER_MS;
use berthd_replica::history::Retention;
use berthd_replica::versions::Hold;
use std::path::PathBuf;
use std::time::Duration;

/// The validated configuration of `berthd`, with defaults filled in.
#[derive(Clone, Debug)]
pub struct Config {
    /// This server's name, which must be unique in the cluster.
    pub name: NodeName,
    /// The directory that holds the raft log, the history and the server's identity.
    pub data_directory: PathBuf,
    /// Whether the server creates a new cluster, joins one, or restarts from its existing data.
    pub start: Start,
    /// The start mode to use instead of `start` if the data directory has no raft log. With `None`,
    /// `start` always applies.
    pub start_if_empty: Option<Start>,
    /// The file through which the operator decides whether this server creates a new cluster or
    /// joins one. With `None`, all listed members create the cluster together.
    pub bootstrap_file: Option<PathBuf>,
    /// The folder in which the copy of the claims and settings from Kubernetes is mounted.
    pub copy_directory: Option<PathBuf>,
    /// The folder that contains all server volumes that the operator has created on this node.
    pub volumes_directory: Option<PathBuf>,
    /// The minimum number of voters that the cluster must have after an automatic promotion.
    /// Learners wait until enough of them can be promoted to reach this number.
    pub min_voters: u64,
    /// The addresses that the server listens on, and the endpoints that it advertises to clients
    /// and other replicas.
    pub listeners: Listeners,
    /// A file that maps the host names in other replicas' endpoints to their current addresses.
    pub hosts_file: Option<PathBuf>,
    /// The TLS certificates for the client listener. With `None`, it serves plain text.
    pub client_tls: Option<TlsFiles>,
    /// The TLS certificates for connections between replicas. With `None`, they use plain text.
    pub peer_tls: Option<TlsFiles>,
    /// The number of applied raft log entries after which a snapshot is taken.
    pub snapshot_every_entries: u64,
    /// How many entries before the newest snapshot are kept in the raft log, so that a slow
    /// follower can catch up without a snapshot.
    pub snapshot_keep_entries: u64,
    /// The duration of one raft tick, in milliseconds.
    pub tick_ms: u64,
    /// The limits on when and how far the cluster version is raised after an upgrade.
    pub hold: Hold,
    /// The lifetime of the node agents' sessions, and the related timeouts.
    pub session_times: Times,
    /// The operator reports the state of Kubernetes to the servers. If it has been silent for this
    /// long, its last report counts as outdated, and is no longer used for decisions.
    pub facts_stale_after_ms: u64,
    /// Whether nodes may ask the server which pods the addresses in their recorded network flows
    /// belong to.
    pub allow_flows_export: bool,
    /// The size of the reserve file in MiB. It is deleted to make room if the server starts on a
    /// full disk.
    pub ballast_mib: u64,
    /// The leader refuses ADDs and administrative changes while its disk has fewer than this many
    /// MiB free.
    pub disk_low_mib: u64,
    /// The limits on the history's age and size.
    pub retention: Retention,
    /// The schedule of automatic backups, or `None` if this server makes none.
    pub backups: Option<BackupSchedule>,
    /// The cloud provider and region in which ENIs are created, or `None` if no cloud is used. If
    /// no region is given, this machine's region is used.
    pub cloud: Option<(CloudName, Option<RegionId>)>,
    pub cloud_rates: Limits,
    /// The node pool for Kubernetes nodes that have no label naming a pool.
    pub default_pool: Option<NodePoolName>,
    /// If true, a Kubernetes node joins its node pool even if its instance type supports only a few
    /// pods.
    pub allow_few_pods: bool,
    /// The delay after which an orphaned ENI is deleted, counted from when it was first seen. An
    /// ENI is orphaned if it is tagged for this cluster but the ledger does not list it. `None`
    /// means that such ENIs are never deleted.
    pub orphan_after_ms: Option<u64>,
    /// The OTLP endpoint to which traces are sent over gRPC. An empty string disables tracing. With
    /// `None`, the `OTEL_*` environment variables decide.
    pub otlp_endpoint: Option<String>,
    /// The output format of the log.
    pub log_format: LogFormat,
    /// The filter that selects which log lines are written, in the syntax of `RUST_LOG`.
    pub log_filter: String,
}

/// An invalid configuration. The message names the file or option, and says how to fix it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration file could not be read.
    #[error("cannot read the config file {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The configuration file is not valid TOML, or has an unknown key or a value of the wrong
    /// type.
    #[error("config file {path}: {reason}")]
    File {
        path: PathBuf,
        /// A description of the error, with the line, the key and what was expected.
        reason: String,
    },
    /// An option has an invalid value.
    #[error("option {key}: {reason}")]
    Option {
        /// The option's name as it is written in the file. The flag has the same name, with `-`
        /// instead of `_`.
        key: &'static str,
        /// What is wrong with the value, what is allowed, and what to do.
        reason: String,
    },
}

const DAY_S: u64 = 86_400;

/// The allowed range of the raft tick. Below 10 ms, every disk stall would cause an election. Above
/// 10 s, elections would take longer than any caller waits.
const TICK_MS: std::ops::RangeInclusive<u64> = 10..=10_000;

/// The allowed range of a session's lifetime. Below four seconds, sessions would expire during a
/// leader election. Above an hour, a lost node would keep its static addresses for too long.
const SESSION_TTL_S: std::ops::RangeInclusive<u64> = 4..=3_600;

/// The allowed range of `facts_stale_after_s`. The operator reports every ten seconds, so values
/// below thirty are only for tests. Above an hour, an outdated report could free the address of a
/// pod that has come back.
const FACTS_STALE_AFTER_S: std::ops::RangeInclusive<u64> = 1..=3_600;

// === impl Config ===

impl Config {
    /// Returns true if the operator decides which data this server runs on, through the bootstrap
    /// file.
    pub fn is_managed(&self) -> bool {
        self.bootstrap_file.is_some()
    }

    /// Validates the given options, and fills in the defaults for those that are not set.
    pub fn new(options: Options, flags: &Flags) -> Result<Self, Error> {
        let client_tls = tls::client(&options)?;
        let peer_tls = tls::peer(&options)?;
        let tick_ms = options.tick_ms.unwrap_or(options::TICK_MS);
        if !TICK_MS.contains(&tick_ms) {
            return Err(refuse(
                "tick_ms",
                format!(
                    "{tick_ms} is out of range; it must be from {} to {}",
                    TICK_MS.start(),
                    TICK_MS.end()
                ),
            ));
        }
        let snapshot_every_entries = positive(
            "snapshot_every_entries",
            options.snapshot_every_entries,
            options::SNAPSHOT_EVERY_ENTRIES,
        )?;
        let name = start::name(&options, flags)?;
        let listed = options
            .members
            .iter()
            .find(|member| member.name == name.as_str());
        let listeners =
            listeners::listeners(&options, listed, client_tls.is_some(), peer_tls.is_some())?;
        let data_directory = start::data_directory(&options, flags)?;
        Ok(Self {
            name,
            start: start::start(&options, flags)?,
            start_if_empty: start::if_empty(&options, flags)?,
            bootstrap_file: flags.bootstrap_file.clone(),
            copy_directory: flags.copy_dir.clone(),
            volumes_directory: flags.volumes_dir.clone(),
            min_voters: positive("min_voters", options.min_voters, 1)?,
            listeners,
            hosts_file: options.hosts_file.clone(),
            client_tls,
            peer_tls,
            snapshot_every_entries,
            snapshot_keep_entries: options
                .snapshot_keep_entries
                .unwrap_or(options::SNAPSHOT_KEEP_ENTRIES),
            tick_ms,
            hold: hold(&options)?,
            session_times: session_times(&options)?,
            facts_stale_after_ms: facts_stale_after_ms(&options)?,
            allow_flows_export: options.allow_flows_export.unwrap_or(true),
            ballast_mib: options.ballast_mib.unwrap_or(options::BALLAST_MIB),
            disk_low_mib: options.disk_low_mib.unwrap_or(options::DISK_LOW_MIB),
            retention: retention(&options),
            backups: backup::schedule(&options, &data_directory)?,
            data_directory,
            cloud: cloud(&options)?,
            cloud_rates: cloud_rates(&options)?,
            default_pool: default_pool(&options)?,
            allow_few_pods: allow_few_pods(&options)?,
            orphan_after_ms: orphan_after_ms(&options)?,
            otlp_endpoint: options.otlp_endpoint,
            log_format: options.log_format.unwrap_or_default(),
            log_filter: options
                .log_filter
                .unwrap_or_else(|| options::LOG_FILTER.into()),
        })
    }
}

impl Config {
    /// Returns the given options, with the effective values filled in for those that are not set.
    fn fill(self, given: Options) -> Options {
        let listeners = &self.listeners;
        let effective = Options {
            name: Some(self.name.to_string()),
            data_dir: Some(self.data_directory),
            listen_client: Some(listeners.client),
            listen_peer: Some(listeners.peer),
            listen_metrics: Some(listeners.metrics),
            insecure_listen: Some(false),
            snapshot_every_entries: Some(self.snapshot_every_entries),
            snapshot_keep_entries: Some(self.snapshot_keep_entries),
            min_voters: Some(self.min_voters),
            tick_ms: Some(self.tick_ms),
            ballast_mib: Some(self.ballast_mib),
            disk_low_mib: Some(self.disk_low_mib),
            history_days: Some(self.retention.age.map_or(0, |age| age.as_secs() / DAY_S)),
            history_mib: Some(self.retention.bytes.map_or(0, |bytes| bytes >> 20)),
            backup_in_data_dir: Some(true),
            backup_interval_s: self.backups.as_ref().map(|backups| backups.interval_s),
            backup_keep: self.backups.as_ref().map(|backups| backups.keep),
            hold_cluster_version: self.hold.at.map(|at| at.0),
            cluster_version_hold_off_s: Some(self.hold.delay.as_secs()),
            cluster_version_waits_for_agents: Some(self.hold.waits_for_agents),
            session_ttl_s: Some(self.session_times.ttl_ms / 1_000),
            facts_stale_after_s: Some(self.facts_stale_after_ms / 1_000),
            allow_flows_export: Some(self.allow_flows_export),
            allow_few_pods: Some(self.allow_few_pods),
            orphan_after_s: Some(self.orphan_after_ms.unwrap_or(0) / 1_000),
            log_format: Some(self.log_format),
            log_filter: Some(self.log_filter),
            ..Options::default()
        };
        given.merged_over(effective)
    }
}

/// Returns the history's retention limits from the options. A value of 0 means no limit.
fn retention(options: &Options) -> Retention {
    let limit = |given: Option<u64>, by_default| match given {
        None => by_default,
        Some(0) => None,
        Some(given) => Some(given),
    };
    let default = Retention::default();
    let days = limit(
        options.history_days,
        default.age.map(|age| age.as_secs() / DAY_S),
    );
    let mib = limit(options.history_mib, default.bytes.map(|bytes| bytes >> 20));
    Retention {
        age: days.map(|days| Duration::from_secs(days.saturating_mul(DAY_S))),
        bytes: mib.map(|mib| mib.saturating_mul(1 << 20)),
    }
}

/// Returns the configured cloud provider and region. A region without a provider is an error.
fn cloud(options: &Options) -> Result<Option<(CloudName, Option<RegionId>)>, Error> {
    let given = options.region.as_deref().filter(|text| !text.is_empty());
    match (options.cloud, given) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(refuse(
            "region",
            "is set, but no cloud provider is; set --cloud alibaba, or remove the region",
        )),
        (Some(cloud), None) => Ok(Some((cloud, None))),
        (Some(cloud), Some(region)) => {
            let region = RegionId::new(region).ok_or_else(|| {
                refuse(
                    "region",
                    "not a valid region id; expected one such as cn-hangzhou",
                )
            })?;
            Ok(Some((cloud, Some(region))))
        }
    }
}

fn cloud_rates(options: &Options) -> Result<Limits, Error> {
    let text = options.cloud_rates.as_deref().unwrap_or_default();
    text.parse()
        .map_err(|why: String| refuse("cloud_rates", why))
}

fn default_pool(options: &Options) -> Result<Option<NodePoolName>, Error> {
    match options.default_pool.as_deref().map(str::trim) {
        None | Some("") => Ok(None),
        Some(_) if options.cloud.is_none() => Err(refuse(
            "default_pool",
            "is set, but no cloud provider is; set --cloud alibaba, or remove the default pool",
        )),
        Some(name) => NodePoolName::new(name)
            .map(Some)
            .map_err(|error| refuse("default_pool", error.to_string())),
    }
}

fn allow_few_pods(options: &Options) -> Result<bool, Error> {
    let is_allowed = options.allow_few_pods.unwrap_or(false);
    if is_allowed && options.cloud.is_none() {
        return Err(refuse(
            "allow_few_pods",
            "is set, but no cloud provider is; set --cloud alibaba, or remove the option",
        ));
    }
    Ok(is_allowed)
}

fn orphan_after_ms(options: &Options) -> Result<Option<u64>, Error> {
    let least_s = ORPHAN_AFTER_MS / 1_000;
    match options.orphan_after_s.unwrap_or(least_s) {
        0 => Ok(None),
        given if given < least_s => Err(refuse(
            "orphan_after_s",
            format!(
                "{given} is too low; use at least {least_s} seconds, or 0 to never delete orphaned ENIs"
            ),
        )),
        given => Ok(Some(given.saturating_mul(1_000))),
    }
}

fn session_times(options: &Options) -> Result<Times, Error> {
    let Some(ttl_s) = options.session_ttl_s else {
        return Ok(Times::default());
    };
    if SESSION_TTL_S.contains(&ttl_s) {
        Ok(Times::of_ttl(ttl_s * 1_000))
    } else {
        Err(refuse(
            "session_ttl_s",
            format!(
                "{ttl_s} is out of range; it must be from {} to {}",
                SESSION_TTL_S.start(),
                SESSION_TTL_S.end()
            ),
        ))
    }
}

fn facts_stale_after_ms(options: &Options) -> Result<u64, Error> {
    let Some(given) = options.facts_stale_after_s else {
        return Ok(STALE_AFTER_MS);
    };
    if FACTS_STALE_AFTER_S.contains(&given) {
        Ok(given * 1_000)
    } else {
        Err(refuse(
            "facts_stale_after_s",
            format!(
                "{given} is out of range; it must be from {} to {}",
                FACTS_STALE_AFTER_S.start(),
                FACTS_STALE_AFTER_S.end()
            ),
        ))
    }
}

fn hold(options: &Options) -> Result<Hold, Error> {
    let key = "hold_cluster_version";
    let at = options.hold_cluster_version;
    let at = at
        .map(|at| positive(key, Some(at.into()), 1).map(|_| ClusterVersion(at).max(LOWEST_SERVED)));
    let off_s = options
        .cluster_version_hold_off_s
        .unwrap_or(options::CLUSTER_VERSION_HOLD_OFF_S);
    Ok(Hold {
        delay: Duration::from_secs(off_s),
        waits_for_agents: options.cluster_version_waits_for_agents.unwrap_or(false),
        at: at.transpose()?,
    })
}

fn refuse(key: &'static str, reason: impl Into<String>) -> Error {
    let reason = reason.into();
    Error::Option { key, reason }
}

fn positive(key: &'static str, given: Option<u64>, default: u64) -> Result<u64, Error> {
    match given.unwrap_or(default) {
        0 => Err(refuse(key, "must be at least 1")),
        number => Ok(number),
    }
}

#[cfg(test)]
mod tests;
