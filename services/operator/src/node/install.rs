//! Berth's plugin and the network's configuration, put where the node's runtime looks for them. The configuration comes last:
//! as soon as it is there, pods are started. A plugin that somebody has added to the configuration stays.

use std::convert::Infallible;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_client::{Client, Options};
use berth_proto::v1::{Displacement, StatusRequest};
use serde_json::Value;
use tokio::time::sleep;
use tracing::{info, warn};

use super::foreign::{Foreign, check_order, configurations, displaced};
use super::{Node, conflist};
use crate::files::{read_json, replace};

pub const PLUGIN: &str = "berth-cni";
/// The plugin reads the cluster's name from this file beside it, for network definitions that name none.
const CLUSTER_FILE: &str = "berth-cni.cluster";
/// containerd runs it for every pod, and berth-cni can serve as it.
const LOOPBACK: &str = "loopback";
/// A changed configuration is in place this much later.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// While pods wait for the first one.
const TRY_EVERY: Duration = Duration::from_secs(1);
const STATUS_WITHIN: Duration = Duration::from_secs(5);
const PROGRAM_MODE: u32 = 0o755;
const FILE_MODE: u32 = 0o644;

/// What belongs on a node.
pub struct Installation {
    node: Node,
    /// The plugin that came with this program.
    plugin: PathBuf,
    /// The Kubernetes cluster's name in Berth.
    cluster: String,
}

// === impl Installation ===

impl Installation {
    pub fn new(node: &Node, cluster: &str) -> Self {
        let program = std::env::current_exe().unwrap_or_default();
        Self {
            node: node.clone(),
            plugin: program.with_file_name(PLUGIN),
            cluster: cluster.to_owned(),
        }
    }

    /// Keeps it as it should be, and says so when pods get another network.
    pub async fn keep(&self, mut foreign: Foreign) -> Infallible {
        let mut said = String::new();
        loop {
            let reason = self.install().await.err().unwrap_or_default();
            if reason != said && !reason.is_empty() {
                warn!(
                    reason,
                    "cannot install the CNI plugin or its configuration on this node yet; trying again"
                );
            }
            let is_installed = reason.is_empty();
            said = reason;
            if let Some(ours) = self.target().filter(|_| is_installed) {
                foreign.look(&ours).await;
            }
            sleep(if is_installed { LOOK_EVERY } else { TRY_EVERY }).await;
        }
    }

    /// Where the network's configuration goes; none = there is none to install.
    fn target(&self) -> Option<PathBuf> {
        let name = self.node.conflist.as_ref()?.file_name()?;
        (!self.node.secondary_only).then(|| self.node.conf_dir.join(name))
    }

    async fn install(&self) -> Result<(), String> {
        if self.node.conflist.is_none() && !self.node.secondary_only {
            return Ok(());
        }
        let plugin = read(&self.plugin)?;
        self.install_cluster_name()?;
        let installed = self.node.bin_dir.join(PLUGIN);
        let loopback = self.node.bin_dir.join(LOOPBACK);
        // An earlier release's copy may need a C library that the node lacks.
        if read(&installed).is_ok_and(|old| old != plugin && read(&loopback) == Ok(old)) {
            put(&loopback, &plugin, PROGRAM_MODE)?;
        }
        put(&installed, &plugin, PROGRAM_MODE)?;
        let (Some(source), Some(target)) = (&self.node.conflist, self.target()) else {
            return self.remove_earlier_conflists();
        };
        // A link counts even if it leads nowhere here: its target may be outside of this container.
        if loopback.symlink_metadata().is_err() {
            put(&loopback, &plugin, PROGRAM_MODE)?;
        }
        self.install_conflist(source, &target).await?;
        self.remove_earlier_conflists()
    }

