//! Turns the request of a pod's `eth0` into what the model of ENIs judges.
//!
//! An annotation that makes no sense restricts nothing: the pod's ADD is refused with the reason.

use berth_domain::Ledger;
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::{
    AddressState, Allocation, AllocationType, Claim, ClaimState, ClaimTemplate, Eni, EniKind,
    EniType, Overflow, PodNetworking, VSwitch,
};
use berthd_allocator::eni_model::{AddressKind, ClaimRequirements, Need, NodeSpec, Requirements};
use berthd_allocator::request::{AddressRequest, Fit, Interface, Placement, Pod};
use berthd_allocator::router::CloudLimits;
use std::sync::Arc;

/// The CNI network that gives pods their `eth0`.
#[derive(Clone, Debug)]
pub struct PodNetwork {
    pub cluster: ClusterName,
    pub name: NetworkName,
    pub peer_annotations: bool,
}

/// The default is an ordinary pod.
#[derive(Clone, Debug, Default)]
pub struct Needs {
    /// None also for one that changes nothing about ENIs.
    pub(super) rule: Option<Arc<PodNetworking>>,
    /// The one that an annotation names.
    pub(super) vswitch: Option<VSwitchId>,
    /// Those of its rule or annotation that are not open to its namespace.
    pub(super) barred: Vec<VSwitchId>,
    pub(super) claim: Option<Arc<Claim>>,
    /// With the name of its first slot, for messages.
    pub(super) template: Option<(Arc<ClaimTemplate>, ClaimName)>,
    pub(super) address: AddressKind,
    /// Where it keeps its address, if it may get another elsewhere.
    pub(super) preferred_zone: Option<Zone>,
}

/// Places on `eth0` what is in the cloud.
struct OnEnis;

impl Placement for OnEnis {
    fn fit(
        &self,
        vswitch: Option<&VSwitch>,
        _: Option<&str>,
        _: &dyn Fn(&Allocation) -> bool,
    ) -> Fit {
        if vswitch.is_none_or(|row| row.cloud.is_some()) {
            Fit::Yes
        } else {
            Fit::No
        }
    }
}

/// Other vSwitches are for secondary networks, or for nodes outside pools.
fn in_cloud(ledger: &Ledger, id: VSwitchId) -> Option<&Arc<VSwitch>> {
    ledger.vswitch(id).filter(|row| row.cloud.is_some())
}

/// Whether the template's next pod gets an address that a slot has already.
fn has_address(ledger: &Ledger, template: &ClaimTemplate) -> bool {
    let slots =
        || (0..template.slots).map(|number| ledger.claim_named(&template.name.slot(number)));
    slots()
        .flatten()
        .any(|claim| matches!(claim.state, ClaimState::Held { .. }))
        || template.overflow == Overflow::Wait && slots().all(|claim| claim.is_some())
}

/// Leaves out the vSwitches with an objection, and refuses with one of those if none is left.
fn without(
    need: Need,
    objection: impl Fn(VSwitchId, &Need) -> Option<String>,
) -> Result<Need, Refusal> {
    let mut vswitches = need.vswitches.clone();
    vswitches.retain(|id| objection(*id, &need).is_none());
    match need.vswitches.first().and_then(|id| objection(*id, &need)) {
        Some(reason) if vswitches.is_empty() => Err(Refusal::Invalid {
            field: "vswitch",
            reason,
        }),
        _ => Ok(Need { vswitches, ..need }),
    }
}

impl Needs {
    /// Without `network`, annotations that name it, or are another IPAM's, do not count.
    pub fn of(ledger: &Ledger, network: Option<&PodNetwork>, pod: &Pod) -> Self {
        let mut interface = Interface::eth0(pod, ledger);
        interface.placement = &OnEnis;
        if let Some(network) = network {
            interface.link.network = network.name.as_str();
            interface.peer_annotations = network.peer_annotations;
        }
        let request = AddressRequest::of(pod, &interface, ledger);
        let asked = &request.asked;
        let is_in_cloud = |id: &VSwitchId| in_cloud(ledger, *id).is_some();
        let mut needs = request.rule.as_ref().map(Self::of_rule).unwrap_or_default();
        needs.vswitch = asked.vswitch.get().copied().filter(is_in_cloud);
        if let Some(claim) = request
            .existing
            .as_ref()
            .filter(|claim| is_in_cloud(&claim.vswitch))
        {
            needs.claim = Some(Arc::clone(claim));
            needs.address = AddressKind::Static;
            let may_leave = asked.may_change_zone.get() == Some(&true);
            if may_leave && claim.name.pod().is_some() && asked.addresses.get().is_none() {
                needs.preferred_zone = ledger.vswitch(claim.vswitch).map(|row| row.zone.clone());
            }
        } else if let Some(template) = request.template() {
            needs.template = Some((Arc::clone(template), template.name.slot(0)));
            needs.address = if has_address(ledger, template) {
                AddressKind::Static
            } else {
                AddressKind::NewStatic
            };
        } else if matches!(asked.policy_of_new_claim(), Ok(Some(_))) {
            needs.address = AddressKind::NewStatic;
        }
        if needs.requirements().claim.is_none() {
            let rows = needs.vswitches(ledger).into_iter();
            needs.barred = rows
                .filter(|row| row.check_namespace(&pod.named.namespace).is_err())
                .map(|row| row.id)
                .collect();
        }
        needs
    }

