//! Chooses the vSwitch, claim and addresses to propose for an ADD. Pure.

mod claim;
mod declared;
pub(super) mod default_vswitch;
mod definition;
pub(super) mod interfaces;
mod key;
mod missing_facts;
pub(super) mod named_on_eni;
mod other_zone;
mod own_claim;
mod placement;
mod requirements;
mod rivals;
mod slot;
mod tenants;
mod vm;

pub(super) use claim::{Move, Source, held};
pub(super) use requirements::{Wishes, prepare};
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
use berth_domain::row::{Allocation, BOUND_AHEAD, Node, PodNetworking, VSwitch};
use berthd_facts::{Lookup, PodFact};
use berthd_replica::failure::Failure;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// How long an ADD waits for its pod to show up in synced facts: the source may be a little behind the kubelet.
pub(crate) const FACTS_LAG_MS: u64 = 250;
/// The longest pause between two looks meanwhile.
const FACTS_POLL_MS: u64 = 25;
/// The same once its source should have named the pod, and may have died: a thousand pods may wait for the next one.
const SILENT_POLL_MS: u64 = 500;
/// An ADD's field, as its caller knows it.
const REQUESTED: &str = "requested_addresses";

/// What one ADD is to get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    pub vswitch: VSwitchId,
    pub eni: Option<EniId>,
    /// IPv4 first, one per family.
    pub addresses: Vec<IpAddr>,
    /// Static, or not.
    pub claim: BindClaim,
    /// The facts it was decided on.
    pub facts: Option<FactsVersion>,
    /// Those of `addresses` that were found for this ADD and are free for others if it does not take them.
    pub found: Found,
}

/// Where a choice's addresses come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// They were this attachment's or its claim's before, or were asked for.
    Given,
    /// They were bound with another interface of the pod, and wait for this ADD.
    Ahead,
    /// The IpAllocator has promised these.
    Promised(Vec<IpAddr>),
    /// These were this node's warm ones.
    Warm(Vec<IpAddr>),
    /// The node's agent offers them: they stay its own if the ADD does not take them.
    Lent,
}

impl Found {
    /// For traces.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Given => "given",
            Self::Ahead => "ahead",
            Self::Promised(_) => "promised",
            Self::Warm(_) => "warm",
            Self::Lent => "lent",
        }
    }
}

/// What an ADD may get, before it has addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// In the order in which they are tried; at least one.
    pub candidates: Vec<Arc<VSwitch>>,
    /// That order is a PodNetworking's, so a lent address of a later one will not do.
    pub is_ordered: bool,
    /// None = the node is in no pool. Read it through [`Plan::need`].
    need: Option<Need>,
    /// Asked for; at most one per family.
    pub requested: Vec<IpAddr>,
    /// Static, or not.
    pub claim: BindClaim,
    /// The facts it was decided on.
    pub facts: Option<FactsVersion>,
}

impl Plan {
    /// What the pod needs of its node's ENIs, with the final candidates and claim.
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

/// What comes next for an ADD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Everything is known: propose.
    Bind(Choice),
    /// Addresses are needed.
    Find(Plan),
    /// Nothing can be done before that monotonic time, or before it is said that something changed;
    /// the failure is what the caller hears if its deadline comes first.
    Park {
        /// When to look again; none = only when told.
        until_ms: Option<u64>,
        /// Whose change is waited for.
        claim: Option<ClaimName>,
        failure: Failure,
    },
    /// Every slot of the pod's claim template is taken: nothing can be done before that monotonic time, or before one of them changes.
    AwaitSlot {
        /// When to look again; none = only when told.
        until_ms: Option<u64>,
        /// Whose change is waited for.
        slots: Vec<ClaimName>,
        /// What the caller hears if its deadline comes first.
        failure: Failure,
    },
    /// The claim's address has to change ENIs first.
    Move(Move),
    /// This command is to give the claim its virtual machine's current address first.
    Claim(Box<Command>),
    Refuse(Failure),
}

