//! Helpers for workload names of the form "KIND/NAME", and for matching pods to claim templates by
//! workload or labels.

use crate::id::{Owners, PodName};
use crate::pod_networking::Labelled;
use crate::row::{ClaimTemplate, LabelSelector};
use std::fmt;

/// The length to which Kubernetes truncates a name before it appends a random suffix
/// (`GenerateName` in k8s.io/apiserver, names.go).
const GENERATED_BASE_MAX: usize = 58;
/// Each known kind, with its name in Kubernetes and its short name in kubectl.
const KINDS: [(WorkloadKind, &str, &str); 9] = [
    (WorkloadKind::CloneSet, "CloneSet", "clone"),
    (WorkloadKind::CronJob, "CronJob", "cj"),
    (WorkloadKind::DaemonSet, "DaemonSet", "ds"),
    (WorkloadKind::Deployment, "Deployment", "deploy"),
    (WorkloadKind::Job, "Job", "job"),
    (WorkloadKind::ReplicaSet, "ReplicaSet", "rs"),
    (
        WorkloadKind::ReplicationController,
        "ReplicationController",
        "rc",
    ),
    (WorkloadKind::Rollout, "Rollout", "ro"),
    (WorkloadKind::StatefulSet, "StatefulSet", "sts"),
];

/// A kind of controller that names its pods after itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkloadKind {
    CloneSet,
    CronJob,
    DaemonSet,
    Deployment,
    Job,
    ReplicaSet,
    ReplicationController,
    Rollout,
    StatefulSet,
}

/// Describes which pods a claim template is for, within the template's namespace. If both a
/// workload and a selector are set, a pod must match both.
#[derive(Clone, Copy, Debug)]
pub struct Selection<'a> {
    /// The workload as "KIND/NAME", or empty for any workload. The kind may have any spelling that
    /// kubectl accepts.
    pub workload: &'a str,
    pub selector: Option<&'a LabelSelector>,
}

/// Splits "KIND/NAME" into the kind and the name. Without a slash, the kind is empty.
pub fn split(workload: &str) -> (&str, &str) {
    workload.split_once('/').unwrap_or(("", workload))
}

/// Normalizes a well-known kind to Kubernetes' spelling. For example, "deployments.apps/web"
/// becomes "Deployment/web".
pub fn canonical(workload: &str) -> String {
    let (kind, name) = split(workload);
    known_kind(kind).map_or_else(|| workload.to_owned(), |kind| format!("{kind}/{name}"))
}

/// Returns true if `typed`, which is a workload as a user wrote it, refers to the workload that
/// Kubernetes calls `actual`.
pub fn is_same(typed: &str, actual: &str) -> bool {
    let (typed_kind, typed_name) = split(typed);
    let (kind, name) = split(actual);
    typed_name.eq_ignore_ascii_case(name)
        && (is_spelling_of(typed_kind, kind) || known_kind(typed_kind) == Some(kind))
}

/// Returns the prefix of the names of a workload's pods, or `None` if its kind is unknown and they
/// may have any name.
pub fn pod_prefix(workload: &str) -> Option<String> {
    let (kind, name) = split(workload);
    known_kind(kind)?;
    let prefix = name.chars().chain(['-']).take(GENERATED_BASE_MAX);
    Some(prefix.map(|letter| letter.to_ascii_lowercase()).collect())
}

/// Returns true if this owner is known to give every pod a new name. Other owners, such as database
/// operators, may reuse names. Stored rows depend on this list, so changing it needs
/// a new cluster version.
pub fn renames_pods(owner: &str) -> bool {
    use WorkloadKind::*;
    matches!(
        WorkloadKind::of(owner),
        Some(CronJob | DaemonSet | Deployment | Job | ReplicaSet | ReplicationController)
    )
}

