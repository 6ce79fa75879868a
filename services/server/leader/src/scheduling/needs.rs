//! Collects what is said about a pod's `eth0`, in the order in which an ADD does (`eni_manager/choice`), for the model of ENIs to judge.
//!
//! An annotation that makes no sense restricts nothing: the pod's ADD is refused with the reason.

use berth_domain::Ledger;
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::pod_networking::resolve;
use berth_domain::row::{
    AddressState, AllocationType, Claim, ClaimState, ClaimTemplate, Eni, EniKind, EniType,
    Overflow, PodNetworking, VSwitch,
};
use berthd_allocator::eni_model::{AddressKind, ClaimRequirements, Need, NodeSpec, Requirements};
use berthd_allocator::router::CloudLimits;
use berthd_facts::annotations::addresses::AddressList;
use berthd_facts::annotations::{
    self, ADDRESS_ANNOTATION, CLAIM_ANNOTATION, OTHER_ZONE_ANNOTATION, STATIC_ANNOTATION,
    VSWITCH_ANNOTATION, peers,
};
use berthd_facts::{Facts, NamedPod};
use std::net::IpAddr;
use std::sync::Arc;

const INTERFACE: &str = "eth0";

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

/// The pod's place in its StatefulSet.
pub(super) fn ordinal(pod: &NamedPod, facts: &Facts) -> Option<u32> {
    let number: u32 = pod.name.as_str().rsplit_once('-')?.1.parse().ok()?;
    let ordinals = facts.ordinals(&pod.cluster, &pod.namespace, &pod.fact.owner);
    number.checked_sub(ordinals.map_or(0, |(all, _)| all.start))
}

impl PodNetwork {
    /// For callers that do not know the conflist. Annotations that name the network, or are another IPAM's, do not count.
    pub fn unnamed(cluster: &ClusterName) -> Self {
        Self {
            cluster: cluster.clone(),
            name: NetworkName::new("none").expect("a valid name"),
            peer_annotations: false,
        }
    }

    fn annotation(&self, pod: &NamedPod, name: &str) -> Option<String> {
        let key = AttachmentKey {
            cluster: self.cluster.clone(),
            network: self.name.clone(),
            container: ContainerId::new("none").ok()?,
            interface: InterfaceName::new(INTERFACE).ok()?,
        };
        let (all, owner) = (&pod.fact.annotations, pod.fact.owner.as_str());
        let of_peers =
            || peers::of_interface(all, name, (&key, owner)).filter(|_| self.peer_annotations);
        Some(
            annotations::of_interface(all, name, &key)
                .or_else(of_peers)?
                .value,
        )
    }

    fn annotated_address(&self, pod: &NamedPod, ordinal: Option<u32>) -> Option<IpAddr> {
        let list = AddressList::parse(&self.annotation(pod, ADDRESS_ANNOTATION)?).ok()?;
        let place = if list.pods() == 1 { 0 } else { ordinal? };
        list.nth(place)?.first().copied()
    }

    /// The pod's own claim, else its virtual machine's, else the one that it names.
    fn claim<'a>(&self, ledger: &'a Ledger, pod: &NamedPod) -> Option<&'a Arc<Claim>> {
        let vm = pod.fact.owner.strip_prefix("VirtualMachineInstance/");
        let key = self.annotation(pod, CLAIM_ANNOTATION);
        let of_key = |key: &str| ClaimKey::new(key).ok().map(ClaimIdentity::Key);
        let identities = [
            Some(ClaimIdentity::Pod(pod.name.clone())),
            vm.and_then(|vm| ClaimIdentity::parse(&format!("vm={vm}")).ok()),
            key.as_deref().and_then(of_key),
        ];
        let named = |identity| {
            ledger.claim_named(&ClaimName {
                cluster: pod.cluster.clone(),
                namespace: pod.namespace.clone(),
                identity,
            })
        };
        let exact = identities.into_iter().flatten().find_map(named);
        exact.or_else(|| {
            let key = key.as_deref()?;
            let claims = ledger.claims_of(&pod.cluster, &pod.namespace);
            let keys = claims.filter_map(|claim| annotations::claim_key(&claim.name));
            named(of_key(annotations::meant(key, keys))?)
        })
    }
}

/// Other vSwitches are for secondary networks, or for nodes outside pools.
fn in_cloud(ledger: &Ledger, id: VSwitchId) -> Option<&Arc<VSwitch>> {
    ledger.vswitch(id).filter(|row| row.cloud.is_some())
}

fn template<'a>(ledger: &'a Ledger, pod: &NamedPod) -> Option<&'a Arc<ClaimTemplate>> {
    ledger.claim_templates().find(|row| {
        row.workload.as_str() == pod.fact.owner
            && (&row.name.cluster, &row.name.namespace) == (&pod.cluster, &pod.namespace)
            && in_cloud(ledger, row.vswitch).is_some()
    })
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
    /// `ordinal` is the pod's place in its StatefulSet.
    pub fn of(ledger: &Ledger, network: &PodNetwork, pod: &NamedPod, ordinal: Option<u32>) -> Self {
        let rules = ledger.pod_networkings().map(|rule| &**rule);
        let rule = resolve(rules, pod.subject()).applies;
        let rule = rule.and_then(|rule| ledger.pod_networking_named(&rule.name));
        let mut needs = rule.map(Self::of_rule).unwrap_or_default();
        let address = network.annotated_address(pod, ordinal);
        let claim = network
            .claim(ledger, pod)
            .or_else(|| ledger.claim_with(address?));
        let named = network.annotation(pod, VSWITCH_ANNOTATION);
        let named = named.and_then(|name| {
            let names = ledger.vswitches().map(|row| row.name.as_str());
            ledger.vswitch_named(&VSwitchName::new(annotations::meant(&name, names)).ok()?)
        });
        let named = named.or_else(|| ledger.vswitch_containing(address?));
        needs.vswitch = named.filter(|row| row.cloud.is_some()).map(|row| row.id);
        if let Some(claim) = claim.filter(|claim| in_cloud(ledger, claim.vswitch).is_some()) {
            needs.claim = Some(Arc::clone(claim));
            needs.address = AddressKind::Static;
            let other_zone = pod.fact.annotations.get(OTHER_ZONE_ANNOTATION);
            let may_leave = other_zone.is_some_and(|value| value == "new-address");
            if may_leave && claim.name.pod().is_some() && address.is_none() {
                needs.preferred_zone = ledger.vswitch(claim.vswitch).map(|row| row.zone.clone());
            }
        } else if let Some(template) = template(ledger, pod) {
            needs.template = Some((Arc::clone(template), template.name.slot(0)));
            needs.address = if has_address(ledger, template) {
                AddressKind::Static
            } else {
                AddressKind::NewStatic
            };
        } else if address.is_some() || network.annotation(pod, STATIC_ANNOTATION).is_some() {
            needs.address = AddressKind::NewStatic;
        }
        if needs.requirements().claim.is_none() {
            let rows = needs.vswitches(ledger).into_iter();
            needs.barred = rows
                .filter(|row| row.check_namespace(&pod.namespace).is_err())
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
