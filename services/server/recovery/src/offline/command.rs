//! The command-line arguments and the output of `berthd snapshot …` and `berthd recover …`.

use super::archived::{self, LocalFile};
use super::{NewCluster, Plan, RecoveryRequest, begin, force, restore};
use crate::archive::Location;
use berth_conventions::output::print;
use berth_domain::id::{ClusterId, Principal, Reason};
use berth_domain::row::RecoveryKind;
use berth_store::directory::Options;
use berthd_replica::backup;
use clap::{Args, Subcommand, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use std::error::Error;
use std::fmt::{self, Display};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// The subcommands that work on backups and data directories while no server is using them.
#[derive(Subcommand, Clone, Debug)]
pub enum Offline {
    /// List or inspect backups, or restore a new cluster from one
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Create a new cluster from one server's data directory, after the other servers are
    /// permanently lost
    #[command(subcommand)]
    Recover(Recover),
}

/// The subcommands of `berthd snapshot`.
#[derive(Subcommand, Clone, Debug)]
pub enum Snapshot {
    /// List the scheduled backups in a directory or bucket, oldest first
    List {
        /// The servers' --backup-to location: a directory, or s3://BUCKET/PREFIX
        location: Location,
        /// The output options
        #[command(flatten)]
        look: OutputOptions,
    },
    /// Verify a backup, and show what it contains
    Inspect {
        /// The backup: a file, or s3://BUCKET/PREFIX/NAME
        file: PathBuf,
        /// The output options
        #[command(flatten)]
        look: OutputOptions,
    },
    /// Restore a backup into an empty directory, as the first server of a new cluster
    ///
    /// The new cluster assigns no addresses until every node has reported its pods; --plan lists
    /// these nodes.
    Restore {
        /// The backup: a file, or s3://BUCKET/PREFIX/NAME
        #[arg(required_unless_present = "copy")]
        file: Option<PathBuf>,
        /// The target directory and the options of the restore
        #[command(flatten)]
        begin: NewClusterOptions,
    },
}

/// The subcommands of `berthd recover`.
#[derive(Subcommand, Clone, Debug)]
pub enum Recover {
    /// Show the state of a server's data directory. Run this on every remaining server. Recover
    /// from the one with the highest last term; if several have it, choose the one with the highest
    /// last index
    Inspect {
        /// The data directory; its server must be stopped
        data_dir: PathBuf,
        /// The output options
        #[command(flatten)]
        look: OutputOptions,
    },
    /// Abandon the old cluster, and create a new one from this server's data directory
    ///
    /// Use this only when a majority of the servers is permanently lost. Any change that was stored
    /// only on those servers is lost too. The new cluster therefore assigns no addresses until
    /// every node has reported its pods; --plan lists these nodes.
    Force {
        /// The data directory to recover from; its server must be stopped. Its data is not changed
        data_dir: PathBuf,
        /// The id of the cluster to abandon, as shown by `berthd recover inspect`
        #[arg(long, value_name = "CLUSTER_ID", required_unless_present = "plan")]
        confirm: Option<String>,
        /// Continue even if part of this server's history is missing; current addresses and claims
        /// are not affected
        #[arg(long)]
        without_history: bool,
        /// The target directory and the options of the recovery
        #[command(flatten)]
        begin: NewClusterOptions,
    },
}

/// The options for creating a new cluster, shared by a restore and a forced recovery.
#[derive(Args, Clone, Debug)]
pub struct NewClusterOptions {
    /// Data directory for the new cluster's first server; it must be empty or not exist yet
    #[arg(long, value_name = "DIRECTORY", required_unless_present = "plan")]
    into: Option<PathBuf>,
    /// Only show what would be kept and which nodes would have to report; write nothing
    #[arg(long)]
    plan: bool,
    /// Why you are doing this; recorded in the history
    #[arg(long, value_name = "TEXT", required_unless_present = "plan")]
    reason: Option<String>,
    /// Who is doing this; recorded in the history [default: your user name]
    #[arg(long, value_name = "NAME", env = "USER", default_value = "unknown")]
    by: String,
    /// The new cluster's id [default: a random one]
    #[arg(long, value_name = "ID")]
    cluster_id: Option<String>,
    /// Confirm that no node has joined the cluster since this data was written. Without this flag,
    /// you must confirm it later with `berthctl recover confirm --unknown-nodes`
    #[arg(long)]
    no_unknown_nodes: bool,
    /// Folder with the copy of the claims and settings that berth-operator keeps in Kubernetes. The
    /// copy is used if it is newer than the data being recovered
    #[arg(long, value_name = "DIRECTORY")]
    copy: Option<PathBuf>,
    /// The output options
    #[command(flatten)]
    look: OutputOptions,
}

/// The options that select the output format.
#[derive(Args, Clone, Copy, Debug)]
pub struct OutputOptions {
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
}

/// The formats in which a command can print its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Text for people; the layout may change.
    Table,
    /// One JSON document with stable field names.
    Json,
}

