//! Validates the selectors of a PodNetworking rule. They must use valid labels, and must not select
//! every pod by accident.

use super::super::invalid;
use crate::outcome::Refusal;
use crate::row::{LabelRequirement, LabelSelector, PodSelector};

/// The maximum total size of a selector's keys and values. It is far more than users write, but
/// keeps the row small.
const BYTES_MAX: usize = 8_192;
/// Kubernetes' length limit for a label's name, not counting its prefix.
const NAME_MAX: usize = 63;

/// Validates a rule's selectors, and returns them in the stored form, with sorted and deduplicated
/// requirements.
pub(super) fn validated(selector: &PodSelector) -> Result<PodSelector, Refusal> {
    let pods = validated_labels("pod_selector", selector.pods.as_ref())?;
    let namespaces = validated_labels("namespace_selector", selector.namespaces.as_ref())?;
    let given = || [&pods, &namespaces].into_iter().flatten();
    let leaves_some_out = given().any(|label_selector| !label_selector.requirements.is_empty());
    if selector.match_all {
        return if leaves_some_out {
            Err(invalid(
                "match_all",
                "cannot be combined with a pod or namespace selector; set only one of them",
            ))
        } else {
            Ok(PodSelector {
                match_all: true,
                ..PodSelector::default()
            })
        };
    }
    if given().next().is_some() && !leaves_some_out {
        let reason = "an empty selector would match every pod in every namespace; if you want that, set spec.selector.matchAll (or --match-all)";
        return Err(invalid("match_all", reason));
    }
    Ok(PodSelector {
        pods,
        namespaces,
        match_all: false,
    })
}

pub(in crate::apply) fn validated_labels(
    field: &'static str,
    selector: Option<&LabelSelector>,
) -> Result<Option<LabelSelector>, Refusal> {
    let Some(selector) = selector else {
        return Ok(None);
    };
    let bytes = |requirement: &LabelRequirement| {
        let values = requirement
            .values
            .iter()
            .map(|value| value.as_bytes().len());
        requirement.key.as_bytes().len() + values.sum::<usize>()
    };
    let bytes: usize = selector.requirements.iter().map(bytes).sum();
    if bytes > BYTES_MAX {
        let reason = format!("has {bytes} bytes of labels (at most {BYTES_MAX})");
        return Err(invalid(field, reason));
    }
    for requirement in &selector.requirements {
        check(requirement).map_err(|reason| invalid(field, reason))?;
    }
    Ok(Some(LabelSelector::of(selector.requirements.clone())))
}

/// Checks that a requirement is valid in Kubernetes. An invalid label cannot be on any pod, so it
/// must be a typo.
fn check(requirement: &LabelRequirement) -> Result<(), String> {
    let key = requirement.key.as_str();
    let (prefix, name) = key.split_once('/').unwrap_or(("a", key));
    if prefix.is_empty()
        || name.len() > NAME_MAX
        || !has_alphanumeric_ends(name)
        || name.contains('/')
    {
        return Err(format!(
            "{key:?} is not a valid label key: after an optional DOMAIN/ prefix, use up to {NAME_MAX} letters, digits, '-', '_' or '.', \
             starting and ending with a letter or digit"
        ));
    }
    let is_wrong = |text: &str| !text.is_empty() && !has_alphanumeric_ends(text);
    if let Some(value) = requirement
        .values
        .iter()
        .find(|value| is_wrong(value.as_str()))
    {
        return Err(format!(
            "{value} is not a valid value for label {key}: it must start and end with a letter or digit"
        ));
    }
    match (
        requirement.operator.has_values(),
        requirement.values.is_empty(),
    ) {
        (true, true) => Err(format!(
            "label {key}: the operators In and NotIn need at least one value"
        )),
        (false, false) => Err(format!(
            "label {key}: the operators Exists and DoesNotExist take no values"
        )),
        _ => Ok(()),
    }
}

/// Returns true if `text` begins and ends with an ASCII letter or digit.
fn has_alphanumeric_ends(text: &str) -> bool {
    let is_frame = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    is_frame(text.as_bytes().first()) && is_frame(text.as_bytes().last())
}
