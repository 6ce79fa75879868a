//! Decides how to serve an ADD: which vSwitch, claim and addresses to propose to the ledger, or
//! what to wait for. This code does no I/O. Start reading at [`decide`].

mod added_family;
mod claim;
mod declared;
pub(super) mod default_vswitch;
mod definition;
pub(super) mod interfaces;
mod key;
mod missing_facts;
pub(super) mod named_on_eni;
mod next_address;
mod other_zone;
mod own_claim;
mod placement;
mod provisional;
mod requirements;
mod rivals;
mod slot;
mod tenants;
mod vm;

pub(super) use claim::{Move, Source, failure_from_refusal};
pub(super) use requirements::{PodRequest, prepare};
pub(super) use slot::promise;

pub(crate) use super::allocations::Allocations;
use super::pod_networking;
use super::room;
use super::state::World;
use crate::eni_manager::work::Add;
use crate::eni_model::{AddressKind, ClaimRequirements, Need, Requirements};
use crate::out_of_range;
use crate::request::Wanted;
use crate::term::LedgerView;
use berth_domain::command::{BindClaim, Command, FactsVersion};
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::{Allocation, BOUND_AHEAD, Node, PodNetworking, Policy, VSwitch};
use berthd_facts::{Lookup, PodFact};
use berthd_replica::failure::Failure;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// How long an ADD waits for the operator to report its pod. The operator's view of Kubernetes may
/// be slightly behind the kubelet's.
pub(crate) const FACTS_LAG_MS: u64 = 250;
/// The longest pause between two checks for whether the operator has reported the pod. It applies
/// during the first `FACTS_LAG_MS` of an ADD.
const FACTS_POLL_MS: u64 = 25;
/// The pause between two checks for whether the operator has reported the pod, once `FACTS_LAG_MS`
/// has passed. This pause is long because the operator may have died. A thousand pods may then be
/// polling until it is replaced.
const SILENT_POLL_MS: u64 = 500;
/// The name of the ADD's field for requested addresses, as it appears in error messages.
const REQUESTED: &str = "requested_addresses";

/// The vSwitch, ENI, addresses and claim that were chosen for one ADD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    pub vswitch: VSwitchId,
    pub eni: Option<EniId>,
    /// The addresses, one per IP family, with IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// The claim to use or create for a static address, or `BindClaim::None` for a dynamic address.
    pub claim: BindClaim,
    /// The version of the reported Kubernetes state on which the choice is based, if any.
    pub facts: Option<FactsVersion>,
    /// Where `addresses` came from. This determines where they are returned if the ADD does not use
    /// them.
    pub found: Found,
}

/// The origin of the addresses that were chosen for an ADD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// The addresses already belonged to this attachment or its claim, or the ADD requested them
    /// explicitly.
    Given,
    /// The addresses were allocated in advance, together with another interface of the pod, and
    /// were waiting for this ADD.
    Ahead,
    /// The vSwitch's `IpAllocator` has set these free addresses aside for this node.
    Promised(Vec<IpAddr>),
    /// These addresses were taken from the node's warm (pre-allocated) addresses.
    Warm(Vec<IpAddr>),
    /// The agent offered these addresses. They are among the addresses lent to the node, which it
    /// can hand out while there is no leader. If the ADD does not use them, they stay lent to the
    /// node.
    Lent,
}

impl Found {
    /// Returns a short label for traces.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Given => "given",
            Self::Ahead => "ahead",
            Self::Promised(_) => "promised",
            Self::Warm(_) => "warm",
            Self::Lent => "lent",
        }
    }
}

/// Describes which addresses an ADD may get, before specific ones have been found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The vSwitches that the address may come from, in the order in which they are tried. There is
    /// at least one.
    pub candidates: Vec<Arc<VSwitch>>,
    /// True if a PodNetworking rule has set the order of `candidates`. In that case, an address
    /// that the agent offers is rejected if it comes from a less preferred vSwitch.
    pub is_ordered: bool,
    /// The pod's requirements for an ENI, or `None` if the node is in no pool. Read it through
    /// [`Plan::need`].
    need: Option<Need>,
    /// The addresses that the ADD explicitly requested, at most one per IP family.
    pub requested: Vec<IpAddr>,
    /// The claim to create for a static address, or `BindClaim::None` for a dynamic address.
    pub claim: BindClaim,
    /// The version of the reported Kubernetes state on which the plan is based, if any.
    pub facts: Option<FactsVersion>,
}

