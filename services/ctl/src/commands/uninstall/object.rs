//! Parses the Kubernetes objects that an uninstall reads. An object that does not fit the type of
//! its kind is an error, so a field is never mistaken for an absent one.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
};
use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetStatus, Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{
    ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod, PodSpec,
    PodTemplateSpec, ResourceQuota, ResourceQuotaSpec, Secret, Service, ServiceSpec,
};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{
    ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject,
};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde_json::Value;

pub const NAME_LABEL: &str = "app.kubernetes.io/name";
pub const COMPONENT_LABEL: &str = "app.kubernetes.io/component";

/// Labels, annotations, or the data of a ConfigMap.
pub type Texts = BTreeMap<String, String>;

/// Identifies an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    /// The namespace, or `None` for a cluster-scoped object.
    pub namespace: Option<String>,
    /// The kind and its API group as kubectl prints them, such as `daemonset.apps`.
    pub kind: String,
    pub name: String,
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.name)
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "Value")]
pub struct Object {
    pub id: Id,
    pub api_version: String,
    pub metadata: ObjectMeta,
    pub body: Body,
    /// The whole object. It is only passed on to functions that take JSON.
    pub json: Rc<Value>,
}

/// The kind of an object, with the parts that an uninstall reads.
#[derive(Clone, Debug)]
pub enum Body {
    /// A DaemonSet, Deployment, StatefulSet or Job. Only a DaemonSet has a `rollout`.
    Workload {
        template: Box<PodTemplateSpec>,
        rollout: Option<DaemonSetStatus>,
    },
    Pod(Box<Pod>),
    Node(Box<Node>),
    Namespace,
    ServiceAccount,
    /// A Role or ClusterRole.
    Role(Vec<PolicyRule>),
    /// A RoleBinding or ClusterRoleBinding.
    Binding {
        role: RoleRef,
        subjects: Vec<Subject>,
    },
    Service(Box<ServiceSpec>),
    /// A PodDisruptionBudget, with the labels of the pods that it selects.
    Budget(Texts),
    Quota(ResourceQuotaSpec),
    ConfigMap(Texts),
    Secret(BTreeMap<String, ByteString>),
    Lease,
    StorageClass {
        provisioner: String,
    },
    VolumeClaim {
        volume: Option<String>,
    },
    Volume(Box<PersistentVolumeSpec>),
    /// A CustomResourceDefinition.
    Definition,
    /// A ValidatingAdmissionPolicy, with all its CEL expressions.
    Policy(Vec<String>),
    PolicyBinding {
        policy: Option<String>,
    },
    /// A MutatingWebhookConfiguration, with the names of its webhooks.
    Webhooks(Vec<String>),
    Other,
}

impl TryFrom<Value> for Object {
    type Error = serde_json::Error;

    fn try_from(json: Value) -> Result<Self, Self::Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Header {
            api_version: String,
            kind: String,
            metadata: ObjectMeta,
        }
        let header = Header::deserialize(&json)?;
        let mut kind = header.kind.to_lowercase();
        if let Some((group, _)) = header.api_version.split_once('/') {
            kind = format!("{kind}.{group}");
        }
        Ok(Self {
            id: Id {
                namespace: header.metadata.namespace.clone(),
                kind,
                name: header.metadata.name.clone().unwrap_or_default(),
            },
            body: Body::parse(&header.kind, &json)?,
            api_version: header.api_version,
            metadata: header.metadata,
            json: Rc::new(json),
        })
    }
}