/// Interprets a pod's name as that of a StatefulSet's pod, and returns the StatefulSet and the
/// ordinal. Returns `None` if the name does not end in an ordinal.
pub fn stateful_set_of(pod: &PodName) -> Option<(String, u32)> {
    let (set, ordinal) = pod.as_str().rsplit_once('-')?;
    let ordinal = ordinal.parse().ok()?;
    Some((format!("StatefulSet/{set}"), ordinal))
}

/// If a Job's name looks as if a CronJob generated it, returns that CronJob's name. A CronJob names
/// its Jobs by appending the scheduled time in minutes since 1970.
pub fn cron_job_of(job: &str) -> Option<&str> {
    if WorkloadKind::of(job) != Some(WorkloadKind::Job) {
        return None;
    }
    let (name, minute) = split(job).1.rsplit_once('-')?;
    (minute.len() >= 8 && minute.bytes().all(|byte| byte.is_ascii_digit())).then_some(name)
}

fn known_kind(typed: &str) -> Option<&'static str> {
    let mut kinds = KINDS.into_iter();
    let found =
        kinds.find(|(_, kind, short)| is_spelling_of(typed, kind) || is_spelling_of(typed, short));
    found.map(|(_, kind, _)| kind)
}

/// Returns true if `typed` is a spelling of `kind` that kubectl accepts: in any letter case, in the
/// plural, or followed by a dot and an API group.
fn is_spelling_of(typed: &str, kind: &str) -> bool {
    let word = typed.split_once('.').map_or(typed, |(word, _)| word);
    let is = |stem: &str, ending: &str| {
        word.split_at_checked(stem.len())
            .is_some_and(|(head, tail)| {
                head.eq_ignore_ascii_case(stem) && tail.eq_ignore_ascii_case(ending)
            })
    };
    is(kind, "") || is(kind, "s") || is(kind, "es") || is(kind.trim_end_matches('y'), "ies")
}

impl WorkloadKind {
    /// Returns the kind of an owner "KIND/NAME" in Kubernetes' spelling, or `None` for other kinds.
    pub fn of(owner: &str) -> Option<Self> {
        Self::named(split(owner).0)
    }

    pub(crate) fn named(text: &str) -> Option<Self> {
        let found = KINDS.into_iter().find(|(_, name, _)| *name == text);
        found.map(|(kind, ..)| kind)
    }
}

impl ClaimTemplate {
    /// Returns the criteria for the pods that may take this template's slots.
    pub fn selection(&self) -> Selection<'_> {
        Selection {
            workload: self.workload.as_str(),
            selector: self.selector.as_ref(),
        }
    }
}

impl Selection<'_> {
    /// Returns true if a pod with these owners and labels is selected.
    pub fn selects(self, owners: &[&str], labels: &dyn Labelled) -> bool {
        let is_owned = if self.workload.is_empty() {
            self.selector.is_some()
        } else {
            owners.iter().any(|owner| is_same(self.workload, owner))
        };
        is_owned
            && self
                .selector
                .is_none_or(|label_selector| label_selector.mismatch(labels).is_none())
    }

    /// Returns true if a pod could be selected, judging only by its name. Use this if the pod's
    /// owners and labels are unknown.
    pub fn may_select(self, pod: &PodName) -> bool {
        pod_prefix(self.workload).is_none_or(|prefix| pod.as_str().starts_with(&prefix))
    }
}

impl fmt::Display for Selection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.workload, self.selector) {
            (workload, None) => f.write_str(workload),
            ("", Some(selector)) => write!(f, "pods with {selector}"),
            (workload, Some(selector)) => write!(f, "pods of {workload} with {selector}"),
        }
    }
}

impl Owners {
    /// Iterates over the owners as "KIND/NAME", starting with the top-level owner.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.as_str().split(',')
    }

    /// Returns true if the top-level owner is a custom resource that is recorded with its API
    /// group, as in "Job.batch.volcano.sh/train".
    pub fn has_group(&self) -> bool {
        split(self.workload()).0.contains('.')
    }

    /// Returns the top-level owner as "KIND/NAME".
    pub fn workload(&self) -> &str {
        self.iter().next().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
