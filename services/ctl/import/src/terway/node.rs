//! Plans the import of one node from Terway, using only the data read from Kubernetes. This module
//! does no I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_conventions::annotations::TERWAY_RESERVATION;
use berth_proto::v1::{
    FixedAddress, ImportEnisRequest, ImportEnisResponse, ImportedNode, SetNodePoolRequest,
};
use serde::Deserialize;
use serde_json::Value;

use super::config::{Config, Pool};
use super::survey::{Survey, annotation, label, namespace, path};
use super::{annotations, context};
use crate::report::terway::{Finding, Kind};
use berthctl_common::kubernetes::json::{items, name, text};
use berthctl_common::variant;

/// The phases of a PodENI in which Terway's controller is not working on it.
#[derive(PartialEq, Deserialize)]
enum SettledPhase {
    Bind,
    Unbind,
}

/// Says whether Terway keeps a PodENI's address after its pod has ended.
#[derive(PartialEq, Deserialize)]
enum AllocationType {
    #[serde(alias = "")]
    Elastic,
    Fixed,
}

fn is_unbound(pod_eni: &Value) -> bool {
    variant(text(&pod_eni["status"]["phase"])) == Some(SettledPhase::Unbind)
}

fn allocation_type(allocation: &Value) -> Option<AllocationType> {
    variant(text(&allocation["allocationType"]["type"]))
}

/// The label that chooses a node's pool.
pub const POOL_LABEL: &str = "berth.io/pool";
/// The shortest time for which an imported fixed address is kept after its pod is gone. Berth
/// accepts no shorter time, and Terway's `pod-ip-reservation` annotation keeps an address for
/// exactly this long.
const TTL_MIN: Duration = Duration::from_secs(300);

#[derive(Default)]
pub struct Plan {
    /// The node's name, or "(detached)" for the plan that imports the ENIs that are not attached to
    /// a node.
    pub name: String,
    pub request: ImportEnisRequest,
    /// The NodePool to create for the node, or `None` if the node's label already selects a
    /// different pool.
    pub pool: Option<Pool>,
    pub is_dual_stack: bool,
    /// Terway's PodENI objects. They must be deleted once Berth has adopted their ENIs.
    pub pod_enis: Vec<Value>,
    /// The conflicts that concern Terway's PodENI objects. They are kept apart from `findings` for
    /// two reasons. New ones can appear at any time until Terway has stopped, and they still apply
    /// when a node is imported again.
    pub pod_eni_conflicts: Vec<String>,
    pub findings: Vec<Finding>,
    /// The pods that need a restart, judging by Terway's configuration. The report from the node's
    /// agent is more accurate, so this list is only used if there is no such report.
    restarts: Vec<String>,
    has_ebpf: bool,
}

fn addresses(pod: &Value) -> Vec<String> {
    let mut all = Vec::from_iter(
        items(&pod["status"]["podIPs"]).map(|pod_ip| text(&pod_ip["ip"]).to_owned()),
    );
    all.sort_by_key(|address| address.contains(':'));
    all
}

impl Plan {
    pub fn for_node(survey: &Survey, node: &Value) -> Self {
        let mut plan = Self {
            name: name(node).to_owned(),
            ..Self::default()
        };
        let config = plan.configure(survey, node);
        let pool = config.pool();
        let labelled = label(node, POOL_LABEL);
        let instance = text(&node["spec"]["providerID"])
            .rsplit(['/', '.'])
            .next()
            .unwrap_or_default();
        let mut imported = ImportedNode {
            name: plan.name.clone(),
            instance: instance.to_owned(),
            pool: labelled.to_owned(),
            ..Default::default()
        };
        if labelled.is_empty() || labelled == pool.name {
            imported.pool.clone_from(&pool.name);
            imported.planned_mode = config.mode().1.into();
            imported.planned_security_groups = config.security_groups();
            plan.pool = Some(pool);
            if config.vswitches().is_empty() {
                plan.conflict(format!("eni-config names no vSwitch; choose a pool with `kubectl label node {} {POOL_LABEL}=default`", plan.name));
            } else {
                plan.request
                    .context
                    .get_or_insert_default()
                    .pools
                    .push(SetNodePoolRequest {
                        name: imported.pool.clone(),
                        mode: imported.planned_mode.clone(),
                        vswitches: config.vswitches(),
                        security_groups: config.security_groups(),
                        ..Default::default()
                    });
            }
        }
        let is_here =
            |pod_eni: &&Value| pod_eni["status"]["instanceID"] == instance && !is_unbound(pod_eni);
        survey
            .pod_enis
            .iter()
            .filter(is_here)
            .for_each(|pod_eni| plan.add_pod_eni(survey, pod_eni));
        for pod in survey
            .pods_on(name(node))
            .filter(|pod| !addresses(pod).is_empty())
        {
            imported.pods.extend(
                addresses(pod)
                    .into_iter()
                    .map(|address| (address, path(pod))),
            );
            plan.add_pod(pod, &config);
        }
        for pod in survey.pods_on(name(node)) {
            context::add_pod(plan.request.context.get_or_insert_default(), survey, pod);
            let has_eni = plan
                .pod_enis
                .iter()
                .any(|pod_eni| path(pod_eni) == path(pod));
            let unshaped = annotations::bandwidth(survey, pod, has_eni || config.is_exclusive);
            plan.findings
                .extend(unshaped.map(|why| Finding::new(Kind::Setting, name(node), why)));
        }
        if !imported.pods.is_empty()
            && text(&node["status"]["nodeInfo"]["containerRuntimeVersion"]).starts_with("cri-o")
        {
            plan.conflict(
                "CRI-O would call Terway to delete the running pods; drain the node first".into(),
            );
        }
        plan.findings.extend(config.findings());
        plan.request.node = Some(imported);
        plan
    }

