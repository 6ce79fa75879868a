//! The files that the installer has written. Without `--conflist` or `--installed-files` none is removed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::fd::AsRawFd;
use std::os::unix::fs::symlink;
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};

use berth_conventions::conf_dir::configurations;
use berth_conventions::output::note;
use serde_json::{Value, json};

use crate::arguments::CleanUp;
use crate::journal::{FileError, at};

/// The plugin `loopback` stays, because containerd needs it whatever the main plugin is.
const PLUGIN: &str = "berth-cni";
/// CRI-O ends a pod with the conflist that began it, so it still calls berth-cni for the pods that were handed to another plugin.
const CRIO_SOCKET: &str = "/run/crio/crio.sock";
/// `berth-operator install` lists its files there, one path a line.
const LIST: &str = "/var/lib/cni/berth-files";

/// Berth's files in every folder that it has used.
pub struct Installed {
    pub conflists: BTreeSet<PathBuf>,
    plugins: BTreeSet<PathBuf>,
    list: Option<PathBuf>,
    /// The folder that the paths lead through.
    _root: Option<File>,
}

/// Another file in the folder of Berth's conflist.
struct Configuration {
    path: PathBuf,
    text: String,
}

impl Installed {
    pub fn find(options: &CleanUp) -> Result<Self, FileError> {
        if !options.installed_files {
            return Ok(Self::below("/".as_ref(), None, options));
        }
        // A volume of the whole root would keep the node's other mounts busy. A hook's first parent is runc, which ends at once.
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

    /// The conflists after which the runtime would go on with another network plugin.
    pub fn succeeded(&self) -> Vec<PathBuf> {
        let all = self.conflists.iter();
        all.filter(|path| successor(path).is_some())
            .cloned()
            .collect()
    }

    /// The plugin stays while another configuration may call it.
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
    // The next plugin may have written its own file under this name.
    if fs::read_to_string(path).is_ok_and(|text| text.contains(PLUGIN)) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_named = others(path)
            .iter()
            .any(|other| other.text.contains(&format!("/{name}\"")));
        match successor(path).filter(|_| is_named) {
            Some(next) => redirect(path, &next).map_err(at(path))?,
            None => remove(path)?,
        }
    }
    remove(&path.with_added_extension("cilium_bak"))?;
    remove(&path.with_added_extension("own"))
}

/// Multus reads the file that it chose at its start for every pod, so that name must go on working.
fn redirect(path: &Path, next: &Configuration) -> std::io::Result<()> {
    let fresh = path.with_added_extension("new");
    // An interrupted run's. If it stays, the next step fails and says why.
    drop(fs::remove_file(&fresh));
    if next.path.extension() == path.extension() {
        symlink(next.path.file_name().unwrap_or_default(), &fresh)?;
    } else {
        // The ending tells Multus to expect a list.
        let plugin: Value = serde_json::from_str(&next.text)?;
        let list = json!({"cniVersion": plugin["cniVersion"], "name": plugin["name"], "plugins": [plugin]});
        fs::write(&fresh, list.to_string())?;
    }
    fs::rename(&fresh, path)?;
    note(&format!(
        "berth-agent: Multus still names {}, so that file now stands for {}; delete it, and then restart Multus or change its clusterNetwork",
        path.display(),
        next.path.display()
    ));
    Ok(())
}

fn successor(conflist: &Path) -> Option<Configuration> {
    others(conflist)
        .into_iter()
        .find(|other| !other.may_call_berth())
}

impl Configuration {
    /// Multus and a mesh's copy may only wrap Berth.
    fn may_call_berth(&self) -> bool {
        self.text.contains(PLUGIN) || self.text.contains("multus")
    }
}

/// The other files, in the runtime's order.
fn others(conflist: &Path) -> Vec<Configuration> {
    let mut paths = conflist.parent().map(configurations).unwrap_or_default();
    paths.retain(|path| path != conflist);
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).ok()?;
        Some(Configuration { path, text })
    };
    paths.into_iter().filter_map(read).collect()
}

/// A read-only folder refuses even the removal of a missing file, so this looks first.
pub fn remove(path: &Path) -> Result<(), FileError> {
    match path.symlink_metadata().and_then(|_| fs::remove_file(path)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(at(path)(error)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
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