impl Body {
    fn parse(kind: &str, json: &Value) -> serde_json::Result<Self> {
        let workload = |template: Option<PodTemplateSpec>, rollout| Self::Workload {
            template: Box::new(template.unwrap_or_default()),
            rollout,
        };
        let binding = |role, subjects: Option<_>| Self::Binding {
            role,
            subjects: subjects.unwrap_or_default(),
        };
        Ok(match kind {
            "DaemonSet" => {
                let set = DaemonSet::deserialize(json)?;
                workload(set.spec.map(|spec| spec.template), set.status)
            }
            "Deployment" => {
                let spec = Deployment::deserialize(json)?.spec;
                workload(spec.map(|spec| spec.template), None)
            }
            "StatefulSet" => {
                let spec = StatefulSet::deserialize(json)?.spec;
                workload(spec.map(|spec| spec.template), None)
            }
            "Job" => workload(Job::deserialize(json)?.spec.map(|spec| spec.template), None),
            "Pod" => Self::Pod(Box::new(Pod::deserialize(json)?)),
            "Node" => Self::Node(Box::new(Node::deserialize(json)?)),
            "Namespace" => Self::Namespace,
            "ServiceAccount" => Self::ServiceAccount,
            "Role" => Self::Role(Role::deserialize(json)?.rules.unwrap_or_default()),
            "ClusterRole" => Self::Role(ClusterRole::deserialize(json)?.rules.unwrap_or_default()),
            "RoleBinding" => {
                let parsed = RoleBinding::deserialize(json)?;
                binding(parsed.role_ref, parsed.subjects)
            }
            "ClusterRoleBinding" => {
                let parsed = ClusterRoleBinding::deserialize(json)?;
                binding(parsed.role_ref, parsed.subjects)
            }
            "Service" => {
                let spec = Service::deserialize(json)?.spec;
                Self::Service(Box::new(spec.unwrap_or_default()))
            }
            "PodDisruptionBudget" => {
                let spec = PodDisruptionBudget::deserialize(json)?.spec;
                let labels = spec.and_then(|spec| spec.selector?.match_labels);
                Self::Budget(labels.unwrap_or_default())
            }
            "ResourceQuota" => {
                Self::Quota(ResourceQuota::deserialize(json)?.spec.unwrap_or_default())
            }
            "ConfigMap" => Self::ConfigMap(ConfigMap::deserialize(json)?.data.unwrap_or_default()),
            "Secret" => Self::Secret(Secret::deserialize(json)?.data.unwrap_or_default()),
            "Lease" => Self::Lease,
            "StorageClass" => Self::StorageClass {
                provisioner: StorageClass::deserialize(json)?.provisioner,
            },
            "PersistentVolumeClaim" => {
                let spec = PersistentVolumeClaim::deserialize(json)?.spec;
                let volume = spec.and_then(|spec| spec.volume_name);
                Self::VolumeClaim { volume }
            }
            "PersistentVolume" => {
                let spec = PersistentVolume::deserialize(json)?.spec;
                Self::Volume(Box::new(spec.unwrap_or_default()))
            }
            "CustomResourceDefinition" => Self::Definition,
            "ValidatingAdmissionPolicy" => {
                Self::Policy(expressions(ValidatingAdmissionPolicy::deserialize(json)?))
            }
            "ValidatingAdmissionPolicyBinding" => {
                let spec = ValidatingAdmissionPolicyBinding::deserialize(json)?.spec;
                let policy = spec.and_then(|spec| spec.policy_name);
                Self::PolicyBinding { policy }
            }
            "MutatingWebhookConfiguration" => {
                let webhooks = MutatingWebhookConfiguration::deserialize(json)?.webhooks;
                let names = webhooks.into_iter().flatten().map(|webhook| webhook.name);
                Self::Webhooks(names.collect())
            }
            _ => Self::Other,
        })
    }
}

fn expressions(policy: ValidatingAdmissionPolicy) -> Vec<String> {
    let spec = policy.spec.unwrap_or_default();
    let conditions = spec.match_conditions.into_iter().flatten();
    let variables = spec.variables.into_iter().flatten();
    let validations = spec.validations.into_iter().flatten();
    conditions
        .map(|condition| condition.expression)
        .chain(variables.map(|variable| variable.expression))
        .chain(validations.map(|validation| validation.expression))
        .collect()
}

impl Object {
    pub fn label(&self, key: &str) -> Option<&str> {
        lookup(&self.metadata.labels, key)
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        lookup(&self.metadata.annotations, key)
    }

    /// Returns the value of a ConfigMap's key.
    pub fn entry(&self, key: &str) -> Option<&str> {
        match &self.body {
            Body::ConfigMap(data) => data.get(key).map(String::as_str),
            _ => None,
        }
    }

    pub fn is_in(&self, namespace: &str) -> bool {
        self.id.namespace.as_deref() == Some(namespace)
    }

    pub fn is_terminating(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Returns the spec of a workload's pods.
    pub fn pod_spec(&self) -> Option<&PodSpec> {
        match &self.body {
            Body::Workload { template, .. } => template.spec.as_ref(),
            _ => None,
        }
    }

    /// Returns a DaemonSet's status, once its controller has counted the nodes.
    pub fn rollout(&self) -> Option<&DaemonSetStatus> {
        match &self.body {
            Body::Workload { rollout, .. } => rollout
                .as_ref()
                .filter(|status| status.observed_generation.is_some()),
            _ => None,
        }
    }
}

pub fn lookup<'a>(texts: &'a Option<Texts>, key: &str) -> Option<&'a str> {
    texts.as_ref()?.get(key).map(String::as_str)
}

/// Returns the name of the pod's node, or an empty string if the pod is not scheduled yet.
pub fn node_of(pod: &Pod) -> &str {
    let spec = pod.spec.as_ref();
    spec.and_then(|spec| spec.node_name.as_deref())
        .unwrap_or_default()
}
