//! Workloads, written "KIND/NAME", and the pods that a claim template selects by them or by labels.

use crate::id::{Owners, PodName};
use crate::pod_networking::Labels;
use crate::row::{ClaimTemplate, LabelSelector};
use std::fmt;

/// Kubernetes cuts the name off there before it adds a random end to it (`GenerateName` in k8s.io/apiserver, names.go).
const GENERATED_BASE_MAX: usize = 58;
/// The controllers that name their pods after themselves, each with kubectl's short name.
const KINDS: [(&str, &str); 9] = [
    ("CloneSet", "clone"),
    ("CronJob", "cj"),
    ("DaemonSet", "ds"),
    ("Deployment", "deploy"),
    ("Job", "job"),
    ("ReplicaSet", "rs"),
    ("ReplicationController", "rc"),
    ("Rollout", "ro"),
    ("StatefulSet", "sts"),
];

/// Kubernetes' controllers that give every pod a new name. Stored rows depend on this list, so a change needs a cluster version.
const RENAMING_KINDS: [&str; 6] = [
    "CronJob",
    "DaemonSet",
    "Deployment",
    "Job",
    "ReplicaSet",
    "ReplicationController",
];

/// The pods of its namespace that a claim template is for. A pod must match all that is given.
#[derive(Clone, Copy, Debug)]
pub struct Selection<'a> {
    /// The workload, with its kind in any spelling; empty = any.
    pub workload: &'a str,
    pub selector: Option<&'a LabelSelector>,
}

/// Kind and name.
pub fn split(workload: &str) -> (&str, &str) {
    workload.split_once('/').unwrap_or(("", workload))
}

/// The workload with a well-known kind as Kubernetes spells it: "Deployment/web" for "deployments.apps/web".
pub fn canonical(workload: &str) -> String {
    let (kind, name) = split(workload);
    known_kind(kind).map_or_else(|| workload.to_owned(), |kind| format!("{kind}/{name}"))
}

/// Whether a workload that somebody typed is this one, which Kubernetes has named.
pub fn is_same(typed: &str, actual: &str) -> bool {
    let (typed_kind, typed_name) = split(typed);
    let (kind, name) = split(actual);
    typed_name.eq_ignore_ascii_case(name)
        && (is_spelling_of(typed_kind, kind) || known_kind(typed_kind) == Some(kind))
}

/// How the names of a workload's pods begin; none = they may have any name.
pub fn pod_prefix(workload: &str) -> Option<String> {
    let (kind, name) = split(workload);
    known_kind(kind)?;
    let prefix = name.chars().chain(['-']).take(GENERATED_BASE_MAX);
    Some(prefix.map(|letter| letter.to_ascii_lowercase()).collect())
}

/// Whether an owner gives every pod a new name. Others, such as a database's operator, may keep names.
pub fn renames_pods(owner: &str) -> bool {
    RENAMING_KINDS.contains(&split(owner).0)
}

/// The StatefulSet that would give a pod this name, and the pod's ordinal there.
pub fn stateful_set_of(pod: &PodName) -> Option<(String, u32)> {
    let (set, ordinal) = pod.as_str().rsplit_once('-')?;
    let ordinal = ordinal.parse().ok()?;
    Some((format!("StatefulSet/{set}"), ordinal))
}

/// The name of the CronJob that would give a Job this name. It appends the scheduled minute since 1970.
pub fn cron_job_of(job: &str) -> Option<&str> {
    let (name, minute) = job.strip_prefix("Job/")?.rsplit_once('-')?;
    (minute.len() >= 8 && minute.bytes().all(|byte| byte.is_ascii_digit())).then_some(name)
}

fn known_kind(typed: &str) -> Option<&'static str> {
    let mut kinds = KINDS.into_iter();
    let found =
        kinds.find(|(kind, short)| is_spelling_of(typed, kind) || is_spelling_of(typed, short));
    found.map(|(kind, _)| kind)
}

/// kubectl takes any letter case, the plural, and an API group after a dot.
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

impl ClaimTemplate {
    /// The pods that take its slots.
    pub fn selection(&self) -> Selection<'_> {
        Selection {
            workload: self.workload.as_str(),
            selector: self.selector.as_ref(),
        }
    }
}

impl Selection<'_> {
    /// Whether it selects a pod with these owners and labels.
    pub fn selects(self, owners: &[&str], labels: &Labels) -> bool {
        let is_owned = if self.workload.is_empty() {
            self.selector.is_some()
        } else {
            owners.iter().any(|owner| is_same(self.workload, owner))
        };
        is_owned
            && self
                .selector
                .is_none_or(|one| one.mismatch(labels).is_none())
    }

    /// Whether it may select a pod of which only the name is known.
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
    /// Each owner as "KIND/NAME", the topmost first.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.as_str().split(',')
    }

    /// Whether the topmost owner is a custom resource that is recorded with its API group: "Job.batch.volcano.sh/train".
    pub fn has_group(&self) -> bool {
        split(self.workload()).0.contains('.')
    }

    /// The topmost owner.
    pub fn workload(&self) -> &str {
        self.iter().next().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