impl Plan {
    /// Returns the pod's requirements for an ENI, updated with the plan's final vSwitches and
    /// claim.
    pub fn need(&self) -> Need {
        Need {
            vswitches: self.candidates.iter().map(|row| row.id).collect(),
            address: match self.claim {
                BindClaim::None => AddressKind::Dynamic,
                _ => AddressKind::NewStatic,
            },
            ..self.need.clone().unwrap_or_default()
        }
    }
}

/// The next step for an ADD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The addresses are chosen, so the allocation can be proposed to the ledger.
    Bind(Choice),
    /// Addresses that match this plan must be found first.
    Find(Plan),
    /// The ADD must wait until `until_ms`, or until the actor is notified of a change. If the ADD's
    /// deadline comes first, the caller receives `failure`.
    Park {
        /// The monotonic time at which to decide again, or `None` to wait for a notification.
        until_ms: Option<u64>,
        /// The claim whose next change should wake the ADD, if any.
        claim: Option<ClaimName>,
        failure: Failure,
    },
    /// The ADD must wait, because all slots (numbered claims) of the pod's claim template are
    /// taken. It is retried at `until_ms`, or when one of the slots changes.
    AwaitSlot {
        /// The monotonic time at which to decide again, or `None` to wait for a notification.
        until_ms: Option<u64>,
        /// The claims whose next change should wake the ADD.
        slots: Vec<ClaimName>,
        /// The error that the caller receives if the ADD's deadline comes first.
        failure: Failure,
    },
    /// The claim's address must first be moved to a suitable ENI on this node.
    Move(Move),
    /// This command must be proposed first. It creates or updates a virtual machine's claim with
    /// the address that the machine currently uses.
    Claim(Box<Command>),
    Refuse(Failure),
}

/// Decides the next step for an ADD. `allocations` are the node's allocations, as far as its actor
/// has seen them.
///
/// The first of these cases that applies is used:
/// 1. The interface already has an allocation, so the ADD gets the same addresses again.
/// 2. A Kubernetes object that affects the pod is not in the ledger yet, so the ADD waits.
/// 3. The pod has its own claim, and gets that claim's address.
/// 4. The pod uses a virtual machine's claim, a claim named by a key, or a claim template.
/// 5. The pod needs a new address, so the result is a [`Plan`] for finding one.
///
/// The last two cases may first have to wait for the operator to report the pod.
pub(super) fn decide(
    add: &Add,
    node: &Node,
    allocations: &Allocations,
    world: &World<'_>,
) -> Decision {
    let bound = allocations
        .get(&add.key)
        .or_else(|| interfaces::allocation_made_ahead(add, allocations));
    if let Some(allocation) = bound.filter(|allocation| allocation.boot == add.request.boot) {
        return match interfaces::check_allocation_made_ahead(add, allocation, world) {
            Ok(()) => Decision::Bind(repeat_allocation(allocation)),
            Err(failure) => Decision::Refuse(failure),
        };
    }
    if let Some(decision) = declared::decide(add, world) {
        return decision;
    }
    let name = add.pod_request.own_claim.clone();
    if let Some(claim) = name.as_ref().and_then(|name| world.view.claim(name)) {
        return claim::decide(add, node, claim, allocations, world);
    }
    if let Some(refusal) = world.view.recovering() {
        return Decision::Refuse(Failure::Refused(refusal));
    }
    let known = match pod_info_for_decision(add, node, world) {
        Ok(known) => known,
        Err(decision) => return *decision,
    };
    if let Some(decision) = vm::decide(add, node, &known, allocations, world)
        .or_else(|| provisional::decide(add, world))
        .or_else(|| key::decide(add, node, &known, allocations, world))
        .or_else(|| slot::decide(add, node, &known, allocations, world))
    {
        return rivals::explain(add, decision, world);
    }
    let plan = match plan(add, node, allocations, name, &known, world) {
        Ok(plan) => plan,
        Err(failure) => return Decision::Refuse(failure),
    };
    match room::check(add, node, allocations, &plan) {
        Ok(()) => Decision::Find(plan),
        Err(refusal) => Decision::Refuse(Failure::Refused(refusal)),
    }
}

