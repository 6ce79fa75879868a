//! The identity file, which records which cluster and member a data directory belongs to.

use super::FILE_MODE;
use crate::Error;
use crate::upgrade::DIRECTORY;
use berth_conventions::atomic_file::{self, DRAFT_SUFFIX};
use std::fs;
use std::io;
use std::path::Path;
use uuid::Uuid;

/// The format number of the data directories that this program creates.
pub const FORMAT: u32 = DIRECTORY.newest;

const FILE: &str = "identity";

/// The cluster, member and store ids of a data directory. They are stored in a text file with one
/// `name value` pair per line, followed by a checksum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's id. It contains no line breaks.
    pub cluster_id: String,
    /// The member's id, which is never reused for another member.
    pub member_id: u64,
    /// The unique id of this data directory. If a member restarts with a different id, it has lost
    /// its votes and the log entries that it had acknowledged.
    pub store: Uuid,
}

// === impl Identity ===

impl Identity {
    /// Creates the identity of a new data directory for a member, with a random store id.
    pub(super) fn new(cluster_id: &str, member_id: u64) -> Self {
        Self {
            cluster_id: cluster_id.lines().collect(),
            member_id,
            store: Uuid::new_v4(),
        }
    }

    /// Reads the identity file, and returns the directory's format number and its identity. Returns
    /// `None` if the file does not exist.
    pub(super) fn read(directory: &Path) -> Result<Option<(u32, Self)>, Error> {
        let path = directory.join(FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Err(Error::damaged(
                    directory,
                    "its identity file is not valid UTF-8",
                ));
            }
            Err(error) => return Err(Error::io("read", &path)(error)),
        };
        let Some((format, identity)) = parse(&text) else {
            let what = "its identity file does not match its checksum";
            return Err(Error::damaged(directory, what));
        };
        Ok(Some((format, identity)))
    }

    /// Writes the identity file atomically. It is durable on return.
    pub(super) fn write(&self, directory: &Path) -> Result<(), Error> {
        let path = directory.join(FILE);
        atomic_file::write(&path, FILE_MODE, self.text(FORMAT)).map_err(Error::io("write", &path))
    }

    pub(super) fn remove(directory: &Path) -> Result<(), Error> {
        for name in [FILE, &format!("{FILE}{DRAFT_SUFFIX}")] {
            let path = directory.join(name);
            if path.exists() {
                fs::remove_file(&path).map_err(Error::io("remove", &path))?;
            }
        }
        Ok(())
    }

    fn text(&self, format: u32) -> String {
        let lines = format!(
            "berth-store {format}\ncluster {}\nmember {}\nstore {}\n",
            self.cluster_id, self.member_id, self.store
        );
        let checksum = crc32c::crc32c(lines.as_bytes());
        format!("{lines}checksum {checksum:08x}\n")
    }
}

/// Parses an identity file, and returns its format number and the identity. Returns `None` if the
/// checksum is wrong or a field is missing. Any further lines, which another format may have, are
/// ignored.
fn parse(text: &str) -> Option<(u32, Identity)> {
    let (lines, checksum) = text.strip_suffix('\n')?.rsplit_once("checksum ")?;
    if format!("{:08x}", crc32c::crc32c(lines.as_bytes())) != checksum {
        return None;
    }
    let mut lines = lines.lines();
    let mut field = |name: &str| lines.next()?.strip_prefix(name)?.strip_prefix(' ');
    let format = field("berth-store")?.parse().ok()?;
    let cluster_id = field("cluster")?.to_owned();
    let member_id = field("member")?.parse().ok()?;
    let store = field("store")?.parse().ok()?;
    let identity = Identity {
        cluster_id,
        member_id,
        store,
    };
    Some((format, identity))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_flipped_bit_is_noticed() {
        // A damaged identity is never read as another member's.
        let identity = Identity::new("cluster-1", 7);
        let text = identity.text(FORMAT);
        assert_eq!(parse(&text), Some((FORMAT, identity)));
        for bit in 0..text.len() * 8 {
            let mut bytes = text.clone().into_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            if let Ok(flipped) = String::from_utf8(bytes) {
                assert_eq!(parse(&flipped), None, "bit {bit}");
            }
        }
    }
}
