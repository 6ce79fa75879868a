//! Converts workload controllers, such as StatefulSets and Deployments, into reports. From these,
//! the servers learn whether a static address is still needed, and which CronJob a Job belongs to.

use berth_conventions::annotations::OWN;
use berth_proto::v1::WorkloadFact;
use berth_proto::v1::facts_report::Report;
use serde::Deserialize;

use super::{Metadata, Name, Object};
use crate::terms::{ConditionStatus, ConditionType, ObjectKind, StrategyType};

/// The `spec` fields that Berth uses from any kind of workload. Fields that a kind lacks stay
/// empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    replicas: Option<u32>,
    /// The numbering of a StatefulSet's pods. Other kinds do not have this field.
    ordinals: Option<Ordinals>,
    strategy: Option<Strategy>,
    template: Option<PodTemplate>,
    /// The template for a CronJob's Jobs. Other kinds do not have this field.
    job_template: Option<Box<Workload>>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
struct Ordinals {
    start: u32,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Strategy {
    r#type: StrategyType,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PodTemplate {
    pub(super) metadata: Metadata,
    spec: PodSpec,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodSpec {
    host_network: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    conditions: Option<Vec<Condition>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: ConditionType,
    status: ConditionStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Workload {
    metadata: Metadata,
    spec: Spec,
    status: Option<Status>,
}

macro_rules! workload {
    ($kind:ident, $version:literal, $plural:literal, is_optional: $is_optional:literal) => {
        #[doc = concat!("`", $version, "/", stringify!($kind), "`")]
        #[derive(Clone, Debug, Deserialize)]
        pub struct $kind(Workload);

        impl Object for $kind {
            const KIND: &str = $plural;
            const TYPE: (&str, &str) = ($version, stringify!($kind));
            const PATH: &str = concat!("/apis/", $version, "/", $plural);
            const IS_OPTIONAL: bool = $is_optional;

            fn metadata(&self) -> &Metadata {
                &self.0.metadata
            }

            fn fact(self) -> Report {
                let named = bare_workload_fact::<Self>(self.metadata().key(), false);
                Report::Workload(self.0.describe(Self::TYPE.1.into(), named))
            }

            fn gone(name: Name, _: String) -> Report {
                Report::Workload(bare_workload_fact::<Self>(name, true))
            }

            fn completeness_report(is_complete: bool) -> Option<Report> {
                let nameless = bare_workload_fact::<Self>(Metadata::default().key(), !is_complete);
                Self::IS_OPTIONAL.then_some(Report::Workload(nameless))
            }
        }
    };
}

workload!(StatefulSet, "apps/v1", "statefulsets", is_optional: false);
workload!(Deployment, "apps/v1", "deployments", is_optional: false);
workload!(DaemonSet, "apps/v1", "daemonsets", is_optional: true);
workload!(Job, "batch/v1", "jobs", is_optional: true);
workload!(CronJob, "batch/v1", "cronjobs", is_optional: true);
workload!(Rollout, "argoproj.io/v1alpha1", "rollouts", is_optional: true);

/// Builds a workload report that contains only the object's kind and name, and whether it was
/// deleted.
pub(super) fn bare_workload_fact<K: Object>(name: Name, gone: bool) -> WorkloadFact {
    WorkloadFact {
        namespace: name.namespace,
        name: format!("{}/{}", K::TYPE.1, name.name),
        gone,
        ..WorkloadFact::default()
    }
}

impl Workload {
    /// Returns true if the status is that of a Job that has completed or failed.
    fn has_finished(&self) -> bool {
        let conditions = self.status.iter().flat_map(|status| &status.conditions);
        conditions.flatten().any(|condition| {
            matches!(
                condition.r#type,
                ConditionType::Complete | ConditionType::Failed
            ) && condition.status == ConditionStatus::True
        })
    }

    fn describe(self, kind: ObjectKind, named: WorkloadFact) -> WorkloadFact {
        let is_finished = kind == ObjectKind::Job && self.has_finished();
        // Accept any CronJob among the owners, because some versions of `kubectl create job --from`
        // do not mark it as the controller.
        let mut owners = self.metadata.owner_references.iter();
        let owner = owners.find(|owner| owner.kind == CronJob::TYPE.1);
        let job = self.spec.job_template.unwrap_or_default();
        let template = self.spec.template.or(job.spec.template).unwrap_or_default();
        let mut pod = template.metadata;
        let mut misplaced = self.metadata.annotations;
        misplaced.extend(job.metadata.annotations);
        // Find Berth annotations that the user mistakenly put on the workload instead of on its pod
        // template. Skip Jobs that belong to a CronJob, because the mistake is already reported for
        // the CronJob.
        misplaced.retain(|name, _| {
            owner.is_none() && name.starts_with(OWN) && !pod.annotations.contains_key(name)
        });
        // The servers hold the addresses that a template names. That is pointless if the template
        // will start no more pods, or only pods that use the host's addresses.
        if is_finished || template.spec.host_network {
            pod.annotations.clear();
        }
        let default_replicas = match kind {
            ObjectKind::CronJob | ObjectKind::DaemonSet | ObjectKind::Job => u32::MAX,
            _ => 1,
        };
        WorkloadFact {
            replicas: self.spec.replicas.unwrap_or(default_replicas),
            first_ordinal: self.spec.ordinals.unwrap_or_default().start,
            recreates: self.spec.strategy.unwrap_or_default().r#type == StrategyType::Recreate,
            owner: owner.map_or_else(String::new, |owner| {
                format!("{}/{}", owner.kind, owner.name)
            }),
            misplaced_annotations: misplaced,
            pod_annotations: pod.take_berth_annotations(),
            pod_labels: pod.labels,
            ..named
        }
    }
}
