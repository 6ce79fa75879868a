//! Detects when this node's pods get another network's CNI configuration instead of Berth's. This
//! can go unnoticed, because the container runtime simply uses the file whose name sorts first.

use std::fs;
use std::path::Path;

use berth_conventions::beside::{Beside, Serve};
use berth_conventions::conf_dir::configurations;
use serde_json::Value;

use super::conflist::{self, PLUGIN};
use crate::files::read_json;

const CILIUM_ADVICE: &str = "set Cilium's Helm value cni.exclusive=false, and let Berth's network.file sort before Cilium's file";

/// Checks that new pods use the CNI configuration that Berth installed as `file`. Returns an
/// explanation if they do not. `loaded` is the configuration that the container runtime has loaded,
/// if the runtime reports it.
pub fn problem(file: &Path, loaded: Option<&Value>) -> Option<String> {
    let folder = file.parent()?;
    let all = configurations(folder);
    if !file.exists() {
        let advice = if file.with_added_extension("cilium_bak").exists() {
            CILIUM_ADVICE
        } else {
            "look for another network's installer, and stop it or tell it to keep other files"
        };
        return Some(format!(
            "another program keeps removing {}; {advice}",
            file.display()
        ));
    }
    let ours = read_json(file);
    let first = all.first()?;
    if first != file && !conflist::delegates_to(&read_json(first), &ours, file) {
        let advice = if conflist::main_plugin(&read_json(first))["type"] == "cilium-cni" {
            CILIUM_ADVICE
        } else {
            "set the Helm value network.file to a name that sorts first, or delete that file if its network is gone"
        };
        return Some(format!(
            "pods on this node use the CNI configuration {}, because it sorts before Berth's {}; {}",
            first.display(),
            name(file),
            multus_advice(first, &ours).as_deref().unwrap_or(advice)
        ));
    }
    if loaded.is_some_and(|network| !conflist::delegates_to(network, &ours, file)) {
        return Some(format!(
            "the container runtime has not loaded {}; see its log, and restart it",
            file.display()
        ));
    }
    let beside = Beside::parse(&ours["plugins"][0]["beside"]).ok()?;
    let other_advice = if loaded.is_some() {
        "network.beside.serve=all"
    } else {
        "network.confDir and network.binDir to the runtime's folders"
    };
    (beside.serve != Serve::All && !has_other_network(file)).then(|| {
        format!(
            "network.beside is set, but {} has no other network; start that network, or set the Helm value {other_advice}",
            folder.display()
        )
    })
}

/// Returns true if another pod network has a CNI configuration in the same folder as Berth's
/// `file`.
pub fn has_other_network(file: &Path) -> bool {
    let all = configurations(file.parent().unwrap_or(file));
    all.iter()
        .any(|other| other != file && conflist::is_cluster_network(&read_json(other)))
}

/// Returns true if Berth should rename its `file` so that it sorts first. That is the case if
/// exactly one other pod network has a CNI configuration, and that configuration sorts before
/// `file`.
///
/// If there are several other configurations, the first might wrap the next, as Multus and Istio
/// do. So the result is then false. It is also false if the only other network is Multus or Cilium,
/// because the user must decide in those cases.
pub fn sorts_before(file: &Path) -> bool {
    let mut others = configurations(file.parent().unwrap_or(file));
    others.retain(|other| !uses_berth(other) && conflist::is_cluster_network(&read_json(other)));
    let [other] = &others[..] else {
        return false;
    };
    let network = read_json(other);
    let plugin = conflist::main_plugin(&network)["type"]
        .as_str()
        .unwrap_or_default();
    other.as_path() < file && !plugin.starts_with("multus") && plugin != "cilium-cni"
}

/// Checks whether installing `ours` at `target` would take new pods away from another pod network.
/// If so, returns the name of that network's configuration file. Returns `None` if there is no such
/// network, or if Berth already serves those pods.
pub fn displaced(ours: &Value, target: &Path) -> Option<String> {
    let mut all = configurations(target.parent()?);
    if conflist::serves_more_pods(&read_json(target), ours) {
        all.retain(|file| {
            !uses_berth(file) && !conflist::delegates_to(&read_json(file), ours, target)
        });
    }
    if all
        .iter()
        .any(|file| file.with_added_extension("own").exists() || file == target && uses_berth(file))
    {
        return None;
    }
    let first = all
        .iter()
        .find(|file| conflist::is_cluster_network(&read_json(file)))?;
    (!uses_berth(first) && !conflist::delegates_to(&read_json(first), ours, target))
        .then(|| name(first))
}

/// Returns an error if Berth runs beside another network and its file would sort before Multus'
/// file. The runtime would then call berth-cni instead of Multus. berth-cni passes pods directly to
/// the other network, so they would lose their secondary interfaces.
pub fn check_order(ours: &Value, target: &Path) -> Result<(), String> {
    let all = configurations(target.parent().unwrap_or(target));
    let mut others = all.iter().filter(|file| *file != target);
    let bypassed = others.next().filter(|file| file.as_path() > target);
    match bypassed.and_then(|file| multus_advice(file, ours)) {
        Some(advice) => Err(format!(
            "pods would lose their secondary interfaces; {advice}"
        )),
        None => Ok(()),
    }
}