/// Decides. `allocations` are the node's, as far as it knows.
pub(super) fn decide(
    add: &Add,
    node: &Node,
    allocations: &Allocations,
    world: &World<'_>,
) -> Decision {
    let bound = allocations.get(&add.key);
    let bound = bound.or_else(|| interfaces::ahead(add, allocations, world));
    if let Some(allocation) = bound.filter(|allocation| allocation.boot == add.request.boot) {
        return match interfaces::fits(add, allocation, world) {
            Ok(()) => Decision::Bind(repeat(allocation)),
            Err(failure) => Decision::Refuse(failure),
        };
    }
    if let Some(decision) = declared::decide(add, world) {
        return decision;
    }
    let name = add.wishes.own_claim.clone();
    if let Some(claim) = name.as_ref().and_then(|name| world.view.claim(name)) {
        return claim::decide(add, node, claim, allocations, world);
    }
    if let Some(refusal) = world.view.recovering() {
        return Decision::Refuse(Failure::Refused(refusal));
    }
    let known = match known(add, node, world) {
        Ok(known) => known,
        Err(decision) => return *decision,
    };
    if let Some(decision) = vm::decide(add, node, &known, allocations, world)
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

/// What the ADD is decided on; else what it waits for.
fn known(add: &Add, node: &Node, world: &World<'_>) -> Result<Known, Box<Decision>> {
    let wishes = &add.wishes;
    let Some(lookup) = &wishes.lookup else {
        return Ok(Known::default());
    };
    if wishes.lacks_namespace {
        let reason = "do not include the pod's namespace yet";
        return Err(Box::new(await_fact(add, reason, world)));
    }
    let decided_on = |version: &FactsVersion| Known {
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
            if wishes.is_told && !missing_facts::will_be_reported(add, *version) =>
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

/// Whether the facts are of this very pod, and not of an earlier one of its name.
fn is_of(add: &Add, fact: &PodFact) -> bool {
    let uid = add.request.pod.uid.as_str();
    uid.is_empty() || fact.uid.is_empty() || fact.uid == uid
}

/// Whether no other interface of its sandbox has an address, or comes before it in what is bound together.
fn is_first(add: &Add, allocations: &Allocations) -> bool {
    let is_beside = |key: &AttachmentKey| {
        key.cluster == add.key.cluster
            && key.container == add.key.container
            && key.interface != add.key.interface
    };
    let leads = add
        .group
        .as_ref()
        .is_none_or(|group| group.first == add.key);
    leads && !allocations.keys().any(|key| is_beside(key))
}

/// Proposed like any other: apply answers with what the first made, or says that the parameters differ.
fn repeat(allocation: &Allocation) -> Choice {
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

/// For a claim that several pods may have, the bind says why this pod gets it.
fn shared(decision: Decision, claim: BindClaim, facts: Option<FactsVersion>) -> Decision {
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

/// Polls, because a live source reports the pod within milliseconds. The pauses double, so that a fact which comes just after its ADD delays it little.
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

/// What the facts say of a pod, if anybody says something.
#[derive(Debug, Default)]
struct Known {
    fact: Option<Arc<PodFact>>,
    /// The one that applies to it.
    rule: Option<Arc<PodNetworking>>,
    version: Option<FactsVersion>,
}

fn plan(
    add: &Add,
    node: &Node,
    allocations: &Allocations,
    name: Option<ClaimName>,
    known: &Known,
    world: &World<'_>,
) -> Result<Plan, Failure> {
    let request = &add.wishes.request;
    request.asked.shared.checked()?;
    let key = request
        .asked
        .key()
        .filter(|_| request.claim.get() != Some(&Wanted::Own));
    let claim = match (key.cloned(), request.asked.policy_of_new_claim()?, name) {
        (Some(key), Some(policy), _) => BindClaim::Key { key, policy },
        (Some(key), None, _) => return Err(key::missing(add, &key)),
        (None, Some(policy), Some(name)) => BindClaim::New { name, policy },
        _ => BindClaim::None,
    };
    places(add, node, allocations, claim, None, known, world)
}

/// Where the pod's new address may come from: it says so itself, else its rule does, else its node's pool, else its network.
fn places(
    add: &Add,
    node: &Node,
    allocations: &Allocations,
    claim: BindClaim,
    of_claim: Option<ClaimRequirements<'_>>,
    known: &Known,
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
        (_, Some(ruled), None) => default_vswitch::of_link(add, allocations, ruled),
        (_, None, None) => default_vswitch::of_network(add, node, allocations, world)?,
    };
    let candidates = tenants::allowed(candidates, &add.request.pod.namespace)?;
    if !requested.is_empty() {
        out_of_range::check(REQUESTED, &requested, candidates.iter())?;
    }
    Ok(Plan {
        candidates,
        is_ordered,
        need,
        requested,
        claim,
        facts: known.version,
    })
}

/// IPv4 first, at most one per family.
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

/// What the CNI arguments or else the pod's annotation name; none = they leave it open.
fn named_vswitch(add: &Add, world: &World<'_>) -> Result<Option<Arc<VSwitch>>, Failure> {
    if let Some(name) = &add.request.vswitch {
        let missing = || Refusal::NotFound {
            what: "vSwitch",
            name: name.to_string(),
        };
        return Ok(Some(world.view.vswitch(name).cloned().ok_or_else(missing)?));
    }
    if let Some(id) = add.wishes.request.asked.vswitch.checked()? {
        return Ok(world.view.vswitch_by_id(*id).cloned());
    }
    if let Some(address) = add.request.requested.first() {
        out_of_range::check(REQUESTED, &[*address], world.view.vswitches())?;
        return Ok(world.view.vswitch_of(*address).cloned());
    }
    Ok(None)
}

/// All of the node's zone, the oldest first; at least one.
fn of_zone(node: &Node, view: &LedgerView) -> Result<Vec<Arc<VSwitch>>, Failure> {
    let anywhere = node.zone.as_str().is_empty();
    let fit = |vswitch: &&Arc<VSwitch>| node.is_in_zone_of(vswitch);
    let found: Vec<Arc<VSwitch>> = view.vswitches().filter(fit).cloned().collect();
    match found.is_empty() {
        false => Ok(found),
        true => Err(Failure::Missing {
            what: "vSwitch",
            name: match anywhere {
                true => "for pods".into(),
                false => format!("for zone {} of node {}", node.zone, node.name),
            },
            advice: "create one with `berthctl vswitch create`".into(),
        }),
    }
}
