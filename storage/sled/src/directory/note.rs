//! A note is a small text file in the data directory with hints for the next start. Correctness
//! never depends on it, so a damaged note is treated like a missing one.

use super::FILE_MODE;
use crate::Error;
use berth_conventions::atomic_file;
use std::fs;
use std::path::{Path, PathBuf};

const FILE: &str = "note";

/// A file in the data directory that holds arbitrary text. It is deleted or moved together with the
/// directory, and is not included in backups.
#[derive(Clone, Debug)]
pub struct Note {
    directory: PathBuf,
    file: &'static str,
}

// === impl Note ===

impl Note {
    pub(super) fn in_directory(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            file: FILE,
        }
    }

    /// Returns a `Note` for a different file in the same directory. `file` is that file's name.
    pub fn with_file_name(&self, file: &'static str) -> Self {
        Self {
            file,
            ..self.clone()
        }
    }

    /// Returns the note's text, or `None` if the file is missing or does not match its checksum.
    pub fn read(&self) -> Option<String> {
        let text = fs::read_to_string(self.directory.join(self.file)).ok()?;
        let (text, checksum) = text.strip_suffix('\n')?.rsplit_once("\nchecksum ")?;
        (checksum == self::checksum(text)).then(|| text.to_owned())
    }

    /// Replaces the note's text atomically. The new text is durable on return.
    ///
    /// # Errors
    /// Returns an IO error. Such a failure does not affect the rest of the store.
    pub fn write(&self, text: &str) -> Result<(), Error> {
        let path = self.directory.join(self.file);
        let whole = format!("{text}\nchecksum {}\n", checksum(text));
        atomic_file::write(&path, FILE_MODE, whole).map_err(Error::io("write", &path))
    }
}

fn checksum(text: &str) -> String {
    format!("{:08x}", crc32c::crc32c(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a note is read as it was written, the newest one; one that was cut short or changed is none.
    #[test]
    fn a_damaged_note_is_none() {
        let place = tempfile::tempdir().expect("a folder");
        let note = Note::in_directory(place.path());
        assert_eq!(note.read(), None);
        for text in ["", "one", "two\nlines\n"] {
            note.write(text).expect("written");
            assert_eq!(note.read().as_deref(), Some(text));
        }
        let path = place.path().join(FILE);
        let whole = fs::read(&path).expect("there");
        for bytes in 0..whole.len() {
            fs::write(&path, &whole[..bytes]).expect("cut");
            assert_eq!(note.read(), None, "{bytes}");
            let mut changed = whole.clone();
            changed[bytes] ^= 1;
            fs::write(&path, &changed).expect("changed");
            assert_eq!(note.read(), None, "{bytes}");
        }
    }
}
