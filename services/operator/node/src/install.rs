//! Installs berth-cni and the CNI configuration where the node's container runtime looks for them.
//! The configuration is installed last, because pods start as soon as it exists. Plugins that other
//! programs have added to the configuration are preserved.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_client::{Client, Options};
use berth_conventions::beside::Serve;
use berth_conventions::conf_dir::configurations;
use berth_proto::v1::{Displacement, LinkMode, StatusRequest, StatusResponse};
use serde_json::Value;
use tracing::info;

use super::conflist::{self, PLUGIN};
use super::folders::Folders;
use super::foreign::{check_order, displaced, has_other_network, sorts_before};
use super::{Node, Overlay};
use crate::files::{read_json, replace};

/// The name of a file next to berth-cni that holds the cluster's name. berth-cni reads it if its
/// network configuration does not name a cluster.
const CLUSTER_FILE: &str = "berth-cni.cluster";
/// The name of the loopback plugin, which containerd runs for every pod. berth-cni can act as this
/// plugin if it is missing.
const LOOPBACK: &str = "loopback";
/// The default file name of Berth's CNI configuration. The container runtime uses the file that
/// sorts first. If another pod network's file sorts before this name, Berth uses `EARLIER_FILE`
/// instead. An example is minikube's `1-k8s.conflist`.
const DEFAULT_FILE: &str = "10-berth.conflist";
const EARLIER_FILE: &str = "00-berth.conflist";
/// The timeout of a status request to the agent.
const STATUS_WITHIN: Duration = Duration::from_secs(5);
const PROGRAM_MODE: u32 = 0o755;
const FILE_MODE: u32 = 0o644;

/// Describes the CNI files to install on a node.
pub struct Installation {
    pub node: Node,
    /// The path of the berth-cni binary that is shipped next to this program.
    pub plugin: PathBuf,
    /// The name by which Berth's servers identify this Kubernetes cluster.
    pub cluster: String,
    /// True if the process has entered the node's root file system, so that folder paths refer to
    /// the node directly. If false, they refer to volumes that are mounted in the container.
    pub is_on_node: bool,
}