type Done = Result<(), Box<dyn Error>>;

// === impl Offline ===

impl Offline {
    /// Runs the subcommand, and prints its result.
    ///
    /// # Errors
    /// Returns the error that stopped the command. Existing data is unchanged in that case.
    pub fn run(self) -> Done {
        match self {
            Self::Snapshot(Snapshot::List { location, look }) => {
                look.print(&archived::list(&location)?)
            }
            Self::Snapshot(Snapshot::Inspect { file, look }) => {
                let local = LocalFile::fetch(file)?;
                let file = local.path();
                let backup =
                    with_progress_bar(file, "checking", |watch| backup::verify(file, watch))?;
                look.print(&backup.contents())
            }
            Self::Snapshot(Snapshot::Restore { file, begin }) => match file {
                Some(file) => begin.restore(LocalFile::fetch(file)?),
                None => begin.restore_copy(),
            },
            Self::Recover(Recover::Inspect { data_dir, look }) => {
                look.print(&force::inspect_survivor(&data_dir, Options::default())?)
            }
            Self::Recover(Recover::Force {
                data_dir,
                confirm,
                without_history,
                begin,
            }) => begin.force(&data_dir, &confirm.unwrap_or_default(), without_history),
        }
    }
}

// === impl Begin ===

impl NewClusterOptions {
    fn restore(&self, local: LocalFile) -> Done {
        let file = &local.path().to_owned();
        let order = self.recovery_request()?;
        let Some(into) = self.into() else {
            let plan = with_progress_bar(file, "checking", |watch| {
                restore::restore_plan(file, &order, watch)
            })?;
            return self.look.print(&plan);
        };
        begin::check_empty(into)?;
        let backup = with_progress_bar(file, "checking", |watch| backup::verify(file, watch))?;
        let emptiness = local.warning_if_empty(&backup);
        let source = restore::Source::new(local, &backup)?;
        let violations = backup
            .violations
            .iter()
            .chain(&emptiness)
            .map(String::as_str);
        for warning in violations.chain(source.warning(&backup)) {
            berth_conventions::output::note(&format!("warning: {warning}"));
        }
        let begun = with_progress_bar(file, "restoring", |watch| {
            restore::restore(&source, backup, into, &order, watch)
        })?;
        self.look.print(&Answer::new(begun, into))
    }

    fn restore_copy(&self) -> Done {
        let order = self.recovery_request()?;
        let copy = order.copy.as_ref().ok_or("name a backup, or --copy")?;
        let Some(into) = self.into() else {
            let empty = begin::empty_ledger_like(&copy.ledger, &order).ledger;
            return self
                .look
                .print(&Plan::compute(&empty, RecoveryKind::Restored, &order)?);
        };
        self.look.print(&Answer::new(
            restore::restore_copy(copy, into, &order)?,
            into,
        ))
    }

