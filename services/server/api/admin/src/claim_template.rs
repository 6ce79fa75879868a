//! Handles the admin calls that set, delete, show and list claim templates. A template has a fixed
//! number of slots, each with a static address for one pod of a workload. This module also warns if
//! there are too few slots for the workload's rolling update.

mod slots;

use super::mask::fill_up;
use super::pool::groups;
use super::{AdminService, pod_networking, view};
use berth_conventions::kind::Kind;
use berth_domain::Ledger;
use berth_domain::command::{Command, DeleteClaimTemplate};
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::{ClaimTemplate, LabelSelector, Overflow};
use berth_domain::workload::{canonical, is_same};
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid, name, optional_name};
use berthd_api::grpc::principal::Caller;
use berthd_facts::Facts;
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// The default of a Deployment's `spec.strategy.rollingUpdate.maxSurge` in Kubernetes. A rolling
/// update starts this percentage of extra pods, rounded up, before it stops old ones.
const SURGE_PERCENT: u32 = 25;

pub(super) async fn set(
    service: &AdminService,
    caller: &Caller,
    mut request: v1::SetClaimTemplateRequest,
) -> Result<v1::ClaimTemplate, Failure> {
    let change = decode::change(request.change.clone())?;
    request.cluster = decode::cluster_or_default(&request.cluster).to_owned();
    let known = format!("{}/{}/{}", request.cluster, request.namespace, request.name);
    let _alone = service.lock_for_update(&known).await;
    let is_masked = request.update_mask.is_some();
    if is_masked {
        let known = decode::claim_template_name("name", &known)?;
        let query = move |ledger: &Ledger| {
            let row = ledger.claim_template(&known)?;
            Some(to_request(view::claim_template(ledger, row)))
        };
        let current = service.backend.reads.read(query).await?;
        fill_up!(
            request,
            current,
            [
                workload,
                pod_labels,
                vswitch,
                slots,
                overflow,
                policy,
                addresses,
                security_groups,
            ]
        );
    }
    let vswitch = name("vswitch", &request.vswitch, VSwitchName::new)?;
    let template = template(&request)?;
    pod_networking::check_claim(service, &template.name.slot(0)).await?;
    let name = template.name.clone();
    let wanted = slots::TemplateRequest::new(service, template, vswitch, is_masked).await?;
    let choose = move |ledger: &Ledger| wanted.command(ledger);
    service.propose_chosen(caller, change, choose).await?;
    let made = find(service, name, false).await;
    made.map_err(Failure::into_unknown_outcome)
}

/// Converts an existing claim template into the request that would create it, for use in a partial
/// update.
fn to_request(existing: v1::ClaimTemplate) -> v1::SetClaimTemplateRequest {
    v1::SetClaimTemplateRequest {
        workload: existing.workload,
        pod_labels: existing.pod_labels,
        vswitch: existing.vswitch,
        slots: existing.slot_count,
        overflow: existing.overflow,
        policy: existing.policy,
        addresses: existing.addresses,
        security_groups: existing.security_groups,
        ..v1::SetClaimTemplateRequest::default()
    }
}

/// Decodes the claim template from the request. Its vSwitch ID is left at 0, because the caller
/// must look up the vSwitch's name in the ledger.
fn template(request: &v1::SetClaimTemplateRequest) -> Decoded<ClaimTemplate> {
    let v1::SetClaimTemplateRequest {
        cluster, namespace, ..
    } = request;
    let full = format!("{cluster}/{namespace}/{}", request.name);
    let selector = LabelSelector::parse(&request.pod_labels)
        .map_err(|reason| invalid("pod_labels", reason))?;
    let selector = Some(selector).filter(|parsed| !parsed.requirements.is_empty());
    let workload = workload_name(&request.workload, selector.is_some())?;
    Ok(ClaimTemplate {
        name: decode::claim_template_name("name", &full)?,
        workload,
        selector,
        vswitch: VSwitchId(0),
        slots: request.slots,
        overflow: overflow(&request.overflow)?,
        policy: decode::policy(&request.policy)?,
        security_groups: groups(&request.security_groups)?,
        ranges: decode::ranges("addresses", &request.addresses)?,
    })
}

