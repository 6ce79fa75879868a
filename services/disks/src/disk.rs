//! The response to the `GetDisk` call, in which a server describes the data on its node.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Folder;

/// Describes a server's data directory and the other Berth volumes on the same node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    pub server: String,
    pub state: State,
    /// The error that prevents the server's raft replica from running, if there is one.
    pub cause: String,
    /// The server's own data directory. Its `name` is set only if the directory is one of the
    /// volumes that the operator provisioned on this node.
    pub own: Folder,
    /// The other volumes with Berth data on the same node.
    pub others: Vec<Folder>,
}

/// The state of a server's data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The server has not read the directory yet.
    #[default]
    Starting,
    /// The directory contains no raft log.
    Empty,
    /// The server cannot read the directory. It may still contain data, so this state does not
    /// prove that the data is lost.
    Unreadable,
    /// The data is intact but no longer in use. Either its raft member was removed or rejected, or
    /// a recovery replaced its cluster.
    Retired,
    /// A raft replica is running on this data, whether or not the cluster has a leader.
    Running,
}

impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.state {
            State::Starting => "is starting",
            State::Empty => "has no data",
            State::Unreadable => "cannot read its data",
            State::Retired => "has retired data",
            State::Running => "has its data",
        };
        write!(f, "{} {state}", self.server)?;
        if let Some(summary) = &self.own.summary {
            write!(f, " of {summary}")?;
        }
        let others = self
            .others
            .iter()
            .filter_map(|folder| folder.summary.as_ref());
        match others.max_by_key(|summary| summary.changed_wall_ms) {
            Some(newest) => write!(f, ", and another folder of its node has {newest}"),
            None => Ok(()),
        }
    }
}
