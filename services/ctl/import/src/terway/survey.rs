//! Reads all the Kubernetes objects that the import from Terway needs.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use berth_conventions::nodes::UNSUPPORTED;
use serde_json::Value;

use super::annotations;
use super::config::Config;
use crate::kubernetes_objects::list;
use crate::report::terway::{Finding, Kind};
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{items, name, pod_phase, text};
use berthctl_common::kubernetes::kubectl::Kubectl;
use berthctl_common::kubernetes::states::PodPhase;

/// The node label that makes Terway's DaemonSet and controllers ignore a node.
pub const IGNORE_LABEL: &str = "k8s.aliyun.com/ignore-by-terway";
pub const ENI_CONFIG: &str = "eni-config";
const API: &str = "/apis/network.alibabacloud.com/v1beta1";
const CONTROLLER: &str = "terway-controlplane";
/// Terway's controller holds a Lease while it runs. We consider the Lease held for this long after
/// its last renewal.
const LEASE_LASTS: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Survey {
    pub namespace: String,
    pub config_maps: Vec<Value>,
    pub nodes: Vec<Value>,
    pub namespaces: Vec<Value>,
    pub pods: Vec<Value>,
    pub pod_enis: Vec<Value>,
    pub pod_networkings: Vec<Value>,
    /// Berth's own PodNetworking objects, including the copies of Terway's that the operator
    /// creates.
    pub copies: Vec<Value>,
    pub leases: Vec<Value>,
    pub has_windows: bool,
    /// True if Berth's CNI conflist is known to include a plugin that enforces the bandwidth
    /// annotations.
    pub shapes_bandwidth: bool,
}

pub fn label<'a>(object: &'a Value, key: &str) -> &'a str {
    text(&object["metadata"]["labels"][key])
}

pub fn annotation<'a>(object: &'a Value, key: &str) -> &'a str {
    text(&object["metadata"]["annotations"][key])
}

pub fn namespace(object: &Value) -> &str {
    text(&object["metadata"]["namespace"])
}

/// Returns the object's name in the form "NAMESPACE/NAME".
pub fn path(object: &Value) -> String {
    format!("{}/{}", namespace(object), name(object))
}

pub fn is_ignored(node: &Value) -> bool {
    label(node, IGNORE_LABEL) == "true"
}

fn all(kubectl: &Kubectl, path: &str) -> Result<Vec<Value>, Error> {
    Ok(list(kubectl, path)?.unwrap_or_default())
}

/// Checks whether Berth's CNI conflist, as stored in the `berth-node` ConfigMap, includes a
/// bandwidth plugin. Returns `None` if the conflist cannot be read.
fn shapes_bandwidth(kubectl: &Kubectl) -> Option<bool> {
    let url = "/api/v1/configmaps?fieldSelector=metadata.name=berth-node";
    let list: Value = serde_json::from_slice(&kubectl.run(&["get", "--raw", url]).ok()?).ok()?;
    let conflist =
        items(&list["items"]).find_map(|config_map| config_map["data"]["conflist"].as_str())?;
    let conflist: Value = serde_json::from_str(conflist).ok()?;
    Some(items(&conflist["plugins"]).any(|plugin| plugin["capabilities"]["bandwidth"] == true))
}

impl Survey {
    pub fn read(kubectl: &Kubectl, namespace: &str) -> Result<Self, Error> {
        let config_maps = all(
            kubectl,
            &format!("/api/v1/namespaces/{namespace}/configmaps"),
        )?;
        if !config_maps
            .iter()
            .any(|config_map| name(config_map) == ENI_CONFIG)
        {
            return Err(Error::with_remedy(
                format!("namespace {namespace} has no ConfigMap {ENI_CONFIG}"),
                "check that kubectl points at the cluster with Terway (kubectl config current-context), or set --terway-namespace",
            ));
        }
        let mut survey = Self {
            namespace: namespace.to_owned(),
            config_maps,
            nodes: all(kubectl, "/api/v1/nodes")?,
            namespaces: all(kubectl, "/api/v1/namespaces")?,
            shapes_bandwidth: shapes_bandwidth(kubectl).unwrap_or(false),
            pods: all(kubectl, "/api/v1/pods")?,
            pod_networkings: all(kubectl, &format!("{API}/podnetworkings"))?,
            copies: all(kubectl, "/apis/berth.io/v1beta1/podnetworkings")?,
            ..Self::default()
        };
        let is_foreign = |node: &Value| {
            UNSUPPORTED
                .iter()
                .any(|(key, value)| label(node, key) == *value)
        };
        let foreign = BTreeSet::from_iter(
            survey
                .nodes
                .iter()
                .filter(|node| is_foreign(node))
                .map(name),
        );
        survey
            .pods
            .retain(|pod| !foreign.contains(text(&pod["spec"]["nodeName"])));
        survey.has_windows = survey
            .nodes
            .iter()
            .any(|node| label(node, "kubernetes.io/os") == "windows");
        survey.nodes.retain(|node| !is_foreign(node));
        survey.read_controller(kubectl)?;
        Ok(survey)
    }

