//! Defines the command line of `kubectl berth restore`, which rebuilds the servers on Kubernetes
//! from a backup.

use berthctl_planner::{Command, CopyUse, RestoreOptions};
use clap::Args;

use super::Options;
use berthctl_common::connection::Connection;
use berthctl_common::error::Error;
use berthctl_common::output::Document;

const EXAMPLES: &str = "\
Examples:
  kubectl berth restore --plan
  kubectl berth restore --reason 'all three disks were wiped'
  kubectl berth restore --yes --confirm-unknown-nodes

If one server still has its data, use `kubectl berth recover` instead: it loses fewer changes. Here, --context is a kubectl
context. If the command is interrupted, run it again. The exit status is 1 while new pods still wait for a node to report its
pods, or for your confirmation.";

/// Restore the servers on Kubernetes from their newest scheduled backup; runs `kubectl`
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Restore {
    /// The file name of the backup to restore [default: the newest, but not an empty one in place
    /// of one with data]
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Look for backups on this node; may be repeated [default: every node that has or had a
    /// server]
    #[arg(long = "node", value_name = "NAME", value_delimiter = ',')]
    nodes: Vec<String>,
    /// With server.storageClass, look for backups on this PersistentVolume; may be repeated
    /// [default: the servers' present volumes]
    #[arg(long = "volume", value_name = "NAME", value_delimiter = ',')]
    volumes: Vec<String>,
    /// Restore even if the servers have a working leader, or if an interrupted run has already
    /// restored a backup
    #[arg(long)]
    force: bool,
    /// What to do with the copy of the claims and settings that the operator keeps in Kubernetes
    /// [default: apply, or ignore if the servers have a working leader]
    #[arg(long, value_enum, ignore_case = true, value_name = "USE")]
    copy: Option<CopyUse>,
    #[command(flatten)]
    options: Options,
}

impl Restore {
    pub async fn run(self, connection: &Connection) -> Result<Box<dyn Document>, Error> {
        let command = Command::Restore(RestoreOptions {
            backup: self.backup,
            nodes: self.nodes,
            volumes: self.volumes,
            force: self.force,
            copy: self.copy,
        });
        self.options.run(command, connection).await
    }
}