    /// Of a new pod about which only this rule says something.
    pub fn of_rule(rule: &Arc<PodNetworking>) -> Self {
        let spec = &rule.spec;
        let matters = !spec.vswitches.is_empty()
            || !spec.security_groups.is_empty()
            || spec.eni_type != EniType::Default;
        Self {
            rule: matters.then(|| Arc::clone(rule)),
            address: match spec.allocation {
                AllocationType::Fixed(_) => AddressKind::NewStatic,
                _ => AddressKind::Dynamic,
            },
            ..Self::default()
        }
    }

    /// In the zone of its static address, if it has one.
    pub fn requirements(&self) -> Requirements<'_> {
        let of_template = self
            .template
            .as_ref()
            .map(|(template, name)| ClaimRequirements {
                name,
                vswitch: Some(template.vswitch),
                groups: &template.security_groups,
                is_explicit: true,
            });
        Requirements {
            rule: self.rule.as_deref(),
            vswitch: self.vswitch,
            claim: self
                .claim
                .as_deref()
                .map(ClaimRequirements::of)
                .or(of_template),
            address: self.address,
        }
    }

    /// What it needs of this node, or why it can never run there.
    pub fn on(&self, node: &NodeSpec, ledger: &Ledger) -> Result<Need, Refusal> {
        let mut pod = self.requirements();
        if self
            .preferred_zone
            .as_ref()
            .is_some_and(|zone| *zone != node.zone)
        {
            pod.claim = pod.claim.map(|claim| ClaimRequirements {
                vswitch: None,
                ..claim
            });
            pod.address = AddressKind::NewStatic;
        }
        let mut need = node.need(&pod, ledger)?;
        if let Some(own) = self
            .own_member(ledger)
            .filter(|_| pod.address == AddressKind::Static)
        {
            node.keep_member(&mut need, own, ledger);
        }
        without(need, |id, _| {
            let name = &ledger
                .vswitch(id)
                .filter(|_| self.barred.contains(&id))?
                .name;
            Some(format!(
                "vSwitch {name} is not open to the pod's namespace; see `berthctl vswitch show {name}`"
            ))
        })
    }

    /// The same, without the classes that the cloud refuses now.
    pub(super) fn within(
        &self,
        node: &NodeSpec,
        ledger: &Ledger,
        limits: &CloudLimits,
    ) -> Result<Need, Refusal> {
        let refused = |id, need: &Need| {
            let class = node.class_for(need, id);
            let why = limits.bad_class(id, node.groups_or_pools(&class.groups));
            why.filter(|_| !node.is_ordinary(&class)).map(str::to_owned)
        };
        without(self.on(node, ledger)?, refused)
    }

    /// The cloud's vSwitches that it is tied to; empty = any of its node's pool.
    pub(super) fn vswitches<'a>(&self, ledger: &'a Ledger) -> Vec<&'a Arc<VSwitch>> {
        let claimed = self.requirements().claim.and_then(|claim| claim.vswitch);
        let mut ids = match (
            claimed
                .filter(|_| self.preferred_zone.is_none())
                .or(self.vswitch),
            &self.rule,
        ) {
            (Some(id), _) => vec![id],
            (None, Some(rule)) => rule.spec.vswitches.clone(),
            (None, None) => Vec::new(),
        };
        if !ids.is_empty() && self.preferred_zone.is_some() {
            ids.extend(claimed);
        }
        ids.into_iter()
            .filter_map(|id| in_cloud(ledger, id))
            .collect()
    }

    /// Whether only a node with ENIs can serve it, and perhaps not each of those.
    pub(super) fn is_restricted(&self, ledger: &Ledger) -> bool {
        !self.vswitches(ledger).is_empty() || self.requirements().check_without_enis("").is_err()
    }

    /// The trunk member that moves with its static address.
    pub(super) fn own_member<'a>(&self, ledger: &'a Ledger) -> Option<&'a Arc<Eni>> {
        self.home(ledger).filter(|eni| eni.kind == EniKind::Member)
    }

    /// The ENI that has its static address now.
    pub(super) fn home<'a>(&self, ledger: &'a Ledger) -> Option<&'a Arc<Eni>> {
        let address = *self.claim.as_ref()?.addresses.first()?;
        if let AddressState::Held { on: Some(on), .. } = ledger.address_state(address)? {
            return ledger.eni_named(on.node, &on.eni);
        }
        let holder = ledger.holder(address)?;
        ledger.eni_named(holder.node, holder.eni.as_ref()?)
    }
}
