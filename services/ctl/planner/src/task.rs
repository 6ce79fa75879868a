//! Describes the offline `berthd` commands that run in helper pods.

use std::fmt;

/// The path at which a helper pod mounts the folder or volume that it reads.
pub const OLD_DATA: &str = "/berth/old";
/// The path at which a helper pod mounts the first server's new volume.
pub const NEW_DATA: &str = "/berth/new";

/// One `berthd` command, and the place whose files it reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    pub job: Job,
    pub place: Place,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Job {
    /// Describes a server's data.
    Inspect,
    /// Lists the backups in this folder or URL.
    ListBackups(String),
    /// Computes what a new cluster would contain, and writes nothing.
    Plan(Origin),
    /// Writes the new cluster's data to the first server's volume.
    Write {
        origin: Origin,
        /// The cluster that the confirmed plan replaces. `berthd` refuses other surviving data.
        former_cluster_id: String,
    },
}

/// The data from which `berthd` creates a new cluster. `copy` is the folder with the operator's
/// copy of the claims and settings, which `berthd` applies on top if it is newer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    Survivor { copy: Option<String> },
    Backup { file: String, copy: Option<String> },
    Copy { copy: String },
}

/// A place in which data or backups are stored. It determines on which node a helper pod must run,
/// and what that pod mounts at [`OLD_DATA`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Place {
    /// S3, a shared volume or Kubernetes itself, which every node can read.
    #[default]
    Shared,
    /// The folder for backups on the node with this hostname label.
    Node(String),
    /// A folder with a server's data, on the node with this hostname label.
    Folder { hostname: String, path: String },
    /// A server's PersistentVolume.
    Volume {
        name: String,
        /// The hostname label of the node on which a server has mounted the volume. The helper pod
        /// must run there, because no other node can mount the volume at the same time.
        mounted_on: Option<String>,
    },
}

impl Job {
    /// Returns the arguments for `berthd`.
    pub fn arguments(&self) -> Vec<String> {
        match self {
            Self::Inspect => words(&["recover", "inspect", OLD_DATA]),
            Self::ListBackups(location) => words(&["snapshot", "list", location]),
            Self::Plan(origin) => [origin.arguments(), words(&["--plan"])].concat(),
            Self::Write {
                origin,
                former_cluster_id,
            } => {
                let mut arguments = origin.arguments();
                if matches!(origin, Origin::Survivor { .. }) {
                    arguments.push(format!("--confirm={former_cluster_id}"));
                }
                arguments.push(format!("--into={NEW_DATA}"));
                arguments
            }
        }
    }
}

impl Origin {
    /// Returns the folder with the copy, if `berthd` is to apply the copy.
    pub fn copy(&self) -> Option<&String> {
        match self {
            Self::Survivor { copy } | Self::Backup { copy, .. } => copy.as_ref(),
            Self::Copy { copy } => Some(copy),
        }
    }

    fn arguments(&self) -> Vec<String> {
        let mut arguments = match self {
            // Allow a recovery even if part of the history is missing. The plan tells the user if
            // that is the case.
            Self::Survivor { .. } => words(&["recover", "force", OLD_DATA, "--without-history"]),
            Self::Backup { file, .. } => words(&["snapshot", "restore", file]),
            Self::Copy { .. } => words(&["snapshot", "restore"]),
        };
        arguments.extend(self.copy().map(|folder| format!("--copy={folder}")));
        arguments
    }
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

impl Place {
    /// Parses the text that the progress annotation stores for the chosen source.
    pub(crate) fn from_survivor(survivor: &str) -> Self {
        match survivor.split_once(':') {
            Some((hostname, path)) => Self::Folder {
                hostname: hostname.to_owned(),
                path: path.to_owned(),
            },
            None => Self::Volume {
                name: survivor.to_owned(),
                mounted_on: None,
            },
        }
    }

    /// Returns the text that the progress annotation stores for this place. Returns `None` if a
    /// later run can find the place without that text.
    pub(crate) fn to_survivor(&self) -> Option<String> {
        match self {
            Self::Shared | Self::Node(_) => None,
            Self::Folder { hostname, path } => Some(format!("{hostname}:{path}")),
            Self::Volume { name, .. } => Some(name.clone()),
        }
    }

    /// Returns the hostname label of the node on which the helper pod must run. Returns `None` if
    /// the pod can run on any node that a server may use.
    pub fn hostname(&self) -> Option<&String> {
        match self {
            Self::Shared => None,
            Self::Node(hostname) | Self::Folder { hostname, .. } => Some(hostname),
            Self::Volume { mounted_on, .. } => mounted_on.as_ref(),
        }
    }
}

/// Formats the place as a suffix for a backup's name.
impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shared => Ok(()),
            Self::Node(hostname) | Self::Folder { hostname, .. } => write!(f, " on {hostname}"),
            Self::Volume { name, .. } => write!(f, " on the volume {name}"),
        }
    }
}
