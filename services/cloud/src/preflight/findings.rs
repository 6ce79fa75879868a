//! Derives problems and advice from the results of preflight's queries.

use super::{Finding, Question, Seen, missing_permission_message, permission};
use crate::call::Action;
use crate::error::Cause;
use std::collections::BTreeSet;
use std::fmt::Display;

/// The recommended number of zones. With fewer zones, the failure of one leaves too little capacity
/// in the others for its pods.
const ZONES: usize = 3;

pub(super) fn findings(seen: &Seen, question: &Question) -> Vec<Finding> {
    let mut findings = Vec::new();
    check_permissions(seen, &mut findings);
    check_existence(seen, question, &mut findings);
    check_vswitches(seen, &mut findings);
    check_instances(seen, &mut findings);
    group_types(seen, question, &mut findings);
    quota(seen, &mut findings);
    findings.sort_by_key(|finding| !finding.is_missing);
    findings
}

fn check_permissions(seen: &Seen, findings: &mut Vec<Finding>) {
    for (action, ended) in &seen.rights {
        if let Err(error) = ended {
            // Count the error as a missing permission only if this very action was denied. The
            // error could also come from the earlier call that assumes a role to get credentials.
            let is_denied = error.cause == Cause::Forbidden && error.action == action.name();
            let permission = permission(*action);
            findings.push(match loss_without_account_permission(*action) {
                // Treat this as advice only, because older RAM policies lack this permission, and
                // Berth works without it.
                _ if *action == Action::ListVSwitchCidrReservations => advice(format!(
                    "Berth cannot avoid the vSwitches' reserved blocks without {permission}: {error}"
                )),
                _ if !is_denied => missing(error.to_string()),
                Some(loss) if seen.resource_group.is_some() => advice(format!(
                    "the credentials lack {permission}, so {loss}; allow it for the whole account"
                )),
                _ => missing(missing_permission_message(&format!("{permission} ({})", error.code))),
            });
        }
    }
}

/// Some actions need a permission for the whole account, not just for a resource group. For such an
/// action, this describes what Berth cannot do without the permission. Returns `None` for other
/// actions.
fn loss_without_account_permission(action: Action) -> Option<&'static str> {
    match action {
        Action::DescribeAccountAttributes => Some("the account's ENI quota is not checked"),
        Action::DescribeInstanceTypes => {
            Some("Berth knows only the instance types of its catalogue")
        }
        _ => None,
    }
}

/// Reports the requested resources that do not exist. A kind of resource is checked only if its
/// query succeeded.
fn check_existence(seen: &Seen, question: &Question, findings: &mut Vec<Finding>) {
    let could = |action: Action| {
        let mut rights = seen.rights.iter();
        rights.any(|(made, ended)| *made == action && ended.is_ok())
    };
    if could(Action::DescribeInstances) {
        let there: BTreeSet<_> = seen
            .instances
            .iter()
            .map(|instance| instance.id.as_str())
            .collect();
        unseen("instance", &question.instances, &there, findings);
    }
    if could(Action::DescribeVSwitches) {
        let there: BTreeSet<_> = seen
            .vswitches
            .iter()
            .map(|vswitch| vswitch.id.as_str())
            .collect();
        unseen("vSwitch", &question.vswitches, &there, findings);
    }
    if could(Action::DescribeSecurityGroups) {
        let there: BTreeSet<_> = seen
            .security_groups
            .iter()
            .map(|group| group.id.as_str())
            .collect();
        unseen(
            "security group",
            &question.security_groups,
            &there,
            findings,
        );
    }
}

fn unseen<T: Display>(
    what: &str,
    asked: &[T],
    there: &BTreeSet<&str>,
    findings: &mut Vec<Finding>,
) {
    for id in asked.iter().filter(|id| !there.contains(&*id.to_string())) {
        findings.push(missing(format!(
            "there is no {what} {id} in this region, or the credentials are not allowed to see it; check the ID, --region and the credentials' permissions and resource group"
        )));
    }
}