    /// Plans the import of the fixed addresses whose pods are not running, so that their ENIs are
    /// not attached to a node.
    pub fn for_detached(survey: &Survey) -> Self {
        let mut plan = Self {
            name: "(detached)".into(),
            ..Self::default()
        };
        plan.configure(survey, &Value::Null);
        let is_fixed = |pod_eni: &Value| {
            items(&pod_eni["spec"]["allocations"])
                .any(|allocation| allocation_type(allocation) == Some(AllocationType::Fixed))
        };
        let detached = survey
            .pod_enis
            .iter()
            .filter(|pod_eni| is_unbound(pod_eni) && is_fixed(pod_eni));
        detached.for_each(|pod_eni| plan.add_pod_eni(survey, pod_eni));
        let paths = BTreeSet::from_iter(plan.pod_enis.iter().map(path));
        for pod in survey.pods.iter().filter(|pod| paths.contains(&path(pod))) {
            context::add_pod(plan.request.context.get_or_insert_default(), survey, pod);
        }
        plan
    }

    /// Adds `node` and its pool to the request's context, so that a dry run can treat the node as
    /// already imported.
    pub fn assume_imported(&mut self, node: &ImportEnisRequest) {
        let context = self.request.context.get_or_insert_default();
        context.nodes.extend(node.node.clone());
        context.pools.extend(
            node.context
                .iter()
                .flat_map(|node_context| node_context.pools.clone()),
        );
        self.request
            .planned_vswitches
            .extend_from_slice(&node.planned_vswitches);
    }

    fn configure(&mut self, survey: &Survey, node: &Value) -> Config {
        let config = Config::for_node(survey, node)
            .map_err(|why| self.conflict(why))
            .unwrap_or_default();
        let of_rules = survey
            .pod_networkings
            .iter()
            .flat_map(|rule| items(&rule["spec"]["vSwitchOptions"]));
        let allocations = survey
            .pod_enis
            .iter()
            .flat_map(|pod_eni| items(&pod_eni["spec"]["allocations"]));
        let ids = of_rules
            .chain(allocations.map(|allocation| &allocation["eni"]["vSwitchID"]))
            .map(|id| text(id).trim().to_owned());
        let ids = BTreeSet::from_iter(ids.chain(config.vswitches()).filter(|id| !id.is_empty()));
        self.request.planned_vswitches = ids.into_iter().collect();
        self.is_dual_stack = config.is_dual_stack();
        self.has_ebpf = config.has_ebpf();
        let context = self.request.context.get_or_insert_default();
        context.dual_stack = self.is_dual_stack;
        context.rules = context::rules(survey);
        config
    }

    fn add_pod(&mut self, pod: &Value, config: &Config) {
        let has_eni = self
            .pod_enis
            .iter()
            .any(|pod_eni| path(pod_eni) == path(pod));
        if has_eni || !config.keeps_pods() {
            self.restarts.push(path(pod));
        }
        // Terway also accepts the other spellings of true that Go's `ParseBool` knows.
        let reservation = annotation(pod, TERWAY_RESERVATION).to_lowercase();
        if !has_eni && ["true", "t", "1"].contains(&reservation.as_str()) {
            self.request
                .fixed
                .push(fixed(pod, addresses(pod), Some(TTL_MIN)));
        }
    }

