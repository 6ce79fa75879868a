//! Another network's configuration that pods of this node get instead of ours. The runtime takes the first file by name, and says nothing.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_client::beside::{Beside, Serve};
use serde_json::Value;
use tokio::time::Instant;
use tracing::warn;

use super::install::PLUGIN;
use super::{conflist, reference};
use crate::events::{warn_once, warning};
use crate::files::read_json;
use crate::{chain, cluster};

/// Kubernetes forgets events after an hour.
const SAY_EVERY: Duration = Duration::from_secs(300);
const ENDINGS: [&str; 3] = ["conf", "conflist", "json"];

pub struct Foreign {
    node: String,
    kubeconfig: Option<PathBuf>,
    said: Option<(String, Instant)>,
}

// === impl Foreign ===

impl Foreign {
    pub fn new(node: &str, kubeconfig: Option<PathBuf>) -> Self {
        Self {
            node: node.to_owned(),
            kubeconfig,
            said: None,
        }
    }

    /// Says it in the log and as an event of the node: at once, and again while it lasts.
    pub async fn look(&mut self, ours: &Path) {
        let Some(note) = note(ours) else {
            self.said = None;
            return;
        };
        let is_said = |(said, at): &(String, Instant)| *said == note && at.elapsed() < SAY_EVERY;
        if self.said.as_ref().is_some_and(is_said) {
            return;
        }
        self.said = Some((note.clone(), Instant::now()));
        let event = warning(reference(&self.node), ("Install", "OtherNetwork"), &note);
        match cluster::client(self.kubeconfig.as_deref()).await {
            Ok(kubernetes) => warn_once(&kubernetes, event).await,
            Err(error) => warn!(unwritten = chain(&error), "{note}"),
        }
    }
}

/// The reason why pods may not get the installed configuration.
fn note(file: &Path) -> Option<String> {
    let ours = read_json(file);
    let all = configurations(file.parent()?);
    let first = all.first()?;
    if first != file && !conflist::leads_to(&read_json(first), &ours, file) {
        if let Some(advice) = multus_advice(first, &ours) {
            return Some(format!("no pod on this node gets Berth; {advice}"));
        }
        return Some(format!(
            "pods on this node use the CNI configuration {}, because it sorts before Berth's {}; remove that file, \
             or set the Helm value network.file to a name that sorts first",
            name(first),
            name(file)
        ));
    }
    let beside = Beside::parse(&ours["plugins"][0]["beside"]).ok()?;
    let has_other = all
        .iter()
        .any(|other| other != file && conflist::is_cluster_network(&read_json(other)));
    (beside.serve != Serve::All && !has_other).then(|| {
        "network.beside is set, but this node's CNI folder has no other network; start that network, or set the Helm values \
         network.confDir and network.binDir to the runtime's folders (with k3s's own Flannel: \
         /var/lib/rancher/k3s/agent/etc/cni/net.d and /var/lib/rancher/k3s/data/cni)".to_owned()
    })
}

/// The name of the other plugin's file that serves the node, unless Berth serves as many pods already. `target` is the place for `ours`.
pub fn displaced(ours: &Value, target: &Path) -> Option<String> {
    let mut all = configurations(target.parent()?);
    if conflist::widens(&read_json(target), ours) {
        all.retain(|file| !uses_berth(file) && !conflist::leads_to(&read_json(file), ours, target));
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
    (!uses_berth(first) && !conflist::leads_to(&read_json(first), ours, target))
        .then(|| name(first))
}

/// Refuses a place before Multus, because berth-cni hands pods straight to the other network.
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
    let plugin = conflist::plugins(&other).first().unwrap_or(&other)["type"].as_str()?;
    (plugin.starts_with("multus") && ours["plugins"][0]["beside"].is_object()).then(|| {
        format!("let the Helm value network.file sort after {}, and set Multus' clusterNetwork to the path of Berth's file", name(file))
    })
}

fn uses_berth(file: &Path) -> bool {
    fs::read_to_string(file).is_ok_and(|text| text.contains(PLUGIN))
}

fn name(file: &Path) -> String {
    file.file_name().unwrap_or_default().display().to_string()
}

/// The files that runtimes read, in their order.
pub fn configurations(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut files = Vec::from_iter(entries.map(|entry| entry.path()));
    files.retain(|path| {
        let ending = path.extension().and_then(|ending| ending.to_str());
        ending.is_some_and(|ending| ENDINGS.contains(&ending))
    });
    files.sort();
    files
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::{Foreign, configurations, displaced, note};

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
        assert!(note(&ours).expect("a note").contains("k3s"));
        fs::write(
            ours.with_file_name("10-flannel.conf"),
            r#"{"type": "flannel"}"#,
        )
        .expect("written");
        assert_eq!(note(&ours), None);
    }

    /// Promise: a file that comes before ours is noticed whenever it appears, and not any more when it is gone.
    #[tokio::test]
    async fn a_file_that_comes_first_is_noticed() {
        let folder = TempDir::new().expect("a folder");
        let path = |name: &str| folder.path().join(name);
        let ours = path("10-berth.conflist");
        let nobody = Some(path("no-kubeconfig"));
        let mut foreign = Foreign::new("worker-1", nobody);
        for name in ["10-berth.conflist", "05-readme.txt", "20-other.conflist"] {
            fs::write(path(name), "{}").expect("written");
        }
        foreign.look(&ours).await;
        assert!(foreign.said.is_none());
        fs::write(path("05-other.conf"), "{}").expect("written");
        foreign.look(&ours).await;
        assert!(foreign.said.is_some());
        assert_eq!(configurations(folder.path())[0], path("05-other.conf"));
        fs::remove_file(path("05-other.conf")).expect("removed");
        foreign.look(&ours).await;
        assert!(foreign.said.is_none());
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
            note(&path("10-berth.conflist"))
                .expect("a note")
                .contains("clusterNetwork")
        );
        assert!(super::check_order(&ours, &path("10-berth.conflist")).is_ok());
        assert!(super::check_order(&ours, &path("00-berth.conflist")).is_err());
        assert!(super::check_order(&serde_json::json!({}), &path("00-berth.conflist")).is_ok());
    }
}
