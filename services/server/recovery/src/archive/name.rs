//! The file name of a scheduled backup. It says when, by which server and at which revision the
//! backup was made.

use berthd_replica::backup::format_timestamp;
use std::fmt;
use std::time::UNIX_EPOCH;

/// The most characters of the cluster id and of the server name in a backup's file name. This keeps
/// the name within the limits of file systems.
const PART_CHARS_MAX: usize = 80;

/// The parts of a scheduled backup's file name, which looks like
/// `berth_2026-01-31T14-02-11Z_REVISION_CLUSTER_SERVER.snapshot`. Names sort by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// The time at which the backup was made, in seconds since 1970.
    pub saved_s: u64,
    /// The revision of the ledger in the backup.
    pub revision: u64,
    /// The id of the cluster that was backed up.
    pub cluster: String,
    /// The name of the server that made the backup.
    pub server: String,
}

impl Name {
    /// Creates a backup's name. In the cluster and server names, every character except ASCII
    /// letters, digits and dots is replaced with a hyphen. Other characters could clash with the
    /// separators, or be refused by a file system.
    pub fn new(saved_s: u64, revision: u64, cluster: &str, server: &str) -> Self {
        let plain = |text: &str| {
            let plain = |c: char| {
                if c.is_ascii_alphanumeric() || c == '.' {
                    c
                } else {
                    '-'
                }
            };
            text.chars().take(PART_CHARS_MAX).map(plain).collect()
        };
        Self {
            saved_s,
            revision,
            cluster: plain(cluster),
            server: plain(server),
        }
    }

    /// Parses a file name. Returns `None` if it is not the name of a scheduled backup.
    pub fn parse(file: &str) -> Option<Self> {
        let parts = file.strip_prefix("berth_")?.strip_suffix(".snapshot")?;
        let [time, revision, cluster, server] = parts.split('_').collect::<Vec<_>>()[..] else {
            return None;
        };
        let (day, clock) = time.split_once('T')?;
        let saved = humantime::parse_rfc3339(&format!("{day}T{}", clock.replace('-', ":"))).ok()?;
        let saved_s = saved.duration_since(UNIX_EPOCH).ok()?.as_secs();
        let name = Self::new(saved_s, revision.parse().ok()?, cluster, server);
        (name.to_string() == file).then_some(name)
    }

    /// Returns true if both backups have the same cluster id and server name. They can still belong
    /// to different ledgers.
    pub fn is_from_same_server(&self, other: &Self) -> bool {
        (&self.cluster, &self.server) == (&other.cluster, &other.server)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = format_timestamp(self.saved_s * 1_000).replace(':', "-");
        let revision = self.revision;
        let cluster = &self.cluster;
        let server = &self.server;
        write!(f, "berth_{time}_{revision}_{cluster}_{server}.snapshot")
    }
}

#[cfg(test)]
mod tests {
    use super::Name;

    /// Promise: a name is read as it was written, and no other file passes for a scheduled backup, which could get it deleted.
    #[test]
    fn only_our_names_are_read() {
        let name = Name::new(1_769_868_131, 7, "prod_1", "berth-0");
        let file = "berth_2026-01-31T14-02-11Z_7_prod-1_berth-0.snapshot";
        assert_eq!(name.to_string(), file);
        assert_eq!(Name::parse(file), Some(name));
        for other in [
            "berth.snapshot".to_owned(),
            format!("{file}.keep"),
            file.replace("_7_", "_07_"),
            file.replace("berth-0", "berth-0 (copy)"),
        ] {
            assert_eq!(Name::parse(&other), None, "{other}");
        }
    }
}