fn multus_advice(file: &Path, ours: &Value) -> Option<String> {
    let other = read_json(file);
    let plugin = conflist::main_plugin(&other)["type"].as_str()?;
    (plugin.starts_with("multus") && ours["plugins"][0]["beside"].is_object()).then(|| {
        format!("let the Helm value network.file sort after {}, and set Multus' clusterNetwork to the path of Berth's file", name(file))
    })
}

pub fn uses_berth(file: &Path) -> bool {
    fs::read_to_string(file).is_ok_and(|text| text.contains(PLUGIN))
}

fn name(file: &Path) -> String {
    file.file_name().unwrap_or_default().display().to_string()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::{displaced, problem};

    /// Promise: only another cluster network makes the first install wait, and an upgrade never does.
    #[test]
    fn only_another_cluster_network_is_displaced() {
        let folder = TempDir::new().expect("a folder");
        let target = folder.path().join("10-berth.conflist");
        let ours = serde_json::json!({"name": "pods", "plugins": [{"type": "berth-cni"}]});
        for (name, content, expected) in [
            ("99-loopback.conf", r#"{"type": "loopback"}"#, None),
            (
                "10-crio.conf",
                r#"{"name": "crio", "type": "bridge"}"#,
                None,
            ),
            (
                "10-flannel.conf",
                r#"{"type": "flannel"}"#,
                Some("10-flannel.conf"),
            ),
            (
                "00-multus.conf",
                r#"{"type": "multus", "clusterNetwork": "pods"}"#,
                None,
            ),
            (
                "00-multus.conf",
                r#"{"type": "multus", "clusterNetwork": "cbr0"}"#,
                Some("00-multus.conf"),
            ),
            ("10-berth.conflist", &ours.to_string(), None),
        ] {
            fs::write(folder.path().join(name), content).expect("written");
            assert_eq!(displaced(&ours, &target).as_deref(), expected, "{content}");
        }
    }

    /// Promise: a folder without the other network is named as the likely mistake.
    #[test]
    fn a_missing_other_network_is_noticed() {
        let folder = TempDir::new().expect("a folder");
        let ours = folder.path().join("10-berth.conflist");
        fs::write(
            &ours,
            r#"{"plugins": [{"type": "berth-cni", "beside": {}}]}"#,
        )
        .expect("written");
        assert!(problem(&ours, None).expect("a problem").contains("confDir"));
        fs::write(
            ours.with_file_name("10-flannel.conf"),
            r#"{"type": "flannel"}"#,
        )
        .expect("written");
        assert_eq!(problem(&ours, None), None);
    }

    /// Promise: each way in which pods miss Berth's file is named with its cause. A loaded first file is no problem (the control).
    #[test]
    fn a_file_that_is_not_in_use_is_noticed() {
        let folder = TempDir::new().expect("a folder");
        let path = |name: &str| folder.path().join(name);
        let file = path("10-berth.conflist");
        let ours = serde_json::json!({"plugins": [{"type": "berth-cni"}]});
        for name in ["10-berth.conflist", "05-readme.txt", "20-other.conflist"] {
            fs::write(path(name), ours.to_string()).expect("written");
        }
        let said = |loaded| problem(&file, Some(loaded)).unwrap_or_default();
        assert_eq!(said(&ours), "");
        assert!(said(&serde_json::Value::Null).contains("has not loaded"));
        fs::write(path("05-cilium.conf"), r#"{"type": "cilium-cni"}"#).expect("written");
        assert!(said(&ours).contains("cni.exclusive") && !said(&ours).contains("delete"));
        fs::write(path("00-other.conf"), "{}").expect("written");
        assert!(said(&ours).contains("00-other.conf"));
        fs::rename(&file, path("10-berth.conflist.cilium_bak")).expect("renamed");
        assert!(said(&ours).contains("keeps removing") && said(&ours).contains("Cilium"));
    }

    /// Promise: beside another network, Berth never goes before Multus. Alone, it may (the control).
    #[test]
    fn multus_stays_first() {
        let folder = TempDir::new().expect("a folder");
        let path = |name: &str| folder.path().join(name);
        let ours = serde_json::json!({"plugins": [{"type": "berth-cni", "beside": {}}]});
        fs::write(path("00-multus.conf"), r#"{"type": "multus-shim"}"#).expect("written");
        fs::write(path("10-berth.conflist"), ours.to_string()).expect("written");
        assert!(
            problem(&path("10-berth.conflist"), None)
                .expect("a problem")
                .contains("clusterNetwork")
        );
        assert!(super::check_order(&ours, &path("10-berth.conflist")).is_ok());
        assert!(super::check_order(&ours, &path("00-berth.conflist")).is_err());
        assert!(super::check_order(&serde_json::json!({}), &path("00-berth.conflist")).is_ok());
    }
}
