//! Compares the resources that ENIs depend on with the ledger: vSwitches, security groups and
//! instances. This code does no I/O.

use super::{Audit, Difference, Kind, of_resource};
use berth_cloud::id::{InstanceId, VpcId};
use berth_cloud::vswitch::{CloudVSwitch, Instance, InstanceStatus, SecurityGroup as CloudGroup};
use berth_domain::Ledger;
use berth_domain::address::{NetworkKind, Subnet};
use berth_domain::id::{SecurityGroup, VSwitchId};
use berth_domain::row::{Node, VSwitch};
use std::collections::BTreeMap;

/// The cloud's latest descriptions of vSwitches, instances and security groups, keyed by cloud ID.
/// A value of `None` means that the cloud did not list the resource. A missing entry means that the
/// cloud has not answered yet.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    pub vswitches: BTreeMap<String, Option<CloudVSwitch>>,
    pub instances: BTreeMap<String, Option<Instance>>,
    pub groups: BTreeMap<String, Option<CloudGroup>>,
    /// The API actions of the periodic lists that are forbidden or keep failing, each with an error
    /// message.
    pub unchecked: BTreeMap<&'static str, String>,
}

impl Inventory {
    pub(crate) fn is_stopped(&self, id: &InstanceId) -> bool {
        matches!(self.instances.get(id.as_str()), Some(Some(instance)) if instance.status == InstanceStatus::Stopped)
    }

    /// Returns true if none of the nodes' instances is in this VPC. Returns false until the VPC of
    /// at least one instance is known.
    fn has_no_node_in(&self, vpc: &VpcId) -> bool {
        let instances = self.instances.values().flatten();
        let mut vpcs = instances
            .filter_map(|instance| instance.vpc.as_ref())
            .peekable();
        vpcs.peek().is_some() && vpcs.all(|known| known != vpc)
    }
}

pub(super) fn differences(ledger: &Ledger, audit: &Audit) -> Vec<Difference> {
    let mut found: Vec<_> = ledger
        .vswitches()
        .filter_map(|row| vswitch_difference(audit, row))
        .collect();
    let pooled = ledger.nodes().filter(|node| node.pool.is_some());
    found.extend(pooled.filter_map(|node| instance_difference(audit, node)));
    for pool in ledger.node_pools() {
        let user = format!("pool {}", pool.name);
        found.extend(
            pool.security_groups
                .iter()
                .filter_map(|id| security_group_difference(audit, id, &user)),
        );
    }
    let own = own_groups(ledger);
    found.extend(
        own.iter()
            .filter_map(|(id, user)| security_group_difference(audit, id, user)),
    );
    let unchecked = audit.inventory.unchecked.iter();
    found.extend(unchecked.map(|(action, why)| of_resource(Kind::Unchecked, action, why.clone())));
    found
}

pub(super) fn bad_vswitches(ledger: &Ledger, audit: &Audit) -> BTreeMap<VSwitchId, String> {
    let bad = ledger
        .vswitches()
        .filter_map(|row| Some((row.id, vswitch_difference(audit, row)?.what)));
    bad.map(|(id, what)| (id, format!("{what}; see `berthctl check --cloud`")))
        .collect()
}

/// Returns the security groups that are used by PodNetworking rules or by claims. Each group is
/// mapped to a description of one such rule or claim.
pub(super) fn own_groups(ledger: &Ledger) -> BTreeMap<SecurityGroup, String> {
    let mut users = BTreeMap::new();
    for rule in ledger.pod_networkings() {
        for id in &rule.spec.security_groups {
            users
                .entry(id.clone())
                .or_insert_with(|| format!("PodNetworking {}", rule.name));
        }
    }
    for claim in ledger.claims() {
        for id in &claim.security_groups {
            users
                .entry(id.clone())
                .or_insert_with(|| format!("claim {}", claim.name));
        }
    }
    users
}

