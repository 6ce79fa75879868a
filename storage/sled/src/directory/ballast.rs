//! The ballast file reserves disk space for an emergency. sled cannot even open a database without
//! free space. So if the disk is full when the server starts, the server deletes this file to make
//! room.

use super::filesystem;
use crate::Error;
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::{self, File};
use std::io;
use std::path::Path;

const FILE: &str = "ballast";

/// The ballast file, which reserves disk space, is created only if the free space is at least this
/// many times its size. Otherwise it could fill the disk itself.
const RESTORE_FACTOR: u64 = 4;

/// The free space that sled needs to open a database, which is a few of its segments. With less
/// than this, the ballast file is deleted at startup.
const OPEN_BYTES_MIN: u64 = 32 << 20;

/// Creates the ballast file with the given size, unless it already exists or the disk has too
/// little free space.
pub(super) fn restore(directory: &Path, bytes: u64) -> Result<(), Error> {
    let path = directory.join(FILE);
    let available = filesystem::available(directory)?;
    if bytes == 0 || size(directory) >= bytes || available / RESTORE_FACTOR < bytes {
        return Ok(());
    }
    let file = File::create(&path).map_err(Error::io("create", &path))?;
    match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
        Ok(()) => file.sync_all().map_err(Error::io("sync", &path)),
        // This file system cannot preallocate space. An empty ballast file would reserve nothing,
        // so remove it.
        Err(rustix::io::Errno::OPNOTSUPP) => {
            tracing::info!(path = %path.display(), "the file system does not support fallocate, so no reserve file (ballast_mib) is kept; no action is needed");
            fs::remove_file(&path).map_err(Error::io("remove", &path))
        }
        Err(rustix::io::Errno::NOSPC) => release(directory),
        Err(errno) => Err(Error::io("preallocate", &path)(errno.into())),
    }
}

/// Deletes the ballast file if the disk is nearly full, and otherwise creates it if it is missing.
/// Called before the store is opened.
pub(super) fn release_or_restore(directory: &Path, bytes: u64) -> Result<(), Error> {
    if filesystem::available(directory)? < OPEN_BYTES_MIN {
        return release(directory);
    }
    restore(directory, bytes)
}

fn release(directory: &Path) -> Result<(), Error> {
    let path = directory.join(FILE);
    match fs::remove_file(&path) {
        Ok(()) => {
            tracing::warn!(path = %path.display(), "the data directory's disk is nearly full, so the reserve file (ballast_mib) was deleted to make room; free some disk space");
            Ok(())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(Error::io("remove", &path)(error)),
    }
}

/// Returns the size of the ballast file in bytes, or 0 if it does not exist.
pub(super) fn size(directory: &Path) -> u64 {
    fs::metadata(directory.join(FILE)).map_or(0, |metadata| metadata.len())
}
