//! Deletes everything that an ordinary uninstall keeps. On the nodes, that is the ledger (Berth's
//! database of addresses). In Kubernetes, it is the ledger's copy, the certificates, and all of
//! Berth's custom resources.

use std::path::{Component, Path};

use berth_conventions::installation::{self, CONFIG_MAP};
use berth_conventions::output::note;
use serde_json::{Value, json};

use super::chart::Chart;
use super::cluster::Cluster;
use super::nodes::{self, Outcome};
use super::objects;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{condition, items, name, text};

pub const DAEMON_SET: &str = "berth-purge";
const DEFAULT_FOLDERS: [&str; 3] = [
    "/var/lib/berth",
    "/var/lib/berth-agent",
    "/var/lib/berth-backups",
];
/// The ConfigMaps that the operator and berthctl create, without the prefix `berth-`.
const CONFIG_MAPS: &str = "ca cluster copy decision disks hosts members node rebuild version";
/// Name prefixes, in the form `KIND/NAME`, of objects that the operator and berthctl create. Their
/// ConfigMaps are listed separately, in [`CONFIG_MAPS`].
const PREFIXES: [&str; 7] = [
    "secret/berth-authority",
    "secret/berth-member-",
    "secret/berth-copy-",
    "persistentvolumeclaim/data-berth-",
    "persistentvolumeclaim/berth-survivor",
    "lease.coordination.k8s.io/berth-operator",
    "poddisruptionbudget.policy/berth-operator",
];

/// The folders on the nodes in which Berth has data.
pub struct Folders<'a> {
    pub deleted: Vec<&'a str>,
    /// The folders that were configured in the Helm values and do not have "berth" in their name.
    /// They are not deleted, because other programs may keep their data there too.
    shared: Vec<&'a str>,
}

impl<'a> Folders<'a> {
    pub fn of(record: &'a Value) -> Self {
        let mut all = Vec::from_iter(items(&record["folders"]).map(text).chain(DEFAULT_FOLDERS));
        all.sort_unstable();
        all.dedup();
        let is_own = |folder: &&str| match Path::new(folder).components().next_back() {
            Some(Component::Normal(last)) => last.to_string_lossy().contains("berth"),
            _ => false,
        };
        let (deleted, shared) = all.into_iter().partition(is_own);
        Self { deleted, shared }
    }
}

/// Runs the full removal. Returns notes for the user.
pub fn run(
    cluster: &Cluster,
    chart: &Chart,
    record: &Value,
    outcome: &Outcome,
) -> Result<Vec<String>, Error> {
    if matches!(outcome, Outcome::Waiting { .. }) {
        note(&outcome.describe());
        return Err(Error::with_remedy(
            "the ledger was kept, because the clean-up of the nodes is not finished",
            "run this command again after that",
        ));
    }
    let namespace = &cluster.namespace;
    cluster.wait(|| {
        let servers = nodes::pods(cluster, namespace, "server")?;
        let stopping = servers.first().map(name);
        Ok(stopping.map_or(Ok(()), |pod| {
            Err(format!("the server {pod} is still stopping"))
        }))
    })?;
    let folders = Folders::of(record);
    let mut notes = vec!["All of Berth's objects are deleted.".to_owned()];
    if *outcome == Outcome::Clean {
        let names = folders.deleted.join(", ");
        note(&format!("deleting {names} on the nodes"));
        delete_folders(cluster, chart, record, &folders.deleted)?;
        notes.push("The ledger and its backups on the nodes are deleted.".to_owned());
    }

    let mut doomed = objects::resolve(cluster, &chart.kept)?;
    doomed.extend(
        CONFIG_MAPS
            .split(' ')
            .map(|map| format!("configmap/berth-{map}")),
    );
    let kinds = "secrets,persistentvolumeclaims,leases,poddisruptionbudgets";
    let is_own = |object: &String| PREFIXES.iter().any(|prefix| object.starts_with(prefix));
    doomed.extend(objects::names(cluster, kinds)?.into_iter().filter(is_own));
    doomed.extend(volumes(cluster)?);
    cluster.delete(namespace, &doomed)?;

    if has_only_berth(cluster, &doomed)? {
        doomed.push(format!("namespace/{namespace}"));
        cluster.delete(namespace, &doomed[doomed.len() - 1..])?;
    } else {
        notes.push(format!(
            "The namespace {namespace} stays, because it may hold more than Berth."
        ));
    }
    // Wait until the objects are really gone. Otherwise an immediate reinstall could find objects
    // that are still being deleted.
    cluster.wait(|| {
        let mut words = vec!["get", "--ignore-not-found", "--output=name"];
        words.extend(doomed.iter().map(String::as_str));
        let left = cluster.run_in(namespace, &words)?;
        let left = String::from_utf8_lossy(&left);
        let first = left.lines().next();
        Ok(first.map_or(Ok(()), |object| {
            Err(format!("{object} is still being deleted"))
        }))
    })?;
    cluster.delete(
        installation::NAMESPACE,
        &[format!("configmap/{CONFIG_MAP}")],
    )?;
    for folder in folders.shared {
        notes.push(format!(
            "{folder} stays on the nodes, because other programs may use it too. Delete Berth's files there by hand."
        ));
    }
    Ok(notes)
}

