//! Keeps other users out of a data directory, which holds pods' names and the BGP passwords.

use super::{BACKUPS, HISTORY, LEGACY, LOG, SET_ASIDE};
use crate::Error;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const GROUP_AND_OTHERS: u32 = 0o077;
/// The sticky bit, which marks a directory that several users share, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Removes all permissions of the group and of other users from a data directory, and from the
/// store's folders in it. The folders need their own protection, because a mounted volume's top
/// directory often belongs to root, and the server then cannot change it.
///
/// # Errors
/// Returns an IO error, unless the cause is that another user owns a folder.
pub fn restrict_to_owner(path: &Path) -> Result<(), Error> {
    restrict(path).map_err(Error::io("restrict the permissions of", path))?;
    for entry in fs::read_dir(path).map_err(Error::io("list", path))? {
        let entry = entry.map_err(Error::io("list", path))?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if [LOG, HISTORY, LEGACY, BACKUPS].contains(&&*name) || name.starts_with(SET_ASIDE) {
            let folder = entry.path();
            restrict(&folder).map_err(Error::io("restrict the permissions of", &folder))?;
        }
    }
    Ok(())
}

fn restrict(folder: &Path) -> io::Result<()> {
    let mode = fs::metadata(folder)?.permissions().mode();
    if mode & GROUP_AND_OTHERS == 0 || mode & STICKY != 0 {
        return Ok(());
    }
    match fs::set_permissions(folder, Permissions::from_mode(mode & !GROUP_AND_OTHERS)) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        restricted => restricted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::{Directory, Options};

    /// Promise: only the owner can enter a new store, or an older one once it has been opened. A
    /// shared directory, and other people's folders in it, keep their permissions (control).
    #[test]
    fn only_the_owner_enters_a_store() {
        let place = tempfile::tempdir().expect("a folder");
        let folders = ["", LOG, HISTORY, "other"].map(|name| place.path().join(name));
        let modes = || {
            let mode = |folder| fs::metadata(folder).expect("a folder").permissions().mode();
            folders.each_ref().map(|folder| mode(folder) & 0o1777)
        };
        let set_modes = |mode| {
            for folder in folders.iter().filter(|folder| folder.exists()) {
                fs::set_permissions(folder, Permissions::from_mode(mode)).expect("changed");
            }
        };
        let options = Options {
            ballast_bytes: 0,
            ..Options::default()
        };
        fs::create_dir(&folders[3]).expect("created");
        set_modes(0o755);
        Directory::create(place.path(), "cluster", 1, options).expect("created");
        assert_eq!(modes(), [0o700, 0o700, 0o700, 0o755]);

        set_modes(0o755);
        Directory::open(place.path(), options).expect("opened");
        assert_eq!(modes(), [0o700, 0o700, 0o700, 0o755]);

        set_modes(0o755);
        fs::set_permissions(place.path(), Permissions::from_mode(0o1777)).expect("changed");
        restrict_to_owner(place.path()).expect("restricted");
        assert_eq!(modes(), [0o1777, 0o700, 0o700, 0o755]);
    }
}
