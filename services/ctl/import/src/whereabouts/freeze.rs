//! Stops Whereabouts from assigning addresses, by installing a Kubernetes admission policy. The
//! policy has two rules: Whereabouts' pools may only shrink, and no new reservations may be
//! created.
//!
//! Both rules are needed. If only the pool update were rejected, Whereabouts would still assign the
//! address as long as it could write the reservation.
//!
//! Editing the NetworkAttachmentDefinitions would not be enough. A CNI ADD that has already read
//! the old definition may wait minutes for Whereabouts' lock, and then assign an address.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::group::Group;
use super::records::{GROUP, name_prefix, pool_name};
use crate::plan::Plan;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;

/// The label of the admission policies that freeze Whereabouts.
const LABEL: &str = "berth.io/import";
/// A CEL expression that allows a pool update only if it removes allocations or leaves them
/// unchanged. In Whereabouts, every ADD adds or changes an allocation, and a DEL removes one.
const ONLY_SHRINKS: &str = "!has(object.spec.allocations) || size(object.spec.allocations) == 0 || oldObject != null && has(oldObject.spec.allocations) && \
    (size(object.spec.allocations) < size(oldObject.spec.allocations) || object.spec.allocations == oldObject.spec.allocations)";
/// How long the admission policy must keep rejecting our test writes before we consider it active.
/// One rejection is not enough, because a test write reaches only one API server. Each API server
/// reloads its policies once a second.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
/// The interval between test writes that check whether the admission policy is active.
const PROBE_EVERY: Duration = Duration::from_millis(300);
/// The longest time to wait for the admission policy to become active.
const IN_EFFECT_WITHIN: Duration = Duration::from_secs(60);
/// Whereabouts can split a range into one slice per node, each with its own pool. This is the
/// maximum number of slices that the admission policy lists. Kubernetes supports at most 5,000
/// nodes.
const SLICES_MAX: usize = 5_000;

/// Returns the name of the admission policy that freezes this plan's pools. The policy's binding
/// has the same name.
pub(super) fn policy_name(plan: &Plan) -> String {
    let name = plan.vswitch.to_lowercase();
    format!(
        "berth-import-{}",
        name.replace(
            |letter: char| !letter.is_ascii_alphanumeric() && letter != '.',
            "-"
        )
    )
}

/// Installs the admission policies, and waits until Kubernetes rejects new allocations in the pools
/// of all `groups`.
pub(super) async fn freeze(kubectl: &Kubectl, groups: &[(Group, Plan)]) -> Result<(), Error> {
    let items: Vec<Value> = groups
        .iter()
        .flat_map(|(group, plan)| objects(group, plan))
        .collect();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    let applied = kubectl.apply(&list, &["--force-conflicts"]);
    applied.map_err(|error| not_in_effect(&error.to_full_message()))?;
    let start = Instant::now();
    let mut refused_since = None;
    while start.elapsed() < IN_EFFECT_WITHIN {
        match groups
            .iter()
            .try_for_each(|(group, plan)| probe(kubectl, group, plan))
        {
            Err(_) if start.elapsed() + SETTLED_AFTER < IN_EFFECT_WITHIN => refused_since = None,
            Err(error) => return Err(error),
            Ok(()) if refused_since.get_or_insert_with(Instant::now).elapsed() >= SETTLED_AFTER => {
                return Ok(());
            }
            Ok(()) => {}
        }
        tokio::time::sleep(PROBE_EVERY).await;
    }
    Err(not_in_effect("timed out"))
}

fn not_in_effect(why: &str) -> Error {
    Error::with_remedy(
        format!(
            "the admission policy that freezes Whereabouts is not in effect ({why}), so no addresses were imported"
        ),
        "check that you may create a ValidatingAdmissionPolicy, and that Kubernetes is 1.31 or later with that admission plugin enabled",
    )
}

