//! Handles the admin calls that set, delete, show and list the address quotas of namespaces.

use super::AdminService;
use berth_domain::command::Command;
use berth_domain::id::{ClusterName, Namespace};
use berth_domain::ledger::QuotaUsage;
use berth_domain::outcome::Refusal;
use berth_domain::row::Quota;
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid, name};
use berthd_api::grpc::principal::Caller;
use berthd_diagnostics::usage::quotas::Limit;
use berthd_replica::failure::Failure;

pub(super) async fn set(
    service: &AdminService,
    caller: &Caller,
    request: v1::SetQuotaRequest,
) -> Result<v1::Quota, Failure> {
    let quota = Quota {
        addresses: request.addresses,
        static_addresses: request.static_addresses,
        ..parse_quota_name(&request.name)?
    };
    if quota.addresses.is_none() && quota.static_addresses.is_none() {
        let reason = "a quota needs a limit on addresses, on static addresses, or on both; set one, or delete the quota";
        return Err(invalid("addresses", reason).into());
    }
    let change = decode::change(request.change)?;
    service
        .propose(caller, change, Command::SetQuota(quota.clone()))
        .await?;
    find(service, quota, false)
        .await
        .map_err(Failure::into_unknown_outcome)
}

pub(super) async fn delete(
    service: &AdminService,
    caller: &Caller,
    request: v1::DeleteQuotaRequest,
) -> Result<v1::DeleteResponse, Failure> {
    let command = Command::SetQuota(parse_quota_name(&request.name)?);
    service
        .propose_for_revision(caller, decode::change(request.change)?, command)
        .await
}

pub(super) async fn get(
    service: &AdminService,
    _caller: &Caller,
    request: v1::GetQuotaRequest,
) -> Result<v1::Quota, Failure> {
    find(service, parse_quota_name(&request.name)?, request.stale).await
}

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListQuotasRequest,
) -> Result<v1::ListQuotasResponse, Failure> {
    let all = service.read_ledger(request.stale, |ledger| {
        let usages = ledger
            .quotas()
            .filter_map(|row| ledger.quota(&row.cluster, &row.namespace));
        v1::ListQuotasResponse {
            quotas: usages.map(view).collect(),
            revision: ledger.revision().0,
        }
    });
    all.await
}

async fn find(service: &AdminService, quota: Quota, stale: bool) -> Result<v1::Quota, Failure> {
    let missing = Refusal::NotFound {
        what: "quota",
        name: format!("{}/{}", quota.cluster, quota.namespace),
    };
    let found = service.read_ledger(stale, move |ledger| {
        ledger.quota(&quota.cluster, &quota.namespace)
    });
    Ok(view(found.await?.ok_or(missing)?))
}

/// Parses a name of the form "shop" or "CLUSTER/shop" into a quota without limits for that
/// namespace.
fn parse_quota_name(text: &str) -> Decoded<Quota> {
    let text = text.trim();
    let (cluster, namespace) = text.split_once('/').unwrap_or(("default", text));
    Ok(Quota {
        cluster: name("name", cluster, ClusterName::new)?,
        namespace: namespace_name("name", namespace)?,
        addresses: None,
        static_addresses: None,
    })
}

/// Parses a namespace name, and rejects any that Kubernetes would not allow. A limit for such a
/// name would silently have no effect.
pub(super) fn namespace_name(field: &'static str, text: &str) -> Decoded<Namespace> {
    let is_allowed = |letter: char| matches!(letter, 'a'..='z' | '0'..='9' | '-');
    if text.is_empty() || !text.chars().all(is_allowed) {
        let reason = format_args!(
            "{text:?} is not a valid namespace name; use only lower-case letters, digits and '-'"
        );
        return Err(invalid(field, reason));
    }
    name(field, text, Namespace::new)
}

fn view(usage: QuotaUsage) -> v1::Quota {
    v1::Quota {
        cluster: usage.quota.cluster.to_string(),
        namespace: usage.quota.namespace.to_string(),
        addresses: usage.quota.addresses,
        static_addresses: usage.quota.static_addresses,
        warnings: Limit::of(&usage)
            .iter()
            .filter_map(Limit::warning)
            .collect(),
        used_addresses: usage.addresses,
        used_static_addresses: usage.static_addresses,
    }
}
