//! Lists scheduled backups, and downloads a backup from S3 if needed.

use crate::archive::{self, Archive, Location, Name};
use berth_disks::BackupContents;
use berthd_replica::backup::{self, Backup, format_timestamp};
use serde::Serialize;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fmt, fs};

/// A list of scheduled backups. Its fields appear in JSON output, so they must not be renamed.
#[derive(Debug, Serialize)]
pub(super) struct Listing {
    /// The backups, oldest first.
    backups: Vec<Listed>,
}

#[derive(Debug, Serialize)]
struct Listed {
    name: String,
    saved_wall_ms: u64,
    revision: u64,
    cluster_id: String,
    server: String,
    /// A summary of the backup's ledger. `None` if the file is damaged or cannot be read.
    contents: Option<BackupContents>,
}

/// A backup as a local file. If it was downloaded from S3, the file is deleted when this value is
/// dropped.
pub(super) struct LocalFile {
    path: PathBuf,
    /// The path or S3 URL by which the backup was specified.
    origin: PathBuf,
    /// The folder into which backups are downloaded from S3.
    downloads: PathBuf,
}

/// A newer backup from which a restore takes the history. It is needed if the backup being restored
/// contains only a ledger.
pub(super) struct HistoryDonor {
    pub file: LocalFile,
    pub first_revision: u64,
}

pub(super) fn list(location: &Location) -> Result<Listing, Box<dyn Error>> {
    let archive = Archive::open(location)?;
    block_on(async {
        let mut backups = Vec::new();
        for name in archive.list().await? {
            let part = archive.ledger_part(&name).await.ok();
            let outline = part.and_then(|part| part.outline().ok());
            backups.push(Listed {
                name: name.to_string(),
                saved_wall_ms: name.saved_s * 1_000,
                revision: name.revision,
                cluster_id: name.cluster,
                server: name.server,
                contents: outline.map(|outline| BackupContents {
                    founded_wall_ms: outline.cluster.founded_wall_ms,
                    cluster_version: outline.cluster.version.0,
                    claims: outline.claims,
                    allocations: outline.header.allocations,
                }),
            });
        }
        Ok(Listing { backups })
    })
}

pub(super) fn block_on<T>(
    work: impl Future<Output = Result<T, archive::Error>>,
) -> Result<T, Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    Ok(runtime.block_on(work)?)
}

impl fmt::Display for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.backups.is_empty() {
            return write!(f, "no scheduled backups found");
        }
        write!(f, "{:22}VERSION  CLAIMS  ALLOCATIONS  NAME", "MADE")?;
        for backup in &self.backups {
            let made = format_timestamp(backup.saved_wall_ms);
            let counts = match backup.contents {
                Some(contents) => format!(
                    "{:<8} {:<7} {}",
                    contents.cluster_version, contents.claims, contents.allocations
                ),
                None => "unreadable".to_owned(),
            };
            write!(f, "\n{made:22}{counts:29} {}", backup.name)?;
        }
        Ok(())
    }
}

impl LocalFile {
    /// Returns the backup at `path` as a local file. If the path is an `s3://` URL, downloads the
    /// backup into the temporary folder.
    pub fn fetch(path: PathBuf) -> Result<Self, Box<dyn Error>> {
        Self::in_folder(path, &env::temp_dir())
    }

    /// Returns the backup at `path` as a local file. If the path is an `s3://` URL, downloads the
    /// backup into `folder`.
    pub fn in_folder(path: PathBuf, folder: &Path) -> Result<Self, Box<dyn Error>> {
        let mut file = Self {
            path: path.clone(),
            origin: path,
            downloads: folder.to_owned(),
        };
        let location = file
            .origin
            .to_str()
            .filter(|text| text.starts_with("s3://"));
        if let Some(Location::S3 { bucket, key }) = location.map(str::parse).transpose()? {
            file.path = folder.join(format!("berth-{}.snapshot", uuid::Uuid::new_v4()));
            block_on(archive::download(&bucket, &key, &file.path))?;
        }
        Ok(file)
    }

    /// Finds another backup that can supply the history for `backup`, which contains only a ledger.
    /// Searches the same folder or bucket, newest first. Returns the first intact backup whose
    /// history includes the revision of `backup`, with the same hash.
    pub fn find_history_donor(
        &self,
        backup: &Backup,
    ) -> Result<Option<HistoryDonor>, Box<dyn Error>> {
        let folder = self.origin_folder();
        let names = block_on(Archive::open(&folder.to_string_lossy().parse()?)?.list())?;
        let own = Name::new(0, backup.header.revision, &backup.header.cluster_id, "");
        let is_later = |name: &&Name| name.cluster == own.cluster && name.revision >= own.revision;
        for name in names.iter().rev().filter(is_later) {
            let file = Self::in_folder(folder.join(name.to_string()), &self.downloads)?;
            let mut has_revision = false;
            let read = backup::read(file.path(), &|_| {}, &mut |groups| {
                let mut chains = groups.iter().map(|(group, _)| group.chain);
                has_revision |= chains.any(|chain| chain == backup.ledger.chain());
                Ok::<_, backup::Error>(())
            });
            if has_revision && let Ok(later) = read {
                let first_revision = later.header.history_first_revision;
                return Ok(Some(HistoryDonor {
                    file,
                    first_revision,
                }));
            }
        }
        Ok(None)
    }

    /// Returns a warning if `backup` has no claims, and another backup in the same folder has more
    /// data. This happens if the user picks the newest file, and a new installation has made that
    /// file after the old ledger was lost.
    pub fn warning_if_empty(&self, backup: &Backup) -> Option<String> {
        if backup.ledger.claims_len() > 0 {
            return None;
        }
        let own = BackupContents {
            founded_wall_ms: backup.ledger.position().founded_wall_ms,
            cluster_version: backup.ledger.version().0,
            claims: 0,
            allocations: backup.header.allocations,
        };
        // The user has named the file, so a folder that cannot be listed does not stop the restore.
        let listing = list(&self.origin_folder().to_string_lossy().parse().ok()?).ok()?;
        listing.backups.iter().rev().find_map(|other| {
            let theirs = other.contents?;
            theirs.has_data_missing_from(&own).then(|| {
                format!(
                    "this backup has {own}, but {} beside it has {theirs}; if you want those, restore that backup instead",
                    other.name
                )
            })
        })
    }

    /// Returns the folder or S3 prefix in which the backup is stored.
    fn origin_folder(&self) -> &Path {
        let parent = self.origin.parent();
        let parent = parent.filter(|path| *path != Path::new(""));
        parent.unwrap_or(Path::new("."))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for LocalFile {
    fn drop(&mut self) {
        if self.path != self.origin {
            // Ignore errors, because the download may have failed before the file was created.
            drop(fs::remove_file(&self.path));
        }
    }
}
