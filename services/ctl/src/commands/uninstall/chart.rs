//! Lists the objects of Berth's Helm chart. One of them is a DaemonSet that removes Berth from the
//! nodes (the clean-up). This module adapts that DaemonSet to the installation that is being
//! removed.
//!
//! `cargo xtask regenerate` renders `chart.json` from the Helm chart. So this command and the hooks
//! of `helm uninstall` share one definition of the clean-up.

use berth_conventions::installation::OWNED_LABEL;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Container, EnvVar, PodSpec, ServiceAccount};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::names::PURGE;
use super::object::{COMPONENT_LABEL, Texts};
use super::record::Record;
use berthctl_common::error::Error;

#[derive(Deserialize)]
pub struct Chart {
    /// The objects that `helm uninstall` deletes, as `KIND.GROUP/NAME`. In a name, `*` stands for
    /// the release and `$` for the namespace.
    pub deleted: Vec<String>,
    /// The objects that `helm uninstall` keeps, in the same format as `deleted`.
    pub kept: Vec<String>,
    /// The clean-up's objects, as Helm renders them with the default values.
    clean_up: CleanUp,
}

/// The objects that clean the nodes. Their JSON form is a list.
#[derive(Clone, Deserialize, Serialize)]
pub struct CleanUp(ServiceAccount, Role, RoleBinding, DaemonSet);

impl Chart {
    pub fn load() -> Result<Self, Error> {
        let json = serde_json::from_str::<Value>(include_str!("chart.json"));
        json.and_then(|json| Self::deserialize(&json))
            .map_err(Error::Json)
    }

    /// Returns the objects that run the node clean-up in `namespace`.
    ///
    /// They inherit the agents' labels, annotations and pod settings from `record`, because an
    /// admission policy, a quota or the scheduler may require those settings.
    pub fn clean_up(&self, record: &Record, namespace: &str) -> CleanUp {
        let CleanUp(mut account, mut role, mut binding, mut set) = self.clean_up.clone();
        for metadata in [
            &mut account.metadata,
            &mut role.metadata,
            &mut binding.metadata,
            &mut set.metadata,
        ] {
            metadata.namespace = Some(namespace.to_owned());
            inherit(metadata, &record.metadata);
            set_label(&mut metadata.labels, OWNED_LABEL, "true");
        }
        for subject in binding.subjects.iter_mut().flatten() {
            subject.namespace = Some(namespace.to_owned());
        }
        let template = &mut set.spec.get_or_insert_default().template;
        inherit(
            template.metadata.get_or_insert_default(),
            &record.pod_metadata,
        );
        adapt_pod(template.spec.get_or_insert_default(), record);
        CleanUp(account, role, binding, set)
    }

    /// Returns only the DaemonSet of [`Self::clean_up`].
    pub fn daemon_set(&self, record: &Record, namespace: &str) -> DaemonSet {
        let CleanUp(.., set) = self.clean_up(record, namespace);
        set
    }

    /// Returns the DaemonSet that deletes Berth's data on the nodes. It is a modified copy of the
    /// clean-up's DaemonSet, whose pod becomes ready when the data are gone.
    pub fn purge(&self, record: &Record, namespace: &str) -> DaemonSet {
        let mut set = self.daemon_set(record, namespace);
        set.metadata.name = Some(PURGE.to_owned());
        let spec = set.spec.get_or_insert_default();
        let pod_labels = &mut spec.template.metadata.get_or_insert_default().labels;
        for labels in [&mut spec.selector.match_labels, pod_labels] {
            set_label(labels, COMPONENT_LABEL, "purge");
        }
        let pod = spec.template.spec.get_or_insert_default();
        let idle = Container {
            lifecycle: None,
            volume_mounts: None,
            ..pod.containers.first().cloned().unwrap_or_default()
        };
        let command = ["berth-operator", "delete-folders"].into_iter();
        let command = command.chain(record.folders().purged).map(str::to_owned);
        pod.init_containers = Some(vec![Container {
            name: "delete".to_owned(),
            command: Some(command.collect()),
            ..idle.clone()
        }]);
        pod.containers = vec![idle];
        pod.volumes = None;
        pod.service_account_name = None;
        set
    }
}

fn set_label(labels: &mut Option<Texts>, key: &str, value: &str) {
    let labels = labels.get_or_insert_default();
    labels.insert(key.to_owned(), value.to_owned());
}

/// Copies labels and annotations from `source` to `metadata`, without overwriting existing ones.
/// Then sets the component label to `cleanup`.
fn inherit(metadata: &mut ObjectMeta, source: &ObjectMeta) {
    let merge = |own: &mut Option<Texts>, inherited: &Option<Texts>| {
        let mut all = inherited.clone().unwrap_or_default();
        all.extend(own.take().unwrap_or_default());
        *own = Some(all);
    };
    merge(&mut metadata.labels, &source.labels);
    merge(&mut metadata.annotations, &source.annotations);
    set_label(&mut metadata.labels, COMPONENT_LABEL, "cleanup");
}

fn adapt_pod(pod: &mut PodSpec, record: &Record) {
    let settings = &record.pod;
    replace_if_set(&mut pod.image_pull_secrets, &settings.image_pull_secrets);
    replace_if_set(&mut pod.node_selector, &settings.node_selector);
    replace_if_set(&mut pod.affinity, &settings.affinity);
    replace_if_set(&mut pod.security_context, &settings.security_context);
    replace_if_set(&mut pod.runtime_class_name, &settings.runtime_class_name);
    // Run as root explicitly, because the image's default user is not root. The pod security
    // context that we copied from the agents sets no user. The agents set their user on each
    // container instead.
    pod.security_context.get_or_insert_default().run_as_user = Some(0);
    let variables = variables(&record.variables);
    let settings = &record.container;
    let init_containers = pod.init_containers.iter_mut().flatten();
    for container in init_containers.chain(&mut pod.containers) {
        replace_if_set(&mut container.image, &settings.image);
        replace_if_set(
            &mut container.image_pull_policy,
            &settings.image_pull_policy,
        );
        replace_if_set(&mut container.resources, &settings.resources);
        let all = container.env.get_or_insert_default();
        all.retain(|old| variables.iter().all(|new| new.name != old.name));
        all.extend(variables.iter().cloned());
    }
}

fn replace_if_set<T: Clone>(target: &mut Option<T>, value: &Option<T>) {
    if value.is_some() {
        target.clone_from(value);
    }
}

/// Builds the clean-up containers' environment variables from the agents' environment variables.
fn variables(agents: &Texts) -> Vec<EnvVar> {
    let variable = |name: &str, value: String| EnvVar {
        name: name.to_owned(),
        value: Some(value),
        value_from: None,
    };
    let copied = [
        "KUBERNETES_SERVICE_HOST",
        "KUBERNETES_SERVICE_PORT",
        "BERTH_CNI_BIN_DIR",
    ];
    let copy = |name| Some(variable(name, agents.get(name)?.clone()));
    let mut all = Vec::from_iter(copied.into_iter().filter_map(copy));
    let conflist = agents.get("BERTH_CONFLIST");
    if let Some((_, file)) = conflist.and_then(|path| path.rsplit_once('/')) {
        let folder = agents.get("BERTH_CNI_CONF_DIR").map(String::as_str);
        let folder = folder.unwrap_or(berth_conventions::conf_dir::CONF_DIR);
        all.push(variable("BERTH_AGENT_CONFLIST", format!("{folder}/{file}")));
    }
    all
}
