//! Berth's plugin and the network's configuration, put where the node's runtime looks for them. The configuration comes last:
//! as soon as it is there, pods are started. A plugin that somebody has added to the configuration stays.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_client::{Client, Options};
use berth_conventions::conf_dir::configurations;
use berth_proto::v1::{Displacement, StatusRequest, StatusResponse};
use serde_json::Value;
use tracing::info;

use super::folders::Folders;
use super::foreign::{check_order, displaced};
use super::{Node, conflist};
use crate::files::{read_json, replace};

pub const PLUGIN: &str = "berth-cni";
/// The plugin reads the cluster's name from this file beside it, for network definitions that name none.
const CLUSTER_FILE: &str = "berth-cni.cluster";
/// containerd runs it for every pod, and berth-cni can serve as it.
const LOOPBACK: &str = "loopback";
const STATUS_WITHIN: Duration = Duration::from_secs(5);
const PROGRAM_MODE: u32 = 0o755;
const FILE_MODE: u32 = 0o644;

/// What belongs on a node.
pub struct Installation {
    pub node: Node,
    /// The plugin that came with this program.
    pub plugin: PathBuf,
    /// The Kubernetes cluster's name in Berth.
    pub cluster: String,
    /// Whether the folders' paths are the node's own, and not those of a container's volumes.
    pub is_on_node: bool,
}

/// The reason why an install is incomplete.
#[derive(Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The agent is not ready for pods.
    Agent(String),
    Fault(String),
}

impl Obstacle {
    pub fn reason(&self) -> &str {
        let (Self::Agent(reason) | Self::Fault(reason)) = self;
        reason
    }
}

impl From<String> for Obstacle {
    fn from(reason: String) -> Self {
        Self::Fault(reason)
    }
}

impl Installation {
    /// The place of the network's configuration in a folder; none = there is none to install.
    pub fn target(&self, conf_dir: &Path) -> Option<PathBuf> {
        let name = self.node.conflist.as_ref()?.file_name()?;
        (!self.node.secondary_only).then(|| conf_dir.join(name))
    }

    /// Installs in the runtime's folders, and then in those that the user has set besides.
    pub async fn install(&self, folders: &Folders) -> Result<(), Obstacle> {
        let plugin = read(&self.plugin)?;
        let mut outcome = Ok(());
        // Some of the runtime's folders may be read-only.
        for bin_dir in &folders.bin_dirs {
            outcome = self.install_plugin(&plugin, bin_dir, folders.has_program(LOOPBACK));
            if outcome.is_ok() {
                break;
            }
        }
        outcome?;
        self.configure(&folders.conf_dir, folders).await?;
        if let Some(bin_dir) = self
            .node
            .bin_dir
            .as_ref()
            .filter(|own| !folders.bin_dirs.contains(own))
        {
            self.install_plugin(
                &plugin,
                bin_dir,
                bin_dir.join(LOOPBACK).symlink_metadata().is_ok(),
            )?;
        }
        if let Some(conf_dir) = self
            .node
            .conf_dir
            .as_ref()
            .filter(|own| **own != folders.conf_dir)
        {
            self.configure(conf_dir, folders).await?;
        }
        Ok(())
    }

    /// The configurations and plugins that have been installed in these folders and in the user's.
    pub fn files(&self, folders: &Folders) -> Vec<PathBuf> {
        let conf_dirs = self.node.conf_dir.iter().chain([&folders.conf_dir]);
        let mut files = Vec::from_iter(conf_dirs.filter_map(|folder| self.target(folder)));
        files.retain(|file| file.with_added_extension("own").exists());
        let bin_dirs = folders.bin_dirs.iter().chain(&self.node.bin_dir);
        files.extend(
            bin_dirs
                .map(|folder| folder.join(PLUGIN))
                .filter(|file| file.exists()),
        );
        files
    }

    fn install_plugin(
        &self,
        plugin: &[u8],
        bin_dir: &Path,
        has_loopback: bool,
    ) -> Result<(), String> {
        self.install_cluster_name(bin_dir)?;
        let installed = bin_dir.join(PLUGIN);
        let loopback = bin_dir.join(LOOPBACK);
        // An earlier release's copy may need a C library that the node lacks.
        if !is_there(&installed, plugin) {
            if read(&installed).is_ok_and(|old| is_there(&loopback, &old)) {
                put(&loopback, plugin, PROGRAM_MODE)?;
            }
            put(&installed, plugin, PROGRAM_MODE)?;
        }
        if !has_loopback && !self.node.secondary_only {
            put(&loopback, plugin, PROGRAM_MODE)?;
        }
        Ok(())
    }

