//! Lists the folders of the servers' volumes on one node. Each folder has a summary file, so a
//! reader does not need to open the database or take its lock.

use std::path::Path;
use std::{fs, io};

use berth_conventions::atomic_file;
use serde::{Deserialize, Serialize};

use crate::Summary;

const SUMMARY: &str = "summary.json";
/// The names of files that mark a folder as a server's data directory. Both exist once a raft
/// replica has run on the folder.
const MARKER_FILES: [&str; 2] = ["identity", "note"];

/// A folder that contains a server's data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Folder {
    pub name: String,
    /// A summary of the folder's data. It is `None` if a release before 0.8.0 wrote the folder and
    /// no server has read it since.
    pub summary: Option<Summary>,
}

/// Returns true if `name` has the form that the operator gives to volumes, `pvc-UID`. Other folders
/// are ignored, because a manual copy of a data directory must never be started as a raft voter.
pub fn is_volume(name: &str) -> bool {
    let is_uid =
        |uid: &str| uid.len() == 36 && uid.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
    name.strip_prefix("pvc-").is_some_and(is_uid)
}

/// Returns true if a raft replica has ever stored its data in this folder.
pub fn has_data(folder: &Path) -> bool {
    MARKER_FILES.iter().all(|file| folder.join(file).exists())
}

/// Returns the volumes in `parent` that contain server data, sorted by name.
pub fn list(parent: &Path) -> io::Result<Vec<Folder>> {
    let mut folders = Vec::new();
    if !parent.try_exists()? {
        return Ok(folders);
    }
    for entry in fs::read_dir(parent)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let path = parent.join(&name);
        if is_volume(&name) && has_data(&path) {
            let summary = read_summary(&path);
            folders.push(Folder { name, summary });
        }
    }
    folders.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(folders)
}

/// Reads the folder's summary file. Returns `None` if the file is missing or damaged.
pub fn read_summary(folder: &Path) -> Option<Summary> {
    serde_json::from_slice(&fs::read(folder.join(SUMMARY)).ok()?).ok()
}

/// Atomically replaces the folder's summary file.
pub fn write_summary(folder: &Path, summary: &Summary) -> io::Result<()> {
    atomic_file::write(&folder.join(SUMMARY), 0o644, serde_json::to_vec(summary)?)
}
