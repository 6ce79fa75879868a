//! A server's answer to the call GetDisk.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Folder;

/// What a server and its node have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    pub server: String,
    pub state: State,
    /// The error that keeps the replica from running.
    pub cause: String,
    /// The data directory. It has a name only if it is among the node's volumes.
    pub own: Folder,
    /// The node's other volumes.
    pub others: Vec<Folder>,
}

/// The state of a server's data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The server has not read the directory yet.
    #[default]
    Starting,
    /// The directory holds no log.
    Empty,
    /// The directory may hold data, so this is no proof of their loss.
    Unreadable,
    /// The data are sound, but their member was removed or refused, or their cluster was replaced.
    Retired,
    /// A replica runs on the data, with or without a leader.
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
