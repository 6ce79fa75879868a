//! Validates the options for scheduled backups.

use super::{Error, Options, positive, refuse};
use berth_store::directory::BACKUPS;
use berthd_recovery::archive::Location;
use std::path::Path;

/// The default interval between backups. It can be long, because little is lost by restoring an old
/// backup. The nodes report their current pods after a restore, so only recent history and changes
/// by administrators are lost.
const INTERVAL_S: u64 = 6 * 3_600;
/// The default number of backups to keep. At the default interval, that covers two days.
const KEEP: u64 = 8;

/// Where and how often this server writes backups, and how many it keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSchedule {
    /// The folder or S3 bucket to which backups are written.
    pub location: Location,
    /// The time between two backups, in seconds.
    pub interval_s: u64,
    /// How many of its own backups this server keeps. Older ones are deleted.
    pub keep: u64,
}

/// Returns the schedule, or `None` if backups are switched off.
pub(super) fn schedule(
    options: &Options,
    data_directory: &Path,
) -> Result<Option<BackupSchedule>, Error> {
    let interval_s = options.backup_interval_s;
    let keep = options.backup_keep;
    let default_folder = data_directory.join(BACKUPS);
    let location = match options.backup_to.as_deref().filter(|text| !text.is_empty()) {
        Some(text) => text
            .parse()
            .map_err(|reason: String| refuse("backup_to", reason))?,
        None if options.backup_in_data_dir.unwrap_or(true) => {
            Location::Path(default_folder.clone())
        }
        None if interval_s.or(keep).is_none() => return Ok(None),
        None => {
            return Err(refuse(
                "backup_to",
                "missing, but backup_interval_s and backup_keep require it while backup_in_data_dir is false; set it to a directory or \
                 s3://BUCKET/PREFIX",
            ));
        }
    };
    if let Location::Path(folder) = &location
        && folder.starts_with(data_directory)
        && *folder != default_folder
    {
        return Err(refuse(
            "backup_to",
            format!(
                "must not be inside the data directory, except as {}; choose another directory",
                default_folder.display()
            ),
        ));
    }
    Ok(Some(BackupSchedule {
        location,
        interval_s: positive("backup_interval_s", interval_s, INTERVAL_S)?,
        keep: positive("backup_keep", keep, KEEP)?,
    }))
}
