//! Reports Berth's custom resources to the servers, so that the servers learn about an object
//! before the controller has applied it.

use std::marker::PhantomData;

use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{DeclaredFact, DeclaredState, WorkloadFact};
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde::Deserialize;

use super::api::{created_wall_ms, has_finalizer, is_observed};
use super::condition::Shown;
use super::controller::{is_deleted, is_paused, was_applied};
use super::spec::Spec;
use crate::objects::{Metadata, Name, Object};
use crate::terms::ConditionStatus;

/// The information about a custom resource with the spec type `S` that is reported to the servers.
#[derive(Deserialize)]
#[serde(from = "DynamicObject", bound = "S: Spec")]
pub(super) struct Declared<S> {
    metadata: Metadata,
    /// The report about the object for the servers. The servers make pods wait for reported objects
    /// that are not applied yet. Objects that the operator generated are never applied, so their
    /// report is `None` unless they are terminating.
    fact: Option<DeclaredFact>,
    spec: PhantomData<S>,
}

fn state(object: &DynamicObject) -> DeclaredState {
    if is_paused(object) || is_deleted(object) && !has_finalizer(object) {
        DeclaredState::Unspecified
    } else if is_deleted(object) {
        DeclaredState::Terminating
    } else if was_applied(object) {
        DeclaredState::Applied
    } else if is_observed(object) && Shown::read(object).status == ConditionStatus::False {
        DeclaredState::Refused
    } else {
        DeclaredState::Pending
    }
}

/// Wraps the report in a `WorkloadFact`, which is the message that the API defines for it.
fn report(kind: &str, name: Name, fact: Option<DeclaredFact>) -> Report {
    Report::Workload(WorkloadFact {
        namespace: name.namespace,
        name: format!("{kind}/{}", name.name),
        gone: fact.is_none(),
        declared: Some(fact.unwrap_or_default()),
        ..WorkloadFact::default()
    })
}

impl<S: Spec> From<DynamicObject> for Declared<S> {
    fn from(object: DynamicObject) -> Self {
        let metadata = Metadata {
            name: object.name_any(),
            namespace: object.namespace().unwrap_or_default(),
            uid: object.uid().unwrap_or_default(),
            resource_version: object.resource_version().unwrap_or_default(),
            ..Metadata::default()
        };
        // If the spec cannot be parsed, report that it affects no pods. The controller will refuse
        // it.
        let spec = S::deserialize(&object.data["spec"]).ok();
        // An object that the operator generated affects no pods, so its spec is ignored here. It is
        // reported to the servers only so that they can show when its deletion is stuck.
        let is_generated = S::is_generated(&object);
        let spec = spec.filter(|_| !is_generated);
        let pods = spec.and_then(|spec| spec.affected_pods(&metadata.name).ok());
        let message = object.data["status"]["conditions"][0]["message"].as_str();
        let problem = message.filter(|_| is_observed(&object) && !was_applied(&object));
        let fact = DeclaredFact {
            state: state(&object).into(),
            problem: problem.unwrap_or_default().to_owned(),
            created_wall_ms: created_wall_ms(&object),
            is_edited: object.metadata.generation > Some(1),
            ..pods.unwrap_or_default()
        };
        let is_reported = !is_generated || fact.state() == DeclaredState::Terminating;
        Self {
            metadata,
            fact: is_reported.then_some(fact),
            spec: PhantomData,
        }
    }
}

impl<S> Clone for Declared<S> {
    fn clone(&self) -> Self {
        Self {
            metadata: self.metadata.clone(),
            fact: self.fact.clone(),
            spec: PhantomData,
        }
    }
}

impl<S: Spec + Send + 'static> Object for Declared<S> {
    const KIND: &'static str = S::KIND.plural;
    const TYPE: (&'static str, &'static str) = ("berth.io/v1beta1", S::KIND.name);
    const PATH: &'static str = "/apis/berth.io/v1beta1";
    const IS_OPTIONAL: bool = true;

    fn path() -> String {
        format!("{}/{}", Self::PATH, Self::KIND)
    }

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn fact(self) -> Report {
        report(S::KIND.name, self.metadata.key(), self.fact)
    }

    fn gone(name: Name, _: String) -> Report {
        report(S::KIND.name, name, None)
    }

    fn completeness_report(is_complete: bool) -> Option<Report> {
        let fact = is_complete.then(DeclaredFact::default);
        Some(report(S::KIND.name, Metadata::default().key(), fact))
    }
}
