//! Determines which ENIs a pod may use, from its claim, its annotations, its PodNetworking rule and
//! its node's pool.

use super::NodeSpec;
use berth_domain::capacity::NodeMode;
use berth_domain::id::{ClaimName, SecurityGroup, VSwitchId};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Claim, Eni, EniKind, EniType, PodNetworking, VSwitch, VSwitchChoice};
use std::sync::Arc;

/// Read access to the cluster's vSwitches, pools and PodNetworking rules. Both the ledger and the
/// leader's view of it implement this.
pub trait Settings {
    fn vswitch_row(&self, id: VSwitchId) -> Option<&Arc<VSwitch>>;
    fn is_in_a_pool(&self, id: VSwitchId) -> bool;
    fn is_in_a_rule(&self, id: VSwitchId) -> bool;
}

/// The settings that apply to one interface of a pod, independent of its node. The default value
/// describes an ordinary pod.
#[derive(Clone, Copy, Debug, Default)]
pub struct Requirements<'a> {
    pub rule: Option<&'a PodNetworking>,
    /// The vSwitch that the pod's annotation or its network names. It takes precedence over the
    /// rule's vSwitches.
    pub vswitch: Option<VSwitchId>,
    /// The settings of the pod's claim. They take precedence over both `vswitch` and `rule`.
    pub claim: Option<ClaimRequirements<'a>>,
    pub address: AddressKind,
}

/// The vSwitch and security groups that a claim or a claim template requires.
#[derive(Clone, Copy, Debug)]
pub struct ClaimRequirements<'a> {
    pub name: &'a ClaimName,
    /// The claim's vSwitch, or `None` if the claim is getting a new address in another zone.
    pub vswitch: Option<VSwitchId>,
    /// The claim's security groups. If this is empty, the rule's groups apply, or else the pool's.
    pub groups: &'a [SecurityGroup],
    /// True if an administrator chose the claim's vSwitch.
    pub is_explicit: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressKind {
    /// An existing claim has the address, so it only needs a place on an ENI. If it is already on
    /// this node, see [`super::NodeEnis::unpark`].
    Static,
    /// A new address that a claim will keep.
    NewStatic,
    #[default]
    Dynamic,
}

/// A pod's requirements for an ENI and an address on one particular node.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Need {
    pub address: AddressKind,
    /// The vSwitches that the pod may use.
    pub vswitches: Vec<VSwitchId>,
    /// How to choose among `vswitches` when a new ENI is needed.
    pub choice: VSwitchChoice,
    /// The required security groups, sorted. An empty list means the pool's groups.
    pub groups: Vec<SecurityGroup>,
    /// True if the pod gets its own member ENI on the node's trunk ENI.
    pub is_member: bool,
    /// The vSwitches in which the trunk ENI may be created if the node has none yet. These are the
    /// pool's vSwitches, because ordinary pods use the trunk ENI too.
    pub trunk_vswitches: Vec<VSwitchId>,
}

impl<'a> ClaimRequirements<'a> {
    pub fn of(claim: &'a Claim) -> Self {
        Self {
            name: &claim.name,
            vswitch: Some(claim.vswitch),
            groups: &claim.security_groups,
            is_explicit: claim.is_explicit || claim.name.template().is_some(),
        }
    }
}

impl<'a> Requirements<'a> {
    /// Returns the requirements of a pod that gets this claim's address.
    pub fn of_claim(claim: &'a Claim, rule: Option<&'a PodNetworking>) -> Self {
        Self {
            rule,
            vswitch: None,
            claim: Some(ClaimRequirements::of(claim)),
            address: AddressKind::Static,
        }
    }

    /// Checks that a node without ENIs can serve the pod. Fails if the pod requires an ENI type or
    /// security groups.
    pub fn check_without_enis(&self, node: &str) -> Result<(), Refusal> {
        let but = || format!("node {node} is in no pool and has no ENIs");
        if self.eni_type() != EniType::Default {
            return Err(self.refuse_type(&but()));
        }
        if !self.groups().is_empty() {
            return Err(
                self.refuse_groups(&format!("{}; schedule the pod on a node in a pool", but()))
            );
        }
        Ok(())
    }

