//! Manages a PodDisruptionBudget for the operator's own pods.
//!
//! Sometimes a server cannot be evicted until the operator has acted. The budget keeps one operator
//! running during that time. Without it, a drain of all nodes could evict every operator first, and
//! then never finish.

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::Resource;

use super::apis::{Apis, delete, save};
use super::nodes::is_selected;
use super::snapshot::Snapshot;
use crate::failure::{Failure, with_timeout};

const NAME: &str = "berth-operator";
pub const OPERATORS: &str = "app.kubernetes.io/name=berth,app.kubernetes.io/component=operator";

/// Returns true if the operator's PodDisruptionBudget can be used safely. There must be a second
/// operator pod, and operators must be allowed to run on every node that has a server. Otherwise
/// the budget could block a drain indefinitely.
pub fn is_possible(snapshot: &Snapshot) -> bool {
    let mut nodes = snapshot
        .servers
        .iter()
        .filter_map(|server| snapshot.node_for(server));
    let second = snapshot.operators.get(1).and_then(|pod| pod.spec.as_ref());
    second.is_some_and(|spec| nodes.all(|node| is_selected(node, spec)))
}

/// Creates or deletes the operator's PodDisruptionBudget. The servers' StatefulSet owns it, so an
/// uninstall deletes it too.
pub async fn set(apis: &Apis, snapshot: &Snapshot, is_needed: bool) -> Result<(), Failure> {
    let budgets = apis.namespaced::<PodDisruptionBudget>();
    match with_timeout(budgets.get_opt(NAME)).await? {
        Some(budget) if !is_needed && budget.metadata.owner_references.is_some() => {
            delete(&budgets, &budget).await
        }
        None if is_needed => {
            let labels = OPERATORS
                .split(',')
                .filter_map(|label| label.split_once('='));
            let match_labels = Some(
                labels
                    .map(|(key, value)| (key.to_owned(), value.to_owned()))
                    .collect(),
            );
            let mut budget = PodDisruptionBudget::default();
            budget.metadata.owner_references = snapshot.set.owner_ref(&()).map(|owner| vec![owner]);
            budget.spec = Some(PodDisruptionBudgetSpec {
                min_available: Some(IntOrString::Int(1)),
                selector: Some(LabelSelector {
                    match_labels,
                    match_expressions: None,
                }),
                unhealthy_pod_eviction_policy: Some("AlwaysAllow".to_owned()),
                max_unavailable: None,
            });
            save(&budgets, NAME, budget).await.map(drop)
        }
        _ => Ok(()),
    }
}
