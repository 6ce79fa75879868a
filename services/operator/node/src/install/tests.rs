//! The installer on folders of the test, without an agent.

use std::fs;

use serde_json::json;
use tempfile::TempDir;

use super::{Folders, Installation, Node, Overlay, PLUGIN, read_json};
use crate::folders::Source;
use crate::runtime::Runtime;

async fn install(installation: &Installation) -> Result<(), String> {
    install_in(installation, &Folders::choose(&installation.node, None)).await
}

async fn install_in(installation: &Installation, folders: &Folders) -> Result<(), String> {
    let outcome = installation.install(folders).await;
    outcome.map_err(|obstacle| obstacle.reason().to_owned())
}

fn installation(conflist: &str) -> (TempDir, Installation) {
    let folder = TempDir::new().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    fs::write(path("berth-cni"), "a program").expect("written");
    fs::write(path("10-berth.conflist"), conflist).expect("written");
    let node = Node {
        name: "worker-1".to_owned(),
        socket: path("agent.sock"),
        conflist: Some(path("10-berth.conflist")),
        overlay: Overlay::Off,
        beside_cidrs: None,
        secondary_only: false,
        conf_dir: Some(path("conf")),
        bin_dir: Some(path("bin")),
    };
    let installation = Installation {
        node,
        plugin: path("berth-cni"),
        cluster: "east".to_owned(),
        is_on_node: false,
    };
    (folder, installation)
}

/// Promise: pods are not started on a node whose agent does not answer; what is installed stays without it, and is put back if somebody
/// else's plugin was written over ours.
#[tokio::test]
async fn the_configuration_comes_last() {
    let (folder, installation) = installation("{}");
    let path = |name: &str| folder.path().join(name);
    let refused = install(&installation).await.expect_err("no agent");
    assert!(refused.contains("status of berth-agent"), "{refused}");
    assert!(path("bin/berth-cni").exists() && !path("conf").exists());

    fs::create_dir(path("conf")).expect("made");
    fs::write(path("conf/10-berth.conflist"), "{}").expect("written");
    fs::write(path("bin/berth-cni"), "another").expect("written");
    assert_eq!(install(&installation).await, Ok(()));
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
        let refused = install(&installation).await.expect_err("no agent");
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
        let refused = install(&installation).await.expect_err("it waits");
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
    assert_eq!(install(&installation).await, Ok(()));
    let cidrs = fs::read_to_string(path("node-cidrs")).expect("there");
    assert_eq!(cidrs, "10.96.0.0/12\nfd00:96::/112");
}

/// Promise: for secondary networks a node gets the plugin and its cluster's name, and nothing that the main plugin owns.
#[tokio::test]
async fn secondary_networks_get_no_configuration() {
    let (folder, mut installation) = installation("{}");
    let path = |name: &str| folder.path().join(name);
    installation.node.secondary_only = true;
    assert_eq!(install(&installation).await, Ok(()));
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
        assert_eq!(install(&installation).await, Ok(()));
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
        install(&installation).await.expect_err("no agent");
        assert_eq!(fs::read_to_string(&loopback).expect("there"), expected);
        fs::write(&loopback, "the node's own").expect("written");
    }
}

/// Promise: an upgrade replaces loopback only if that is a copy of the old plugin.
#[tokio::test]
async fn our_loopback_is_upgraded() {
    let (folder, installation) = installation("{}");
    let loopback = folder.path().join("bin/loopback");
    install(&installation).await.expect_err("no agent");
    for (found, expected) in [("old", "a program"), ("foreign", "foreign")] {
        fs::write(loopback.with_file_name(PLUGIN), "old").expect("written");
        fs::write(&loopback, found).expect("written");
        install(&installation).await.expect_err("no agent");
        assert_eq!(fs::read_to_string(&loopback).expect("there"), expected);
    }
}

/// Promise: the overlay's configuration waits for an agent that has the overlay.
#[tokio::test]
async fn the_overlay_waits_for_its_agent() {
    let conflist = r#"{"plugins": [{"type": "berth-cni", "mode": "overlay"}]}"#;
    let (_folder, mut installation) = installation(conflist);
    let refused = install(&installation).await.expect_err("it is off");
    assert!(refused.contains("--overlay"), "{refused}");
    installation.node.overlay = Overlay::Vxlan;
    let refused = install(&installation).await.expect_err("no agent");
    assert!(refused.contains("status of berth-agent"), "{refused}");
}

/// Promise: a wider `serve` waits for the checks of a first install, and a narrower one does not (the control).
#[tokio::test]
async fn serving_more_pods_is_checked() {
    let conflist = |serve: &str| json!({"plugins": [{"type": PLUGIN, "beside": {"serve": serve}}]});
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
        assert_eq!(install(&installation).await.is_err(), waits);
        let question = super::displacement(&conflist(new), &target).expect("allowed");
        assert_eq!(question.is_some(), waits);
    }
}