    /// Reads the pods on `node` again, as well as Terway's PodENIs and Leases, since they may have
    /// changed.
    pub fn refresh(&mut self, kubectl: &Kubectl, node: &str) -> Result<(), Error> {
        let pods = kubectl.json(&[
            "get",
            "pods",
            "--all-namespaces",
            &format!("--field-selector=spec.nodeName={node}"),
        ])?;
        self.pods.retain(|pod| pod["spec"]["nodeName"] != node);
        self.pods.extend(items(&pods["items"]).cloned());
        self.read_controller(kubectl)
    }

    fn read_controller(&mut self, kubectl: &Kubectl) -> Result<(), Error> {
        self.pod_enis = all(kubectl, &format!("{API}/podenis"))?;
        self.leases = all(
            kubectl,
            &format!(
                "/apis/coordination.k8s.io/v1/namespaces/{}/leases",
                self.namespace
            ),
        )?;
        self.leases.retain(|lease| {
            let renewed = humantime::parse_rfc3339(text(&lease["spec"]["renewTime"]));
            name(lease).starts_with("terway")
                && renewed.is_ok_and(|at| at + LEASE_LASTS > SystemTime::now())
        });
        Ok(())
    }

    /// Returns the nodes with the given `names`, or all nodes if `names` is empty. Fails if a name
    /// is unknown.
    pub fn select(&self, names: &[String]) -> Result<Vec<Value>, Error> {
        let has_name =
            |node: &Value, wanted: &String| name(node).eq_ignore_ascii_case(wanted.trim());
        if let Some(unknown) = names
            .iter()
            .find(|wanted| !self.nodes.iter().any(|node| has_name(node, wanted)))
        {
            return Err(Error::with_remedy(
                format!("Kubernetes has no node {unknown:?}"),
                "see `kubectl get nodes`",
            ));
        }
        let is_selected =
            |node: &&Value| names.is_empty() || names.iter().any(|wanted| has_name(node, wanted));
        Ok(self.nodes.iter().filter(is_selected).cloned().collect())
    }

    fn running(&self) -> impl Iterator<Item = &Value> {
        self.pods
            .iter()
            .filter(|pod| !pod_phase(pod).is_some_and(PodPhase::is_finished))
    }

    /// Returns the unfinished pods on `node` that do not use the host network.
    pub fn pods_on(&self, node: &str) -> impl Iterator<Item = &Value> {
        self.running().filter(move |pod| {
            pod["spec"]["nodeName"] == node && pod["spec"]["hostNetwork"] != true
        })
    }

    /// Returns true if Terway's daemon has a pod on `node`. A pod that has crashed and will be
    /// restarted counts too.
    pub fn has_daemon(&self, node: &str) -> bool {
        let is_daemon =
            |pod: &Value| ["terway", "terway-eni", "terway-eniip"].contains(&label(pod, "app"));
        self.running()
            .any(|pod| pod["spec"]["nodeName"] == node && is_daemon(pod))
    }

    /// Returns true if Terway's controller is running. A controller that runs outside the cluster
    /// can only be detected by its Lease.
    pub fn has_controller(&self) -> bool {
        !self.leases.is_empty()
            || self
                .running()
                .any(|pod| label(pod, "k8s-app") == CONTROLLER)
    }

    /// Returns the problems with Terway's settings that do not concern a particular node.
    pub fn findings(&self) -> BTreeSet<Finding> {
        let mut found = Vec::new();
        for rule in self.pod_networkings.iter().map(name) {
            if !self.copies.iter().any(|copy| name(copy) == rule) {
                found.push(format!("PodNetworking {rule} has no copy in Berth; see `kubectl describe podnetworkings.network.alibabacloud.com {rule}`"));
            }
        }
        if self.has_windows {
            found.push("Berth does not serve Windows nodes; keep Terway for them".to_owned());
        }
        let unplaced = self
            .running()
            .filter(|pod| pod["spec"]["nodeName"].is_null());
        found.extend(unplaced.filter_map(|pod| annotations::bandwidth(self, pod, false)));
        found.extend(self.running().filter_map(annotations::not_honoured));
        // From Terway's cluster-wide configuration, take only the advice on settings. Leave out its
        // conflicts, because they are already reported for each node that they block.
        let config = Config::for_node(self, &Value::Null)
            .unwrap_or_default()
            .findings();
        found
            .into_iter()
            .map(|message| Finding::new(Kind::Setting, "", message))
            .chain(
                config
                    .into_iter()
                    .filter(|finding| finding.kind == Kind::Setting),
            )
            .collect()
    }
}
