//! Handles the admin calls that set, delete, show and list node pools.

use super::mask::fill_up;
use super::{AdminService, view};
use berth_domain::Ledger;
use berth_domain::capacity::Stack;
use berth_domain::command::{Command, DeleteNodePool, SetNodePool};
use berth_domain::id::{
    EniId, NodePoolName, SecurityGroup, TagKey, TagValue, VSwitchId, VSwitchName,
};
use berth_domain::outcome::Refusal;
use berth_domain::row::{IdleSettings, Tag, VSwitchChoice};
use berth_proto::v1;
use berthd_allocator::capacity::{InstanceTypes, stack};
use berthd_api::grpc::decode::{self, Decoded, name, number};
use berthd_api::grpc::limits;
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;
use std::collections::HashMap;

pub(super) async fn set(
    service: &AdminService,
    caller: &Caller,
    mut request: v1::SetNodePoolRequest,
) -> Result<v1::NodePool, Failure> {
    let change = decode::change(request.change.clone())?;
    let known = name("name", &request.name, NodePoolName::new)?;
    let _alone = service.lock_for_update(&request.name).await;
    if request.update_mask.is_some() {
        let types = service.backend.cloud.instance_types().clone();
        let query = move |ledger: &Ledger| view::pool_named(ledger, &known, &types);
        let there = service.backend.reads.read(query).await?;
        fill_up!(
            request,
            there,
            [
                mode,
                vswitches,
                draining,
                choice,
                security_groups,
                min_idle,
                max_idle,
                blocked_enis,
                eni_tags,
                warm_up,
                reclaim_after_ms,
                reclaim_batch,
                reclaim_every_ms,
                acceleration,
                network_policy,
                network_policy_exempt,
            ]
        );
    }
    let vswitches = names("vswitches", &request.vswitches)?;
    let draining = names("draining", &request.draining)?;
    let command = command(&request)?;
    let name = command.name.clone();
    let pool = name.clone();
    let types = service.backend.cloud.instance_types().clone();
    let named = service.backend.reads.read(move |ledger| {
        let found = ids(ledger, &vswitches)?;
        check_nodes(ledger, &pool, &found, &types)?;
        Ok::<_, Refusal>((found, ids(ledger, &draining)?))
    });
    let (vswitches, draining) = named.await??;
    let command = SetNodePool {
        vswitches,
        draining,
        ..command
    };
    service.backend.cloud.check_pool(&command).await?;
    let command = Command::SetNodePool(command);
    service.propose(caller, change, command).await?;
    let made = find(service, name, false).await;
    made.map_err(Failure::into_unknown_outcome)
}

pub(super) async fn delete(
    service: &AdminService,
    caller: &Caller,
    request: v1::DeleteNodePoolRequest,
) -> Result<v1::DeleteResponse, Failure> {
    let change = decode::change(request.change)?;
    let name = name("name", &request.name, NodePoolName::new)?;
    let command = Command::DeleteNodePool(DeleteNodePool { name });
    service.propose_for_revision(caller, change, command).await
}

pub(super) async fn get(
    service: &AdminService,
    _caller: &Caller,
    request: v1::GetNodePoolRequest,
) -> Result<v1::NodePool, Failure> {
    find(
        service,
        name("name", &request.name, NodePoolName::new)?,
        request.stale,
    )
    .await
}

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListNodePoolsRequest,
) -> Result<v1::ListNodePoolsResponse, Failure> {
    let types = service.backend.cloud.instance_types().clone();
    let query = service.read_ledger(request.stale, move |ledger| v1::ListNodePoolsResponse {
        pools: view::pools(ledger, &types),
        revision: ledger.revision().0,
    });
    query.await
}

async fn find(
    service: &AdminService,
    name: NodePoolName,
    stale: bool,
) -> Result<v1::NodePool, Failure> {
    let missing = missing(&name);
    let types = service.backend.cloud.instance_types().clone();
    let found = service.read_ledger(stale, move |ledger| view::pool_named(ledger, &name, &types));
    found.await?.ok_or(Failure::Refused(missing))
}

/// Returns the `NotFound` error for a pool with this name.
pub(super) fn missing(name: &NodePoolName) -> Refusal {
    let name = name.to_string();
    Refusal::NotFound {
        what: "node pool",
        name,
    }
}

