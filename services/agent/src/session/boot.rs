//! Records which boot of this machine last had a session. After a reboot, the agent sends that
//! record to the servers, so that they recognize the machine immediately.
//!
//! Another machine with a copy of the state folder must not be recognized. There are two kinds of
//! copy:
//! - A file-by-file copy is detected here, because the file's inode number changes.
//! - A copy of the whole disk is detected by the servers, because its record of the last renewal is
//!   older than theirs. For that to work, we record each renewal before sending it.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use berth_proto::v1::FormerBoot;
use tracing::warn;

/// The open boot file. Its single line holds the boot ID, the time of the last renewal, and the
/// file's own inode number. The numbers have a fixed width, so each write fully overwrites the
/// previous line.
#[derive(Debug)]
pub struct BootFile {
    file: File,
    number: u64,
    boot_id: String,
    /// The boot ID and renewal time that an earlier run recorded. Empty if there were none.
    former: FormerBoot,
    is_copy: bool,
}

impl BootFile {
    /// Opens the boot file, and reads what an earlier run recorded in it.
    pub fn open(path: &Path, boot_id: &str) -> io::Result<Self> {
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let number = file.metadata()?.ino();
        let known = parse(&String::from_utf8_lossy(&bytes));
        let is_copy = known.as_ref().is_some_and(|(_, own)| *own != number);
        if is_copy {
            warn!(file = %path.display(), "the agent's --state-dir is a copy, probably from another machine; ignoring the session and \
                allocations saved in it. No action is needed here, but leave this directory out of machine images");
        }
        let former = known.filter(|_| !is_copy).map(|(former, _)| former);
        Ok(Self {
            file,
            number,
            boot_id: boot_id.to_owned(),
            former: former.unwrap_or_default(),
            is_copy,
        })
    }

    /// Returns the boot that last had a session, according to the file. Empty if unknown.
    pub fn former(&self) -> FormerBoot {
        self.former.clone()
    }

    /// Returns true if the state folder is a copy, probably from another machine.
    pub fn is_copy(&self) -> bool {
        self.is_copy
    }

    /// Syncs the boot file to disk, which blocks the thread. The file must survive a crash, because
    /// the machine may come back with a new machine ID. This file is then the only proof that it is
    /// the same machine.
    pub fn sync(&self) {
        if let Err(reason) = self.file.sync_data() {
            warn!(%reason, "cannot save this boot's ID; check the disk that holds --state-dir");
        }
    }

    /// Records the time of the session renewal that is about to be sent. Returns that time, or 0 if
    /// the write failed.
    ///
    /// The write is not synced, so a machine crash may leave an older time in the file. That is
    /// acceptable: the servers accept an older time once enough time has passed, as it has after a
    /// crash.
    pub fn record_renewal(&self, sent_at_ms: u64) -> u64 {
        let line = format!("{} {sent_at_ms:020} {:020}\n", self.boot_id, self.number);
        match self.file.write_all_at(line.as_bytes(), 0) {
            Ok(()) => sent_at_ms,
            Err(_) => 0,
        }
    }
}

fn parse(text: &str) -> Option<(FormerBoot, u64)> {
    let mut words = text.lines().next()?.split(' ');
    let former = FormerBoot {
        boot_id: words.next().filter(|word| !word.is_empty())?.to_owned(),
        renewed_at_ms: words.next()?.parse().ok()?,
    };
    Some((former, words.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::BootFile;

    /// Promise: the next boot knows the last renewal of this one, and a copy of the folder knows nothing.
    #[test]
    fn a_copy_remembers_nothing() {
        let folder = TempDir::with_prefix("berth-boots-").expect("a folder");
        let path = folder.path().join("boot");
        let first = BootFile::open(&path, "boot-1").expect("it opens");
        assert!(first.former().boot_id.is_empty() && !first.is_copy());
        assert_eq!(first.record_renewal(1_000_000), 1_000_000);
        assert_eq!(first.record_renewal(70), 70);
        let next = BootFile::open(&path, "boot-2").expect("it opens again");
        let former = next.former();
        assert_eq!(
            (former.boot_id.as_str(), former.renewed_at_ms),
            ("boot-1", 70)
        );
        let copied = folder.path().join("copy");
        fs::copy(&path, &copied).expect("a copy");
        let copy = BootFile::open(&copied, "boot-3").expect("it opens");
        assert!(copy.is_copy() && copy.former().boot_id.is_empty());
        fs::write(&copied, "no such line").expect("it is ours");
        let torn = BootFile::open(&copied, "boot-3").expect("it opens");
        assert!(!torn.is_copy() && torn.former().boot_id.is_empty());
    }
}
