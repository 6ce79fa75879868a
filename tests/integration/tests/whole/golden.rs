//! What a release stored is opened and replayed by this program, to the same hashes.
//!
//! One folder per release in `tests/golden`, named by it, and never changed:
//!
//! * `directory.tar.gz`, a stopped server's data, with what it must come to in `directory.txt` and `allocations.txt`;
//! * of the previous release only, `wire.bin`, which is its `descriptors.bin`, for `tolerance`;
//! * from 0.2.0 on, `backup.bin` and what the release says of it. `record.sh` has a release's programs write all but the wire;
//! * from 0.9.0 on, `killed.tar.gz`, the folders of three servers that were killed under load, and
//!   `answered.txt`, the addresses that they had given to pods. `record-killed.sh` writes both;
//! * of 0.1.0, single entries and rows in `log.txt` and `forms.txt`.

mod backup;
mod directory;
mod forms;
mod holdings;
mod killed;
mod log;

use std::path::{Path, PathBuf};
use std::process::Command;

/// The releases' folders.
fn releases() -> Vec<PathBuf> {
    let all = std::fs::read_dir(home()).expect("this folder is read");
    let folders = all.map(|entry| entry.expect("an entry").path());
    let mut folders: Vec<PathBuf> = folders.filter(|path| path.is_dir()).collect();
    folders.sort();
    assert!(!folders.is_empty(), "at least one release is kept");
    folders
}

/// The folders that have this file; one at least.
fn releases_with(file: &str) -> Vec<PathBuf> {
    let mut folders = releases();
    folders.retain(|folder| folder.join(file).exists());
    assert!(!folders.is_empty(), "no release has {file}");
    folders
}

/// The oldest and the newest of these folders. The long run gets all.
fn sample(mut folders: Vec<PathBuf>) -> Vec<PathBuf> {
    if !berth_testkit::is_long_run() && folders.len() > 2 {
        folders.drain(1..folders.len() - 1);
    }
    folders
}

/// Unpacks a tar archive into `folder`.
fn extract(archive: &Path, folder: &Path) {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--file"]).arg(archive);
    let status = tar.arg("--directory").arg(folder).status();
    assert!(status.expect("tar runs").success());
}

fn home() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
