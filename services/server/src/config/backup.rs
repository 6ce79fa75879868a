//! Validates the options for scheduled backups.

use super::{Error, Options, positive, refuse};
use berthd_recovery::archive::Location;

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

pub(super) fn schedule(options: &Options) -> Result<Option<BackupSchedule>, Error> {
    let interval_s = options.backup_interval_s;
    let keep = options.backup_keep;
    let Some(text) = options.backup_to.as_deref().filter(|text| !text.is_empty()) else {
        return match interval_s.or(keep) {
            None => Ok(None),
            Some(_) => Err(refuse(
                "backup_to",
                "missing, but backup_interval_s and backup_keep require it; set it to a directory or s3://BUCKET/PREFIX",
            )),
        };
    };
    let location = text
        .parse()
        .map_err(|reason: String| refuse("backup_to", reason))?;
    if let (Location::Path(folder), Some(data)) = (&location, &options.data_dir)
        && folder.starts_with(data)
    {
        return Err(refuse(
            "backup_to",
            "must not be inside the data directory, where the backups would be lost with the data; choose another directory",
        ));
    }
    Ok(Some(BackupSchedule {
        location,
        interval_s: positive("backup_interval_s", interval_s, INTERVAL_S)?,
        keep: positive("backup_keep", keep, KEEP)?,
    }))
}
