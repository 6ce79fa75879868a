//! Removes Berth from a node. This module has two jobs:
//! - If the agents' DaemonSet is deleted without the uninstall hooks, the module removes Berth's
//!   CNI configuration. New pods then use the node's other pod network.
//! - When Berth is removed completely, the module deletes Berth's data.
//!
//! The first job needs two containers of the agent's pod. The `node` container has a Kubernetes
//! token, so it can find out whether the DaemonSet was deleted. The `install` container can change
//! the host's files.
//!
//! The `node` container holds a lock on a shared file while it runs. Before exiting, it writes its
//! result (the verdict) to that file. When the `install` container is told to stop, it waits for
//! the lock and then reads the verdict. If there is no verdict, the CNI configuration stays.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_conventions::conflist_removal::{remove_conflist, successor};
use berth_disks::folder::{has_data, is_volume};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::{Node, PLUGIN, files, folders};

const DELETED: &str = "deleted";
/// The name of a marker file in the agent's state folder. The file is created when Berth's clean-up
/// runs on the node, and is deleted when an agent starts.
const CLEANING_UP: &str = "cleaning-up";
/// A file that every agent creates in its folder.
const AGENTS_LOCK: &str = "lock";
/// How long the container `install` waits for the container `node` to report whether the DaemonSet
/// was deleted. This must be less than the 10 s after which the kubelet kills the pod.
const VERDICT_WITHIN: Duration = Duration::from_secs(8);
const POLL_EVERY: Duration = Duration::from_millis(50);

/// The locked file in which the container `node` reports that the DaemonSet is deleted.
pub struct Verdict(File);

impl Verdict {
    /// Locks the file, and empties it to discard anything that an earlier pod has written.
    pub async fn open(node: &Node) -> io::Result<Self> {
        let file = lock(&verdict_path(node)).await?;
        file.set_len(0)?;
        Ok(Self(file))
    }

    /// Records that the DaemonSet is deleted, and releases the lock.
    pub fn report_deleted(mut self) -> io::Result<()> {
        self.0.write_all(DELETED.as_bytes())
    }
}

fn verdict_path(node: &Node) -> PathBuf {
    node.socket.with_file_name("removal")
}

async fn lock(path: &Path) -> io::Result<File> {
    let file = File::options().create(true).append(true).open(path)?;
    while file.try_lock().is_err() {
        sleep(POLL_EVERY).await;
    }
    Ok(file)
}

/// Empties the verdict file, where an earlier pod might have recorded that the DaemonSet was
/// deleted. The `install` container calls this function at startup. The `node` container empties
/// the file too, but that container might never start.
pub fn discard_verdict(node: &Node) {
    // If the file does not exist, there is nothing to discard.
    if let Ok(file) = File::options().write(true).open(verdict_path(node))
        && let Err(error) = file.set_len(0)
    {
        warn!(%error, "cannot empty {}", verdict_path(node).display());
    }
}

/// Waits for the container `node` to report whether the agents' DaemonSet was deleted. If it was,
/// removes Berth's CNI configuration files.
pub async fn hand_back_if_deleted(node: &Node) {
    let listed = files::read(folders::INSTALLED.as_ref());
    hand_back(&verdict_path(node), listed.lines().map(Path::new)).await;
}

async fn hand_back(verdict: &Path, installed: impl Iterator<Item = &Path>) {
    let locked = timeout(VERDICT_WITHIN, lock(verdict)).await;
    if !matches!(locked, Ok(Ok(_))) || files::read(verdict) != DELETED {
        return;
    }
    // Remove Berth's CNI configuration only if another one can take its place. Without any CNI
    // configuration, the container runtime cannot stop pods.
    for path in installed.filter(|path| !path.ends_with(PLUGIN) && successor(path).is_some()) {
        let file = path.display();
        match remove_conflist(path) {
            Ok(()) => info!(%file, "Berth was deleted, so new pods get the other network"),
            Err(error) => warn!(
                %file, %error,
                "cannot remove Berth's CNI configuration; run `kubectl berth uninstall`"
            ),
        }
    }
}

/// Deletes the servers' volumes and backups from `folders`, and then the agent's `state_dir` with
/// all its contents. A folder stays if it holds other files, or if it is a mount point.
///
/// The folders are deleted only if the node has been cleaned up and no agent has started since
/// then. This protects the data of a new installation. An interrupted removal can leave a pod
/// behind, and that pod could call this function after Berth was installed again.
pub fn delete_folders(folders: &[PathBuf], state_dir: &Path) -> io::Result<()> {
    if !state_dir.join(CLEANING_UP).exists() {
        return if state_dir.join(AGENTS_LOCK).exists() {
            Err(io::Error::other("an agent has run since the clean-up"))
        } else {
            Ok(())
        };
    }
    let others = folders.iter().map(PathBuf::as_path);
    for folder in others.filter(|path| *path != state_dir).chain([state_dir]) {
        let deleted = if folder == state_dir {
            fs::remove_dir_all(folder)
        } else {
            delete_own_files(folder).and_then(|()| fs::remove_dir(folder))
        };
        let expected = [
            ErrorKind::NotFound,
            ErrorKind::ResourceBusy,
            ErrorKind::DirectoryNotEmpty,
            // The folder's path is a symbolic link.
            ErrorKind::NotADirectory,
        ];
        if let Err(error) = deleted
            && !expected.contains(&error.kind())
        {
            let message = format!("cannot delete {}: {error}", folder.display());
            return Err(io::Error::new(error.kind(), message));
        }
    }
    Ok(())
}

