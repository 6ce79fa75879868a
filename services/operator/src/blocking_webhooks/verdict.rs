//! Determines which of Berth's API writes a webhook would block, and builds a patch that exempts
//! them. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use berth_conventions::beside::Beside;
use berth_conventions::reason::Reason;
use k8s_openapi::api::admissionregistration::v1::{RuleWithOperations, ValidatingWebhook};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt};
use serde::Deserialize;
use serde_json::{Value, json};

use super::conditions;
use super::writes::{Installation, Labels, NAMESPACE_LABEL, Write};
use crate::terms::FailurePolicy;

/// The Kubernetes resources that Berth cannot write while a webhook is down.
pub struct Blocked {
    resources: BTreeSet<&'static str>,
    /// True if at least one write is definitely blocked. False if each of the writes might be
    /// exempted by a `matchCondition` that this code cannot evaluate.
    is_certain: bool,
}

/// Returns which of Berth's API writes the webhook would block while the webhook is down. Returns
/// `None` if the webhook matches none of these writes, or if its failure policy is `Ignore`, like
/// that of Berth's own webhook.
pub fn blocked_writes(webhook: &ValidatingWebhook, installation: &Installation) -> Option<Blocked> {
    if webhook.failure_policy.as_deref().map(FailurePolicy::from) == Some(FailurePolicy::Ignore) {
        return None;
    }
    let has_namespace = selects(
        webhook.namespace_selector.as_ref(),
        &installation.namespace_labels,
    );
    let mut blocked = Blocked {
        resources: BTreeSet::new(),
        is_certain: false,
    };
    for write in installation.writes() {
        // A cluster-scoped object matches every `namespaceSelector`.
        let is_selected = (has_namespace || write.namespace.is_empty())
            && selects(webhook.object_selector.as_ref(), &write.labels)
            && webhook
                .rules
                .iter()
                .flatten()
                .any(|rule| covers(rule, &write));
        if !is_selected {
            continue;
        }
        let listed = webhook.match_conditions.iter().flatten();
        let matches = conditions::all(
            listed.map(|condition| conditions::evaluate(&condition.expression, &write)),
        );
        if matches != Some(false) {
            blocked.resources.insert(write.resource);
            blocked.is_certain |= matches.is_some();
        }
    }
    (!blocked.resources.is_empty()).then_some(blocked)
}

/// Returns true if all of a webhook's pods depend on Berth's network. If the webhook has no pods,
/// returns whether an ordinary pod in `namespace` would depend on it.
pub fn need_berth(pods: &[Value], namespace: &str, beside: Option<&Beside>) -> bool {
    let needs_berth = |pod: &Value| {
        let annotations =
            BTreeMap::deserialize(&pod["metadata"]["annotations"]).unwrap_or_default();
        pod["spec"]["hostNetwork"] != true
            && beside.is_none_or(|beside| beside.chooses(namespace, &annotations))
    };
    if pods.is_empty() {
        needs_berth(&Value::Null)
    } else {
        pods.iter().all(needs_berth)
    }
}

fn selects(selector: Option<&LabelSelector>, labels: &Labels) -> bool {
    let selector = selector.and_then(|selector| Selector::try_from(selector.clone()).ok());
    selector.is_none_or(|selector| selector.matches(labels))
}

fn covers(rule: &RuleWithOperations, write: &Write) -> bool {
    let fits = |pattern: &str, value: &str| pattern == "*" || pattern == value;
    let lists = |patterns: &Option<Vec<String>>, value| {
        patterns
            .iter()
            .flatten()
            .any(|pattern| fits(pattern, value))
    };
    let has_resource = rule.resources.iter().flatten().any(|pattern| {
        let (first, second) = pattern.split_once('/').unwrap_or((pattern, ""));
        fits(first, write.resource) && fits(second, write.subresource)
    });
    let scope = if write.namespace.is_empty() {
        "Cluster"
    } else {
        "Namespaced"
    };
    has_resource
        && lists(&rule.operations, write.operation)
        && lists(&rule.api_groups, write.group)
        && lists(&rule.api_versions, "v1")
        && rule
            .scope
            .as_deref()
            .is_none_or(|pattern| fits(pattern, scope))
}

impl Blocked {
    pub fn reason(&self) -> Reason {
        if self.is_certain {
            Reason::WebhookBlocksStart
        } else {
            Reason::WebhookMayBlockStart
        }
    }

    /// Builds the message for the user, including a command that exempts Berth. `object` is the
    /// kind and name of the webhook's configuration, as kubectl expects them.
    pub fn message(&self, object: &str, webhook: &ValidatingWebhook, namespace: &str) -> String {
        let doubt = if self.is_certain {
            ""
        } else {
            ", unless its matchConditions spare Berth"
        };
        format!(
            "the webhook {} fails closed, and does not answer while Berth is down. Berth then cannot write its {}, and cannot start \
             again{doubt}. Exempt Berth with `kubectl patch {object} --patch '{}'`, and also in the settings of whatever installs that webhook",
            webhook.name,
            Vec::from_iter(self.resources.iter().copied()).join(", "),
            exemption(webhook, namespace)
        )
    }
}

/// Builds a strategic merge patch that exempts Berth from the webhook in two ways:
/// - By namespace. This covers Berth's pods, which are created by Kubernetes' controllers.
/// - By ServiceAccount. This covers Berth's certificate requests and volumes, which have no
///   namespace.
fn exemption(webhook: &ValidatingWebhook, namespace: &str) -> Value {
    // Keep the selector's existing expressions in the patch. A patch merges `matchConditions` by
    // name, but replaces the list of expressions.
    let present = webhook
        .namespace_selector
        .iter()
        .flat_map(|selector| &selector.match_expressions);
    let mut expressions = Vec::from_iter(present.flatten().map(|expression| json!(expression)));
    let other_namespaces =
        json!({"key": NAMESPACE_LABEL, "operator": "NotIn", "values": [namespace]});
    if !expressions.contains(&other_namespaces) {
        expressions.push(other_namespaces);
    }
    let other_users =
        format!("!request.userInfo.username.startsWith(\"system:serviceaccount:{namespace}:\")");
    json!({"webhooks": [{
        "name": webhook.name,
        "namespaceSelector": {"matchExpressions": expressions},
        "matchConditions": [{"name": "not-berth", "expression": other_users}],
    }]})
}
