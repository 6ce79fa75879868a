//! Parses the record of an installation, which `berth_conventions::installation` writes. It holds
//! the image and the pod settings, so that the nodes can be cleaned after the agents are gone.

use std::path::{Component, Path};

use berth_conventions::installation::{self, KEY, SERVER_SERVICES};
use k8s_openapi::api::core::v1::{
    Affinity, LocalObjectReference, PodSecurityContext, ResourceRequirements, Service,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::inventory::Inventory;
use super::names::{CLEAN_UP, DAEMON_SET, SYSTEM};
use super::object::{Object, Texts};

const DEFAULT_FOLDERS: [&str; 3] = [
    "/var/lib/berth",
    "/var/lib/berth-agent",
    "/var/lib/berth-backups",
];

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub namespace: Option<String>,
    pub namespace_metadata: ObjectMeta,
    /// The labels and annotations of the agents' DaemonSet.
    pub metadata: ObjectMeta,
    pub pod_metadata: ObjectMeta,
    pub pod: PodSettings,
    pub container: ContainerSettings,
    /// Some of the agents' environment variables.
    pub variables: Texts,
    /// The nodes' folders for the servers' volumes and for the backups.
    pub folders: Vec<String>,
    /// The manifests that recreate the servers' Services with their cluster IPs.
    pub services: Vec<Service>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PodSettings {
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
    pub node_selector: Option<Texts>,
    pub affinity: Option<Affinity>,
    pub security_context: Option<PodSecurityContext>,
    pub runtime_class_name: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ContainerSettings {
    pub image: Option<String>,
    pub image_pull_policy: Option<String>,
    pub resources: Option<ResourceRequirements>,
}

impl Record {
    /// Parses the record in the ConfigMap that the operator or an earlier run has written.
    pub fn stored_in(config_map: &Object) -> Option<serde_json::Result<Self>> {
        let json = serde_json::from_str::<Value>(config_map.entry(KEY)?);
        Some(json.and_then(|json| Self::deserialize(&json)))
    }

    /// Describes the installation, from the first of these sources that exists:
    /// 1. the agents' DaemonSet,
    /// 2. the `stored` record,
    /// 3. the clean-up DaemonSet that a failed `helm uninstall` has left behind.
    pub fn describe(inventory: &Inventory, stored: Option<&Self>) -> serde_json::Result<Self> {
        let template = match (inventory.agents(), stored) {
            (None, Some(stored)) => return Ok(stored.clone()),
            (agents, _) => agents
                .or_else(|| inventory.find(DAEMON_SET, CLEAN_UP))
                .or_else(|| inventory.find_in(SYSTEM, DAEMON_SET, CLEAN_UP)),
        };
        let json =
            |object: Option<&Object>| object.map_or(Value::Null, |found| Value::clone(&found.json));
        let services = SERVER_SERVICES
            .iter()
            .filter_map(|name| inventory.find("service", name))
            .map(|service| json(Some(service)));
        let mut record = Self::deserialize(&installation::describe(
            &json(inventory.namespace()),
            &json(template),
            &json(inventory.find("statefulset.apps", "berth")),
            &Vec::from_iter(services),
        ))?;
        record.namespace = Some(inventory.home.clone());
        // The servers' StatefulSet or Services may have been deleted already.
        if let Some(stored) = stored {
            if record.folders.is_empty() {
                record.folders.clone_from(&stored.folders);
            }
            if record.services.is_empty() {
                record.services.clone_from(&stored.services);
            }
        }
        Ok(record)
    }

    /// Returns the nodes' folders in which Berth may have data.
    pub fn folders(&self) -> Folders<'_> {
        let configured = self.folders.iter().map(String::as_str);
        let mut all = Vec::from_iter(configured.chain(DEFAULT_FOLDERS));
        all.sort_unstable();
        all.dedup();
        let is_named_after_berth = |folder: &&str| match Path::new(folder).components().next_back()
        {
            Some(Component::Normal(last)) => last.to_string_lossy().contains("berth"),
            _ => false,
        };
        let (purged, shared) = all.into_iter().partition(is_named_after_berth);
        Folders { purged, shared }
    }
}

pub struct Folders<'a> {
    /// The folders from which `--purge` deletes Berth's files.
    pub purged: Vec<&'a str>,
    /// The configured folders that do not have "berth" in their name. They are not touched, because
    /// the image of release 0.9.0 would delete other programs' files in them too.
    pub shared: Vec<&'a str>,
}

#[cfg(test)]
mod tests {
    use super::Record;

    /// Promise: a folder that may be shared is never purged. One named after Berth is (control).
    #[test]
    fn only_berths_own_folders_are_purged() {
        let folders = ["/", "/mnt/data", "/berth/..", "/mnt/berth/"];
        let record = Record {
            folders: folders.map(str::to_owned).into(),
            ..Record::default()
        };
        let folders = record.folders();
        assert_eq!(folders.shared, ["/", "/berth/..", "/mnt/data"]);
        assert!(folders.purged.contains(&"/mnt/berth/"));
    }
}