/// Lists the PersistentVolumes of Berth's servers. Each volume is backed by a folder on a node.
pub fn volumes(cluster: &Cluster) -> Result<Vec<String>, Error> {
    let all = cluster.list(&cluster.namespace, &["persistentvolumes"])?;
    let own = all
        .iter()
        .filter(|volume| volume["spec"]["storageClassName"] == "berth");
    Ok(own
        .map(|volume| format!("persistentvolume/{}", name(volume)))
        .collect())
}

/// Returns true if the namespace can be deleted safely. Its name must contain "berth". It must also
/// have no workloads, Services or data besides the objects in `doomed`, which are being deleted.
fn has_only_berth(cluster: &Cluster, doomed: &[String]) -> Result<bool, Error> {
    let kinds = "deployments,statefulsets,daemonsets,cronjobs,pods,services,secrets,configmaps,persistentvolumeclaims";
    let is_known =
        |object: &String| doomed.contains(object) || object == "configmap/kube-root-ca.crt";
    Ok(cluster.namespace.contains("berth") && objects::names(cluster, kinds)?.iter().all(is_known))
}

/// Deletes `folders` on every node. This runs a modified copy of the clean-up DaemonSet.
fn delete_folders(
    cluster: &Cluster,
    chart: &Chart,
    record: &Value,
    folders: &[&str],
) -> Result<(), Error> {
    let namespace = &nodes::choose_namespace(cluster, chart, record)?;
    let mut set = chart.daemon_set(record, namespace);
    set["metadata"]["name"] = DAEMON_SET.into();
    let component = "app.kubernetes.io/component";
    set["spec"]["selector"]["matchLabels"][component] = "purge".into();
    set["spec"]["template"]["metadata"]["labels"][component] = "purge".into();
    let pod = &mut set["spec"]["template"]["spec"];
    let mut idle = pod["containers"][0].clone();
    for key in ["lifecycle", "volumeMounts"] {
        idle[key] = Value::Null;
    }
    let mut deleting = idle.clone();
    deleting["name"] = "delete".into();
    deleting["command"] = json!([&["berth-operator", "delete-folders"], folders].concat());
    pod["initContainers"] = json!([deleting]);
    pod["containers"] = json!([idle]);
    pod["volumes"] = Value::Null;
    pod["serviceAccountName"] = Value::Null;

    let object = [format!("daemonset/{DAEMON_SET}")];
    cluster.delete(namespace, &object)?;
    cluster.kubectl.create(&set)?;
    let deleted = cluster.wait(|| {
        let set = cluster.get_in(namespace, "daemonset", DAEMON_SET)?;
        let ready = set["status"]["numberReady"].as_u64();
        if nodes::desired_count(&set).is_some_and(|count| ready == Some(count as u64)) {
            return Ok(Ok(()));
        }
        let pods = nodes::pods(cluster, namespace, "purge")?;
        let busy = pods.iter().find(|pod| condition(pod, "Ready") != "True");
        Ok(Err(nodes::obstacle(cluster, &set, busy)?))
    });
    // Delete the DaemonSet after a failure too. The next run creates it again.
    cluster.delete(namespace, &object)?;
    deleted?;
    cluster.wait(|| {
        let pods = nodes::pods(cluster, namespace, "purge")?;
        let stopping = pods.first().map(name);
        Ok(stopping.map_or(Ok(()), |pod| {
            Err(format!("the pod {pod} is still stopping"))
        }))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Folders;

    /// Promise: a folder that may be shared is never deleted. One named after Berth is (control).
    #[test]
    fn only_berths_own_folders_are_deleted() {
        let record = json!({"folders": ["/", "/mnt/data", "/berth/..", "/mnt/berth/"]});
        let folders = Folders::of(&record);
        assert_eq!(folders.shared, ["/", "/berth/..", "/mnt/data"]);
        assert!(folders.deleted.contains(&"/mnt/berth/"));
    }
}
