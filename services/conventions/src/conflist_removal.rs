//! Removes Berth's CNI configuration file (its conflist) from a node without breaking the other CNI
//! configurations. This code is used both when Berth is uninstalled, and by the installer that runs
//! with the agent.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::atomic_file;
use crate::conf_dir::configurations;
use crate::output::note;

const PLUGIN: &str = "berth-cni";

/// Another CNI configuration file in the same folder as Berth's conflist.
pub struct Configuration {
    path: PathBuf,
    text: String,
}

/// Removes Berth's conflist and its copies. There is one exception: Multus' configuration might
/// name the conflist's path. If so, and another CNI plugin is configured, that path is redirected
/// to the other plugin's configuration.
pub fn remove_conflist(path: &Path) -> io::Result<()> {
    // Check the content first, because another network plugin may have written its own file under
    // this name.
    if fs::read_to_string(path).is_ok_and(|text| text.contains(PLUGIN)) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_named = others(path)
            .iter()
            .any(|other| other.text.contains(&format!("/{name}\"")));
        match successor(path).filter(|_| is_named) {
            Some(next) => redirect(path, &next)?,
            None => remove(path)?,
        }
    }
    remove(&path.with_added_extension("cilium_bak"))?;
    remove(&path.with_added_extension("own"))
}

/// Replaces Berth's conflist with a symlink to `next`, another CNI plugin's configuration, or with
/// a copy of `next`. Simply deleting the conflist would break Multus. Multus selects the file once
/// at startup, but reads it again for every pod.
fn redirect(path: &Path, next: &Configuration) -> io::Result<()> {
    if next.path.extension() == path.extension() {
        // Remove the link of an interrupted run. If that fails, the next step reports the error.
        let link = path.with_added_extension("new");
        drop(fs::remove_file(&link));
        symlink(next.path.file_name().unwrap_or_default(), &link)?;
        fs::rename(&link, path)?;
    } else {
        // Wrap the single plugin's configuration in a list, because Multus expects a list in a
        // `.conflist` file.
        let plugin: Value = serde_json::from_str(&next.text)?;
        let list = json!({"cniVersion": plugin["cniVersion"], "name": plugin["name"], "plugins": [plugin]});
        atomic_file::write(path, 0o644, list.to_string())?;
    }
    note(&format!(
        "berth: Multus still names {}, so that file now stands for {}; delete it, and then restart Multus or change its clusterNetwork",
        path.display(),
        next.path.display()
    ));
    Ok(())
}

/// Returns the CNI configuration that the container runtime would use if Berth's conflist were
/// gone. Skips any configuration that might itself call Berth, such as that of Multus.
pub fn successor(conflist: &Path) -> Option<Configuration> {
    others(conflist)
        .into_iter()
        .find(|other| !other.may_call_berth())
}

impl Configuration {
    /// Returns true if this configuration might call berth-cni, directly or indirectly. Multus can
    /// delegate to Berth, and a service mesh can make its own copy of Berth's conflist.
    pub fn may_call_berth(&self) -> bool {
        self.text.contains(PLUGIN) || self.text.contains("multus")
    }
}

/// Returns the other CNI configurations in the conflist's folder, in the order in which the runtime
/// considers them.
pub fn others(conflist: &Path) -> Vec<Configuration> {
    let mut paths = conflist.parent().map(configurations).unwrap_or_default();
    paths.retain(|path| path != conflist);
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).ok()?;
        Some(Configuration { path, text })
    };
    paths.into_iter().filter_map(read).collect()
}

/// Removes a file if it exists. Existence is checked first, because on a read-only file system even
/// removing a missing file fails.
pub fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata().and_then(|_| fs::remove_file(path)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