/// Promise: the plugin goes into the runtime's first writable folder and into the user's, and `beside` names the runtime's folder.
#[tokio::test]
async fn the_runtimes_folders_come_first() {
    let conflist = |dir: &str| json!({"plugins": [{"type": PLUGIN, "beside": {"confDir": dir}}]});
    let (folder, mut installation) = installation(&conflist("/etc/cni/net.d").to_string());
    let path = |name: &str| folder.path().join(name);
    installation.is_on_node = true;
    installation.node.conf_dir = None;
    let runtime = Runtime {
        conf_dir: path("k3s"),
        bin_dirs: vec![path("berth-cni/unwritable"), path("first"), path("second")],
        network: json!(null),
        has_template: false,
    };
    fs::create_dir(path("k3s")).expect("made");
    fs::write(path("k3s/10-berth.conflist"), conflist("/old").to_string()).expect("written");
    let folders = Folders::choose(&installation.node, Some(&runtime));
    assert_eq!(install_in(&installation, &folders).await, Ok(()));
    let installed = ["k3s/10-berth.conflist", "first/berth-cni", "bin/berth-cni"].map(path);
    assert_eq!(installation.files(&folders), installed);
    assert_eq!(
        read_json(&installed[0]),
        conflist(&path("k3s").to_string_lossy())
    );
}

/// Promise: no configuration is written whose program the runtime would not find. With the program it goes on to the agent (the control).
#[tokio::test]
async fn a_missing_program_stops_the_configuration() {
    let conflist = json!({"plugins": [{"type": PLUGIN}, {"type": "bandwidth"}]});
    for (source, program) in [(Source::Runtime, "bandwidth"), (Source::Assumed, "flannel")] {
        let (folder, installation) = installation(&conflist.to_string());
        let path = |name: &str| folder.path().join(name);
        fs::create_dir(path("conf")).expect("made");
        fs::write(path("conf/10-flannel.conf"), r#"{"type": "flannel"}"#).expect("written");
        let folders = Folders {
            source,
            ..Folders::choose(&installation.node, None)
        };
        let refused = install_in(&installation, &folders)
            .await
            .expect_err("it is missing");
        assert!(refused.contains(&format!("plugin {program}")), "{refused}");
        std::os::unix::fs::symlink("/elsewhere", path("bin").join(program)).expect("linked");
        let refused = install_in(&installation, &folders)
            .await
            .expect_err("no agent");
        assert!(refused.contains("status of berth-agent"), "{refused}");
    }
}

/// Promise: the link that an uninstall has left for Multus does not count as the other network's file.
#[tokio::test]
async fn an_uninstalls_link_is_replaced() {
    let conflist = json!({"plugins": [{"type": PLUGIN, "beside": {}}]});
    let (folder, installation) = installation(&conflist.to_string());
    let path = |name: &str| folder.path().join("conf").join(name);
    fs::create_dir(path("")).expect("made");
    fs::write(
        path("10-flannel.conflist"),
        r#"{"plugins": [{"type": "flannel"}]}"#,
    )
    .expect("written");
    std::os::unix::fs::symlink("10-flannel.conflist", path("10-berth.conflist")).expect("linked");
    let refused = install(&installation).await.expect_err("no agent");
    assert!(refused.contains("status of berth-agent"), "{refused}");
}

/// Promise: beside minikube's network, Berth's file takes a name that sorts first. It keeps its name beside Flannel, and behind a wrapper
/// such as Multus (the controls).
#[test]
fn the_file_goes_before_the_other_network() {
    for (others, name) in [
        (&[["1-k8s.conflist", "bridge"]][..], "00-berth.conflist"),
        (&[["10-flannel.conflist", "flannel"]], "10-berth.conflist"),
        (&[["00-multus.conf", "multus-shim"]], "10-berth.conflist"),
        (
            &[
                ["02-istio-cni.conflist", "flannel"],
                ["10-flannel.conflist", "flannel"],
            ],
            "10-berth.conflist",
        ),
    ] {
        let (folder, mut installation) = installation("{}");
        installation.node.beside_cidrs = Some("10.244.0.0/16".into());
        let conf_dir = folder.path().join("conf");
        fs::create_dir(&conf_dir).expect("made");
        for [file, plugin] in others {
            fs::write(conf_dir.join(file), json!({"type": plugin}).to_string()).expect("written");
        }
        assert_eq!(installation.target(&conf_dir), Some(conf_dir.join(name)));
    }
}

/// Promise: Berth's file does not keep containerd from creating the other network from its template. Once that network is there, the
/// install goes on to the agent (the control).
#[tokio::test]
async fn containerds_template_comes_first() {
    let conflist = json!({"plugins": [{"type": PLUGIN, "beside": {"serve": "chosen"}}]});
    let (folder, installation) = installation(&conflist.to_string());
    let folders = Folders {
        has_template: true,
        ..Folders::choose(&installation.node, None)
    };
    let refused = install_in(&installation, &folders)
        .await
        .expect_err("it waits");
    assert!(refused.contains("conf_template"), "{refused}");
    fs::create_dir(folder.path().join("conf")).expect("made");
    fs::write(folder.path().join("conf/10-net.conf"), r#"{"type": "ptp"}"#).expect("written");
    let refused = install_in(&installation, &folders)
        .await
        .expect_err("no agent");
    assert!(refused.contains("status of berth-agent"), "{refused}");
}
