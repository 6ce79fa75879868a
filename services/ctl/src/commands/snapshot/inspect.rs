//! Implements `berthctl snapshot inspect`, which verifies a backup file.

use std::fs::File;
use std::io::{BufReader, ErrorKind};
use std::path::{Path, PathBuf};

use berth_disks::backup_frames::{self, Intact};
use clap::Args;

use crate::commands::offline;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::snapshot::Inspected;
use berthctl_common::session::Session;

/// Verify a backup file and show its contents
///
/// Verifies all checksums. If `berthd` is installed on this machine, also verifies the history's
/// hash chain and the ledger's consistency rules, and that replaying the history reproduces the
/// ledger. No server is needed.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  berthctl snapshot inspect /var/backups/berth-2026-11-23.snapshot -o json"
)]
pub struct Inspect {
    /// The backup: a file, or s3://BUCKET/PREFIX/NAME, which needs berthd
    file: PathBuf,
}

// === impl Inspect ===

impl Inspect {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let arguments = vec!["--".into(), self.file.clone().into()];
        match offline::run(session, ["snapshot", "inspect"], arguments) {
            // A wrong path in BERTHD stays an error, because the user asked for the full check.
            Err(Error::NoServer { source, .. })
                if source.kind() == ErrorKind::NotFound
                    && std::env::var_os("BERTHD").is_none()
                    && !self.file.starts_with("s3:") => {}
            outcome => return outcome,
        }
        let Intact { header, bytes, .. } = verify(&self.file)?;
        Ok(Box::new(Inspected {
            cluster_id: header.cluster_id,
            revision: header.revision,
            saved_wall_ms: header.saved_wall_ms,
            program_version: header.program_version,
            history_first_revision: header.history_first_revision,
            allocations: header.allocations,
            bytes,
        }))
    }
}

/// Reads the backup at `path`, and verifies all its checksums.
fn verify(path: &Path) -> Result<Intact, Error> {
    let file = File::open(path).map_err(|source| Error::Unreadable {
        path: path.into(),
        source,
    })?;
    Ok(backup_frames::verify_checksums(BufReader::new(file))?)
}
