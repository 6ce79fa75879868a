//! Label selectors in a canonical form, which does not depend on the order or repetition of their
//! requirements.

use std::collections::BTreeSet;
use std::fmt;

use berth_proto::v1::{PolicyRequirement, PolicySelector, SelectorOperator};

use crate::pod::{Labels, PodLabels};

/// The label that Kubernetes puts on every namespace, with the namespace's name as its value.
pub const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

/// A label selector. The default value has no requirements, so it matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Selector(Vec<Requirement>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Requirement {
    key: String,
    /// The label values to match. An empty set matches any value.
    values: BTreeSet<String>,
    is_negated: bool,
}

impl Selector {
    /// Converts a selector, skipping invalid requirements. Also returns the error for the first
    /// invalid requirement, if there is one.
    pub fn new_lenient(selector: Option<&PolicySelector>) -> (Self, Option<String>) {
        let mut requirements = BTreeSet::new();
        let mut problem = None;
        for requirement in selector.iter().flat_map(|selector| &selector.requirements) {
            match Requirement::new(requirement) {
                Ok(requirement) => drop(requirements.insert(requirement)),
                Err(why) => problem = problem.or(Some(why)),
            }
        }
        (Self(requirements.into_iter().collect()), problem)
    }

    pub fn new(selector: Option<&PolicySelector>) -> Result<Self, String> {
        let (selector, problem) = Self::new_lenient(selector);
        problem.map_or(Ok(selector), Err)
    }

    pub fn matches(&self, labels: &PodLabels) -> bool {
        let value = |key| labels.get(key).map(String::as_str);
        self.0
            .iter()
            .all(|requirement| requirement.holds(value(&requirement.key)))
    }

    /// Looks for a requirement of the form "the label has one of these values", and returns its key
    /// and values. Every object that the selector matches must satisfy it. Returns `None` if the
    /// selector has no such requirement.
    pub fn required_label(&self) -> Option<(&str, &BTreeSet<String>)> {
        let found = self
            .0
            .iter()
            .find(|requirement| !requirement.is_negated && !requirement.values.is_empty())?;
        Some((&found.key, &found.values))
    }

    /// Returns true if the selector matches a namespace.
    ///
    /// If `labels` is `None`, only the namespace's name is known. A requirement on any other label
    /// then counts as not met, even if its operator is `NotIn`.
    pub fn matches_namespace(&self, name: &str, labels: Option<&Labels>) -> bool {
        self.0.iter().all(|requirement| match labels {
            _ if requirement.key == NAMESPACE_NAME => requirement.holds(Some(name)),
            Some(labels) => requirement.holds(labels.get(&requirement.key).map(String::as_str)),
            None => false,
        })
    }
}

impl Requirement {
    fn new(requirement: &PolicyRequirement) -> Result<Self, String> {
        use SelectorOperator::{DoesNotExist, Exists, In, NotIn, Unknown};
        let PolicyRequirement {
            key,
            operator,
            values,
        } = requirement;
        let is_negated = match (requirement.operator(), values.is_empty()) {
            (In, false) | (Exists, true) => false,
            (NotIn, false) | (DoesNotExist, true) => true,
            (In | NotIn, true) => {
                return Err(format!(
                    "the operator {operator} on label {key:?} needs values"
                ));
            }
            (Exists | DoesNotExist, false) => {
                return Err(format!(
                    "the operator {operator} on label {key:?} takes no values"
                ));
            }
            (Unknown, _) => {
                return Err(format!(
                    "the operator {operator:?} is not In, NotIn, Exists or DoesNotExist"
                ));
            }
        };
        Ok(Self {
            key: key.clone(),
            values: values.iter().cloned().collect(),
            is_negated,
        })
    }

    fn holds(&self, value: Option<&str>) -> bool {
        let is_listed = |value| self.values.is_empty() || self.values.contains(value);
        value.is_some_and(is_listed) != self.is_negated
    }
}

/// Formats labels for a message, as in "labels app=web,tier=front".
pub struct DisplayLabels<'a>(pub &'a PodLabels);

impl fmt::Display for DisplayLabels<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return formatter.write_str("no labels");
        }
        let pairs = self.0.iter().map(|(key, value)| format!("{key}={value}"));
        write!(formatter, "labels {}", pairs.collect::<Vec<_>>().join(","))
    }
}