/// Returns the reason why this security group cannot be used for an ENI, or `None` if no problem is
/// known.
pub(super) fn group_problem(audit: &Audit, id: &SecurityGroup) -> Option<String> {
    let Some(there) = audit.inventory.groups.get(id.as_str())? else {
        // The cloud did not list the group, but Berth's credentials may just lack permission to see
        // it. If some ENI uses the group, it must still exist.
        let mut used = audit.enis.iter().flat_map(|eni| &eni.security_groups);
        return used
            .all(|group| group.as_str() != id.as_str())
            .then(|| "the cloud does not show it".to_owned());
    };
    let vpc = there.vpc.as_ref()?;
    audit
        .inventory
        .has_no_node_in(vpc)
        .then(|| format!("it is in VPC {vpc}, which has no node"))
}

fn security_group_difference(audit: &Audit, id: &SecurityGroup, user: &str) -> Option<Difference> {
    let what = format!(
        "is a security group of {user}, but {}",
        group_problem(audit, id)?
    );
    Some(of_resource(Kind::SecurityGroup, id, what))
}

fn vswitch_difference(audit: &Audit, row: &VSwitch) -> Option<Difference> {
    let id = row.cloud.as_ref()?.as_str();
    let what = match audit.inventory.vswitches.get(id)? {
        // The cloud did not list the vSwitch, but it has an ENI and so must exist. Berth's
        // credentials may just lack permission to see it.
        None if audit.enis.iter().any(|eni| eni.vswitch.as_str() == id) => return None,
        None => "does not exist in the cloud, or Berth's credentials may not see it".to_owned(),
        Some(there) if audit.inventory.has_no_node_in(&there.vpc) => {
            format!("is in VPC {}, which has no node", there.vpc)
        }
        Some(there) if there.zone.as_str() != row.zone.as_str() => {
            format!(
                "is in zone {} in the cloud, not in {}",
                there.zone, row.zone
            )
        }
        Some(there) => subnet_mismatch(row.ipv4.as_ref(), Some(&there.cidr))
            .or_else(|| subnet_mismatch(row.ipv6.as_ref(), there.ipv6_cidr.as_ref()))?,
    };
    Some(of_resource(
        Kind::VSwitch,
        id,
        format!("vSwitch {} {what}", row.name),
    ))
}

/// Compares a vSwitch's subnet in the ledger with its CIDR in the cloud, and describes any
/// mismatch. It is no mismatch if the subnet covers only the end of the cloud's CIDR, because the
/// gateway is then the same.
fn subnet_mismatch(in_ledger: Option<&Subnet>, there: Option<&String>) -> Option<String> {
    let in_ledger = in_ledger?;
    let Some(there) = there else {
        return Some(format!(
            "has {}, but no IPv6 CIDR in the cloud",
            in_ledger.cidr
        ));
    };
    let cloud = Subnet {
        cidr: there.parse().ok()?,
        gateway: None,
    };
    let fits = cloud.cidr.contains(&in_ledger.cidr)
        && cloud.gateway(NetworkKind::Vpc) == in_ledger.gateway(NetworkKind::Vpc);
    (!fits).then(|| {
        format!(
            "is {there} in the cloud, not {}, so its pods get a wrong gateway or address",
            in_ledger.cidr
        )
    })
}

fn instance_difference(audit: &Audit, node: &Node) -> Option<Difference> {
    let id = node.identity.as_str();
    let name = &node.name;
    let mut attachments = audit.enis.iter().filter_map(|eni| eni.attachment.as_ref());
    let what = match audit.inventory.instances.get(id)? {
        None if attachments.any(|on| on.instance.as_str() == id) => return None,
        None => format!(
            "the instance of node {name} was released, or Berth's credentials may not see it"
        ),
        Some(there)
            if (there.instance_type.as_str(), there.zone.as_str())
                == (node.instance_type.as_str(), node.zone.as_str()) =>
        {
            return None;
        }
        Some(there) => format!(
            "is an {} in {}, but node {name} is registered as an {} in {}",
            there.instance_type, there.zone, node.instance_type, node.zone
        ),
    };
    Some(of_resource(Kind::Instance, id, what))
}
