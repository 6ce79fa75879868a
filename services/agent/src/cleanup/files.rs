//! The files that `berth-operator node` has installed. Without `--conflist` none is removed.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use crate::arguments::CleanUp;
use crate::journal::{FileError, at};

/// What runtimes read.
const EXTENSIONS: [&str; 3] = ["conf", "conflist", "json"];
/// Not `loopback`: containerd needs it whatever the main plugin is.
const PLUGIN_FILES: [&str; 2] = ["berth-cni", "berth-cni.cluster"];
/// CRI-O ends a pod with the conflist that began it, so it still calls berth-cni for the pods that were handed to another plugin.
const CRIO_SOCKET: &str = "/run/crio/crio.sock";

/// Whether the runtime would go on with another network plugin. Multus and a mesh's copy may only wrap Berth.
pub fn has_successor(options: &CleanUp) -> bool {
    other_configurations(options)
        .iter()
        .any(|text| !may_call_berth(text))
}

pub fn remove_conflist(options: &CleanUp) -> Result<(), FileError> {
    let Some(path) = &options.conflist else {
        return Ok(());
    };
    // The next plugin may have written its own file under this name.
    if fs::read_to_string(path).is_ok_and(|text| text.contains("berth-cni")) {
        remove(path)?;
    }
    remove(&path.with_added_extension("own"))
}

pub fn remove_plugin(options: &CleanUp) -> Result<(), FileError> {
    let is_needed = other_configurations(options)
        .iter()
        .any(|text| may_call_berth(text) || Path::new(CRIO_SOCKET).exists());
    match options.cni_bin_dir.as_ref().filter(|_| !is_needed) {
        Some(folder) => PLUGIN_FILES
            .iter()
            .try_for_each(|name| remove(&folder.join(name))),
        None => Ok(()),
    }
}

fn may_call_berth(configuration: &str) -> bool {
    configuration.contains("berth-cni") || configuration.contains("multus")
}

fn other_configurations(options: &CleanUp) -> Vec<String> {
    let folder = options.conflist.as_deref().and_then(Path::parent);
    let entries = folder
        .into_iter()
        .flat_map(fs::read_dir)
        .flatten()
        .flatten();
    let paths = entries.map(|entry| entry.path()).filter(|path| {
        let extension = path.extension().unwrap_or_default();
        Some(path) != options.conflist.as_ref()
            && EXTENSIONS.iter().any(|known| extension == *known)
    });
    paths.flat_map(fs::read_to_string).collect()
}

pub fn remove(path: &Path) -> Result<(), FileError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(at(path)(error)),
        _ => Ok(()),
    }
}