    fn add_pod_eni(&mut self, survey: &Survey, object: &Value) {
        let pod = path(object);
        let phase = text(&object["status"]["phase"]);
        let conflicts = &mut self.pod_eni_conflicts;
        if survey.has_controller() && self.pod_enis.is_empty() {
            conflicts.push(format!(
                "Terway's controller manages the ENIs of PodENIs such as {pod}; stop it during the import with `kubectl -n {} scale deployment \
                 terway-controlplane --replicas 0`",
                survey.namespace
            ));
        }
        if variant::<SettledPhase>(phase).is_none() {
            conflicts.push(format!("PodENI {pod} is in phase {phase:?}; let Terway's controller finish, and import again"));
        }
        for allocation in items(&object["spec"]["allocations"]) {
            let kind = &allocation["allocationType"];
            if !["", "eth0"].contains(&text(&allocation["interface"])) {
                conflicts.push(format!("pod {pod} has several ENIs, and Berth adopts only that of eth0; delete the pod and its PodENI"));
            } else if allocation_type(allocation).is_none() {
                conflicts.push(format!("PodENI {pod} has the unknown allocation type {}, so its address may be fixed; delete the pod and its PodENI", kind["type"]));
            } else if allocation_type(allocation) == Some(AllocationType::Fixed) {
                let both = ["ipv4", "ipv6"].map(|family| text(&allocation[family]).to_owned());
                // If the TTL cannot be parsed, keep the address indefinitely, as Terway does.
                let ttl = humantime::parse_duration(text(&kind["releaseAfter"]))
                    .ok()
                    .filter(|_| kind["releaseStrategy"] == "TTL");
                self.request.fixed.push(FixedAddress {
                    eni: text(&allocation["eni"]["id"]).to_owned(),
                    ..fixed(
                        object,
                        both.into_iter()
                            .filter(|address| !address.is_empty())
                            .collect(),
                        ttl,
                    )
                });
            }
        }
        self.pod_enis.push(object.clone());
    }

    fn conflict(&mut self, message: String) {
        self.findings
            .push(Finding::new(Kind::Conflict, &self.name, message));
    }

    pub fn is_blocked(&self, answer: &ImportEnisResponse) -> bool {
        !answer.conflicts.is_empty()
            || self
                .findings
                .iter()
                .any(|finding| finding.kind == Kind::Conflict)
    }

    /// Returns the plan's own problems and notes, combined with those in the server's `answer`.
    pub fn findings_with(&self, answer: &ImportEnisResponse) -> Vec<Finding> {
        let mut found = self.findings.clone();
        let mut add = |kind, message: &str| found.push(Finding::new(kind, &self.name, message));
        answer
            .conflicts
            .iter()
            .for_each(|why| add(Kind::Conflict, why));
        answer.notes.iter().for_each(|why| add(Kind::Note, why));
        let is_seen = answer.has_report || answer.was_registered || self.request.node.is_none();
        for pod in if is_seen {
            &answer.restarts
        } else {
            &self.restarts
        } {
            let is_fixed = self.request.fixed.iter().any(|fixed_address| {
                format!("{}/{}", fixed_address.namespace, fixed_address.pod) == *pod
            });
            let end = if is_fixed {
                "; it keeps its fixed address"
            } else {
                ""
            };
            add(
                Kind::Restart,
                &format!(
                    "pod {pod} ignores NetworkPolicies until you re-create it after the import{end}"
                ),
            );
        }
        if self.has_ebpf && !answer.was_registered && self.request.node.is_some() {
            add(
                Kind::Restart,
                "Terway's eBPF programs stay until a reboot: cordon this node, import it, then drain and reboot it",
            );
        }
        if !is_seen {
            add(
                Kind::Note,
                "no berth-agent has reported from this node, so its pods were not checked",
            );
        } else if answer.was_registered && answer.pods > 0 {
            add(
                Kind::Restart,
                "the node was registered before its import; restart its berth-agent afterwards, so that it adopts the pods",
            );
        }
        found
    }
}

fn fixed(object: &Value, addresses: Vec<String>, ttl: Option<Duration>) -> FixedAddress {
    FixedAddress {
        namespace: namespace(object).to_owned(),
        pod: name(object).to_owned(),
        addresses,
        policy: ttl.map_or("never".into(), |ttl| {
            format!("ttl={}s", ttl.max(TTL_MIN).as_secs())
        }),
        eni: String::new(),
    }
}
