//! Checks whether any node can serve the pods of a PodNetworking rule.

use super::super::AdminService;
use berth_domain::Ledger;
use berth_proto::v1;
use berthd_leader::scheduling::{self, Needs, never_served};
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;

/// Checks whether any node can serve the pods of each rule, and adds the reason to the rule if none
/// can.
///
/// If `with_pods` is true, also checks the rule's pending pods. That only works on the leader, and
/// only for rules that are already stored.
pub(super) async fn check_servable(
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
                .filter(|unserved| unserved.rule.as_ref() == Some(&row.name));
            if let Some(why) =
                never.or_else(|| own.map(|unserved| &unserved.message).min().cloned())
            {
                shown.warnings.push(why.clone());
                shown.unservable = why;
            }
        }
        Ok(rules)
    })
    .await
}

/// Adds a warning if one of a new rule's security groups does not exist in the cloud. This catches
/// a mistyped group at once. The periodic comparison with the cloud would take a minute or two to
/// find it.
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
