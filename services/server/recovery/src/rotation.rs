//! Adds a new backup, and deletes this server's older backups to stay within the configured number
//! and the free disk space.
//!
//! To save space, older backups are also trimmed: their history is removed, and only their ledger
//! is kept. The two newest backups keep their history, so that it survives even if one of the two
//! files is damaged.
//!
//! The newest intact backup is never deleted until a new one has been stored. Backups of other
//! ledgers, and the last backup from before each upgrade, are never deleted at all.

mod owned;
mod room;

pub use owned::{Owned, Stage, find_owned, last_before_upgrades};

use crate::archive::{self, Archive, Name};
use berth_client::chain;
use berthd_replica::backup::{self, Source};
use berthd_replica::failure::Failure;
use room::DiskSpace;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use tracing::warn;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Archive(#[from] archive::Error),
    #[error(transparent)]
    Replica(#[from] Failure),
    #[error("the new backup failed verification (check the cluster with `berthctl check`)")]
    Unsound(#[from] backup::Error),
    #[error(
        "the backup would leave less than {0} MiB free on the disk, even without the older backups; free some space, or lower history_mib \
         (Helm value `server.config.history_mib`)"
    )]
    NoRoom(u64),
}

/// Manages one server's set of scheduled backups.
pub struct Rotation {
    pub archive: Archive,
    pub keep: u64,
    /// The path of the temporary file in which a backup is written and verified.
    pub partial: PathBuf,
    pub reserve_min_bytes: u64,
    /// The server's data directory. Backups on the same disk must leave room for it to grow.
    pub data_directory: PathBuf,
}

/// This server's existing backups, classified before a new one is written.
struct Older {
    /// The newest intact backup, preferably one with a history. It is kept until the new backup has
    /// been stored.
    newest_intact: Option<Name>,
    /// All other backups, in the order in which they may be deleted.
    deletable: Vec<Name>,
}

impl Rotation {
    /// Writes a new backup under `name`. Older backups are deleted, or have their history removed
    /// to save space. `own` lists this server's existing backups of this ledger.
    pub async fn add(&self, own: Vec<Owned>, source: Source, name: &Name) -> Result<(), Error> {
        let kept = last_before_upgrades(&own, &Stage::current(&source.ledger));
        let names = own.into_iter().map(|backup| backup.name).collect();
        let mut older = self.classify_backups(names, name.saved_s);
        older.deletable.retain(|name| !kept.contains(name));
        // Delete surplus backups before writing, so that lowering `backup_keep` frees space even on
        // a full disk.
        self.prune(&mut older.deletable, self.keep - 1).await;
        let with_history = self.trim_older(&older, &kept, &source).await;
        let saved = self.save(source, with_history, name, &mut older).await;
        // Remove the temporary file. Ignore errors, because a successful backup to a folder has
        // already renamed it.
        drop(fs::remove_file(&self.partial));
        saved?;
        // Now that the new backup is stored, the previous one may be deleted too. But if both were
        // made in the same second and at the same revision, they have the same name. The new backup
        // has then overwritten the previous one, and must not be deleted.
        let is_deletable = |sound: &Name| sound != name && !kept.contains(sound);
        older
            .deletable
            .extend(older.newest_intact.filter(is_deletable));
        self.prune(&mut older.deletable, self.keep - 1).await;
        Ok(())
    }

    /// Finds the newest intact backup, and puts the others in the order in which they may be
    /// deleted. Backups in a local folder are checked for damage. Backups in S3 are assumed to be
    /// intact, because S3 protects its objects itself.
    fn classify_backups(&self, mut own: Vec<Name>, now_s: u64) -> Older {
        // Treat backups dated in the future as the oldest. Otherwise one made with a wrong clock
        // would keep counting as the newest.
        own.sort_by_key(|name| (name.saved_s <= now_s, name.saved_s));
        let mut damaged = Vec::new();
        let mut without_history = Vec::new();
        let mut sound = None;
        while sound.is_none()
            && let Some(name) = own.pop()
        {
            match self
                .path(&name)
                .map_or(Ok(true), |path| backup::verify_checksums(&path))
            {
                Ok(true) => sound = Some(name),
                Ok(false) => without_history.insert(0, name),
                Err(error) => {
                    warn!(reason = chain(&error), %name, "a scheduled backup is damaged, and will be replaced; check its disk");
                    damaged.push(name);
                }
            }
        }
        Older {
            newest_intact: sound.or_else(|| without_history.pop()),
            deletable: [damaged, own, without_history].concat(),
        }
    }

    fn path(&self, name: &Name) -> Option<PathBuf> {
        Some(self.archive.folder()?.join(name.to_string()))
    }

    /// Returns the local disk space that a backup takes, which is 0 if it is stored in S3.
    fn size_bytes(&self, name: &Name) -> u64 {
        let file = self.path(name).and_then(|path| fs::metadata(path).ok());
        file.map_or(0, |file| file.len())
    }

    fn disk_space(&self) -> DiskSpace {
        let folder = self.partial.parent().unwrap_or(Path::new("."));
        DiskSpace::measure(folder, self.reserve_min_bytes)
    }

