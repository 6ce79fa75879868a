//! Replaces a file so that a reader, or a crash, sees either all old or all new content.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The suffix of the draft, which lies beside the file until it is complete.
pub const DRAFT_SUFFIX: &str = ".new";

/// Replaces or creates the file with `content` and the permission bits `mode`. The file is durable
/// when this returns.
pub fn write(path: &Path, mode: u32, content: impl AsRef<[u8]>) -> io::Result<()> {
    write_with(path, mode, |file| file.write_all(content.as_ref())).map(drop)
}

/// Like [`write()`], but `fill` writes the content. Returns the open file, positioned where `fill`
/// left it.
///
/// The draft has a fixed name, so that crashes cannot pile up drafts. Therefore only one caller at
/// a time may write a path.
pub fn write_with(
    path: &Path,
    mode: u32,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<File> {
    let path = std::path::absolute(path)?;
    let (Some(folder), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::ErrorKind::IsADirectory.into());
    };
    let mut draft_name = name.to_owned();
    draft_name.push(DRAFT_SUFFIX);
    // A draft that a crash left may have other permissions. If it cannot be removed, creating the
    // new draft reports the error.
    drop(fs::remove_file(folder.join(&draft_name)));
    let mut draft = tempfile::Builder::new()
        .prefix(&draft_name)
        .rand_bytes(0)
        .permissions(Permissions::from_mode(mode))
        .tempfile_in(folder)?;
    fill(draft.as_file_mut())?;
    draft.as_file().sync_all()?;
    let file = draft.persist(&path)?;
    File::open(folder)?.sync_all()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a failed write leaves the old content and no draft.
    #[test]
    fn a_failed_write_changes_nothing() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state");
        write(&path, 0o600, "old").expect("written");
        let failed = write_with(&path, 0o600, |file| {
            file.write_all(b"half")?;
            Err(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(failed.expect_err("full").kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read_to_string(&path).expect("read"), "old");
        assert_eq!(fs::read_dir(folder.path()).expect("listed").count(), 1);
    }

    /// Promise: the draft that a crash left neither blocks a write nor lends it its permissions.
    #[test]
    fn a_leftover_draft_is_replaced() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("key");
        let draft = folder.path().join("key.new");
        fs::write(&draft, "a longer leftover").expect("written");
        fs::set_permissions(&draft, Permissions::from_mode(0o644)).expect("set");
        write(&path, 0o600, "new").expect("written");
        assert_eq!(fs::read_to_string(&path).expect("read"), "new");
        let mode = fs::metadata(&path).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(!draft.exists());
    }
}