/// Returns the information about the pod that is needed to decide the ADD: the pod's reported
/// Kubernetes state, and its PodNetworking rule. If the operator has not reported the pod yet, this
/// may return an `Err` with the decision to wait.
fn pod_info_for_decision(
    add: &Add,
    node: &Node,
    world: &World<'_>,
) -> Result<PodInfo, Box<Decision>> {
    let wishes = &add.pod_request;
    let Some(lookup) = &wishes.lookup else {
        return Ok(PodInfo::default());
    };
    if wishes.lacks_namespace {
        let reason = "do not include the pod's namespace yet";
        return Err(Box::new(await_fact(add, reason, world)));
    }
    let decided_on = |version: &FactsVersion| PodInfo {
        fact: wishes.fact.clone(),
        rule: wishes.request.rule.clone(),
        version: Some(*version),
    };
    if let Lookup::Known(_, version) = lookup
        && wishes.is_reported
    {
        return Ok(decided_on(version));
    }
    let why = match missing_facts::known(add, node, lookup, world) {
        Ok(known) => return Ok(known),
        Err(why) => why,
    };
    let decision = match lookup {
        Lookup::Gone(version)
            if wishes.is_report_settled && !missing_facts::will_be_reported(add, *version) =>
        {
            return Ok(decided_on(version));
        }
        Lookup::Gone(_) | Lookup::Known(..) => {
            let reason = format!("do not include the pod yet, and {why}");
            await_fact(add, &reason, world)
        }
        Lookup::NoSource => await_facts(add, format!("are missing, and {why}")),
        Lookup::Missing(reason) => await_facts(add, format!("{reason}, and {why}")),
    };
    Err(Box::new(decision))
}

/// Returns true if `fact` describes the ADD's pod, and not an earlier pod with the same name. If
/// either UID is missing, they are assumed to match.
fn is_same_pod(add: &Add, fact: &PodFact) -> bool {
    let uid = add.request.pod.uid.as_str();
    uid.is_empty() || fact.uid.is_empty() || fact.uid == uid
}

/// Returns true if the ADD is for the first interface of its sandbox. No other interface may have
/// an address yet. If several interfaces are allocated together, this one must also be the first of
/// that group.
fn is_first_interface(add: &Add, allocations: &Allocations) -> bool {
    let is_sibling = |key: &AttachmentKey| {
        key.cluster == add.key.cluster
            && key.container == add.key.container
            && key.interface != add.key.interface
    };
    let leads = add
        .group
        .as_ref()
        .is_none_or(|group| group.first == add.key);
    leads && !allocations.keys().any(|key| is_sibling(key))
}

/// Returns a choice that repeats an existing allocation, for a retried ADD. It is proposed like any
/// other choice. The ledger then returns the existing allocation, or reports that the ADD's
/// parameters differ.
fn repeat_allocation(allocation: &Allocation) -> Choice {
    Choice {
        vswitch: allocation.vswitch,
        eni: allocation.eni.clone(),
        addresses: allocation.addresses.clone(),
        claim: allocation
            .claim
            .map_or(BindClaim::None, BindClaim::Existing),
        facts: None,
        found: match allocation.parameters {
            BOUND_AHEAD => Found::Ahead,
            _ => Found::Given,
        },
    }
}

/// Replaces the claim and the Kubernetes state version in a `Bind` decision, and returns other
/// decisions unchanged. This is used for claims that several pods may use. For those, the proposal
/// must tell the ledger why this pod is entitled to the claim.
fn with_shared_claim(
    decision: Decision,
    claim: BindClaim,
    facts: Option<FactsVersion>,
) -> Decision {
    match decision {
        Decision::Bind(choice) => Decision::Bind(Choice {
            claim,
            facts,
            ..choice
        }),
        other => other,
    }
}