    async fn configure(&self, conf_dir: &Path, folders: &Folders) -> Result<(), Obstacle> {
        if let (Some(source), Some(target)) = (&self.node.conflist, self.target(conf_dir)) {
            self.install_conflist(source, &target, folders).await?;
        }
        Ok(self.remove_earlier_conflists(conf_dir)?)
    }

    /// After a change of the file's name, or to secondary networks only, the runtime might go on choosing the old file.
    fn remove_earlier_conflists(&self, conf_dir: &Path) -> Result<(), String> {
        let target = self.target(conf_dir);
        let is_earlier = |path: &PathBuf| {
            let copy = fs::read_to_string(path.with_added_extension("own"));
            Some(path) != target.as_ref() && copy.is_ok_and(|copy| copy.contains(PLUGIN))
        };
        let (earlier, others): (Vec<PathBuf>, Vec<PathBuf>) =
            configurations(conf_dir).into_iter().partition(is_earlier);
        // A runtime without any configuration cannot end a pod.
        for path in earlier.iter().filter(|_| !others.is_empty()) {
            let mut foreign = others
                .iter()
                .filter(|other| Some(*other) != target.as_ref());
            if !foreign.any(|other| conflist::leads_to(&read_json(other), &read_json(path), path)) {
                fs::remove_file(path)
                    .and_then(|()| fs::remove_file(path.with_added_extension("own")))
                    .map_err(|error| format!("cannot remove {}: {error}", path.display()))?;
                info!(file = %path.display(), "removed an earlier CNI configuration");
            }
        }
        Ok(())
    }

    /// Most clusters have the default name, and need no file.
    fn install_cluster_name(&self, bin_dir: &Path) -> Result<(), String> {
        let file = bin_dir.join(CLUSTER_FILE);
        match self.cluster == "default" && !file.exists() {
            true => Ok(()),
            false => put(&file, self.cluster.as_bytes(), FILE_MODE),
        }
    }

    async fn install_conflist(
        &self,
        source: &Path,
        target: &Path,
        folders: &Folders,
    ) -> Result<(), Obstacle> {
        let mut content = berth_conventions::input::text_file(source)
            .map_err(|error| {
                format!(
                    "cannot read {}: {error}; check that berth-operator runs and has written it",
                    source.display()
                )
            })?
            .into_bytes();
        let mut ours: Value = serde_json::from_slice(&content)
            .map_err(|error| format!("{} is not valid JSON: {error}", source.display()))?;
        self.check_beside(&ours)?;
        if self.is_on_node
            && let Some(Value::Object(beside)) = ours.pointer_mut("/plugins/0/beside")
        {
            let conf_dir = target.parent().unwrap_or(target).to_string_lossy();
            beside.insert("confDir".to_owned(), conf_dir.into());
            content = format!("{ours:#}\n").into_bytes();
        }
        // Our part alone, under an ending that no runtime reads.
        let copy = target.with_added_extension("own");
        let previous = Some(read_json(&copy)).filter(Value::is_object);
        let updated = || conflist::updated(&installed(target), previous.as_ref(), &ours);
        // The way back to the other network must not depend on the agent or the servers.
        if let Some(changed) = conflist::with_beside(installed(target), &ours) {
            put(target, format!("{changed:#}\n").as_bytes(), FILE_MODE)?;
        }
        if updated().is_some() {
            folders.check_programs(&ours, target)?;
            check_order(&ours, target)?;
            self.check_overlay(&ours)?;
            self.check_ready(&ours, target).await?;
            // Read again: a mesh's installer may have written while the agent was asked.
            match updated() {
                Some(whole) if whole == ours => put(target, &content, FILE_MODE)?,
                Some(whole) => put(target, format!("{whole:#}\n").as_bytes(), FILE_MODE)?,
                None => {}
            }
        }
        put(&copy, &content, FILE_MODE)?;
        Ok(self.install_node_cidrs(&ours)?)
    }

    /// Otherwise the agent would learn of a new Service CIDR only from the next ADD.
    fn install_node_cidrs(&self, network: &Value) -> Result<(), String> {
        let cidrs = node_cidrs(network);
        let file = self.node.socket.with_file_name("node-cidrs");
        match cidrs.is_empty() && !file.exists() {
            true => Ok(()),
            false => put(&file, cidrs.join("\n").as_bytes(), FILE_MODE),
        }
    }