/// Refuses to change a pool from IPv4 to dual stack if one of its nodes lacks sufficient IPv6
/// support. Such a node would not be allowed to join the changed pool.
fn check_nodes(
    ledger: &Ledger,
    pool: &NodePoolName,
    vswitches: &[VSwitchId],
    types: &InstanceTypes,
) -> Decoded<()> {
    let Some(pool) = ledger.node_pool_named(pool) else {
        return Ok(());
    };
    let before = stack(ledger, &pool.vswitches);
    let after = stack(ledger, vswitches);
    if (before, after) != (Stack::Ipv4, Stack::Dual) {
        return Ok(());
    }
    ledger.nodes_of(pool.id).try_for_each(|node| {
        let joins = types.may_join(&node.instance_type, pool.mode, after, true);
        joins.map_err(|refusal| match refusal {
            Refusal::Invalid { reason, .. } => decode::invalid(
                "vswitches",
                format_args!("cannot be changed to dual-stack, because node {} does not support it: {reason}; \
                              create a separate pool for dual stack", node.name),
            ),
            other => other,
        })
    })
}

pub(super) fn names(field: &'static str, texts: &[String]) -> Decoded<Vec<VSwitchName>> {
    number(field, texts.len(), 0..=limits::POOL_VSWITCHES_MAX)?;
    let names = texts.iter().map(|text| name(field, text, VSwitchName::new));
    names.collect()
}

pub(super) fn ids(ledger: &Ledger, names: &[VSwitchName]) -> Decoded<Vec<VSwitchId>> {
    let id = |name: &VSwitchName| {
        let missing = || Refusal::NotFound {
            what: "vSwitch",
            name: name.to_string(),
        };
        ledger
            .vswitch_named(name)
            .map(|row| row.id)
            .ok_or_else(missing)
    };
    names.iter().map(id).collect()
}

/// Decodes the request into a command. Its lists of vSwitches are left empty, because the caller
/// must look up their names in the ledger.
pub(super) fn command(request: &v1::SetNodePoolRequest) -> Decoded<SetNodePool> {
    let blocked = request.blocked_enis.iter();
    Ok(SetNodePool {
        name: name("name", &request.name, NodePoolName::new)?,
        mode: berth_planning::node_mode("mode", &request.mode)?,
        vswitches: Vec::new(),
        draining: Vec::new(),
        choice: choice(&request.choice)?,
        security_groups: groups(&request.security_groups)?,
        idle: IdleSettings {
            min: request.min_idle,
            max: request.max_idle,
            warm_up: request.warm_up,
            reclaim_after_ms: request.reclaim_after_ms,
            reclaim_batch: request.reclaim_batch,
            reclaim_every_ms: request.reclaim_every_ms,
        },
        eni_tags: tags(&request.eni_tags)?,
        acceleration: request.acceleration,
        network_policy: request.network_policy,
        network_policy_exempt: request.network_policy_exempt,
        blocked: blocked
            .map(|text| name("blocked_enis", text, EniId::new))
            .collect::<Decoded<_>>()?,
    })
}

pub(super) fn groups(texts: &[String]) -> Decoded<Vec<SecurityGroup>> {
    let groups = texts.iter();
    groups
        .map(|text| name("security_groups", text, SecurityGroup::new))
        .collect()
}

fn tags(texts: &HashMap<String, String>) -> Decoded<Vec<Tag>> {
    let mut tags = texts
        .iter()
        .map(|(key, value)| {
            Ok(Tag {
                key: name("eni_tags", key, TagKey::new)?,
                value: name("eni_tags", value, TagValue::new)?,
            })
        })
        .collect::<Decoded<Vec<_>>>()?;
    if let Some(Tag { key, value }) = tags.iter().find(|tag| !tag.is_plain()) {
        let reason = format!(
            "\"{key}={value}\" contains a space or a non-ASCII character, which ENI tags do not allow"
        );
        return Err(decode::invalid("eni_tags", reason));
    }
    tags.sort();
    Ok(tags)
}

pub(super) fn choice(text: &str) -> Decoded<VSwitchChoice> {
    if text.is_empty() {
        return Ok(VSwitchChoice::default());
    }
    let known = VSwitchChoice::ALL
        .into_iter()
        .find(|choice| choice.name() == text);
    known.ok_or_else(|| {
        let choices = VSwitchChoice::ALL.map(VSwitchChoice::name).join(", ");
        decode::invalid("choice", format_args!("{text:?} is not one of {choices}"))
    })
}