fn workload_name(text: &str, has_labels: bool) -> Decoded<WorkloadName> {
    let clean = match text.split('/').map(str::trim).collect::<Vec<_>>()[..] {
        [""] if has_labels => String::new(),
        [""] => {
            let reason =
                "is empty; name a workload such as Deployment/web, or select pods by their labels";
            return Err(invalid("workload", reason));
        }
        [kind, name] if !kind.is_empty() && !name.is_empty() => {
            canonical(&format!("{kind}/{}", name.to_lowercase()))
        }
        _ => {
            let reason = format!("{text:?} is not of the form KIND/NAME, such as Deployment/web");
            return Err(invalid("workload", reason));
        }
    };
    name("workload", &clean, WorkloadName::new)
}

/// Returns the workload name to store in the template. If the stored template names the same
/// workload in another spelling, keeps that spelling, so that it does not count as a change.
/// Releases up to 0.5.0 stored the name as the user typed it.
fn stored_spelling(ledger: &Ledger, template: &ClaimTemplate) -> WorkloadName {
    let known = ledger
        .claim_template(&template.name)
        .map(|row| &row.workload);
    let same = known.filter(|known| is_same(known.as_str(), template.workload.as_str()));
    same.unwrap_or(&template.workload).clone()
}

fn overflow(text: &str) -> Decoded<Overflow> {
    if text.is_empty() {
        return Ok(Overflow::default());
    }
    let known = Overflow::ALL
        .into_iter()
        .find(|overflow| overflow.name() == text);
    known.ok_or_else(|| {
        let names = Overflow::ALL.map(Overflow::name).join(" nor ");
        invalid("overflow", format_args!("{text:?} is neither {names}"))
    })
}

pub(super) async fn delete(
    service: &AdminService,
    caller: &Caller,
    request: v1::DeleteClaimTemplateRequest,
) -> Result<v1::DeleteResponse, Failure> {
    let change = decode::change(request.change)?;
    let name = decode::claim_template_name("name", &request.name)?;
    super::give_way::end_deleted_template(service, caller, &change, &name).await?;
    let command = Command::DeleteClaimTemplate(DeleteClaimTemplate { name });
    service.propose_for_revision(caller, change, command).await
}

pub(super) async fn get(
    service: &AdminService,
    _caller: &Caller,
    request: v1::GetClaimTemplateRequest,
) -> Result<v1::ClaimTemplate, Failure> {
    let name = decode::claim_template_name("name", &request.name)?;
    find(service, name, request.stale).await
}

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListClaimTemplatesRequest,
) -> Result<v1::ListClaimTemplatesResponse, Failure> {
    let namespace = optional_name("namespace", &request.namespace, Namespace::new)?;
    let query = service.read_ledger(request.stale, move |ledger| {
        let fits = |row: &&Arc<ClaimTemplate>| {
            namespace
                .as_ref()
                .is_none_or(|name| view::is_same_namespace(&row.name.namespace, name))
        };
        let rows = ledger
            .claim_templates()
            .filter(fits)
            .map(|row| (Arc::clone(row), view::claim_template(ledger, row)));
        (rows.collect::<Vec<_>>(), ledger.revision())
    });
    let (rows, revision) = query.await?;
    let facts = service.backend.reads.facts();
    Ok(v1::ListClaimTemplatesResponse {
        templates: { rows.into_iter() }
            .map(|(row, shown)| with_warnings(facts, &row, shown))
            .collect(),
        revision: revision.0,
    })
}

async fn find(
    service: &AdminService,
    name: ClaimTemplateName,
    stale: bool,
) -> Result<v1::ClaimTemplate, Failure> {
    let missing = Refusal::NotFound {
        what: "claim template",
        name: name.to_string(),
    };
    let query = service.read_ledger(stale, move |ledger| {
        let row = ledger.claim_template(&name)?;
        Some((Arc::clone(row), view::claim_template(ledger, row)))
    });
    let (row, shown) = query.await?.ok_or(missing)?;
    Ok(with_warnings(service.backend.reads.facts(), &row, shown))
}

