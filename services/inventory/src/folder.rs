//! The folders of one node's volumes. Each has its summary in a file, so a reader opens no database and takes no lock.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::Summary;

const SUMMARY: &str = "summary.json";
/// The files of a data directory on which a replica has run.
const MARKS: [&str; 2] = ["identity", "note"];

/// A folder with a server's data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Folder {
    pub name: String,
    /// None = a release before 0.8.0 left the folder, and no server has read it since.
    pub summary: Option<Summary>,
}

/// Whether the operator gives a volume such a name. A person's copy of a folder must never vote.
pub fn is_volume(name: &str) -> bool {
    let is_uid =
        |uid: &str| uid.len() == 36 && uid.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
    name.strip_prefix("pvc-").is_some_and(is_uid)
}

/// The volumes that hold data, by name.
pub fn list(parent: &Path) -> io::Result<Vec<Folder>> {
    let mut folders = Vec::new();
    if !parent.try_exists()? {
        return Ok(folders);
    }
    for entry in fs::read_dir(parent)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let path = parent.join(&name);
        if is_volume(&name) && MARKS.iter().all(|file| path.join(file).exists()) {
            let summary = read_summary(&path);
            folders.push(Folder { name, summary });
        }
    }
    folders.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(folders)
}

/// None if the file is missing or damaged.
pub fn read_summary(folder: &Path) -> Option<Summary> {
    serde_json::from_slice(&fs::read(folder.join(SUMMARY)).ok()?).ok()
}

/// Replaces the file in one step.
pub fn write_summary(folder: &Path, summary: &Summary) -> io::Result<()> {
    let temporary = folder.join(SUMMARY).with_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec(summary)?)?;
    file.sync_all()?;
    fs::rename(temporary, folder.join(SUMMARY))
}
