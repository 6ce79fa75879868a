//! Finds and removes the files that Berth's installer wrote on the node. Nothing is removed unless
//! `--conflist` or `--installed-files` is given.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};

use berth_conventions::conflist_removal::{self, others, successor};

use crate::arguments::CleanUp;
use crate::journal::{FileError, at};

/// The name of the plugin binary to remove. The installer may also have copied this binary under
/// the name `loopback`. That copy is kept, because containerd needs a `loopback` plugin for every
/// pod network.
const PLUGIN: &str = "berth-cni";
/// If this socket exists, the container runtime is CRI-O. CRI-O tears a pod down with the conflist
/// that created the pod. So it still needs berth-cni for the pods that Berth handed to another
/// network plugin.
const CRIO_SOCKET: &str = "/run/crio/crio.sock";
/// The file in which `berth-operator install` lists the files that it wrote, one path per line.
const LIST: &str = "/var/lib/cni/berth-files";

/// The files that Berth's installer wrote on this node. This includes files in folders that an
/// earlier installation used.
pub struct Installed {
    pub conflists: BTreeSet<PathBuf>,
    plugins: BTreeSet<PathBuf>,
    list: Option<PathBuf>,
    /// Keeps the host's root directory open, because the paths above are resolved through this file
    /// descriptor.
    _root: Option<File>,
}

impl Installed {
    pub fn find(options: &CleanUp) -> Result<Self, FileError> {
        if !options.installed_files {
            return Ok(Self::below("/".as_ref(), None, options));
        }
        // Reach the host's files through the parent process's root directory. Mounting the host's
        // root as a volume instead would keep the node's other mounts busy.
        //
        // Try twice. In a container hook, our first parent is runc, which exits immediately, and we
        // then get a new parent.
        let open = || File::open(format!("/proc/{}/root", parent_id()));
        let root = open().or_else(|_| open()).map_err(at("/proc".as_ref()))?;
        let path = PathBuf::from(format!("/proc/self/fd/{}", root.as_raw_fd()));
        Ok(Self {
            _root: Some(root),
            ..Self::below(&path, Some(LIST.into()), options)
        })
    }

    fn below(root: &Path, list: Option<PathBuf>, options: &CleanUp) -> Self {
        let on_node = |path: &Path| {
            path.strip_prefix("/")
                .map_or(path.to_owned(), |inner| root.join(inner))
        };
        let listed = String::from_iter(list.iter().flat_map(fs::read_to_string));
        let mut paths = Vec::from_iter(listed.lines().map(PathBuf::from));
        paths.extend(options.conflist.clone());
        paths.extend(
            options
                .cni_bin_dir
                .as_ref()
                .map(|folder| folder.join(PLUGIN)),
        );
        let (plugins, conflists) = paths
            .iter()
            .map(|path| on_node(path))
            .partition(|path| path.ends_with(PLUGIN));
        Self {
            conflists,
            plugins,
            list,
            _root: None,
        }
    }

    /// Returns those of Berth's conflists that have a successor. A successor is another network
    /// plugin's configuration in the same folder, which the runtime would use next.
    pub fn conflists_with_successor(&self) -> Vec<PathBuf> {
        let all = self.conflists.iter();
        all.filter(|path| successor(path).is_some())
            .cloned()
            .collect()
    }

    /// Removes Berth's conflists. Also removes the plugin binary, unless a remaining configuration
    /// may still call it.
    pub fn remove_all(&self) -> Result<(), FileError> {
        self.conflists
            .iter()
            .try_for_each(|path| remove_conflist(path))?;
        let mut others = self.conflists.iter().flat_map(|path| others(path));
        if others.any(|other| other.may_call_berth() || Path::new(CRIO_SOCKET).exists()) {
            return Ok(());
        }
        for plugin in &self.plugins {
            remove(plugin)?;
            remove(&plugin.with_added_extension("cluster"))?;
        }
        self.list.as_deref().map_or(Ok(()), remove)
    }
}

pub fn remove_conflist(path: &Path) -> Result<(), FileError> {
    conflist_removal::remove_conflist(path).map_err(at(path))
}

/// Removes a file if it exists.
pub fn remove(path: &Path) -> Result<(), FileError> {
    conflist_removal::remove(path).map_err(at(path))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tempfile::TempDir;

    use super::*;

    const OURS: &str = r#"{"plugins": [{"type": "berth-cni"}]}"#;

    fn write(root: &TempDir, name: &str, text: &str) -> PathBuf {
        let path = root.path().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("made");
        fs::write(&path, text).expect("written");
        path
    }

    /// Promise: the clean-up empties every folder that was listed, and leaves another network's file (the control).
    #[test]
    fn every_used_folder_is_cleaned() {
        let root = TempDir::new().expect("a folder");
        let names = [
            "old/10-berth.conflist",
            "new/00-berth.conflist",
            "usr/berth-cni",
            "opt/berth-cni",
        ];
        let mut ours = Vec::from(names.map(|name| write(&root, name, OURS)));
        ours.push(write(
            &root,
            &LIST[1..],
            &names.map(|name| format!("/{name}\n")).concat(),
        ));
        let flannel = write(&root, "new/10-flannel.conflist", "{}");
        let options = CleanUp {
            conflist: None,
            cni_bin_dir: None,
            installed_files: true,
            stage: None,
            pod_count_file: None,
        };
        Installed::below(root.path(), ours.last().cloned(), &options)
            .remove_all()
            .expect("removed");
        assert!(flannel.exists() && !ours.iter().any(|path| path.exists()));
    }

    /// Promise: a file that Multus names leads to the other network afterwards. One that it does not name goes (the control).
    #[test]
    fn multus_keeps_a_network() {
        let list = r#"{"plugins": [{"type": "flannel"}]}"#;
        for (named, successor, text, plugin) in [
            (
                "10-berth.conflist",
                "10-flannel.conflist",
                list,
                json!("flannel"),
            ),
            (
                "10-berth.conflist",
                "10-flannel.conf",
                r#"{"type": "flannel"}"#,
                json!("flannel"),
            ),
            (
                "10-flannel.conflist",
                "10-flannel.conflist",
                list,
                Value::Null,
            ),
        ] {
            let root = TempDir::new().expect("a folder");
            let multus = json!({"type": "multus-shim", "clusterNetwork": format!("/host/{named}")});
            write(&root, "00-multus.conf", &multus.to_string());
            write(&root, successor, text);
            let ours = write(&root, "10-berth.conflist", OURS);
            remove_conflist(&ours).expect("removed");
            let left: Value =
                serde_json::from_slice(&fs::read(&ours).unwrap_or_default()).unwrap_or_default();
            assert_eq!(left["plugins"][0]["type"], plugin, "{successor}");
        }
    }
}
