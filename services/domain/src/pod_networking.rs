//! Determines which PodNetworking rule applies to a pod, and why the others do not.
//!
//! The result depends only on the rules and on the pod's labels, namespace and owner. The order in
//! which the rules were created does not matter.

mod selector;
#[cfg(test)]
mod tests;

use crate::id::PodNetworkingName;
use crate::row::{AllocationType, LabelRequirement, LabelSelector, PodNetworking};
use crate::workload::WorkloadKind;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

/// The labels of a Kubernetes object.
pub type Labels = BTreeMap<String, String>;

/// An object whose labels can be matched against a selector. The trait hides how the labels are
/// stored.
pub trait Labelled: fmt::Debug + Sync {
    /// Returns the value of the label `key`, or `None` if the object does not have that label.
    fn label(&self, key: &str) -> Option<&str>;
}

impl Labelled for Labels {
    fn label(&self, key: &str) -> Option<&str> {
        self.get(key).map(String::as_str)
    }
}

/// The label that holds a namespace's own name. Kubernetes has set it on every namespace since
/// version 1.21.
pub const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

/// The properties of a pod that PodNetworking rules are matched against.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The pod's own labels.
    pub labels: &'a dyn Labelled,
    pub namespace: &'a Labels,
    /// The pod's owner, such as "StatefulSet/web". It is empty for a pod without an owner.
    pub owner: &'a str,
}

/// The result of matching all PodNetworking rules against one pod.
#[derive(Clone, Debug)]
pub struct Resolution<'a> {
    pub applies: Option<&'a PodNetworking>,
    /// The rules that do not apply, each with the reason, in order of precedence.
    pub others: Vec<(&'a PodNetworking, Mismatch<'a>)>,
}

/// Why a PodNetworking rule does not apply to a pod. The `Display` text is meant to follow the
/// rule's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mismatch<'a> {
    NoSelector,
    Pod(&'a LabelRequirement, Option<&'a str>),
    Namespace(&'a LabelRequirement, Option<&'a str>),
    /// The rule assigns static addresses, which are tied to pod names. But the pod's owner gives
    /// each new pod a new name, so the address would never be used again.
    NameChanges(&'a str),
    /// The rule matches too, but the rule with this name and priority takes precedence.
    Outranked(&'a PodNetworkingName, i32),
}

/// Finds the rule that applies to a pod. Among the matching rules, the highest priority wins, and
/// then the name that sorts first.
pub fn resolve<'a>(
    rules: impl IntoIterator<Item = &'a PodNetworking>,
    subject: Subject<'a>,
) -> Resolution<'a> {
    let mut applies: Option<&PodNetworking> = None;
    let mut others = Vec::new();
    for rule in ranked(rules) {
        let mismatch = rule.mismatch(subject);
        match mismatch.or(applies.map(|by| Mismatch::Outranked(&by.name, by.spec.priority))) {
            None => applies = Some(rule),
            Some(mismatch) => others.push((rule, mismatch)),
        }
    }
    Resolution { applies, others }
}

/// Returns the rule that applies to every pod of a namespace with these labels. Returns `None` if
/// no rule matches, or if the result depends on the pod.
pub fn rule_for_whole_namespace<'a>(
    rules: impl IntoIterator<Item = &'a PodNetworking>,
    namespace: &Labels,
) -> Option<&'a PodNetworking> {
    let selects_some = |rule: &&PodNetworking| {
        let selector = &rule.spec.selector;
        let by_namespace = selector.namespaces.as_ref();
        let fits =
            by_namespace.is_none_or(|label_selector| label_selector.mismatch(namespace).is_none());
        selector.match_all || (fits && (by_namespace.is_some() || selector.pods.is_some()))
    };
    let first = ranked(rules).into_iter().find(selects_some)?;
    let of_some = first.spec.selector.pods.as_ref();
    let is_of_all = of_some.is_none_or(|pods| pods.requirements.is_empty())
        && !matches!(first.spec.allocation, AllocationType::Fixed(_));
    is_of_all.then_some(first)
}

/// Sorts the rules by precedence: highest priority first, and then by name.
pub fn ranked<'a>(rules: impl IntoIterator<Item = &'a PodNetworking>) -> Vec<&'a PodNetworking> {
    let mut rules: Vec<&PodNetworking> = rules.into_iter().collect();
    rules.sort_by_key(|rule| (Reverse(rule.spec.priority), &rule.name));
    rules
}

// === impl PodNetworking ===

impl PodNetworking {
    /// Returns why the rule does not match the pod, or `None` if it matches. [`resolve`] chooses
    /// among the matching rules.
    pub fn mismatch<'a>(&'a self, subject: Subject<'a>) -> Option<Mismatch<'a>> {
        let selector = &self.spec.selector;
        let pods = selector.pods.as_ref();
        let namespaces = selector.namespaces.as_ref();
        if !selector.match_all && pods.is_none() && namespaces.is_none() {
            return Some(Mismatch::NoSelector);
        }
        let by = |selector: Option<&'a LabelSelector>, labels: &'a dyn Labelled| {
            let requirement = selector?.mismatch(labels)?;
            Some((requirement, labels.label(requirement.key.as_str())))
        };
        if let Some((requirement, value)) = by(namespaces, subject.namespace) {
            return Some(Mismatch::Namespace(requirement, value));
        }
        if let Some((requirement, value)) = by(pods, subject.labels) {
            return Some(Mismatch::Pod(requirement, value));
        }
        let is_fixed = matches!(self.spec.allocation, AllocationType::Fixed(_));
        let is_renamed = is_fixed && !keeps_its_name(subject.owner);
        is_renamed.then_some(Mismatch::NameChanges(subject.owner))
    }
}

/// Returns true if the pods of this owner keep their names when they are re-created. Pods without
/// an owner are assumed to do so.
fn keeps_its_name(owner: &str) -> bool {
    let kind = owner.split_once('/').map_or(owner, |(kind, _)| kind);
    kind.is_empty() || WorkloadKind::named(kind) == Some(WorkloadKind::StatefulSet)
}

// === impl Mismatch ===

impl fmt::Display for Mismatch<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has = |f: &mut fmt::Formatter<'_>, of: &str, key: &dyn fmt::Display, value| match value
        {
            Some(value) => write!(f, ", but the {of} has {key}={value}"),
            None => write!(f, ", but the {of} has no label {key}"),
        };
        match self {
            Self::NoSelector => f.write_str("has no selector, so it matches no pod"),
            Self::Pod(requirement, value) => {
                write!(f, "selects pods with {requirement}")?;
                has(f, "pod", &requirement.key, *value)
            }
            Self::Namespace(requirement, value) => {
                write!(f, "selects namespaces with {requirement}")?;
                has(f, "namespace", &requirement.key, *value)
            }
            Self::NameChanges(owner) => write!(
                f,
                "assigns fixed addresses, which need stable pod names, but the pods of {owner} get new names when they are re-created"
            ),
            Self::Outranked(by, priority) => {
                write!(
                    f,
                    "also matches, but {by} takes precedence (priority {priority})"
                )
            }
        }
    }
}
