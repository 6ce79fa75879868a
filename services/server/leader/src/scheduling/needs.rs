//! Works out what a pod needs for its `eth0`, in the form that the allocator's model of ENIs can
//! evaluate.
//!
//! An invalid annotation adds no restriction here. The pod is scheduled anyway, and its ADD is then
//! refused with an explanation.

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

/// Identifies the CNI network that gives pods their `eth0` interface.
#[derive(Clone, Debug)]
pub struct PodNetwork {
    pub cluster: ClusterName,
    pub name: NetworkName,
    pub peer_annotations: bool,
}

/// What a pod requires of the node that provides its address. The default value describes an
/// ordinary pod without requirements.
#[derive(Clone, Debug, Default)]
pub struct Needs {
    /// The PodNetworking rule that selects the pod. `None` if there is no such rule, or if it has
    /// no effect on ENIs.
    pub(super) rule: Option<Arc<PodNetworking>>,
    /// The vSwitch that the pod's annotation names.
    pub(super) vswitch: Option<VSwitchId>,
    /// The vSwitches that the pod's rule or annotation names, but that the pod's namespace is not
    /// allowed to use.
    pub(super) forbidden_vswitches: Vec<VSwitchId>,
    pub(super) claim: Option<Arc<Claim>>,
    /// The pod's claim template, with the name of the template's first claim for use in messages.
    pub(super) template: Option<(Arc<ClaimTemplate>, ClaimName)>,
    pub(super) address: AddressKind,
    /// The zone of the pod's static address. Only set if the pod may also move to another zone,
    /// where it would get a new address.
    pub(super) preferred_zone: Option<Zone>,
}

/// Decides whether a pod's address request applies to its `eth0`, assuming that `eth0` is on an
/// ENI. The request applies if it names a cloud vSwitch, or names no vSwitch.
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

/// Returns the vSwitch if it is a cloud vSwitch. Others do not affect scheduling, because they
/// serve secondary networks or nodes outside pools.
fn in_cloud(ledger: &Ledger, id: VSwitchId) -> Option<&Arc<VSwitch>> {
    ledger.vswitch(id).filter(|row| row.cloud.is_some())
}

/// Returns true if the next pod of this claim template will reuse the address of one of its
/// existing claims, instead of getting a new address.
fn has_address(ledger: &Ledger, template: &ClaimTemplate) -> bool {
    let slots =
        || (0..template.slots).map(|number| ledger.claim_named(&template.name.slot(number)));
    slots()
        .flatten()
        .any(|claim| matches!(claim.state, ClaimState::Held { .. }))
        || template.overflow == Overflow::Wait && slots().all(|claim| claim.is_some())
}

/// Removes from `need` the vSwitches for which `objection` returns a reason. If no vSwitch is left,
/// returns the first vSwitch's reason as an error.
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
    /// Determines what the pod needs for its `eth0`.
    ///
    /// If `network` is `None`, two kinds of annotation are ignored: those for a specific network,
    /// and those of other IPAM plugins.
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
            needs.forbidden_vswitches = rows
                .filter(|row| row.check_namespace(&pod.named.namespace).is_err())
                .map(|row| row.id)
                .collect();
        }
        needs
    }

    /// Returns the needs of a new pod that this PodNetworking rule selects, and that has no claim
    /// or annotations.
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

    /// Returns the pod's requirements in the form that the ENI model uses. If the pod has a static
    /// address, they apply to that address's zone.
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

    /// Returns what the pod needs from this node, or the reason why it can never run there.
    pub fn need_on_node(&self, node: &NodeSpec, ledger: &Ledger) -> Result<Need, Refusal> {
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
                .filter(|_| self.forbidden_vswitches.contains(&id))?
                .name;
            Some(format!(
                "vSwitch {name} is not open to the pod's namespace; see `berthctl vswitch show {name}`"
            ))
        })
    }

    /// Like `need_on_node`, but also leaves out the combinations of vSwitch and security groups
    /// that the cloud currently refuses.
    pub(super) fn need_within_limits(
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
        without(self.need_on_node(node, ledger)?, refused)
    }

    /// Returns the cloud vSwitches that the pod is restricted to. An empty list means that it can
    /// use any vSwitch of its node's pool.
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

    /// Returns true if the pod can only run on nodes with ENIs, and possibly only on some of them.
    pub(super) fn is_restricted(&self, ledger: &Ledger) -> bool {
        !self.vswitches(ledger).is_empty() || self.requirements().check_without_enis("").is_err()
    }

    /// Returns the ENI that carries the pod's static address, if it is a member ENI (one that is
    /// attached through a trunk ENI). Such an ENI moves to another node together with the address.
    pub(super) fn own_member<'a>(&self, ledger: &'a Ledger) -> Option<&'a Arc<Eni>> {
        self.static_address_eni(ledger)
            .filter(|eni| eni.kind == EniKind::Member)
    }

    /// Returns the ENI that currently has the pod's static address.
    pub(super) fn static_address_eni<'a>(&self, ledger: &'a Ledger) -> Option<&'a Arc<Eni>> {
        let address = *self.claim.as_ref()?.addresses.first()?;
        if let AddressState::Held { on: Some(on), .. } = ledger.address_state(address)? {
            return ledger.eni_named(on.node, &on.eni);
        }
        let holder = ledger.holder(address)?;
        ledger.eni_named(holder.node, holder.eni.as_ref()?)
    }
}