/// Adds a warning to the template if it has too few slots for its workload. Only the leader has the
/// workload's replica count, so other replicas add no warning.
fn with_warnings(
    facts: &Facts,
    row: &ClaimTemplate,
    shown: v1::ClaimTemplate,
) -> v1::ClaimTemplate {
    let name = &row.name;
    let replicas = facts.replicas(&name.cluster, &name.namespace, row.workload.as_str());
    let warning = replicas.and_then(|(replicas, _)| warning(row, replicas));
    v1::ClaimTemplate {
        warnings: warning.into_iter().collect(),
        ..shown
    }
}

/// Returns a warning if the template has fewer slots than its workload has replicas, or too few for
/// a rolling update. An update starts new pods before it stops old ones, so it would stall without
/// spare slots.
fn warning(row: &ClaimTemplate, replicas: u32) -> Option<String> {
    let ClaimTemplate {
        workload, slots, ..
    } = row;
    if row.overflow == Overflow::Dynamic || row.selector.is_some() {
        return None;
    }
    if *slots < replicas {
        let left = replicas - slots;
        return Some(format!(
            "{workload} has {replicas} replicas but the claim template has only {slots} slots, so {left} of its pods cannot get an address; \
             raise the slots to at least {replicas}"
        ));
    }
    let kind = Kind::of(workload.as_str());
    let surge = match kind {
        Kind::Deployment | Kind::Rollout => replicas.saturating_mul(SURGE_PERCENT).div_ceil(100),
        _ => 0,
    };
    let needed = replicas.saturating_add(surge);
    (*slots < needed).then(|| {
        format!(
            "{workload} has {replicas} replicas, and a rolling update by default starts {surge} more before it stops old ones, so it can \
             stall with only {slots} slots; give the claim template {needed} slots or overflow dynamic, or set the {kind}'s maxSurge to \
             0"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(workload: &str, slots: u32, overflow: Overflow) -> ClaimTemplate {
        ClaimTemplate {
            name: decode::claim_template_name("name", "one/shop/web").expect("a name"),
            workload: WorkloadName::new(workload).expect("a name"),
            vswitch: VSwitchId(1),
            slots,
            overflow,
            policy: berth_domain::row::Policy::Never,
            security_groups: Vec::new(),
            selector: None,
            ranges: Vec::new(),
        }
    }

    /// Promise: a rolling update that would wait for itself is warned about, with how many slots it needs; one that would not is not.
    #[test]
    fn a_rolling_update_needs_room() {
        let said = |slots, overflow| warning(&row("Deployment/web", slots, overflow), 5);
        let few = said(4, Overflow::Wait).expect("too few for the pods");
        assert!(few.contains("1 of its pods cannot get"), "{few}");
        let tight = said(6, Overflow::Wait).expect("too few for an update");
        assert!(
            tight.contains("starts 2 more") && tight.contains("7 slots"),
            "{tight}"
        );
        assert_eq!(said(7, Overflow::Wait), None);
        assert_eq!(said(1, Overflow::Dynamic), None);
        let set = row("ReplicaSet/web", 5, Overflow::Wait);
        assert_eq!(warning(&set, 5), None, "nothing updates it");
    }

    /// Promise: what is no workload and no overflow is refused with what is right.
    #[test]
    fn nonsense_is_refused() {
        let request = |workload: &str, overflow: &str| {
            template(&v1::SetClaimTemplateRequest {
                cluster: "one".into(),
                namespace: "shop".into(),
                name: "web".into(),
                workload: workload.into(),
                overflow: overflow.into(),
                ..v1::SetClaimTemplateRequest::default()
            })
        };
        assert!(request("Deployment/web", "").is_ok());
        let said = request("web", "").expect_err("no kind").to_string();
        assert!(said.contains("Deployment/web"), "{said}");
        let said = request("Deployment/web", "drop")
            .expect_err("none")
            .to_string();
        assert!(said.contains("neither wait nor dynamic"), "{said}");
    }
}