    fn force(&self, from: &Path, confirmed: &str, without_history: bool) -> Done {
        let order = self.recovery_request()?;
        let Some(into) = self.into() else {
            let plan = force::force_plan(from, Options::default(), &order)?;
            return self.look.print(&plan);
        };
        let spinner = ProgressBar::new_spinner().with_message("reading the member's log");
        spinner.enable_steady_tick(std::time::Duration::from_millis(100));
        let options = force::ForceOptions {
            into,
            order: &order,
            confirmed,
            without_history,
        };
        let begun = force::force(from, Options::default(), &options);
        spinner.finish_and_clear();
        self.look.print(&Answer::new(begun?, into))
    }

    fn recovery_request(&self) -> Result<RecoveryRequest, Box<dyn Error>> {
        let cluster = self.cluster_id.as_deref().map(ClusterId::new);
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
        let reason = self.reason.as_deref().unwrap_or_default();
        if !self.plan && reason.trim().is_empty() {
            return Err(
                "--reason is empty; give a reason, which is recorded in the history".into(),
            );
        }
        Ok(RecoveryRequest {
            cluster: cluster.transpose()?,
            principal: Principal::new(&format!("offline/{}", self.by))?,
            reason: Reason::new(reason)?,
            unknown_nodes: !self.no_unknown_nodes,
            wall_ms: now.as_millis() as u64,
            copy: self.copy.as_deref().map(backup::copy::read).transpose()?,
        })
    }

    /// Returns the target directory, or `None` if only the plan was requested.
    fn into(&self) -> Option<&Path> {
        self.into.as_deref().filter(|_| !self.plan)
    }
}

/// The output of a restore or a forced recovery: the new cluster, and the next steps.
#[derive(Debug, Serialize)]
struct Answer {
    cluster_id: String,
    member_id: u64,
    revision: u64,
    waits_for: usize,
    data_dir: PathBuf,
}

// === impl Answer ===

impl Answer {
    fn new(begun: NewCluster, data_dir: &Path) -> Self {
        Self {
            cluster_id: begun.cluster.to_string(),
            member_id: begun.member,
            revision: begun.revision,
            waits_for: begun.waits_for,
            data_dir: data_dir.to_owned(),
        }
    }
}

impl Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let directory = self.data_dir.display();
        write!(
            f,
            "Created cluster {} at revision {} with one member, in {directory}.\n\
             Next:\n  \
             berthd --data-dir {directory} …      on this machine, with its usual name, listeners and certificates\n  \
             berthd --join PEER_ENDPOINT …        on each other machine, with a new data directory\n  \
             berthctl recover status              no addresses are assigned until all reports are in ({} pending)",
            self.cluster_id, self.revision, self.waits_for
        )
    }
}

// === impl Look ===

impl OutputOptions {
    fn print<T: Display + Serialize>(self, answer: &T) -> Done {
        let text = match self.output {
            Format::Table => answer.to_string(),
            Format::Json => serde_json::to_string_pretty(answer)?,
        };
        print(&text)?;
        Ok(())
    }
}

/// Runs `run`, which reads through `file`, and shows a progress bar. The bar is hidden if stderr is
/// not a terminal.
fn with_progress_bar<T, E>(
    file: &Path,
    what: &'static str,
    run: impl FnOnce(&dyn Fn(u64)) -> Result<T, E>,
) -> Result<T, E> {
    // Use size 0 if the file does not exist. `run` reports that error.
    let bytes = fs::metadata(file).map_or(0, |metadata| metadata.len());
    let bar = ProgressBar::new(bytes).with_message(what);
    let style = ProgressStyle::with_template("{msg} {bar:40} {bytes} of {total_bytes}, {eta} left");
    // The fallback is never used, because the template is a constant that is known to parse.
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    let done = run(&|position| bar.set_position(position));
    bar.finish_and_clear();
    done
}