/// Reports problems with the vSwitches: mismatched VPCs, too few zones, reserved blocks, and a lack
/// of free addresses.
fn check_vswitches(seen: &Seen, findings: &mut Vec<Finding>) {
    let vpcs: BTreeSet<_> = seen
        .vswitches
        .iter()
        .map(|vswitch| vswitch.vpc.as_str())
        .collect();
    let zones: BTreeSet<_> = seen
        .vswitches
        .iter()
        .map(|vswitch| vswitch.zone.as_str())
        .collect();
    if vpcs.len() > 1 {
        let names = vpcs.iter().copied().collect::<Vec<_>>().join(", ");
        findings.push(missing(format!(
            "the vSwitches must be in one VPC, but are in several: {names}; choose vSwitches of one VPC with --vswitch"
        )));
    }
    for group in &seen.security_groups {
        if let Some(vpc) = group
            .vpc
            .as_ref()
            .filter(|vpc| !vpcs.contains(vpc.as_str()))
            && !vpcs.is_empty()
        {
            findings.push(missing(format!(
                "security group {} is in VPC {vpc}, which has none of the vSwitches; use a security group from the vSwitches' VPC",
                group.id
            )));
        }
    }
    if (1..ZONES).contains(&zones.len()) {
        findings.push(advice(format!(
            "the vSwitches are in only {} zone(s); use {ZONES}, so that a zone outage leaves two thirds of the capacity",
            zones.len()
        )));
    }
    for (vswitch, block) in &seen.reservations {
        findings.push(advice(format!(
            "vSwitch {vswitch} reserves {block}, which Berth avoids; delete the reservation if pods need these addresses"
        )));
    }
    for vswitch in seen
        .vswitches
        .iter()
        .filter(|vswitch| vswitch.available == 0)
    {
        findings.push(advice(format!(
            "vSwitch {} has no address left; free some of its addresses, or add another vSwitch in its zone",
            vswitch.id
        )));
    }
}

fn group_types(seen: &Seen, question: &Question, findings: &mut Vec<Finding>) {
    let cidrs = seen
        .vswitches
        .iter()
        .flat_map(|vswitch| std::iter::once(&vswitch.cidr).chain(&vswitch.ipv6_cidr))
        .cloned()
        .collect::<Vec<_>>()
        .join(", ");
    for group in seen
        .security_groups
        .iter()
        .filter(|group| group.is_advanced == Some(true))
    {
        findings.push(advice(format!(
            "security group {} is an advanced one: it isolates its members, admits no group as a source, and cannot be a source; let \
             rules admit the CIDRs of the nodes' and the pods' vSwitches ({cidrs})",
            group.id
        )));
    }
    if seen.mixes_types(&question.security_groups) {
        let message = "the named security groups are basic and advanced ones, and no ENI can have both; give each pool, PodNetworking \
            and claim groups of one type";
        findings.push(advice(message.into()));
    }
}

/// Reports instances whose pods could not get addresses. Either there is no vSwitch in the
/// instance's VPC or zone, or its type supports no secondary ENIs.
fn check_instances(seen: &Seen, findings: &mut Vec<Finding>) {
    let zones: BTreeSet<_> = seen
        .vswitches
        .iter()
        .map(|vswitch| vswitch.zone.as_str())
        .collect();
    for instance in &seen.instances {
        if let Some(vpc) = &instance.vpc
            && !zones.is_empty()
            && seen.vswitches.iter().all(|vswitch| vswitch.vpc != *vpc)
        {
            findings.push(missing(format!("instance {} is in VPC {vpc}, which has none of the vSwitches; use a vSwitch of that VPC", instance.id)));
        }
        if !zones.is_empty() && !zones.contains(instance.zone.as_str()) {
            findings.push(missing(format!(
                "instance {} is in zone {}, which has none of the vSwitches; add a vSwitch in that zone for the instance's pods",
                instance.id, instance.zone
            )));
        }
        let mut types = seen.types.iter();
        let facts = types.find(|facts| facts.name == instance.instance_type);
        if let Some(facts) = facts.filter(|facts| facts.enis < 2) {
            findings.push(missing(format!(
                "instance {} has type {}, which supports no secondary ENIs; use an instance type that supports at least two ENIs",
                instance.id, facts.name
            )));
        }
    }
}

/// Reports if the instances could use more ENIs than the account's quota allows. ENIs of other
/// instances are not taken into account.
fn quota(seen: &Seen, findings: &mut Vec<Finding>) {
    let Some(quota) = seen.eni_quota else {
        return;
    };
    let room: u64 = seen
        .instances
        .iter()
        .filter_map(|instance| {
            let mut types = seen.types.iter();
            let facts = types.find(|facts| facts.name == instance.instance_type);
            facts.map(|facts| u64::from(facts.enis.saturating_sub(1)))
        })
        .sum();
    if room > quota {
        findings.push(advice(format!(
            "the instances have room for {room} secondary ENIs, but the account's quota is {quota}; request a higher quota"
        )));
    }
}

fn missing(message: String) -> Finding {
    Finding {
        is_missing: true,
        message,
    }
}

fn advice(message: String) -> Finding {
    Finding {
        is_missing: false,
        message,
    }
}
