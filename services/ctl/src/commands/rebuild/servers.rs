//! Reads the servers' StatefulSet, and the other objects that a restore or recovery depends on.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use berth_conventions::rebuild::{COPY, LOCK};
use berth_disks::published::{CONFIG_MAP, MEMBERS};
use berthctl_planner::Cluster;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume};
use serde::Deserialize;

use super::describe::{self, BEGUN, HELPERS, Objects};
use crate::kubernetes::node::Node;
use crate::kubernetes::pod::SERVERS;
use crate::kubernetes::stateful_set;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;

/// The access to Berth's servers in Kubernetes, and their objects as they were last read.
pub struct Servers {
    pub kubectl: Kubectl,
    pub context: Option<String>,
    pub namespace: String,
    pub timeout: Duration,
    /// The Nodes. They are read only once, because a cluster may have thousands.
    pub nodes: Vec<Node>,
    pub objects: Objects,
}

/// One of the objects that are fetched by name, in a single call of kubectl.
#[derive(Deserialize)]
#[serde(tag = "kind")]
enum Named {
    StatefulSet(Box<StatefulSet>),
    ConfigMap(Box<ConfigMap>),
    PersistentVolume(Box<PersistentVolume>),
}

impl Servers {
    pub fn find(
        context: Option<String>,
        namespace: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let kubectl = Kubectl::new(context.clone());
        let stateful_set = stateful_set::find(&kubectl, namespace)?;
        let namespace = stateful_set.metadata.namespace.clone().unwrap_or_default();
        // A cluster may have thousands of volumes, so later reads fetch only the servers' ones.
        let mut volumes: Vec<PersistentVolume> =
            kubectl.list(&namespace, "persistentvolumes", &[])?;
        let record = describe::record(&stateful_set)?;
        volumes.retain(|volume| describe::is_needed(volume, record.as_ref()));
        Ok(Self {
            nodes: Node::list(&kubectl)?,
            objects: Objects {
                stateful_set,
                volumes,
                ..Objects::default()
            },
            kubectl,
            context,
            namespace,
            timeout,
        })
    }

    /// Reads the objects again, and describes them for the planner.
    pub fn read(&mut self) -> Result<Cluster, Error> {
        let Self {
            kubectl, namespace, ..
        } = &self;
        let mut objects = Objects {
            pods: kubectl.list(namespace, "pods", &[SERVERS])?,
            helpers: kubectl.list(namespace, "pods", &[HELPERS])?,
            claims: kubectl.list(namespace, "persistentvolumeclaims", &[])?,
            ..Objects::default()
        };
        let known = self.objects.volumes.iter();
        let known = known.filter_map(|volume| volume.metadata.name.as_ref());
        let claims = objects.claims.iter();
        let claimed = claims.filter_map(|claim| claim.spec.as_ref()?.volume_name.as_ref());
        let volumes = known.chain(claimed);
        let mut names =
            BTreeSet::from_iter(volumes.map(|name| format!("persistentvolumes/{name}")));
        let maps = [BEGUN, CONFIG_MAP, COPY, LOCK, MEMBERS];
        names.extend(maps.map(|name| format!("configmaps/{name}")));
        let mut options = Vec::from_iter(names.iter().map(String::as_str));
        options.push("--ignore-not-found");
        let mut stateful_set = None;
        for object in kubectl.list(namespace, "statefulsets/berth", &options)? {
            match object {
                Named::StatefulSet(found) => stateful_set = Some(*found),
                Named::ConfigMap(map) => objects.maps.push(*map),
                Named::PersistentVolume(volume) => objects.volumes.push(*volume),
            }
        }
        objects.stateful_set = stateful_set.ok_or_else(|| {
            Error::with_remedy(
                "the StatefulSet berth was deleted",
                "install Berth's Helm chart, and run this command again",
            )
        })?;
        self.objects = objects;
        let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        describe::cluster(&self.objects, &self.nodes, now_s)
    }

    /// Runs kubectl in the servers' namespace, and returns its output.
    pub fn run(&self, arguments: &[&str]) -> Result<Vec<u8>, Error> {
        self.kubectl
            .run(&[arguments, &["--namespace", &self.namespace]].concat())
    }
}
