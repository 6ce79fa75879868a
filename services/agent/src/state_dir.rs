//! The lock on the state folder, which ensures that only one agent or one clean-up changes the node
//! at a time. The kernel releases the lock when its holder exits or is killed.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::journal::{FileError, at};

const LOCK: &str = "lock";
/// The name of a marker file that exists from the start of a clean-up until an agent starts again.
const CLEANING_UP: &str = "cleaning-up";

/// Locks the state folder for a starting agent. If a clean-up is in progress, waits for its current
/// step and then cancels it. Returns `None` if another agent is running.
pub fn lock_for_agent(folder: &Path) -> Result<Option<File>, FileError> {
    if !is_cleaning_up(folder) {
        return try_lock(folder);
    }
    let file = open(folder)?;
    let marker = folder.join(CLEANING_UP);
    file.lock().map_err(at(folder))?;
    fs::remove_file(&marker).map_err(at(&marker))?;
    Ok(Some(file))
}

/// Locks the state folder, and marks a clean-up as in progress. Returns `None` if an agent is
/// running.
pub fn begin_clean_up(folder: &Path) -> Result<Option<File>, FileError> {
    let lock = try_lock(folder)?;
    let marker = folder.join(CLEANING_UP);
    if lock.is_some() {
        File::create(&marker).map_err(at(&marker))?;
    }
    Ok(lock)
}

/// Locks the state folder for the next step of a clean-up. Returns `None` if an agent has started
/// since the clean-up began.
pub fn resume_clean_up(folder: &Path) -> Result<Option<File>, FileError> {
    // Check the marker before taking the lock, because holding the lock even briefly could make a
    // restarting agent fail.
    if !is_cleaning_up(folder) {
        return Ok(None);
    }
    Ok(try_lock(folder)?.filter(|_| is_cleaning_up(folder)))
}

pub fn is_cleaning_up(folder: &Path) -> bool {
    folder.join(CLEANING_UP).exists()
}

fn try_lock(folder: &Path) -> Result<Option<File>, FileError> {
    Ok(Some(open(folder)?).filter(|file| file.try_lock().is_ok()))
}

/// Opens the lock file. Also creates the state folder, and keeps other users out of it, because it
/// holds the node's key and its pods' names.
fn open(folder: &Path) -> Result<File, FileError> {
    let path = folder.join(LOCK);
    fs::create_dir_all(folder)
        .and_then(|()| fs::set_permissions(folder, Permissions::from_mode(0o700)))
        .and_then(|()| File::create(&path))
        .map_err(at(&path))
}