/// Tries to add an allocation to a pool, and returns `Ok` if the admission policy rejects it. The
/// write is a server-side dry run, so nothing is stored in either case.
fn probe(kubectl: &Kubectl, group: &Group, plan: &Plan) -> Result<(), Error> {
    let definition = &group.definitions[0];
    let subnet = &definition.subnets[0];
    let pool = json!({
        "apiVersion": format!("{GROUP}/v1alpha1"),
        "kind": "IPPool",
        "metadata": {"name": pool_name(&definition.space, subnet), "namespace": "kube-system"},
        "spec": {"range": subnet.cidr.to_string(), "allocations": {"probe": {"id": "probe", "podref": "probe/probe"}}},
    });
    match kubectl.apply(
        &pool,
        &[
            "--dry-run=server",
            "--force-conflicts",
            "--field-manager=berth-import",
            "--validate=false",
        ],
    ) {
        Err(Error::Kubectl { reason, .. })
            if reason.contains(&format!("'{}'", policy_name(plan))) =>
        {
            Ok(())
        }
        Err(error) => Err(not_in_effect(&error.to_full_message())),
        Ok(()) => Err(not_in_effect(
            "a test write to a Whereabouts IPPool was not rejected",
        )),
    }
}

/// Builds the ValidatingAdmissionPolicy that freezes the group's pools, and its binding.
fn objects(group: &Group, plan: &Plan) -> [Value; 2] {
    let name = policy_name(plan);
    let object = |kind: &str, spec: Value| {
        json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": kind,
            "metadata": {"name": name, "labels": {LABEL: "whereabouts"}},
            "spec": spec,
        })
    };
    let message = format!(
        "Berth has taken this range over as vSwitch {}: switch the NetworkAttachmentDefinition to berth-cni (berthctl import whereabouts --switch)",
        plan.vswitch
    );
    let rule = |resource: &str, operations: &[&str]| json!({"apiGroups": [GROUP], "apiVersions": ["*"], "operations": operations, "resources": [resource]});
    let rules = [
        rule("ippools", &["CREATE", "UPDATE"]),
        rule("overlappingrangeipreservations", &["CREATE"]),
    ];
    let is_pool = "request.resource.resource == 'ippools'";
    let is_ours = format!("{is_pool} ? ({}) : ({})", pools(group), reservations(group));
    let policy = json!({
        "matchConstraints": {"resourceRules": rules},
        "matchConditions": [{"name": "subnet", "expression": is_ours}],
        // Reject with the reason `Forbidden`. With the default reason, `Invalid`, Whereabouts would
        // retry immediately.
        "validations": [{"expression": format!("{is_pool} && ({ONLY_SHRINKS})"), "message": message, "reason": "Forbidden"}],
    });
    [
        object("ValidatingAdmissionPolicy", policy),
        object(
            "ValidatingAdmissionPolicyBinding",
            json!({"policyName": name, "validationActions": ["Deny"]}),
        ),
    ]
}

/// Returns a CEL expression that matches the group's pools, including those that Whereabouts has
/// not created yet.
fn pools(group: &Group) -> String {
    let mut names: BTreeSet<String> = group.pools.iter().map(|pool| pool.name.clone()).collect();
    let mut slices = BTreeSet::new();
    for definition in &group.definitions {
        for subnet in &definition.subnets {
            names.insert(pool_name(&definition.space, subnet));
            let parts = definition
                .slice
                .and_then(|length| subnet.cidr.subnets(length).ok());
            slices.extend(
                parts
                    .into_iter()
                    .flatten()
                    .take(SLICES_MAX)
                    .map(|cidr| cidr.to_string()),
            );
        }
    }
    format!(
        "object.metadata.name in {} || object.spec.range in {}",
        json!(names),
        json!(slices)
    )
}

/// Returns a CEL expression that matches Whereabouts' reservations for the group's addresses. The
/// expression parses the address from the reservation's name, because it appears nowhere else in
/// the object. The expression needs Kubernetes 1.31.
fn reservations(group: &Group) -> String {
    let mut tests = BTreeSet::new();
    for definition in &group.definitions {
        let prefix = name_prefix(&definition.space);
        let text = format!(
            "object.metadata.name.substring({}).replace('-', ':')",
            prefix.len()
        );
        for subnet in &definition.subnets {
            let prefix = json!(prefix);
            let cidr = subnet.cidr;
            tests.insert(format!("object.metadata.name.startsWith({prefix}) && isIP({text}) && cidr('{cidr}').containsIP({text})"));
        }
    }
    Vec::from_iter(tests).join(" || ")
}
