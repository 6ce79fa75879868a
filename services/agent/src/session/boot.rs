//! Which boot of this machine had a session last: the next one says it, and so is known at once to be the same machine's.
//!
//! Another machine may have a copy of the agent's folder. One that was copied file by file says so itself: a file's number is not copied. One whose
//! whole disk was copied remembers an older renewal than the servers do. So each renewal is written down before it is sent.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use berth_proto::v1::FormerBoot;
use tracing::warn;

/// An open file with one line: boot id, time of the last renewal, the file's own number. Numbers have a fixed width, so that a line always covers
/// the one before.
#[derive(Debug)]
pub struct BootFile {
    file: File,
    number: u64,
    boot_id: String,
    /// As an earlier run left it; empty = it left nothing.
    former: FormerBoot,
    is_copy: bool,
}

impl BootFile {
    /// With what an earlier run left.
    pub fn open(path: &Path, boot_id: &str) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let options = options.read(true).write(true).create(true).truncate(false);
        let mut file = options.open(path)?;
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

    /// The boot that had a session last; empty = none that is known.
    pub fn former(&self) -> FormerBoot {
        self.former.clone()
    }

    /// Whether the folder was another one's.
    pub fn is_copy(&self) -> bool {
        self.is_copy
    }

    /// Blocks. A machine that comes back from a crash with another machine id has only this file to show.
    pub fn sync(&self) {
        if let Err(reason) = self.file.sync_data() {
            warn!(%reason, "cannot save this boot's ID; check the disk that holds --state-dir");
        }
    }

    /// A renewal is sent next. The same time if it is written down, else 0. Nobody waits for the disk: after a crash of the machine so much time has
    /// passed that nobody doubts it.
    pub fn note(&self, sent_at_ms: u64) -> u64 {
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
        assert_eq!(first.note(1_000_000), 1_000_000);
        assert_eq!(first.note(70), 70);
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
