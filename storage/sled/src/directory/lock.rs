//! The file lock that keeps two processes from using the same data directory.

use crate::Error;
use rustix::fs::{FlockOperation, flock};
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::Path;

pub(super) const FILE: &str = "lock";

/// An exclusive lock on a data directory. It is released when this value is dropped, or when the
/// process ends for any reason.
#[derive(Debug)]
pub(crate) struct Lock {
    file: File,
}

// === impl Lock ===

impl Lock {
    pub(super) fn take(directory: &Path) -> Result<Self, Error> {
        let path = directory.join(FILE);
        let mut file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)
            .map_err(Error::io("open", &path))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => {
                return Err(Error::InUse {
                    path: directory.to_owned(),
                    holder: holder(&path),
                });
            }
            Err(errno) => return Err(Error::io("lock", &path)(errno.into())),
        }
        file.set_len(0).map_err(Error::io("truncate", &path))?;
        // Writing the process id may fail on a full disk. That is harmless, because the id is only
        // used in error messages, and the lock itself needs no space.
        if let Err(error) = write!(file, "{}", std::process::id()) {
            tracing::warn!(%error, path = %path.display(), "cannot write the process id into the data directory's lock file; the lock still works, but check whether the disk is full");
        }
        Ok(Self { file })
    }
}

impl Drop for Lock {
    /// Unlocks the file explicitly, because closing it is not always enough. Another thread may
    /// have just forked a child process. That child shares the open file, and thus the lock, until
    /// it calls exec.
    fn drop(&mut self) {
        if let Err(error) = flock(&self.file, FlockOperation::Unlock) {
            tracing::warn!(%error, "could not unlock the data directory; it is free when this process ends, so no action is needed");
        }
    }
}

fn holder(path: &Path) -> String {
    match fs::read_to_string(path) {
        Ok(text) if !text.is_empty() => text,
        _ => "unknown".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Error, Lock};

    /// Promise: a directory is free once its lock is dropped, even while a copy of the descriptor lives, as in a forked child.
    #[test]
    fn a_forked_child_does_not_keep_the_lock() {
        let folder = tempfile::tempdir().expect("a folder");
        let lock = Lock::take(folder.path()).expect("it is free");
        let _in_the_child = lock.file.try_clone().expect("a copy");
        let second = Lock::take(folder.path());
        assert!(matches!(second, Err(Error::InUse { .. })), "the control");
        drop(lock);
        Lock::take(folder.path()).expect("it is free again");
    }
}
