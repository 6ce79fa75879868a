//! Rebuilds the cluster automatically. The operator orders this after the servers have lost their
//! data or their quorum.
//!
//! The rebuild chooses the source with which the least is lost: this server's own data, a backup,
//! or the copy in Kubernetes. It then creates the new cluster in the server's own data directory.

use super::archived::{LocalFile, block_on};
use super::force::{self, ForceOptions};
use super::{RecoveryRequest, begin, restore, summary_of};
use crate::archive::{Archive, Location};
use berth_conventions::rebuild::{OPERATOR, RebuildOrder};
use berth_disks::{Candidate, Lineage, Summary, choose};
use berth_domain::Ledger;
use berth_domain::id::{ClusterId, Principal, Reason};
use berth_store::directory::{BACKUPS, Directory, Found, Options};
use berthd_replica::backup::{self, Backup, format_timestamp};
use std::error::Error;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;
use tracing::warn;

/// The operator's order to rebuild the cluster, and the locations that the server needs to carry it
/// out.
#[derive(Clone, Debug)]
pub struct Rebuild {
    pub order: RebuildOrder,
    pub data_directory: PathBuf,
    /// The folder in which the copy of the claims and settings from Kubernetes is mounted.
    pub copy_directory: PathBuf,
    pub backups: Option<Location>,
}

impl Rebuild {
    /// Returns true if the data directory already holds the new cluster that was ordered.
    pub fn is_done(&self) -> bool {
        matches!(Directory::inspect(&self.data_directory), Ok(Found::Store(own)) if own.cluster_id == self.order.cluster)
    }

    /// Runs the rebuild. Returns a sentence that says which source was used and what was lost. It
    /// deletes no data, and can safely be run again after an error or a crash.
    pub fn run(&self) -> Result<String, Box<dyn Error>> {
        let copy = backup::copy::read(&self.copy_directory)?;
        if copy.ledger.revision().0 < self.order.copy_revision {
            return Err(
                "the kubelet has not mounted the newest copy of the claims and settings yet".into(),
            );
        }
        let own = self.own_data(&copy.ledger)?;
        let backup = self.better_backup(&copy.ledger, own.as_ref())?;
        let loss = match (&backup, &own) {
            (Some((_, backup)), _) => format!(
                "a backup; the history after {} is lost",
                format_timestamp(backup.ledger.wall_time_ms())
            ),
            (None, Some(own)) if own.has_whole_history => {
                format!(
                    "a surviving server; any history after {} is lost",
                    format_timestamp(own.changed_wall_ms)
                )
            }
            (None, Some(_)) => "a server that was still joining; older history is lost".to_owned(),
            (None, None) => "Kubernetes' copy alone; all earlier history is lost".to_owned(),
        };
        let reason = format!(
            "rebuilt from {loss}. Claims and settings are kept, at least as of {}",
            format_timestamp(copy.ledger.wall_time_ms())
        );
        let order = RecoveryRequest {
            cluster: Some(ClusterId::new(&self.order.cluster)?),
            principal: Principal::new(OPERATOR)?,
            reason: Reason::new(&reason)?,
            unknown_nodes: true,
            wall_ms: UNIX_EPOCH.elapsed()?.as_millis() as u64,
            copy: Some(copy.clone()),
        };
        self.set_aside()?;
        let into = &self.data_directory;
        match (backup, own) {
            (Some((file, backup)), _) => {
                let source = restore::Source::new(file, &backup)?;
                source
                    .warning(&backup)
                    .inspect(|warning| warn!("{warning}"));
                restore::restore(&source, backup, into, &order, &|_| {})?
            }
            (None, Some(own)) => {
                let options = ForceOptions {
                    into,
                    order: &order,
                    confirmed: &own.cluster_id,
                    without_history: true,
                };
                force::force(&self.set_aside_path(""), Options::default(), &options)?
            }
            (None, None) => restore::restore_copy(&copy, into, &order)?,
        };
        Ok(reason)
    }