    fn create_partial(&self) -> Result<File, archive::Error> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(&self.partial);
        file.map_err(archive::Error::disk("create", &self.partial))
    }

    /// Removes the history from the older backups that no longer need it. If the disk is
    /// short of space, removes it from further backups. Returns true if the new backup may
    /// include the history.
    ///
    /// The result is false only if the backups are on the data directory's disk. Losing that disk
    /// loses the backups anyway, and copies of the history must not take the space that the server
    /// needs for its own data.
    async fn trim_older(&self, older: &Older, kept: &[Name], source: &Source) -> bool {
        let is_spare = |name: &&Name| Some(*name) != older.newest_intact.as_ref();
        // The backup from before the latest upgrade keeps its history while there is room, because
        // the older release cannot take the history from a newer backup.
        let (earlier, latest) = kept.split_at(kept.len().saturating_sub(1));
        self.trim_all(older.deletable.iter().chain(earlier).filter(is_spare))
            .await;
        let has_room = || {
            let room = self.disk_space();
            let history_bytes = source.history.store.size_bytes();
            let reserve_bytes = room.reserve_bytes(history_bytes);
            room.free_bytes >= reserve_bytes.saturating_add(history_bytes)
        };
        if self.archive.folder().is_some() && !has_room() {
            self.trim_all(latest.iter().filter(is_spare)).await;
        }
        if !self.is_on_data_disk() || has_room() {
            return true;
        }
        self.trim_all(older.newest_intact.iter()).await;
        if has_room() {
            return true;
        }
        warn!(
            "the data directory's disk has no room for a copy of the history, so this backup has only the ledger; to keep the history \
             too, store the backups elsewhere, or lower history_mib"
        );
        false
    }

    fn is_on_data_disk(&self) -> bool {
        let device = |path: &Path| fs::metadata(path).ok().map(|folder| folder.dev());
        let own = self.archive.folder().and_then(device);
        own.is_some() && own == device(&self.data_directory)
    }

    async fn trim_all(&self, names: impl Iterator<Item = &Name>) {
        for name in names {
            if let Err(error) = self.trim(name).await {
                warn!(reason = chain(&error), %name, "cannot take the history out of an older backup; new backups continue");
            }
        }
    }

    async fn trim(&self, name: &Name) -> Result<(), Error> {
        let Some(bytes) = self.archive.ledger_part(name).await?.without_history()? else {
            return Ok(());
        };
        // Trimming frees space in the end, so it may briefly use the reserve. It must not fill the
        // disk, though.
        if self.disk_space().free_bytes < 2 * bytes.len() as u64 {
            return Err(Error::NoRoom(self.reserve_min_bytes >> 20));
        }
        let mut file = self.create_partial()?;
        let written = file.write_all(&bytes).and_then(|()| file.sync_all());
        written.map_err(archive::Error::disk("write", &self.partial))?;
        Ok(self.archive.put(&self.partial, name).await?)
    }

    async fn save(
        &self,
        source: Source,
        with_history: bool,
        name: &Name,
        older: &mut Older,
    ) -> Result<(), Error> {
        let last_bytes = older
            .newest_intact
            .as_ref()
            .map_or(0, |last| self.size_bytes(last));
        // Estimate the size from the last backup, but cap it by the history's current size, because
        // the history may have shrunk since.
        let expected_bytes = last_bytes.min(source.history.store.size_bytes());
        let failed = || archive::Error::disk("write", &self.partial);
        let mut file = self.create_partial()?;
        let room = self.disk_space();
        let mut written_bytes = 0;
        let mut frames = if with_history {
            backup::frames(source)
        } else {
            backup::frames_without_history(source)
        };
        while let Some(next) = frames.recv().await {
            let bytes = next?.bytes;
            let total_bytes = expected_bytes.max(written_bytes + bytes.len() as u64);
            let reserve_bytes = room.reserve_bytes(total_bytes);
            let needed_bytes = reserve_bytes.saturating_add(total_bytes - written_bytes);
            if !self.make_room(needed_bytes, &mut older.deletable).await? {
                return Err(Error::NoRoom(reserve_bytes >> 20));
            }
            file.write_all(&bytes).map_err(failed())?;
            written_bytes += bytes.len() as u64;
        }
        file.sync_all().map_err(failed())?;
        for violation in backup::verify(&self.partial, &|_| {})?.violations {
            warn!(
                violation,
                "the backup can be restored, but its ledger needs a repair; see `berthctl check`"
            );
        }
        Ok(self.archive.put(&self.partial, name).await?)
    }

    /// Deletes older backups until `needed_bytes` are free, and returns true if that succeeds.
    /// Deletes nothing if even deleting all of them would not be enough.
    async fn make_room(&self, needed_bytes: u64, spare: &mut Vec<Name>) -> Result<bool, Error> {
        while let missing_bytes @ 1.. = needed_bytes.saturating_sub(self.disk_space().free_bytes) {
            if spare.iter().map(|name| self.size_bytes(name)).sum::<u64>() < missing_bytes {
                return Ok(false);
            }
            let name = spare.remove(0);
            warn!(%name, "deleting an older backup early, to make room for a new one; free some space on the disk");
            self.archive.delete(&name).await?;
        }
        Ok(true)
    }

    /// Deletes all but the last `keep` backups in `names`. Failures are only logged, because a
    /// bucket that forbids deletion must not stop new backups.
    pub async fn prune(&self, names: &mut Vec<Name>, keep: u64) {
        let surplus = (names.len() as u64).saturating_sub(keep);
        for name in names.drain(..surplus as usize) {
            if let Err(error) = self.archive.delete(&name).await {
                warn!(%error, %name, "cannot delete an old backup; new backups continue. Allow this server to delete there, or delete the backup yourself");
            }
        }
    }
}
