//! Checks a plan's CIDRs. They must have the right IP family and no host bits, and Service CIDRs
//! must not overlap those of nodes or pods.

use super::{Finding, Plan, PlannedVSwitch, Side};
use crate::address::Family;
use crate::capacity::Stack;
use ipnet::IpNet;

pub(super) fn host_bits(plan: &Plan) -> Vec<Finding> {
    let cidrs = all_cidrs(plan).into_iter();
    let wrong = cidrs.filter(|(cidr, ..)| cidr.trunc() != *cidr);
    wrong
        .map(|(cidr, _, owner)| Finding::HostBits { cidr, of: owner })
        .collect()
}

pub(super) fn families(plan: &Plan) -> Vec<Finding> {
    let cidrs = all_cidrs(plan).into_iter();
    let wrong = cidrs.filter(|(cidr, expected, _)| Family::of(cidr.addr()) != *expected);
    wrong
        .map(|(cidr, expected, owner)| Finding::WrongFamily {
            cidr,
            of: owner,
            expected,
        })
        .collect()
}

/// Returns every CIDR in the plan, with the IP family that its field expects and a description of
/// its owner.
fn all_cidrs(plan: &Plan) -> Vec<(IpNet, Family, String)> {
    let mut said = Vec::new();
    for (side, vswitch) in plan.vswitches() {
        let owner = format!("{side} vSwitch {}", vswitch.name);
        said.extend(vswitch.ipv4.map(|cidr| (cidr, Family::V4, owner.clone())));
        said.extend(vswitch.ipv6.map(|cidr| (cidr, Family::V6, owner)));
    }
    let owner = "the Services";
    said.extend(
        plan.service_ipv4
            .map(|cidr| (cidr, Family::V4, owner.into())),
    );
    said.extend(
        plan.service_ipv6
            .map(|cidr| (cidr, Family::V6, owner.into())),
    );
    said
}

/// Reports the vSwitches and CIDRs that the plan needs but lacks.
pub(super) fn missing(plan: &Plan) -> Vec<Finding> {
    let mut findings = Vec::new();
    let sides = [
        (Side::Node, &plan.node_vswitches),
        (Side::Pod, &plan.pod_vswitches),
    ];
    let empty = sides.into_iter().filter(|(_, list)| list.is_empty());
    findings.extend(empty.map(|(side, _)| Finding::VSwitchMissing { side }));
    for (side, vswitch) in plan.vswitches() {
        let name = || vswitch.name.clone();
        if vswitch.ipv4.is_none() {
            let vswitch = name();
            findings.push(Finding::Ipv4Missing { side, vswitch });
        }
        if side == Side::Pod && plan.stack == Stack::Dual && vswitch.ipv6.is_none() {
            findings.push(Finding::Ipv6Missing { vswitch: name() });
        }
    }
    findings
}

/// Reports Service CIDRs that overlap a vSwitch, and pod vSwitches that overlap each other. A pod
/// vSwitch may overlap or equal a node vSwitch.
pub(super) fn overlaps(plan: &Plan) -> Vec<Finding> {
    let mut findings = Vec::new();
    for service in plan.service_ipv4.into_iter().chain(plan.service_ipv6) {
        for (side, vswitch) in plan.vswitches() {
            let cidrs = vswitch.cidrs().filter(|cidr| overlap(&service, cidr));
            findings.extend(cidrs.map(|cidr| Finding::ServiceOverlap {
                service,
                cidr,
                side,
                vswitch: vswitch.name.clone(),
            }));
        }
    }
    for (at, vswitch) in plan.pod_vswitches.iter().enumerate() {
        let later = &plan.pod_vswitches[at + 1..];
        findings.extend(later.iter().flat_map(|other| between(vswitch, other)));
    }
    findings
}

fn between<'a>(
    vswitch: &'a PlannedVSwitch,
    other: &'a PlannedVSwitch,
) -> impl Iterator<Item = Finding> + 'a {
    let pairs = vswitch
        .cidrs()
        .flat_map(|cidr| other.cidrs().map(move |other_cidr| (cidr, other_cidr)))
        .filter(|(cidr, other_cidr)| overlap(cidr, other_cidr));
    pairs.map(|(cidr, other_cidr)| Finding::PodOverlap {
        cidr,
        vswitch: vswitch.name.clone(),
        other_cidr,
        other: other.name.clone(),
    })
}

/// Returns true if either CIDR contains the other's network address. Host bits are ignored, and
/// different IP families never overlap.
fn overlap(first: &IpNet, second: &IpNet) -> bool {
    first.contains(&second.network()) || second.contains(&first.network())
}