    /// Returns a summary of this server's own data, or `None` if that data is missing, unreadable,
    /// or from a different installation than `copy`.
    fn own_data(&self, copy: &Ledger) -> Result<Option<Summary>, Box<dyn Error>> {
        let mut path = self.data_directory.clone();
        if self.set_aside_path("").exists() || self.set_aside_path(".partial").exists() {
            self.set_aside()?;
            path = self.set_aside_path("");
        }
        if matches!(Directory::inspect(&path), Ok(Found::Absent)) {
            return Ok(None);
        }
        let old = force::read(&path, Options::default());
        // If the directory is locked, another process is still writing to it, so its data is not
        // damaged. Fail, instead of moving the data aside.
        if let Err(super::Error::Store(error @ berth_store::Error::InUse { .. })) = old {
            return Err(error.into());
        }
        let old = old.inspect_err(
            |error| warn!(%error, "the rebuild cannot use this server's data, and sets them aside"),
        );
        let old = old.ok().filter(|old| old.ledger.is_related_to(copy));
        Ok(old.map(|old| old.survivor.summary))
    }

    /// Returns an intact backup if restoring it would lose less than recovering from the server's
    /// own data.
    ///
    /// Fails if the backup storage does not answer. We must not conclude from that that there are
    /// no backups.
    fn better_backup(
        &self,
        copy: &Ledger,
        own: Option<&Summary>,
    ) -> Result<Option<(LocalFile, Backup)>, Box<dyn Error>> {
        let Some(location) = &self.backups else {
            return Ok(None);
        };
        // The default folder does not exist before the first backup. Any other folder that is
        // missing may be a disk that has not been mounted yet.
        let default_folder = self.data_directory.join(BACKUPS);
        if !default_folder.try_exists()? && *location == Location::Path(default_folder) {
            return Ok(None);
        }
        let folder = location.to_string();
        let names = block_on(Archive::open(location)?.list())?;
        let mut candidates = Vec::from_iter(names.into_iter().map(|name| {
            let path = format!("{}/{name}", folder.trim_end_matches('/'));
            Candidate::backup(path, &name.cluster, name.revision, name.saved_s * 1_000)
        }));
        candidates.extend(own.map(|own| Candidate::data("this server".to_owned(), own)));
        let formers = copy
            .recovery()
            .into_iter()
            .flat_map(|row| row.former_cluster_ids());
        let lineage = Lineage {
            summary: summary_of(copy, 0, &Default::default()),
            former_ids: formers.map(ToString::to_string).collect(),
        };
        loop {
            let plan = choose(&candidates, Some(&lineage));
            for unused in &plan.unused {
                warn!("the rebuild cannot use newer data: {unused}");
            }
            let Some(at) = plan.source.filter(|at| candidates[*at].is_backup) else {
                return Ok(None);
            };
            let downloads = self.set_aside_path(".downloads");
            fs::create_dir_all(&downloads)?;
            let file = LocalFile::in_folder(candidates[at].label.clone().into(), &downloads)?;
            let obstacle = match backup::verify(file.path(), &|_| {}) {
                Ok(backup) if backup.ledger.is_related_to(copy) => return Ok(Some((file, backup))),
                Ok(_) => "it belongs to another installation".to_owned(),
                Err(error @ backup::Error::Open { .. }) => return Err(error.into()),
                Err(error) => format!("it is damaged: {error}"),
            };
            candidates[at].obstacle = Some(obstacle);
        }
    }

    fn set_aside_path(&self, suffix: &str) -> PathBuf {
        self.data_directory
            .join(format!("set-aside-for-{}{suffix}", self.order.cluster))
    }

    /// Moves the old data into a subfolder, because the data directory is a mount point and cannot
    /// be renamed. The subfolder gets its final name only after everything has been moved.
    fn set_aside(&self) -> io::Result<()> {
        if self.set_aside_path("").exists() {
            return Ok(());
        }
        let partial = self.set_aside_path(".partial");
        fs::create_dir_all(&partial)?;
        for entry in fs::read_dir(&self.data_directory)? {
            let name = entry?.file_name();
            if !begin::is_outside_store(&name.to_string_lossy()) {
                fs::rename(self.data_directory.join(&name), partial.join(&name))?;
            }
        }
        File::open(&partial)?.sync_all()?;
        fs::rename(&partial, self.set_aside_path(""))?;
        File::open(&self.data_directory)?.sync_all()
    }
}