fn has_waited(add: &Add, world: &World<'_>) -> bool {
    world.now_ms >= add.came_at_ms + FACTS_LAG_MS
}

/// Returns a decision to wait briefly for the operator to report the pod. The ADD polls, because a
/// running operator reports a pod within milliseconds. The pause starts at 1 ms and then doubles. A
/// report that arrives just after the ADD therefore causes little delay.
fn await_fact(add: &Add, reason: &str, world: &World<'_>) -> Decision {
    let pause_ms = if has_waited(add, world) {
        SILENT_POLL_MS
    } else {
        let waited_ms = world.now_ms.saturating_sub(add.came_at_ms);
        waited_ms.clamp(1, FACTS_POLL_MS)
    };
    Decision::Park {
        until_ms: Some(world.now_ms + pause_ms),
        claim: None,
        failure: Failure::FactsMissing {
            cluster: add.key.cluster.clone(),
            reason: reason.into(),
        },
    }
}

/// Returns a decision to wait, without polling, until the cluster's Kubernetes state becomes
/// available.
fn await_facts(add: &Add, reason: String) -> Decision {
    Decision::Park {
        until_ms: None,
        claim: None,
        failure: Failure::FactsMissing {
            cluster: add.key.cluster.clone(),
            reason,
        },
    }
}

/// The reported Kubernetes state of a pod, as far as it is available.
#[derive(Debug, Default)]
struct PodInfo {
    fact: Option<Arc<PodFact>>,
    /// The PodNetworking rule that applies to the pod.
    rule: Option<Arc<PodNetworking>>,
    version: Option<FactsVersion>,
}

fn plan(
    add: &Add,
    node: &Node,
    allocations: &Allocations,
    name: Option<ClaimName>,
    known: &PodInfo,
    world: &World<'_>,
) -> Result<Plan, Failure> {
    let request = &add.pod_request.request;
    request.asked.shared.checked()?;
    let key = request
        .asked
        .key()
        .filter(|_| request.claim.get() != Some(&Wanted::Own));
    // `scale-down` needs a StatefulSet. After the operator's dismissal, nothing can confirm the
    // pod's owner, so accept the annotation. Such a claim ends only on a reported scale-down.
    let is_owner_unknown =
        !add.pod_request.knows_owner && world.facts.is_dismissed(&add.key.cluster);
    let policy = if request.asked.needs_stateful_set && is_owner_unknown {
        Some(Policy::OnScaleDown)
    } else {
        request.asked.policy_of_new_claim()?
    };
    let claim = match (key.cloned(), policy, name) {
        (Some(key), Some(policy), _) => BindClaim::Key { key, policy },
        (Some(key), None, _) => return Err(key::missing(add, &key)),
        (None, Some(policy), Some(name)) => BindClaim::New { name, policy },
        _ => BindClaim::None,
    };
    plan_new_address(add, node, allocations, claim, None, known, world)
}

/// Builds the plan for a pod that needs a new address, by choosing the candidate vSwitches. They
/// come from the first of these sources that names any: the pod's request, its PodNetworking rule,
/// its node's pool, or its network.
fn plan_new_address(
    add: &Add,
    node: &Node,
    allocations: &Allocations,
    claim: BindClaim,
    of_claim: Option<ClaimRequirements<'_>>,
    known: &PodInfo,
    world: &World<'_>,
) -> Result<Plan, Failure> {
    let rule = known.rule.as_deref();
    let requested = requested(add)?;
    let named = named_vswitch(add, world)?;
    let pod = Requirements {
        rule,
        vswitch: named.as_ref().map(|row| row.id),
        claim: of_claim,
        ..Requirements::default()
    };
    let need = pod_networking::need(&pod, node, world)?;
    let ruled = match (&named, rule) {
        (None, Some(rule)) => pod_networking::candidates(rule, add, node, world)?,
        _ => None,
    };
    let is_ordered = ruled.is_some();
    let candidates = match (named, ruled, &need) {
        (Some(named), ..) => vec![named],
        (_, Some(ruled), Some(need)) => ruled
            .into_iter()
            .filter(|row| need.vswitches.contains(&row.id))
            .collect(),
        (_, None, Some(need)) => need
            .vswitches
            .iter()
            .filter_map(|id| world.view.vswitch_by_id(*id).cloned())
            .collect(),
        (_, Some(ruled), None) => default_vswitch::restrict_to_link(add, allocations, ruled),
        (_, None, None) => default_vswitch::candidates_for_network(add, node, allocations, world)?,
    };
    let candidates = tenants::allowed(candidates, &add.request.pod.namespace)?;
    if !requested.is_empty() {
        out_of_range::check(REQUESTED, &requested, candidates.iter())?;
    }
    let mut plan = Plan {
        candidates,
        is_ordered,
        need,
        requested,
        claim,
        facts: known.version,
    };
    request_former_addresses(add, &mut plan, world);
    Ok(plan)
}

