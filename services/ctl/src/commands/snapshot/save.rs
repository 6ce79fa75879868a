//! Implements `berthctl snapshot save`, which downloads a backup of the ledger and its history.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use berth_conventions::output::note;
use berth_proto::v1;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::snapshot::Saved;
use berthctl_common::session::Session;

/// Save a backup of the ledger and its history to a file
///
/// The cluster keeps running. The file appears under its name only after it is complete, verified
/// and flushed to disk. An existing file is never overwritten.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl snapshot save /var/backups/berth-2026-11-23.snapshot")]
pub struct Save {
    /// The file to write; it must not exist yet
    file: PathBuf,
}

/// The temporary file into which a backup is downloaded. It is deleted on drop, unless `finish` has
/// succeeded.
struct Part {
    path: PathBuf,
    file: File,
    hasher: blake3::Hasher,
    bytes: u64,
}

// === impl Save ===

impl Save {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let saving = |source| Error::File {
            path: self.file.clone(),
            source,
        };
        if self.file.exists() {
            return Err(saving(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "the file already exists; choose another name",
            )));
        }
        let mut stream = session
            .client()
            .save_snapshot(v1::SaveSnapshotRequest {})
            .await?;
        let mut part = Part::begin(&self.file).map_err(saving)?;
        let bar = bar();
        let mut revision = 0;
        loop {
            let message = stream
                .message()
                .await
                .map_err(|status| Error::CutOff(status.message().to_owned()))?;
            let Some(message) = message else {
                return Err(Error::CutOff(
                    "the server stopped sending before the backup was complete".to_owned(),
                ));
            };
            for violation in &message.violations {
                note(&format!(
                    "warning: the backup can be restored, but {violation}"
                ));
            }
            part.write(&message.frames).map_err(saving)?;
            revision = message.revision.max(revision);
            bar.set_length(revision);
            bar.set_position(message.history_through_revision);
            if !message.digest.is_empty() {
                bar.finish_and_clear();
                if message.digest[..] != part.hasher.finalize().as_bytes()[..] {
                    return Err(Error::CutOff(
                        "the downloaded backup does not match the server's checksum".to_owned(),
                    ));
                }
                break;
            }
        }
        let bytes = part.bytes;
        part.finish(&self.file).map_err(saving)?;
        Ok(Box::new(Saved {
            file: self.file,
            bytes,
            revision,
        }))
    }
}

/// Creates the download's progress bar. Progress is measured in history revisions, because the
/// history makes up most of a backup.
fn bar() -> ProgressBar {
    let style = ProgressStyle::with_template("saving {bar:40} revision {pos} of {len}, {eta} left");
    let bar = ProgressBar::new(0);
    // The fallback style is never needed, because the template is a valid constant.
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    bar
}

// === impl Part ===

impl Part {
    fn begin(file: &Path) -> io::Result<Self> {
        let mut name = file.file_name().unwrap_or_default().to_owned();
        name.push(".part");
        let path = file.with_file_name(name);
        // Remove any existing `.part` file. It can only be left over from an earlier attempt that
        // was killed.
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            // Only the owner may read the file, because the snapshot contains the BGP passwords.
            .mode(0o600)
            .open(&path)?;
        Ok(Self {
            path,
            file,
            hasher: blake3::Hasher::new(),
            bytes: 0,
        })
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hasher.update(bytes);
        self.bytes += bytes.len() as u64;
        self.file.write_all(bytes)
    }

    /// Flushes the backup to disk and gives it its final name. If a file with that name has
    /// appeared in the meantime, this fails instead of overwriting the file.
    fn finish(mut self, file: &Path) -> io::Result<()> {
        self.file.sync_all()?;
        fs::hard_link(&self.path, file)?;
        fs::remove_file(&self.path)?;
        self.path = PathBuf::new();
        let directory = match file.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        File::open(directory)?.sync_all()
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        if !self.path.as_os_str().is_empty()
            && let Err(error) = fs::remove_file(&self.path)
        {
            note(&format!(
                "berthctl: cannot remove the temporary file {}: {error}; delete it yourself",
                self.path.display()
            ));
        }
    }
}
