use berth_conventions::beside::Beside;
use berth_conventions::reason::Reason;
use serde_json::{Value, json};

use super::verdict::{blocked_writes, need_berth};
use super::writes::{Installation, NAMESPACE_LABEL};

const BLOCKS: Option<Reason> = Some(Reason::WebhookBlocksStart);
const MAY_BLOCK: Option<Reason> = Some(Reason::WebhookMayBlockStart);

/// The finding about a webhook for these resources, with further keys.
fn reason(resource: &str, keys: &Value) -> Option<Reason> {
    let mut webhook = json!({
        "name": "rules.example.org", "admissionReviewVersions": ["v1"], "sideEffects": "None", "clientConfig": {},
        "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": [resource]}],
    });
    for (key, value) in keys.as_object().expect("an object") {
        webhook[key] = value.clone();
    }
    let webhook = serde_json::from_value(webhook).expect("a webhook");
    blocked_writes(&webhook, &Installation::new("berth")).map(|blocked| blocked.reason())
}

/// Promise: a webhook is named exactly if it fails closed, and its rules and selectors cover something that Berth must write.
#[test]
fn rules_and_selectors_decide() {
    let without = |key: &str| json!({"matchExpressions": [{"key": key, "operator": "NotIn", "values": ["berth"]}]});
    let elsewhere = json!({"namespaceSelector": without(NAMESPACE_LABEL)});
    let other_objects = json!({"objectSelector": without("app.kubernetes.io/name")});
    let rule = |operation: &str, scope: &str| json!({"rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": [operation], "resources": ["pods"], "scope": scope}]});
    for (resource, keys, expected) in [
        ("pods", json!({}), BLOCKS),
        ("pods/*", json!({}), BLOCKS),
        ("*/approval", json!({}), BLOCKS),
        ("leases", json!({}), BLOCKS),
        ("pods/exec", json!({}), None),
        ("ingresses", json!({}), None),
        ("*", json!({"failurePolicy": "Ignore"}), None),
        ("pods", elsewhere.clone(), None),
        ("*", elsewhere, BLOCKS),
        (
            "pods",
            json!({"namespaceSelector": {"matchLabels": {"mesh": "on"}}}),
            None,
        ),
        ("pods", other_objects.clone(), None),
        ("configmaps", other_objects, BLOCKS),
        ("", rule("CREATE", "Namespaced"), BLOCKS),
        ("", rule("CONNECT", "Namespaced"), None),
        ("", rule("CREATE", "Cluster"), None),
    ] {
        assert_eq!(reason(resource, &keys), expected, "{resource} {keys}");
    }
}

/// Promise: a condition ends the finding only if it surely spares Berth, and one that is not understood leaves a warning.
#[test]
fn conditions_are_read_with_caution() {
    const OTHER_USERS: &str =
        "!request.userInfo.username.startsWith('system:serviceaccount:berth:')";
    for (resource, expression, expected) in [
        ("leases", OTHER_USERS, None),
        ("pods", OTHER_USERS, BLOCKS),
        ("pods", "request.namespace != \"berth\"", None),
        ("pods", "request.namespace != 'berth' || true", BLOCKS),
        ("pods", "request.namespace != 'a || b'", BLOCKS),
        (
            "pods",
            "!(request.namespace in ['kube-system', 'berth'])",
            None,
        ),
        (
            "*",
            "!has(request.namespace) || request.namespace != 'berth'",
            BLOCKS,
        ),
        (
            "leases",
            "!('system:serviceaccounts:berth' in request.userInfo.groups)",
            None,
        ),
        (
            "leases",
            "!('system:nodes' in request.userInfo.groups)",
            BLOCKS,
        ),
        (
            "leases",
            "!(request.resource.group == 'coordination.k8s.io' && request.resource.resource == 'leases')",
            None,
        ),
        ("pods", "has(object.spec.volumes)", MAY_BLOCK),
        (
            "pods",
            "has(object.spec.volumes) && request.namespace == 'shop'",
            None,
        ),
        (
            "pods",
            "has(object.spec.volumes) || request.namespace == 'shop'",
            MAY_BLOCK,
        ),
        ("pods", "false && true ? false : true", MAY_BLOCK),
        ("pods", "request.namespace == 'ber' + 'th'", MAY_BLOCK),
        (
            "pods",
            "request.namespace == 'a\\' && false && \\'' || true",
            MAY_BLOCK,
        ),
        ("pods", "true // && false", MAY_BLOCK),
        ("pods", &"!".repeat(100_000), MAY_BLOCK),
    ] {
        let keys = json!({"matchConditions": [{"name": "any", "expression": expression}]});
        assert_eq!(reason(resource, &keys), expected, "{resource} {expression}");
    }
}

/// Promise: a webhook does no harm while one of its pods is on the host's network or on another pod network.
#[test]
fn only_pods_on_berths_network_count() {
    let beside =
        Beside::parse(&json!({"namespaces": ["db"], "optInNamespaces": ["*"]})).expect("valid");
    let plain = json!({});
    let on_host = json!({"spec": {"hostNetwork": true}});
    let asking = json!({"metadata": {"annotations": {"berth.io/static-address": "keep"}}});
    assert!(need_berth(&[], "engine", None));
    assert!(!need_berth(&[plain.clone(), on_host], "engine", None));
    assert!(!need_berth(&[], "engine", Some(&beside)));
    assert!(need_berth(&[], "db", Some(&beside)));
    assert!(!need_berth(&[plain], "engine", Some(&beside)));
    assert!(need_berth(&[asking], "engine", Some(&beside)));
}