    /// After a change of the file's name, or to secondary networks only, the runtime might go on choosing the old file.
    fn remove_earlier_conflists(&self) -> Result<(), String> {
        let is_earlier = |path: &PathBuf| {
            let copy = fs::read_to_string(path.with_added_extension("own"));
            Some(path) != self.target().as_ref() && copy.is_ok_and(|copy| copy.contains(PLUGIN))
        };
        let (earlier, others): (Vec<PathBuf>, Vec<PathBuf>) = configurations(&self.node.conf_dir)
            .into_iter()
            .partition(is_earlier);
        // A runtime without any configuration cannot end a pod.
        for path in earlier.iter().filter(|_| !others.is_empty()) {
            let mut foreign = others
                .iter()
                .filter(|other| Some(*other) != self.target().as_ref());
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
    fn install_cluster_name(&self) -> Result<(), String> {
        let file = self.node.bin_dir.join(CLUSTER_FILE);
        match self.cluster == "default" && !file.exists() {
            true => Ok(()),
            false => put(&file, self.cluster.as_bytes(), FILE_MODE),
        }
    }

    async fn install_conflist(&self, source: &Path, target: &Path) -> Result<(), String> {
        let content = berth_client::input::text_file(source)
            .map_err(|error| format!("cannot read {}: {error}", source.display()))?
            .into_bytes();
        let ours: Value = serde_json::from_slice(&content)
            .map_err(|error| format!("{} is not valid JSON: {error}", source.display()))?;
        self.check_beside(&ours)?;
        // Our part alone, under an ending that no runtime reads.
        let copy = target.with_added_extension("own");
        let previous = Some(read_json(&copy)).filter(Value::is_object);
        let updated = || conflist::updated(&read_json(target), previous.as_ref(), &ours);
        // The way back to the other network must not depend on the agent or the servers.
        if let Some(changed) = conflist::with_beside(read_json(target), &ours) {
            put(target, format!("{changed:#}\n").as_bytes(), FILE_MODE)?;
        }
        if updated().is_some() {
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
        self.install_node_cidrs(&ours)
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
    async fn check_ready(&self, network: &Value, target: &Path) -> Result<(), String> {
        let options = Options {
            deadline: STATUS_WITHIN,
            wait_for_server: false,
            ..Options::socket(&self.node.socket.to_string_lossy())
        };
        let agent = Client::new(options).map_err(|error| error.to_string())?;
        let status = StatusRequest {
            node: self.node.name.clone(),
            vswitch: vswitch(network).to_owned(),
            displacement: displacement(network, target)?,
        };
        match agent.status(status).await {
            Ok(status) if status.ready || status.exhausted => Ok(()),
            Ok(status) => Err(status.reason),
            Err(error) => Err(format!("cannot get the status of berth-agent: {error}")),
        }
    }
}

/// The question for the agent before another plugin loses the node. The agent cannot judge the links of another main plugin than Berth's.
fn displacement(network: &Value, target: &Path) -> Result<Option<Displacement>, String> {
    let main = &network["plugins"][0];
    let Some(file) = displaced(network, target).filter(|_| main["type"] == PLUGIN) else {
        return Ok(None);
    };
    let installed = read_json(target);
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
    replace(path, content, mode).map_err(|trouble| crate::chain(&trouble))?;
    info!(file = %path.display(), "installed");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;
    use tempfile::TempDir;

    use super::{Installation, Node, PLUGIN, read_json};

    fn installation(conflist: &str) -> (TempDir, Installation) {
        let folder = TempDir::new().expect("a folder");
        let path = |name: &str| folder.path().join(name);
        fs::write(path("berth-cni"), "a program").expect("written");
        fs::write(path("10-berth.conflist"), conflist).expect("written");
        let node = Node {
            name: "worker-1".to_owned(),
            certificate_only: false,
            socket: path("agent.sock"),
            conflist: Some(path("10-berth.conflist")),
            overlay: "off".to_owned(),
            beside_cidrs: None,
            secondary_only: false,
            conf_dir: path("conf"),
            bin_dir: path("bin"),
        };
        let installation = Installation {
            node,
            plugin: path("berth-cni"),
            cluster: "east".to_owned(),
        };
        (folder, installation)
    }

    /// Promise: pods are not started on a node whose agent does not answer; what is installed stays without it, and is put back if somebody
    /// else's plugin was written over ours.
    #[tokio::test]
    async fn the_configuration_comes_last() {
        let (folder, installation) = installation("{}");
        let path = |name: &str| folder.path().join(name);
        let refused = installation.install().await.expect_err("no agent");
        assert!(refused.contains("status of berth-agent"), "{refused}");
        assert!(path("bin/berth-cni").exists() && !path("conf").exists());

        fs::create_dir(path("conf")).expect("made");
        fs::write(path("conf/10-berth.conflist"), "{}").expect("written");
        fs::write(path("bin/berth-cni"), "another").expect("written");
        assert_eq!(installation.install().await, Ok(()));
        let plugin = fs::read_to_string(path("bin/berth-cni"));
        assert_eq!(plugin.expect("there"), "a program");
    }

    /// Promise: the way back reaches a node without its agent, while other changes wait (the control). The other network's file stays.
    #[tokio::test]
    async fn the_way_back_needs_no_agent() {
        let conflist = |serve: &str, mtu: u32| json!({"plugins": [{"type": PLUGIN, "mtu": mtu, "beside": {"serve": serve}}]});
        let (folder, installation) = installation(&conflist("none", 1400).to_string());
        let target = folder.path().join("conf/10-berth.conflist");
        fs::create_dir(folder.path().join("conf")).expect("made");
        let flannel = json!({"plugins": [{"type": "flannel"}]});
        for (before, after, words) in [
            (flannel.clone(), flannel, "network.file"),
            (conflist("all", 1300), conflist("none", 1300), "berth-agent"),
        ] {
            fs::write(&target, before.to_string()).expect("written");
            let refused = installation.install().await.expect_err("no agent");
            assert!(refused.contains(words), "{refused}");
            assert_eq!(read_json(&target), after);
        }
    }

    /// Promise: an outdated conflist takes no pods from the other network. Without the ranges it goes on to the agent (the control).
    #[tokio::test]
    async fn a_conflist_without_beside_waits() {
        let (_folder, mut installation) = installation("{}");
        for (cidrs, words) in [(Some("10.244.0.0/16"), "beside"), (None, "berth-agent")] {
            installation.node.beside_cidrs = cidrs.map(str::to_owned);
            let refused = installation.install().await.expect_err("it waits");
            assert!(refused.contains(words), "{refused}");
        }
    }

    /// Promise: the agent gets the Service CIDRs without waiting for an ADD.
    #[tokio::test]
    async fn node_cidrs_reach_the_agent() {
        let conflist =
            r#"{"plugins":[{"type":"berth-cni","node_cidrs":["10.96.0.0/12","fd00:96::/112"]}]}"#;
        let (folder, installation) = installation(conflist);
        let path = |name: &str| folder.path().join(name);
        fs::create_dir(path("conf")).expect("made");
        fs::write(path("conf/10-berth.conflist"), conflist).expect("written");
        assert_eq!(installation.install().await, Ok(()));
        let cidrs = fs::read_to_string(path("node-cidrs")).expect("there");
        assert_eq!(cidrs, "10.96.0.0/12\nfd00:96::/112");
    }

    /// Promise: for secondary networks a node gets the plugin and its cluster's name, and nothing that the main plugin owns.
    #[tokio::test]
    async fn secondary_networks_get_no_configuration() {
        let (folder, mut installation) = installation("{}");
        let path = |name: &str| folder.path().join(name);
        installation.node.secondary_only = true;
        assert_eq!(installation.install().await, Ok(()));
        assert!(path("bin/berth-cni").exists());
        assert!(!path("conf").exists() && !path("bin/loopback").exists());
        let cluster = fs::read_to_string(path("bin/berth-cni.cluster"));
        assert_eq!(cluster.expect("there"), "east");
    }

    /// Promise: an earlier configuration goes once the node has another one, but not while Multus wraps it.
    #[tokio::test]
    async fn an_earlier_configuration_goes() {
        let (folder, mut installation) = installation("{}");
        installation.node.secondary_only = true;
        let path = |name: &str| folder.path().join("conf").join(name);
        let ours = r#"{"name": "pods", "plugins": [{"type": "berth-cni"}]}"#;
        fs::create_dir(path("")).expect("made");
        for (name, content, stays) in [
            ("10-berth.conflist", ours, true),
            ("10-berth.conflist.own", ours, true),
            ("00-multus.conf", r#"{"clusterNetwork": "pods"}"#, true),
            ("00-multus.conf", r#"{"clusterNetwork": "other"}"#, false),
        ] {
            fs::write(path(name), content).expect("written");
            assert_eq!(installation.install().await, Ok(()));
            assert_eq!(path("10-berth.conflist").exists(), stays, "{content}");
            assert!(path(name).exists());
        }
    }

    /// Promise: a node without the plugin loopback gets ours, and a node with one keeps it.
    #[tokio::test]
    async fn loopback_is_installed_only_where_there_is_none() {
        let (folder, installation) = installation("{}");
        let loopback = folder.path().join("bin/loopback");
        for expected in ["a program", "the node's own"] {
            installation.install().await.expect_err("no agent");
            assert_eq!(fs::read_to_string(&loopback).expect("there"), expected);
            fs::write(&loopback, "the node's own").expect("written");
        }
    }

    /// Promise: an upgrade replaces loopback only if that is a copy of the old plugin.
    #[tokio::test]
    async fn our_loopback_is_upgraded() {
        let (folder, installation) = installation("{}");
        let loopback = folder.path().join("bin/loopback");
        installation.install().await.expect_err("no agent");
        for (found, expected) in [("old", "a program"), ("foreign", "foreign")] {
            fs::write(loopback.with_file_name(PLUGIN), "old").expect("written");
            fs::write(&loopback, found).expect("written");
            installation.install().await.expect_err("no agent");
            assert_eq!(fs::read_to_string(&loopback).expect("there"), expected);
        }
    }

    /// Promise: the overlay's configuration waits for an agent that has the overlay.
    #[tokio::test]
    async fn the_overlay_waits_for_its_agent() {
        let conflist = r#"{"plugins": [{"type": "berth-cni", "mode": "overlay"}]}"#;
        let (_folder, mut installation) = installation(conflist);
        let refused = installation.install().await.expect_err("it is off");
        assert!(refused.contains("--overlay"), "{refused}");
        installation.node.overlay = "vxlan".to_owned();
        let refused = installation.install().await.expect_err("no agent");
        assert!(refused.contains("status of berth-agent"), "{refused}");
    }

    /// Promise: a wider `serve` waits for the checks of a first install, and a narrower one does not (the control).
    #[tokio::test]
    async fn serving_more_pods_is_checked() {
        let conflist =
            |serve: &str| json!({"plugins": [{"type": PLUGIN, "beside": {"serve": serve}}]});
        for (old, new, waits) in [
            ("none", "chosen", true),
            ("chosen", "all", true),
            ("all", "chosen", false),
        ] {
            let (folder, installation) = installation(&conflist(new).to_string());
            let path = |name: &str| folder.path().join("conf").join(name);
            let target = path("10-berth.conflist");
            fs::create_dir(path("")).expect("made");
            fs::write(path("10-flannel.conf"), r#"{"type": "flannel"}"#).expect("written");
            fs::write(&target, conflist(old).to_string()).expect("written");
            assert_eq!(installation.install().await.is_err(), waits);
            let question = super::displacement(&conflist(new), &target).expect("allowed");
            assert_eq!(question.is_some(), waits);
        }
    }
}