    /// A new pod may mount the record before the operator has added `beside`, and that conflist would take all pods over.
    fn check_beside(&self, network: &Value) -> Result<(), String> {
        if self.node.beside_cidrs.is_some() && network["plugins"][0]["beside"].is_null() {
            return Err("this pod runs with --beside-cidrs, but the CNI configuration lacks the key beside; wait two minutes \
                for the operator and the rollout, then restart this pod".to_owned());
        }
        Ok(())
    }

    /// In a rolling update the configuration reaches a node before its new agent does.
    fn check_overlay(&self, network: &Value) -> Result<(), String> {
        let main = &network["plugins"][0];
        let is_overlay = main["type"] == PLUGIN && main["mode"] == "overlay";
        match is_overlay && self.node.overlay == "off" {
            true => Err("the CNI configuration needs the overlay, but this pod runs with --overlay off; wait for the rollout to replace \
                this pod, or pass --overlay to both berth-agent and `berth-operator node`".to_owned()),
            false => Ok(()),
        }
    }

    /// Whether a pod would get an address now. A full subnet is no reason to keep pods waiting that need none of it.
    async fn check_ready(&self, network: &Value, target: &Path) -> Result<(), Obstacle> {
        let request = StatusRequest {
            vswitch: vswitch(network).to_owned(),
            displacement: displacement(network, target)?,
            ..StatusRequest::default()
        };
        match self.ask_agent(request).await {
            Ok(status) if status.ready || status.exhausted => Ok(()),
            Ok(status) => Err(Obstacle::Agent(status.reason)),
            Err(error) => Err(Obstacle::Agent(format!(
                "cannot get the status of berth-agent: {error}"
            ))),
        }
    }

    pub async fn ask_agent(
        &self,
        mut request: StatusRequest,
    ) -> Result<StatusResponse, berth_client::Error> {
        let options = Options {
            deadline: STATUS_WITHIN,
            wait_for_server: false,
            ..Options::socket(&self.node.socket.to_string_lossy())
        };
        request.node.clone_from(&self.node.name);
        Client::new(options)?.status(request).await
    }
}

/// The configuration at Berth's place. A link is none: an uninstall has left it there for Multus.
fn installed(target: &Path) -> Value {
    if target.is_symlink() && !target.with_added_extension("own").exists() {
        Value::Null
    } else {
        read_json(target)
    }
}

/// The question for the agent before another plugin loses the node. The agent cannot judge the links of another main plugin than Berth's.
fn displacement(network: &Value, target: &Path) -> Result<Option<Displacement>, String> {
    let main = &network["plugins"][0];
    let Some(file) = displaced(network, target).filter(|_| main["type"] == PLUGIN) else {
        return Ok(None);
    };
    let installed = installed(target);
    let is_ours = installed["plugins"][0]["type"] == PLUGIN;
    if main["beside"].is_object() && !is_ours && conflist::is_cluster_network(&installed) {
        return Err(format!(
            "{} belongs to the other network; set the Helm value network.file to another name that sorts first",
            target.display()
        ));
    }
    let mtu = main["mtu"].as_u64().and_then(|mtu| mtu.try_into().ok());
    Ok(Some(Displacement {
        file,
        mtu: mtu.unwrap_or_default(),
        uplink: main["uplink"].as_str().unwrap_or_default().to_owned(),
        node_cidrs: node_cidrs(network),
    }))
}

fn node_cidrs(network: &Value) -> Vec<String> {
    let listed = network["plugins"][0]["node_cidrs"].as_array();
    let cidrs = listed.into_iter().flatten().filter_map(Value::as_str);
    cidrs.map(str::to_owned).collect()
}

/// The subnet that the network names for all its pods.
fn vswitch(network: &Value) -> &str {
    let plugins = conflist::plugins(network).iter();
    let mut named = plugins.filter_map(|plugin| plugin["ipam"]["vswitch"].as_str());
    named.next().unwrap_or_default()
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn is_there(path: &Path, content: &[u8]) -> bool {
    let length = fs::metadata(path).map(|found| found.len());
    length.is_ok_and(|length| length == content.len() as u64)
        && fs::read(path).is_ok_and(|found| found == content)
}

fn put(path: &Path, content: &[u8], mode: u32) -> Result<(), String> {
    if is_there(path, content) {
        return Ok(());
    }
    replace(path, content, mode).map_err(|trouble| {
        format!(
            "{}; make that folder writable, or let the runtime read another",
            crate::chain(&trouble)
        )
    })?;
    info!(file = %path.display(), "installed");
    Ok(())
}

#[cfg(test)]
mod tests;