/// The reason why the CNI plugin or configuration could not be installed.
#[derive(Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The agent is not ready to serve pods yet.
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
    /// Returns the path at which the CNI configuration is installed in `conf_dir`, or `None` if
    /// there is no configuration to install.
    pub fn target(&self, conf_dir: &Path) -> Option<PathBuf> {
        let mut name = self.node.conflist.as_ref()?.file_name()?;
        if name == DEFAULT_FILE
            && self.node.beside_cidrs.is_some()
            && sorts_before(&conf_dir.join(name))
        {
            name = EARLIER_FILE.as_ref();
        }
        (!self.node.secondary_only).then(|| conf_dir.join(name))
    }

    /// Installs the plugin and configuration in the runtime's folders, and then in any other
    /// folders that the user has set.
    pub async fn install(&self, folders: &Folders) -> Result<(), Obstacle> {
        let plugin = read(&self.plugin)?;
        let mut outcome = Ok(());
        // Install in the first plugin folder that works, because some of the runtime's folders may
        // be read-only.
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

    /// Returns the configurations and plugin binaries that Berth has installed, in `folders` and in
    /// the folders that the user has set.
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
        // When updating berth-cni, also update the `loopback` plugin if it is a copy of the old
        // berth-cni. The old binary may not run on this node, because earlier releases needed a C
        // library that the node may lack.
        if !has_content(&installed, plugin) {
            if read(&installed).is_ok_and(|old| has_content(&loopback, &old)) {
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

    /// Removes CNI configurations that Berth installed earlier and no longer uses. They are left
    /// over if the user changes the file name, or switches Berth to serve only secondary networks.
    /// The runtime could otherwise keep choosing the old file.
    fn remove_earlier_conflists(&self, conf_dir: &Path) -> Result<(), String> {
        let target = self.target(conf_dir);
        let is_earlier = |path: &PathBuf| {
            let copy = fs::read_to_string(path.with_added_extension("own"));
            Some(path) != target.as_ref() && copy.is_ok_and(|copy| copy.contains(PLUGIN))
        };
        let (earlier, others): (Vec<PathBuf>, Vec<PathBuf>) =
            configurations(conf_dir).into_iter().partition(is_earlier);
        // Keep the old files if no other configuration exists, because a runtime without any
        // configuration cannot stop a pod.
        for path in earlier.iter().filter(|_| !others.is_empty()) {
            let mut foreign = others
                .iter()
                .filter(|other| Some(*other) != target.as_ref());
            if !foreign
                .any(|other| conflist::delegates_to(&read_json(other), &read_json(path), path))
            {
                fs::remove_file(path)
                    .and_then(|()| fs::remove_file(path.with_added_extension("own")))
                    .map_err(|error| format!("cannot remove {}: {error}", path.display()))?;
                info!(file = %path.display(), "removed an earlier CNI configuration");
            }
        }
        Ok(())
    }

    /// Writes the cluster's name to a file next to the plugin. The file is not created for the
    /// default name, which most clusters use.
    fn install_cluster_name(&self, bin_dir: &Path) -> Result<(), String> {
        let file = bin_dir.join(CLUSTER_FILE);
        if self.cluster == "default" && !file.exists() {
            Ok(())
        } else {
            put(&file, self.cluster.as_bytes(), FILE_MODE)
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
        check_template(&ours, target, folders)?;
        if self.is_on_node
            && let Some(Value::Object(beside)) = ours.pointer_mut("/plugins/0/beside")
        {
            let conf_dir = target.parent().unwrap_or(target).to_string_lossy();
            beside.insert("confDir".to_owned(), conf_dir.into());
            content = format!("{ours:#}\n").into_bytes();
        }
        // Keep a copy of what Berth installs in a file with the extension `.own`. It tells Berth's
        // entries apart from plugins that other programs add later. Runtimes ignore files with that
        // extension.
        let copy = target.with_added_extension("own");
        let previous = Some(read_json(&copy)).filter(Value::is_object);
        let updated =
            || conflist::merge_with_installed(&read_installed(target), previous.as_ref(), &ours);
        // If the `beside` setting has changed so that Berth serves no additional pods, apply it
        // without asking the agent. Handing pods back to the other network must work even if the
        // agent or the servers are down.
        if let Some(changed) = conflist::with_beside(read_installed(target), &ours) {
            put(target, format!("{changed:#}\n").as_bytes(), FILE_MODE)?;
        }
        if updated().is_some() {
            folders.check_programs(&ours, target)?;
            check_order(&ours, target)?;
            self.check_overlay(&ours)?;
            self.check_ready(&ours, target).await?;
            // Read the installed file again, because a service mesh's installer may have changed it
            // while the agent was being asked.
            match updated() {
                Some(whole) if whole == ours => put(target, &content, FILE_MODE)?,
                Some(whole) => put(target, format!("{whole:#}\n").as_bytes(), FILE_MODE)?,
                None => {}
            }
        }
        put(&copy, &content, FILE_MODE)?;
        Ok(self.install_node_cidrs(&ours)?)
    }

    /// Writes the configuration's `node_cidrs`, which include the Service CIDRs, to a file next to
    /// the agent's socket. Otherwise the agent would learn of a new Service CIDR only at the next
    /// CNI ADD.
    fn install_node_cidrs(&self, network: &Value) -> Result<(), String> {
        let cidrs = node_cidrs(network);
        let file = self.node.socket.with_file_name("node-cidrs");
        if cidrs.is_empty() && !file.exists() {
            Ok(())
        } else {
            put(&file, cidrs.join("\n").as_bytes(), FILE_MODE)
        }
    }

    /// Returns an error if Berth is meant to run beside another network, but the CNI configuration
    /// lacks the `beside` key. This can happen if this pod starts before the operator has added the
    /// key. Installing that configuration would make Berth take over all of the other network's new
    /// pods.
    fn check_beside(&self, network: &Value) -> Result<(), String> {
        if self.node.beside_cidrs.is_some() && network["plugins"][0]["beside"].is_null() {
            return Err("this pod runs with --beside-cidrs, but the CNI configuration lacks the key beside; wait two minutes \
                for the operator and the rollout, then restart this pod".to_owned());
        }
        Ok(())
    }

    /// Returns an error if the configuration needs the overlay but this pod's agent runs without
    /// it. In a rolling update, the new configuration reaches a node before the new agent does.
    fn check_overlay(&self, network: &Value) -> Result<(), String> {
        let main = &network["plugins"][0];
        let mode = main["mode"].as_str().map(LinkMode::from);
        let is_overlay = main["type"] == PLUGIN && mode == Some(LinkMode::Overlay);
        if is_overlay && self.node.overlay == Overlay::Off {
            Err("the CNI configuration needs the overlay, but this pod runs with --overlay off; wait for the rollout to replace \
                this pod, or pass --overlay to both berth-agent and `berth-operator node`".to_owned())
        } else {
            Ok(())
        }
    }

    /// Asks the agent whether it can serve pods now. The agent also counts as ready if the subnet
    /// is full, so that pods that use other subnets are not kept waiting.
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

/// Returns an error if containerd has not yet generated the other pod network's CNI configuration
/// from its `conf_template`. containerd generates that file only while no CNI configuration exists.
/// If Berth wrote its own file first, the pods that Berth does not serve would never get a network.
fn check_template(network: &Value, target: &Path, folders: &Folders) -> Result<(), String> {
    let beside = &network["plugins"][0]["beside"];
    let serve = beside["serve"]
        .as_str()
        .and_then(|text| text.parse::<Serve>().ok());
    if folders.has_template
        && beside.is_object()
        && serve != Some(Serve::All)
        && !has_other_network(target)
    {
        return Err("containerd has not yet created the other network from its conf_template; check that this Node has a \
            podCIDR, or set the Helm value network.beside.serve=all".to_owned());
    }
    Ok(())
}

/// Reads the CNI configuration at `target`, where Berth installs its file.
///
/// An uninstall may leave a symlink at this path for Multus. That is not an installed
/// configuration, so a symlink without Berth's `.own` file next to it is read as `Null`.
fn read_installed(target: &Path) -> Value {
    if target.is_symlink() && !target.with_added_extension("own").exists() {
        Value::Null
    } else {
        read_json(target)
    }
}

/// Returns the details that the agent must check before Berth takes over the node from another CNI
/// plugin. Returns `None` if there is no such plugin.
///
/// Also returns `None` if the main plugin in `network` is not berth-cni, because the agent can
/// check only the links that berth-cni uses.
fn displacement(network: &Value, target: &Path) -> Result<Option<Displacement>, String> {
    let main = &network["plugins"][0];
    let Some(file) = displaced(network, target).filter(|_| main["type"] == PLUGIN) else {
        return Ok(None);
    };
    let installed = read_installed(target);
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

/// Returns the vSwitch that the CNI configuration names for all its pods, or an empty string if it
/// names none.
fn vswitch(network: &Value) -> &str {
    let plugins = conflist::plugins(network).iter();
    let mut named = plugins.filter_map(|plugin| plugin["ipam"]["vswitch"].as_str());
    named.next().unwrap_or_default()
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn has_content(path: &Path, content: &[u8]) -> bool {
    let length = fs::metadata(path).map(|found| found.len());
    length.is_ok_and(|length| length == content.len() as u64)
        && fs::read(path).is_ok_and(|found| found == content)
}

fn put(path: &Path, content: &[u8], mode: u32) -> Result<(), String> {
    if has_content(path, content) {
        return Ok(());
    }
    replace(path, content, mode).map_err(|trouble| {
        format!(
            "{}; make that folder writable, or let the runtime read another",
            berth_client::chain(&trouble)
        )
    })?;
    info!(file = %path.display(), "installed");
    Ok(())
}

#[cfg(test)]
mod tests;