    fn eni_type(&self) -> EniType {
        self.rule
            .map_or(EniType::Default, |rule| rule.spec.eni_type)
    }

    fn groups(&self) -> &'a [SecurityGroup] {
        match (self.claim, self.rule) {
            (Some(claim), _) if !claim.groups.is_empty() => claim.groups,
            (_, Some(rule)) => &rule.spec.security_groups,
            _ => &[],
        }
    }

    fn rule_name(&self) -> &str {
        self.rule.map_or("", |rule| rule.name.as_str())
    }

    fn refuse_type(&self, but: &str) -> Refusal {
        let reason = format!(
            "PodNetworking {} requires ENI type {}, but {but}; schedule the pod on a node that provides this type (see `berthctl pool list`)",
            self.rule_name(),
            self.eni_type().name()
        );
        invalid("eni_type", reason)
    }

    fn refuse_groups(&self, but: &str) -> Refusal {
        let who = match self.claim {
            Some(claim) if !claim.groups.is_empty() => format!("claim {}", claim.name),
            _ => format!("PodNetworking {}", self.rule_name()),
        };
        let groups: Vec<&str> = self.groups().iter().map(SecurityGroup::as_str).collect();
        invalid(
            "security_groups",
            format!(
                "{who} requires security groups {}, but {but}",
                groups.join(", ")
            ),
        )
    }
}

impl NodeSpec {
    /// Computes the pod's requirements for an ENI on this node. An error is permanent until the pod
    /// or the cluster's settings are changed.
    pub fn need(&self, pod: &Requirements<'_>, settings: &impl Settings) -> Result<Need, Refusal> {
        let groups = pod.groups();
        let has_own_groups = !groups.is_empty() && groups != self.pool_groups;
        let is_member = self.is_member(pod, has_own_groups)?;
        let rule = pod.rule.filter(|rule| !rule.spec.vswitches.is_empty());
        let for_trunk = is_member.then(|| self.vswitches(&Requirements::default(), settings));
        Ok(Need {
            address: pod.address,
            vswitches: self.vswitches(pod, settings)?,
            choice: rule.map_or(self.pool.choice, |rule| rule.spec.choice),
            groups: groups.to_vec(),
            is_member,
            trunk_vswitches: for_trunk.and_then(Result::ok).unwrap_or_default(),
        })
    }

    /// Lets a pod keep the trunk member ENI that its claim already has (`own`), even if no rule
    /// asks for a member ENI. This updates `need` if the node supports trunks, and the ENI has the
    /// right security groups.
    pub fn keep_member(&self, need: &mut Need, own: &Eni, settings: &impl Settings) {
        if own.kind == EniKind::Member
            && self.member_slots != Some(0)
            && own.security_groups == self.groups_or_pools(&need.groups)
        {
            need.is_member = true;
            need.trunk_vswitches = self
                .vswitches(&Requirements::default(), settings)
                .unwrap_or_default();
        }
    }

    fn is_member(&self, pod: &Requirements<'_>, has_own_groups: bool) -> Result<bool, Refusal> {
        let Self { name, pool, .. } = self;
        let may_have_members = self.member_slots != Some(0);
        let but = match pod.eni_type() {
            EniType::Default => return Ok(has_own_groups && may_have_members),
            EniType::Trunk if may_have_members => return Ok(true),
            EniType::Eni if pool.mode == NodeMode::Exclusive => return Ok(false),
            EniType::Trunk => format!(
                "node {name} in pool {} cannot give pods trunk member ENIs",
                pool.name
            ),
            EniType::Eni => format!(
                "node {name} is in pool {}, whose mode is {}",
                pool.name,
                pool.mode.as_str()
            ),
        };
        Err(pod.refuse_type(&but))
    }