/// Deletes the servers' volumes and their scheduled backups in `folder`.
fn delete_own_files(folder: &Path) -> io::Result<()> {
    // A volume is renamed before it is deleted, because a partly deleted one may no longer be
    // recognized. The servers use the same name for that.
    let trash = folder.join("deleting");
    if trash.is_dir() {
        fs::remove_dir_all(&trash)?;
    }
    for name in file_names(folder)? {
        let path = folder.join(&name);
        if is_backup(&name) && path.is_file() {
            fs::remove_file(path)?;
        } else if is_volume(&name) && path.is_dir() && is_servers_data(&path)? {
            fs::rename(path, &trash)?;
            fs::remove_dir_all(&trash)?;
        }
    }
    Ok(())
}

/// Returns true for the names that servers give to finished and unfinished backups.
fn is_backup(name: &str) -> bool {
    let has_all_parts = name.split('_').count() == 5;
    name.starts_with("berth_") && name.ends_with(".snapshot") && has_all_parts
        || name.starts_with("backup-of-berth-") && name.ends_with(".partial")
}

/// Returns true if the folder holds a server's data, or if its server never got that far. Other
/// provisioners name their volumes as Berth does, so the folder's name is not enough.
fn is_servers_data(volume: &Path) -> io::Result<bool> {
    let names = file_names(volume)?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    let is_unused = names.iter().all(|name| name == "lock");
    Ok(has_data(volume) || has("log.witness") || has("creating") || is_unused)
}

fn file_names(folder: &Path) -> io::Result<Vec<String>> {
    let entries = fs::read_dir(folder)?;
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    names.collect()
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// Promise: the data of an install that runs are never deleted. After a clean-up they are
    /// (control).
    #[test]
    fn folders_are_deleted_only_after_a_clean_up() {
        let root = TempDir::new().expect("a folder");
        let state = root.path().join("agent");
        let ledger = [root.path().join("ledger")];
        fs::create_dir(&state).expect("made");
        fs::create_dir(&ledger[0]).expect("made");
        fs::write(state.join(AGENTS_LOCK), "").expect("written");
        assert!(delete_folders(&ledger, &state).is_err() && ledger[0].exists());
        fs::write(state.join(CLEANING_UP), "").expect("written");
        delete_folders(&ledger, &state).expect("deleted");
        assert!(!ledger[0].exists() && !state.exists());
    }

    /// Promise: other programs' files in Berth's folders stay, also a volume that is named like a
    /// server's. The servers' volumes and backups go (control).
    #[test]
    fn other_programs_files_stay() {
        let root = TempDir::new().expect("a folder");
        let state = root.path().join("agent");
        let shared = [root.path().join("berth")];
        let write = |path: PathBuf| {
            fs::create_dir_all(path.parent().expect("a parent")).expect("made");
            fs::write(&path, "").expect("written");
            path
        };
        write(state.join(CLEANING_UP));
        let volume = |number: u8, file: &str| format!("pvc-{number:036}/{file}");
        let own_files = [
            volume(1, "identity"),
            volume(1, "note"),
            volume(2, "lock"),
            "berth_2026-01-31T14-02-11Z_7_prod_berth-0.snapshot".to_owned(),
            "backup-of-berth-0.partial".to_owned(),
        ];
        let other_files = [
            volume(3, "PG_VERSION"),
            "minio/format.json".to_owned(),
            "berth_final.snapshot".to_owned(),
        ];
        let own_files = own_files.map(|name| write(shared[0].join(name)));
        let other_files = other_files.map(|name| write(shared[0].join(name)));
        delete_folders(&shared, &state).expect("deleted");
        assert!(other_files.iter().all(|path| path.exists()));
        assert!(!own_files.iter().any(|path| path.exists()));
        assert_eq!(file_names(&shared[0]).expect("listed").len(), 3);
    }

    /// Promise: the conflist goes only after the verdict, and only if another network takes over.
    /// The last row is the control.
    #[tokio::test(start_paused = true)]
    async fn only_a_deletion_beside_another_network_removes_the_conflist() {
        for (verdict, has_exited, has_other, stays) in [
            ("", true, true, true),
            (DELETED, false, true, true),
            (DELETED, true, false, true),
            (DELETED, true, true, false),
        ] {
            let folder = TempDir::new().expect("a folder");
            let ours = folder.path().join("10-berth.conflist");
            fs::write(&ours, PLUGIN).expect("written");
            if has_other {
                fs::write(folder.path().join("10-flannel.conflist"), "{}").expect("written");
            }
            let path = folder.path().join("removal");
            fs::write(&path, verdict).expect("written");
            let _held = lock(&path).await.ok().filter(|_| !has_exited);
            hand_back(&path, [ours.as_path()].into_iter()).await;
            assert_eq!(ours.exists(), stays, "{verdict} {has_exited} {has_other}");
        }
    }
}
