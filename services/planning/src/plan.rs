//! Decodes an address plan from an API request, and checks it for conflicts and other mistakes.

use crate::capacity::stack;
use crate::{Decoded, LimitsLookup, invalid, name, node_mode};
use berth_domain::address::parse;
use berth_domain::capacity::{NodeMode, Thresholds};
use berth_domain::id::{InstanceType, NodePoolName, VSwitchName, Zone};
use berth_domain::plan::{Finding, KubernetesVersion, NodePool, Plan, PlannedVSwitch, Severity};
use berth_proto::v1;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of node vSwitches, and of pod vSwitches, in a plan. The limit is needed
/// because every vSwitch is compared with every other one.
const PLAN_VSWITCHES_MAX: usize = 64;
/// The maximum number of node pools in a plan.
const PLAN_POOLS_MAX: usize = 32;
/// The maximum number of instance types in one pool. The limit is needed because each unknown name
/// is compared with the whole catalogue to suggest similar names.
const POOL_TYPES_MAX: usize = 16;

/// Returns all instance types that the plan's node pools use.
pub fn instance_types(request: &v1::ValidatePlanRequest) -> Decoded<BTreeSet<InstanceType>> {
    Ok(plan(request)?
        .pools
        .into_iter()
        .flat_map(|pool| pool.instance_types)
        .collect())
}

/// Checks an address plan, and returns the problems found. An unknown instance type is returned as
/// one of those problems, and does not fail the request.
pub fn validate(
    request: &v1::ValidatePlanRequest,
    known: LimitsLookup<'_>,
) -> Decoded<v1::ValidatePlanResponse> {
    let mut plan = plan(request)?;
    let named = plan.pools.iter().flat_map(|pool| &pool.instance_types);
    plan.limits = named
        .filter_map(|instance_type| Some((instance_type.clone(), known(instance_type)?)))
        .collect();
    let findings = plan.findings();
    Ok(v1::ValidatePlanResponse {
        findings: findings.iter().map(encode).collect(),
    })
}

fn encode(finding: &Finding) -> v1::PlanFinding {
    let severity = match finding.severity() {
        Severity::Refused => "refused",
        Severity::Warning => "warning",
    };
    v1::PlanFinding {
        severity: severity.into(),
        code: finding.code().into(),
        message: finding.to_string(),
    }
}

fn plan(request: &v1::ValidatePlanRequest) -> Decoded<Plan> {
    let vswitches = PLAN_VSWITCHES_MAX;
    at_most("node_vswitches", &request.node_vswitches, vswitches)?;
    at_most("pod_vswitches", &request.pod_vswitches, vswitches)?;
    at_most("pools", &request.pools, PLAN_POOLS_MAX)?;
    Ok(Plan {
        stack: stack(request.dual_stack),
        kubernetes: version(&request.kubernetes_version)?,
        node_vswitches: decode_each(&request.node_vswitches, |planned| {
            vswitch("node_vswitches", planned)
        })?,
        pod_vswitches: decode_each(&request.pod_vswitches, |planned| {
            vswitch("pod_vswitches", planned)
        })?,
        service_ipv4: cidr("service_ipv4_cidr", &request.service_ipv4_cidr)?,
        service_ipv6: cidr("service_ipv6_cidr", &request.service_ipv6_cidr)?,
        pools: decode_each(&request.pools, pool)?,
        thresholds: Thresholds::default(),
        limits: BTreeMap::new(),
    })
}

/// Returns an error if `list` has more than `most` entries.
fn at_most<T>(field: &'static str, list: &[T], most: usize) -> Decoded<()> {
    match list.len() {
        count if count > most => Err(invalid(
            field,
            format_args!("has {count} entries (at most {most})"),
        )),
        _ => Ok(()),
    }
}

/// Decodes every entry of `list`, and stops at the first error.
fn decode_each<W, T>(list: &[W], decode: impl FnMut(&W) -> Decoded<T>) -> Decoded<Vec<T>> {
    list.iter().map(decode).collect()
}

/// Parses a Kubernetes version. Returns `None` if `text` is empty.
fn version(text: &str) -> Decoded<Option<KubernetesVersion>> {
    match text {
        "" => Ok(None),
        text => {
            let version = text.parse().map(Some);
            version.map_err(|error| invalid("kubernetes_version", error))
        }
    }
}

fn vswitch(field: &'static str, planned: &v1::PlannedVSwitch) -> Decoded<PlannedVSwitch> {
    Ok(PlannedVSwitch {
        name: name(field, &planned.name, VSwitchName::new)?,
        zone: name(field, &planned.zone, Zone::new)?,
        ipv4: cidr(field, &planned.ipv4_cidr)?,
        ipv6: cidr(field, &planned.ipv6_cidr)?,
    })
}

/// Parses a CIDR, or returns `None` if `text` is empty. The CIDR may have host bits set or belong
/// to the wrong address family. The plan's validation reports those mistakes later.
fn cidr(field: &'static str, text: &str) -> Decoded<Option<IpNet>> {
    match text {
        "" => Ok(None),
        text => parse::network(text)
            .map(Some)
            .map_err(|error| invalid(field, error)),
    }
}

fn pool(planned: &v1::PlannedNodePool) -> Decoded<NodePool> {
    let types = "pools.instance_types";
    at_most(types, &planned.instance_types, POOL_TYPES_MAX)?;
    let parse_type = |text: &String| match text.as_str() {
        "" => Err(invalid(types, "an instance type must not be empty")),
        text => name(types, text, InstanceType::new),
    };
    Ok(NodePool {
        name: name("pools.name", &planned.name, NodePoolName::new)?,
        mode: match planned.mode.as_str() {
            "" => NodeMode::default(),
            text => node_mode("pools.mode", text)?,
        },
        rdma: planned.rdma,
        acceleration: planned.acceleration,
        instance_types: decode_each(&planned.instance_types, parse_type)?,
    })
}

#[cfg(test)]
mod tests;