/// If the plan creates a claim, and an earlier claim with that name has left earmarked addresses,
/// changes the plan to request those addresses. This reverses an accidental deletion of the claim.
fn request_former_addresses(add: &Add, plan: &mut Plan, world: &World<'_>) {
    let name = match &plan.claim {
        _ if !plan.requested.is_empty() => return,
        BindClaim::New { name, .. } | BindClaim::Owned { name, .. } => name.clone(),
        BindClaim::Key { key, .. } => key::name(add, key),
        _ => return,
    };
    let fits =
        |id, address| add.may_have(address) && plan.candidates.iter().any(|row| row.id == id);
    if let Some((id, addresses)) = world.view.earmarks().former_addresses(&name, fits) {
        plan.candidates.retain(|row| row.id == id);
        plan.requested = addresses;
    }
}

/// Returns the addresses that the ADD explicitly requests, with IPv4 first. Fails if two are in the
/// same IP family.
fn requested(add: &Add) -> Result<Vec<IpAddr>, Failure> {
    let mut families: BTreeMap<bool, IpAddr> = BTreeMap::new();
    for address in &add.request.requested {
        if let Some(other) = families.insert(address.is_ipv6(), *address) {
            return Err(Failure::Refused(Refusal::Invalid {
                field: REQUESTED,
                reason: format!(
                    "{other} and {address} are in the same IP family; request at most one IPv4 and one IPv6 address"
                ),
            }));
        }
    }
    Ok(families.into_values().collect())
}

/// Returns the vSwitch that the pod asks for, or `None` if it asks for none. The CNI arguments take
/// precedence, followed by the pod's annotation. Failing those, a requested address selects the
/// vSwitch that contains it.
fn named_vswitch(add: &Add, world: &World<'_>) -> Result<Option<Arc<VSwitch>>, Failure> {
    if let Some(name) = &add.request.vswitch {
        let missing = || Refusal::NotFound {
            what: "vSwitch",
            name: name.to_string(),
        };
        return Ok(Some(world.view.vswitch(name).cloned().ok_or_else(missing)?));
    }
    if let Some(id) = add.pod_request.request.asked.vswitch.checked()? {
        return Ok(world.view.vswitch_by_id(*id).cloned());
    }
    if let Some(address) = add.request.requested.first() {
        out_of_range::check(REQUESTED, &[*address], world.view.vswitches())?;
        return Ok(world.view.vswitch_of(*address).cloned());
    }
    Ok(None)
}

/// Returns all vSwitches in the node's zone, oldest first. Fails if there is none.
fn vswitches_in_zone(node: &Node, view: &LedgerView) -> Result<Vec<Arc<VSwitch>>, Failure> {
    let anywhere = node.zone.as_str().is_empty();
    let fit = |vswitch: &&Arc<VSwitch>| node.is_in_zone_of(vswitch);
    let found: Vec<Arc<VSwitch>> = view.vswitches().filter(fit).cloned().collect();
    if found.is_empty() {
        Err(Failure::Missing {
            what: "vSwitch",
            name: if anywhere {
                "for pods".into()
            } else {
                format!("for zone {} of node {}", node.zone, node.name)
            },
            advice: "create one with `berthctl vswitch create`".into(),
        })
    } else {
        Ok(found)
    }
}
