//! Finds the pods that have addresses from another network plugin. The history does not record
//! those, so they come from the Kubernetes state that the operator reports to the leader.

use super::{AdminService, holdings};
use berth_domain::Ledger;
use berth_domain::id::ClusterName;
use berth_domain::workload::split;
use berth_proto::v1;
use berth_proto::v1::HoldingKind;
use berthd_facts::{PodIp, is_outside};
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use berthd_replica::history::holdings::workload_of;
use std::collections::HashMap;

/// Returns the periods in which pods of another plugin had an address, filtered by the request's
/// addresses, period, pod, workload and node.
pub(super) async fn list(
    service: &AdminService,
    request: &v1::ListHoldingsRequest,
) -> Result<Vec<v1::Holding>, Failure> {
    let query = holdings::query(request)?;
    let ledger = service.read_ledger(true, Ledger::clone).await?;
    let facts = service.backend.reads.facts().clone();
    blocking(move || {
        let wants =
            |address| query.addresses.period_of(address).is_some() && is_outside(&ledger, address);
        let mut last_ends = HashMap::new();
        let mut found = Vec::new();
        for (cluster, shown) in facts.pod_ips(wants) {
            let mut entry = holding(&cluster, &shown);
            // The period starts at the pod's creation, but the pod may have got this address later,
            // after another pod used it. So don't let the period start before the address's
            // previous period ended.
            let last_end = last_ends.insert((cluster, shown.address), entry.until_wall_ms);
            entry.from_wall_ms = entry.from_wall_ms.max(last_end.unwrap_or(0));
            let is_in_period = query
                .addresses
                .period_of(shown.address)
                .is_some_and(|period| {
                    entry.from_wall_ms <= period.until_wall_ms
                        && (entry.until_wall_ms == 0 || entry.until_wall_ms > period.from_wall_ms)
                });
            if is_in_period
                && query.matches_pod(&entry.namespace, &entry.pod)
                && (query.workload.matches(&entry.workload)
                    || query.workload.matches(split(&shown.fact.owner).1))
                && query.node.matches(&entry.node)
            {
                found.push(entry);
            }
        }
        Ok(found)
    })
    .await
}

/// Returns the pod of another network plugin that had this address at `at_wall_ms`, or that has it
/// now if `at_wall_ms` is 0.
pub(super) async fn at(
    service: &AdminService,
    address: &str,
    at_wall_ms: u64,
) -> Result<Option<v1::Holding>, Failure> {
    let request = v1::ListHoldingsRequest {
        address: address.to_owned(),
        from_wall_ms: at_wall_ms,
        until_wall_ms: at_wall_ms,
        ..Default::default()
    };
    let mut all = list(service, &request).await?.into_iter();
    Ok(all.find(|entry| at_wall_ms != 0 || entry.until_wall_ms == 0))
}

/// Describes the period in which a pod of another plugin had an address. The period starts at the
/// pod's creation, because a pod makes connections before its status shows the address.
fn holding(cluster: &ClusterName, shown: &PodIp) -> v1::Holding {
    let (namespace, name) = &shown.pod;
    let workload = match shown.fact.workload() {
        "" => workload_of(name.as_str(), None),
        owner => split(owner).1,
    };
    v1::Holding {
        address: shown.address.to_string(),
        kind: HoldingKind::Pod.into(),
        from_wall_ms: shown.fact.created_wall_ms,
        until_wall_ms: shown.until_wall_ms,
        cluster: cluster.to_string(),
        namespace: namespace.to_string(),
        pod: name.to_string(),
        pod_uid: shown.fact.uid.clone(),
        workload: workload.to_owned(),
        node: shown.fact.node.to_string(),
        ..Default::default()
    }
}