    /// Returns the vSwitches that the pod may use on this node. Fails if there is none.
    fn vswitches(
        &self,
        pod: &Requirements<'_>,
        settings: &impl Settings,
    ) -> Result<Vec<VSwitchId>, Refusal> {
        let claim = pod.claim.filter(|claim| claim.vswitch.is_some());
        let named = claim.map_or(pod.vswitch, |claim| claim.vswitch);
        let rule = pod.rule.filter(|rule| !rule.spec.vswitches.is_empty());
        let listed = rule.map_or(&self.pool.vswitches, |rule| &rule.spec.vswitches);
        let listed = if named.is_some() {
            named.as_slice()
        } else {
            listed
        };
        let rows = listed.iter().filter_map(|id| settings.vswitch_row(*id));
        let near = rows.clone().filter(|row| row.zone == self.zone);
        let allowed: Vec<VSwitchId> = near
            .clone()
            .filter(|row| self.objection(row, pod, settings).is_none())
            .map(|row| row.id)
            .collect();
        if !allowed.is_empty() {
            return Ok(allowed);
        }
        let (field, who) = match (claim, named, rule) {
            (Some(claim), ..) => ("claim", claim.name.to_string()),
            (_, Some(_), _) => ("vswitch", "the pod".to_owned()),
            (_, _, Some(rule)) => ("vswitch", format!("PodNetworking {}", rule.name)),
            _ => ("vswitch", format!("pool {}", self.pool.name)),
        };
        for row in near {
            if let Some(why) = self.objection(row, pod, settings) {
                return Err(invalid(
                    field,
                    format!(
                        "{who} cannot use vSwitch {} on node {}: {why}",
                        row.name, self.name
                    ),
                ));
            }
        }
        let elsewhere: Vec<String> = rows
            .map(|row| format!("{} (zone {})", row.name, row.zone))
            .collect();
        let reason = format!(
            "{who} has no vSwitch in zone {}, where node {} is; schedule the pod in the zone of {}",
            self.zone,
            self.name,
            elsewhere.join(" or ")
        );
        Err(invalid(field, reason))
    }

    /// Returns the reason why the pod may not use this vSwitch in the node's zone, or `None` if it
    /// may.
    fn objection(
        &self,
        vswitch: &VSwitch,
        pod: &Requirements<'_>,
        settings: &impl Settings,
    ) -> Option<String> {
        let id = vswitch.id;
        if self.pool.takes_from(id) {
            return None;
        }
        let claim = pod.claim.filter(|claim| claim.vswitch.is_some());
        let is_in_its_rule = pod
            .rule
            .is_some_and(|rule| rule.spec.vswitches.contains(&id));
        let is_in_a_rule = settings.is_in_a_rule(id);
        let pool = &self.pool.name;
        Some(if self.pool.draining.contains(&id) {
            format!(
                "pool {pool} is draining it; use another vSwitch, or schedule the pod in another pool"
            )
        } else if vswitch.cloud.is_none() {
            "it has no cloud ID, so it cannot have ENIs; use a vSwitch of the VPC".to_owned()
        } else if is_in_a_rule && !is_in_its_rule && !claim.is_some_and(|claim| claim.is_explicit) {
            // The vSwitch belongs to a PodNetworking rule that does not select this pod. Having a
            // claim there is not enough if an ADD created the claim automatically. A later pod with
            // the same name or key may be unrelated to the pod that the rule selected.
            format!(
                "it is not in pool {pool}, and the PodNetworking that names it does not apply to this pod; let that rule select the pod \
                 (see `berthctl policy list`), or give the pod a new claim with `berthctl claim create`"
            )
        } else if !is_in_a_rule && !is_in_its_rule && (claim.is_none() || settings.is_in_a_pool(id))
        {
            format!(
                "it is not in pool {pool}; add it there or to the pod's PodNetworking, or schedule the pod in a pool that has it"
            )
        } else if vswitch.ipv6.is_some() && !self.supports_ipv6 {
            "it is dual-stack, and the node's instance type has too few IPv6 addresses per ENI; use another type".to_owned()
        } else {
            return None;
        })
    }
}

fn invalid(field: &'static str, reason: String) -> Refusal {
    Refusal::Invalid { field, reason }
}
