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
pub(super) fn checked(said: &PodSelector) -> Result<PodSelector, Refusal> {
    let pods = labels("pod_selector", said.pods.as_ref())?;
    let namespaces = labels("namespace_selector", said.namespaces.as_ref())?;
    let given = || [&pods, &namespaces].into_iter().flatten();
    let leaves_some_out = given().any(|one| !one.requirements.is_empty());
    if said.match_all {
        return match leaves_some_out {
            true => Err(invalid(
                "match_all",
                "cannot be combined with a pod or namespace selector; set only one of them",
            )),
            false => Ok(PodSelector {
                match_all: true,
                ..PodSelector::default()
            }),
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

pub(in crate::apply) fn labels(
    field: &'static str,
    said: Option<&LabelSelector>,
) -> Result<Option<LabelSelector>, Refusal> {
    let Some(said) = said else { return Ok(None) };
    let bytes = |one: &LabelRequirement| {
        let values = one.values.iter().map(|value| value.as_bytes().len());
        one.key.as_bytes().len() + values.sum::<usize>()
    };
    let bytes: usize = said.requirements.iter().map(bytes).sum();
    if bytes > BYTES_MAX {
        let reason = format!("has {bytes} bytes of labels (at most {BYTES_MAX})");
        return Err(invalid(field, reason));
    }
    for one in &said.requirements {
        check(one).map_err(|reason| invalid(field, reason))?;
    }
    Ok(Some(LabelSelector::of(said.requirements.clone())))
}

/// Checks that a requirement is valid in Kubernetes. An invalid label cannot be on any pod, so it
/// must be a typo.
fn check(one: &LabelRequirement) -> Result<(), String> {
    let key = one.key.as_str();
    let (prefix, name) = key.split_once('/').unwrap_or(("a", key));
    if prefix.is_empty() || name.len() > NAME_MAX || !is_framed(name) || name.contains('/') {
        return Err(format!(
            "{key:?} is not a valid label key: after an optional DOMAIN/ prefix, use up to {NAME_MAX} letters, digits, '-', '_' or '.', \
             starting and ending with a letter or digit"
        ));
    }
    let is_wrong = |text: &str| !text.is_empty() && !is_framed(text);
    if let Some(value) = one.values.iter().find(|value| is_wrong(value.as_str())) {
        return Err(format!(
            "{value} is not a valid value for label {key}: it must start and end with a letter or digit"
        ));
    }
    match (one.operator.has_values(), one.values.is_empty()) {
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
fn is_framed(text: &str) -> bool {
    let is_frame = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    is_frame(text.as_bytes().first()) && is_frame(text.as_bytes().last())
}
