//! Describes what the user has asked for on the command line.

use clap::ValueEnum;

#[derive(Clone, Debug)]
pub struct Request {
    pub command: Command,
    /// True with `--plan`, which replaces no data.
    pub is_plan_only: bool,
    /// True with `--yes`, so nobody reads the plan before it runs.
    pub is_unattended: bool,
}

#[derive(Clone, Debug)]
pub enum Command {
    /// `kubectl berth recover`, with the value of `--other-ledger`.
    Recover(Option<OtherLedger>),
    Restore(RestoreOptions),
}

/// What to do if the operator has found a second ledger on the nodes, for example one left by an
/// earlier installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OtherLedger {
    /// Continue with that ledger's claims and history, in place of the present ledger
    Continue,
    /// Continue without that ledger; its folders stay on the nodes
    Dismiss,
}

/// The flags of `kubectl berth restore`. The command's help describes them.
#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    pub backup: Option<String>,
    pub nodes: Vec<String>,
    pub volumes: Vec<String>,
    pub force: bool,
    pub copy: Option<CopyUse>,
}

/// The ways in which a restore can use the copy of the claims and settings that is stored in
/// Kubernetes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CopyUse {
    /// Apply the copy on top of the backup, if the copy is newer
    Apply,
    /// Ignore the copy, and go back to the backup's claims and settings
    Ignore,
    /// Restore from the copy alone, without a backup; the history is lost
    Only,
}
