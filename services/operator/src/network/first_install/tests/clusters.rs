//! Builds the clusters that the tests decide for.

use berth_operator_node::network_probe::Survey;
use k8s_openapi::api::apps::v1::DaemonSet;
use serde_json::{Value, json};

use crate::network::calico::is_user_policy;
use crate::network::first_install::cluster::{Cluster, networks};
use crate::network::first_install::decide::{Given, decide};

/// The time at which the nodes were surveyed, in Unix seconds.
const SURVEYED_S: i64 = 1_000;

/// A cluster with two nodes, and the Helm values for it.
pub struct Site {
    pub cluster: Cluster,
    pub given: Given,
}

/// Returns a cluster whose nodes have this main plugin, or no network if it is empty.
pub fn with_plugin(plugin: &str) -> Site {
    let survey = Survey {
        plugin: plugin.into(),
        is_running: !plugin.is_empty(),
        ..Survey::default()
    };
    let cluster = Cluster {
        surveys: ["n1", "n2"]
            .map(|node| (node.into(), Some(survey.clone())))
            .into(),
        surveyed_s: Some(SURVEYED_S),
        has_all_pods: true,
        service_cidrs: networks(["10.96.0.0/12"]),
        ..Cluster::default()
    };
    Site {
        cluster,
        given: Given::default(),
    }
}

pub fn bare() -> Site {
    with_plugin("")
}

pub fn flannel(range: &str) -> Site {
    with_plugin("flannel").survey(|survey| survey.cidrs.push(range.into()))
}

/// Returns a cluster with Calico, whose address detection already skips Berth's tunnel.
pub fn calico(pool: &str) -> Site {
    with_plugin("calico")
        .pool(json!({"cidr": pool}))
        .calico_node("IP_AUTODETECTION_METHOD", "skip-interface=berth")
}

/// Returns a DaemonSet for two nodes that runs in the host's network, and mounts the CNI folder.
pub fn cni_daemon_set(name: &str) -> Value {
    let pod = json!({
        "hostNetwork": true,
        "containers": [{"name": name}],
        "volumes": [{"name": "cni", "hostPath": {"path": "/etc/cni/net.d"}}],
    });
    json!({
        "metadata": {"namespace": "kube-system", "name": name, "uid": name, "generation": 1},
        "spec": {"selector": {}, "template": {"spec": pod}},
        "status": {
            "observedGeneration": 1, "desiredNumberScheduled": 2, "updatedNumberScheduled": 2,
            "currentNumberScheduled": 2, "numberMisscheduled": 0, "numberReady": 0,
        },
    })
}

fn object<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("a valid object")
}

impl Site {
    pub fn change(mut self, change: impl FnOnce(&mut Cluster)) -> Self {
        change(&mut self.cluster);
        self
    }

    /// Changes the first node's survey.
    pub fn survey(self, change: impl FnOnce(&mut Survey)) -> Self {
        self.change(|cluster| {
            change(
                cluster
                    .surveys
                    .values_mut()
                    .flatten()
                    .next()
                    .expect("a node"),
            )
        })
    }

    /// Lets a node see this range in use.
    pub fn sees(self, range: &str) -> Self {
        self.survey(|survey| survey.routes.push(range.into()))
    }

    /// Starts a node's kube-proxy with this pod range.
    pub fn declares(self, range: &str) -> Self {
        self.survey(|survey| survey.declared_ranges.push(range.into()))
    }

    pub fn services(self, ranges: &[&str]) -> Self {
        self.change(|cluster| cluster.service_cidrs = networks(ranges))
    }

    pub fn node(self, node: Value) -> Self {
        self.change(|cluster| cluster.add_node(object(node)))
    }

    pub fn blocks(self, blocks: &[&str]) -> Self {
        self.node(json!({"spec": {"podCIDRs": blocks}}))
    }

    pub fn pod(self, name: &str, address: &str) -> Self {
        self.change(|cluster| drop(cluster.pods.insert(networks([address])[0], name.into())))
    }

    pub fn pool(self, spec: Value) -> Self {
        self.change(|cluster| cluster.add_pool(&object(json!({"metadata": {}, "spec": spec}))))
    }

    /// Adds one of Calico's policies in this tier.
    pub fn policy(self, tier: &str) -> Self {
        let policy = object(json!({"metadata": {"name": "a"}, "spec": {"tier": tier}}));
        self.change(|cluster| cluster.is_protected |= is_user_policy(&policy))
    }

    pub fn daemon_set(self, set: Value) -> Self {
        let set: DaemonSet = object(set);
        self.change(|cluster| cluster.daemon_sets.insert(0, set))
    }

    pub fn calico_node(self, variable: &str, value: &str) -> Self {
        let mut set = cni_daemon_set("calico-node");
        set["spec"]["template"]["spec"]["containers"][0]["env"] =
            json!([{"name": variable, "value": value}]);
        self.change(|cluster| cluster.daemon_sets.clear())
            .daemon_set(set)
    }

    /// Adds a DaemonSet that mounts the CNI folder. Each entry of `ages_s` is a pod that had run for
    /// that long when the nodes were surveyed.
    pub fn add_on(mut self, name: &str, ages_s: &[i64]) -> Self {
        for age_s in ages_s {
            let started =
                k8s_openapi::jiff::Timestamp::from_second(SURVEYED_S - age_s).expect("a time");
            let container = json!({
                "name": name, "image": "", "imageID": "", "ready": false, "restartCount": 0,
                "state": {"running": {"startedAt": started.to_string()}},
            });
            let owner =
                json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": name, "uid": name});
            self.cluster.add_pod(object(json!({
                "metadata": {"ownerReferences": [owner]},
                "status": {"containerStatuses": [container]},
            })));
        }
        self.daemon_set(cni_daemon_set(name))
    }

    pub fn default_subnet(mut self, value: Value) -> Self {
        self.given.default_subnet = object(value);
        self
    }

    /// Describes the decision as "RANGES, beside RANGES for NAMESPACES, port PORT", or returns the
    /// message with which Berth waits.
    pub fn outcome(&self) -> String {
        let decision = match decide(&self.cluster, &self.given) {
            Ok(decision) => decision,
            Err(reason) => return reason.message(),
        };
        let subnets = decision.subnets.iter();
        let ranges = subnets.flat_map(|subnet| subnet.cidr.iter().chain(&subnet.ipv6_cidr));
        let ranges = Vec::from_iter(ranges.map(String::as_str)).join(" ");
        let Some(network) = decision.network else {
            return format!("{ranges}, as before");
        };
        let place = network.beside.map_or("alone".to_owned(), |beside| {
            let namespaces = beside
                .opt_in_namespaces
                .first()
                .map_or("nobody", String::as_str);
            format!("beside {} for {namespaces}", beside.cidrs.join(" "))
        });
        format!("{ranges}, {place}, port {}", network.vxlan_port)
    }
}
