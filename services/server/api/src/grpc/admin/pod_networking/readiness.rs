//! Whether any node can serve a rule's pods.

use super::super::AdminService;
use berth_domain::Ledger;
use berth_proto::v1;
use berthd_leader::scheduling::{self, Needs, never_served};
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;

/// Returns the same rules, each with the reason if it is not ready. Only the leader can look at the pods, and only for rules in force.
pub(super) async fn judge(
    service: &AdminService,
    ledger: Ledger,
    mut rules: Vec<v1::PodNetworking>,
    with_pods: bool,
) -> Result<Vec<v1::PodNetworking>, Failure> {
    let backend = &service.backend;
    let waiting = if with_pods {
        scheduling::unschedulable(backend).await?
    } else {
        Vec::new()
    };
    let limits = scheduling::cloud_limits(backend).await.unwrap_or_default();
    let types = backend.cloud.instance_types().clone();
    blocking(move || {
        for shown in &mut rules {
            let Some(row) = ledger
                .pod_networkings()
                .find(|row| row.name.as_str() == shown.name)
            else {
                continue;
            };
            let never = never_served(&ledger, &types, &limits, &Needs::of_rule(row))
                .map(|why| format!("no node can serve the rule's pods: {why}"));
            let own = waiting
                .iter()
                .filter(|one| one.rule.as_ref() == Some(&row.name));
            if let Some(why) = never.or_else(|| own.map(|one| &one.message).min().cloned()) {
                shown.warnings.push(why.clone());
                shown.unservable = why;
            }
        }
        Ok(rules)
    })
    .await
}

/// For a rule that was just set. The audit of the cloud would find a mistyped group only in a minute or two.
pub(super) async fn check_groups(service: &AdminService, rule: &mut v1::PodNetworking) {
    if rule.unservable.is_empty()
        && !rule.security_groups.is_empty()
        && let Some(why) = service
            .backend
            .cloud
            .check_rule_groups(&rule.security_groups)
            .await
    {
        rule.warnings.push(why.clone());
        rule.unservable = why;
    }
}
