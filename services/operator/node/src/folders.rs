//! Determines a node's CNI folders, and records which files Berth has installed in them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use berth_conventions::conf_dir::{CONF_DIR, configurations};
use serde_json::Value;

use super::runtime::Runtime;
use super::{Node, conflist};
use crate::files::{self, WriteError, read_json};

const BIN_DIR: &str = "/opt/cni/bin";
/// The file that lists the files Berth has installed on this node, one path per line.
/// `berth-agent clean-up` reads it to know what to remove. No container that has a Kubernetes token
/// can write to it.
pub(crate) const INSTALLED: &str = "/var/lib/cni/berth-files";

/// The folders from which the container runtime loads CNI configurations and plugins.
pub struct Folders {
    pub conf_dir: PathBuf,
    pub bin_dirs: Vec<PathBuf>,
    pub source: Source,
    /// True if containerd creates a CNI configuration from its setting `conf_template`.
    pub has_template: bool,
}

/// Where the CNI folder paths came from: the container runtime, the user's flags, or the defaults.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Runtime,
    User,
    Assumed,
}

impl Folders {
    /// Chooses the CNI folders. It prefers those that the runtime reports, then the user's flags,
    /// and then the standard paths.
    pub fn choose(node: &Node, runtime: Option<&Runtime>) -> Self {
        match runtime {
            Some(runtime) => Self {
                conf_dir: runtime.conf_dir.clone(),
                bin_dirs: runtime.bin_dirs.clone(),
                source: Source::Runtime,
                has_template: runtime.has_template,
            },
            None => Self {
                conf_dir: node.conf_dir.clone().unwrap_or(CONF_DIR.into()),
                bin_dirs: vec![node.bin_dir.clone().unwrap_or(BIN_DIR.into())],
                has_template: false,
                source: if node.bin_dir.is_some() {
                    Source::User
                } else {
                    Source::Assumed
                },
            },
        }
    }

    /// Returns true if one of the plugin folders contains `name`. A dangling symlink counts too,
    /// because its target may exist outside this container.
    pub fn has_program(&self, name: &str) -> bool {
        let mut paths = self.bin_dirs.iter().map(|folder| folder.join(name));
        paths.any(|path| path.symlink_metadata().is_ok())
    }

    /// Returns an error if Berth's CNI configuration needs a plugin that the runtime would not
    /// find. Installing such a configuration would keep all pods from starting or stopping.
    ///
    /// If the runtime's folders are unknown and the defaults are assumed, the check is different.
    /// It verifies the guess by looking for the existing network's plugin in those folders.
    pub fn check_programs(&self, ours: &Value, target: &Path) -> Result<(), String> {
        let folders = Vec::from_iter(
            self.bin_dirs
                .iter()
                .map(|folder| folder.display().to_string()),
        )
        .join(", ");
        let missing = |plugin: &Value| {
            plugin["type"]
                .as_str()
                .filter(|name| !self.has_program(name))
                .map(str::to_owned)
        };
        if self.source == Source::Runtime
            && let Some(name) = conflist::plugins(ours).iter().find_map(missing)
        {
            return Err(format!(
                "Berth's CNI configuration needs the plugin {name}, which the runtime would not find in {folders}; install it there, \
                 or remove it from the Helm values network.plugin and network.chained"
            ));
        }
        if self.source == Source::Assumed && !target.exists() {
            let mut others = configurations(&self.conf_dir)
                .into_iter()
                .map(|file| read_json(&file));
            let other = others
                .find(conflist::is_cluster_network)
                .unwrap_or_default();
            if let Some(name) = missing(conflist::main_plugin(&other)) {
                return Err(format!(
                    "the runtime cannot be asked for its folders, and the other network's plugin {name} is not in {folders}; set the \
                     Helm value network.binDir to the folder that has it"
                ));
            }
        }
        Ok(())
    }
}

/// Adds `paths` to the node's list of installed files. Symlinks in the parent folders are resolved
/// first. The clean-up reads the node's files from inside a container, where an absolute symlink
/// would point to the wrong place.
pub fn record(paths: &[PathBuf]) -> Result<(), WriteError> {
    let list = Path::new(INSTALLED);
    let mut lines = BTreeSet::from_iter(files::read(list).lines().map(|line| format!("{line}\n")));
    let resolve = |path: &PathBuf| {
        Some(
            fs::canonicalize(path.parent()?)
                .ok()?
                .join(path.file_name()?),
        )
    };
    lines.extend(
        paths
            .iter()
            .filter_map(resolve)
            .map(|path| format!("{}\n", path.display())),
    );
    files::update(list, &String::from_iter(lines))
}
