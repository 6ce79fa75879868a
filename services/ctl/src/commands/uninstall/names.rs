//! Lists the names that Berth gives to its objects. A name only says where to look: the module
//! `ownership` decides whether Berth made the object that has it.

use berth_conventions::installation::{self, SERVER_SERVICES, SPARE_ACCOUNT};

use super::chart::Chart;
use super::object::Id;

/// The namespace that exists in every cluster. Helm's hooks run there.
pub const SYSTEM: &str = "kube-system";
/// The name of the clean-up's DaemonSet, ServiceAccount, Role and RoleBinding.
pub const CLEAN_UP: &str = "berth-cleanup";
/// The name of the DaemonSet that deletes Berth's data on the nodes.
pub const PURGE: &str = "berth-purge";
/// The name of the Job that `helm uninstall` runs, and of the objects that give it its rights.
const HOOK: &str = "berth-uninstall";

pub const DAEMON_SET: &str = "daemonset.apps";
pub const CONFIG_MAP: &str = "configmap";
pub const ACCOUNT: &str = "serviceaccount";
pub const ROLE: &str = "role.rbac.authorization.k8s.io";
pub const CLUSTER_ROLE: &str = "clusterrole.rbac.authorization.k8s.io";
const BINDING: &str = "rolebinding.rbac.authorization.k8s.io";
const CLUSTER_BINDING: &str = "clusterrolebinding.rbac.authorization.k8s.io";

/// The objects that the operator, the servers' StatefulSet and berthctl create, apart from those
/// that exist once for each server.
const CREATED_AT_RUN_TIME: [&str; 16] = [
    "configmap/berth-ca",
    "configmap/berth-cluster",
    "configmap/berth-copy",
    "configmap/berth-decision",
    "configmap/berth-disks",
    "configmap/berth-hosts",
    "configmap/berth-members",
    "configmap/berth-node",
    "configmap/berth-rebuild",
    "configmap/berth-version",
    "lease.coordination.k8s.io/berth-operator",
    "persistentvolume/pvc-*",
    "persistentvolumeclaim/berth-survivor",
    "poddisruptionbudget.policy/berth-operator",
    "secret/berth-authority",
    "secret/berth-copy-*",
];

/// A group of objects that are deleted at the same step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The chart's objects that every uninstall deletes, and Helm's records of the release.
    Release,
    /// The operator's spare account, and the Job of a failed `helm uninstall` with its account.
    Helpers,
    /// The DaemonSet that cleans the nodes, and the objects that give it its rights.
    CleanUp,
    /// The DaemonSet that deletes Berth's data on the nodes.
    Purge,
    /// The chart's objects that stay for a later install, unless `--purge` is given.
    Kept,
    /// The volumes, certificates and ConfigMaps that stay, unless `--purge` is given.
    Data,
    /// The ConfigMap that records the installation. `--purge` deletes it last.
    Record,
}

/// The name of an object that Berth may have made.
pub struct Name {
    /// The namespace in which to look. It has no meaning for a cluster-scoped kind.
    pub namespace: String,
    pub kind: String,
    /// The name, in which one `*` may stand for any text.
    pub pattern: String,
    pub part: Part,
}

impl Name {
    pub fn matches(&self, id: &Id) -> bool {
        let has_name = || match self.pattern.split_once('*') {
            Some((start, end)) => id.name.starts_with(start) && id.name.ends_with(end),
            None => id.name == self.pattern,
        };
        let namespace = id.namespace.as_ref();
        id.kind == self.kind && has_name() && namespace.is_none_or(|name| *name == self.namespace)
    }
}

/// Returns the names of all objects of an install in the namespace `home`.
pub fn all(chart: &Chart, home: &str) -> Vec<Name> {
    let mut names = Vec::new();
    let mut add = |part, namespace: &str, object: &str| {
        let (kind, pattern) = object.split_once('/').unwrap_or_default();
        names.push(Name {
            namespace: namespace.to_owned(),
            kind: kind.to_owned(),
            pattern: pattern.replace('$', home),
            part,
        });
    };
    for object in &chart.deleted {
        add(Part::Release, home, object);
    }
    for object in &chart.kept {
        add(Part::Kept, home, object);
    }
    for object in CREATED_AT_RUN_TIME {
        add(Part::Data, home, object);
    }
    for (number, server) in SERVER_SERVICES.iter().enumerate() {
        add(Part::Data, home, &format!("secret/berth-member-{number}"));
        let claim = format!("persistentvolumeclaim/data-{server}");
        add(Part::Data, home, &claim);
    }
    for kind in [CLUSTER_ROLE, CLUSTER_BINDING, ACCOUNT] {
        add(Part::Helpers, home, &format!("{kind}/{SPARE_ACCOUNT}"));
    }
    for namespace in [home, SYSTEM] {
        for kind in [CLUSTER_ROLE, CLUSTER_BINDING, ACCOUNT, "job.batch"] {
            add(Part::Helpers, namespace, &format!("{kind}/{HOOK}"));
        }
        for kind in [ROLE, BINDING, ACCOUNT, DAEMON_SET] {
            add(Part::CleanUp, namespace, &format!("{kind}/{CLEAN_UP}"));
        }
        add(Part::Purge, namespace, &format!("{DAEMON_SET}/{PURGE}"));
    }
    let record = format!("{CONFIG_MAP}/{}", installation::CONFIG_MAP);
    add(Part::Record, installation::NAMESPACE, &record);
    names
}
