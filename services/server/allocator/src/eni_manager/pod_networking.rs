//! Applies a pod's PodNetworking to its ADD. Pure, like its caller [`super::choice`].
//!
//! What the CNI arguments and the pod's own annotations say counts before it.

use super::state::World;
use crate::eni_manager::work::Add;
use crate::rules::applying_rule;
use berth_domain::capacity::NodeMode;
use berth_domain::id::{
    ClaimIdentity, ClaimName, ClusterName, Namespace, PodName, SecurityGroup, Zone,
};
use berth_domain::outcome::Refusal;
use berth_domain::pod_networking::NAMESPACE_NAME;
use berth_domain::row::{
    AllocationType, EniType, Node, NodePool, PodNetworking, Policy, VSwitch, VSwitchChoice,
};
use berthd_facts::annotations::STATIC_ANNOTATION;
use berthd_facts::{Lookup, PodFact};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Whether a rule asks for labels of the pod's namespace, and nobody has named that yet: a pod may be heard of before it. Its name is known.
pub(super) fn lacks_namespace(add: &Add, world: &World<'_>) -> bool {
    let rules = world.view.pod_networkings();
    let selectors = rules.filter_map(|rule| rule.spec.selector.namespaces.as_ref());
    let mut requirements = selectors.flat_map(|one| &one.requirements);
    let asks = requirements.any(|one| one.key.as_str() != NAMESPACE_NAME);
    let namespace = &add.request.pod.namespace;
    asks && !add.key.cluster.is_load_test() && !world.facts.namespace(&add.key.cluster, namespace).1
}

/// The one that applies to the pod, if one does.
pub(super) fn applying(add: &Add, fact: &PodFact, world: &World<'_>) -> Option<Arc<PodNetworking>> {
    applying_rule(
        &add.key.cluster,
        &add.request.pod.namespace,
        fact,
        world.view,
        world.facts,
    )
}

/// Whether the pod gets a static address. `said` is its own word.
pub(super) fn policy(
    said: Option<Policy>,
    rule: Option<&PodNetworking>,
) -> Result<Option<Policy>, Refusal> {
    match (said, rule.map(|rule| (rule, rule.spec.allocation))) {
        (Some(_), Some((rule, AllocationType::ElasticOnly))) => {
            Err(invalid(STATIC_ANNOTATION, no_statics(rule)))
        }
        (None, Some((_, AllocationType::Fixed(policy)))) => Ok(Some(policy)),
        (said, _) => Ok(said),
    }
}

/// The rest of a sentence about a static address that was asked for.
pub fn no_statics(rule: &PodNetworking) -> String {
    format!(
        "a static address was requested, but PodNetworking {} does not allow static addresses for its pods; see `berthctl policy show {}`",
        rule.name, rule.name
    )
}

/// What is said of the ENI that a pod's addresses are to be on.
pub(super) struct EniRequirements<'a> {
    by: (&'static str, String),
    kind: EniType,
    /// Empty = the pool's.
    groups: &'a [SecurityGroup],
}

/// What is said of a new ENI for a static pod, if it is to have one for itself on the node's trunk. Its claim counts before its rule.
pub(super) fn own_groups(
    add: &Add,
    claim: (&ClaimName, &[SecurityGroup]),
    node: &Node,
    world: &World<'_>,
) -> Result<Option<Vec<SecurityGroup>>, Refusal> {
    let pod = &add.request.pod;
    let rule = match { world.facts }.pod(&add.key.cluster, &pod.namespace, &pod.name) {
        Lookup::Known(fact, _) => applying(add, &fact, world),
        _ => None,
    };
    let wish = EniRequirements::of(rule.as_deref(), Some(claim));
    wish.map_or(Ok(None), |wish| check_enis(&wish, node, world))
}

/// Whether the node has such ENIs. Those of a pool are all alike; on a trunk a pod gets one for itself, with the security groups that this says.
pub(super) fn check_enis(
    wish: &EniRequirements<'_>,
    node: &Node,
    world: &World<'_>,
) -> Result<Option<Vec<SecurityGroup>>, Refusal> {
    let (groups, pool) = (wish.groups, world.view.pool_of(node));
    let own = pool.map(|pool| pool.groups_of(node));
    let is_alike = groups.is_empty() || own == Some(groups);
    let has_trunk = pool.is_some_and(|pool| pool.mode == NodeMode::SharedTrunk);
    let wants_own = match wish.kind {
        EniType::Trunk => true,
        EniType::Default => !is_alike,
        EniType::Eni => false,
    };
    // Until the cloud has said whether it can have members its pods wait.
    let may_have = world.members_of(node) != Some(0);
    if let (Some(own), true) = (own, wants_own && has_trunk && may_have) {
        let groups = if groups.is_empty() { own } else { groups };
        return Ok(Some(groups.to_vec()));
    }
    check_type(wish, node, pool)?;
    if is_alike {
        return Ok(None);
    }
    let list = |groups: &[SecurityGroup]| {
        let texts: Vec<&str> = groups.iter().map(SecurityGroup::as_str).collect();
        texts.join(", ")
    };
    let has = match own {
        None => has_no_enis(node),
        Some(own) => format!(
            "the ENIs of node {} use its pool's security groups, {}",
            node.name,
            list(own)
        ),
    };
    let (what, name) = &wish.by;
    let reason = format!(
        "{what} {name} requires security groups {}, but {has}; schedule the pod on a node whose pool has these groups or trunk ENIs",
        list(groups)
    );
    Err(invalid("security_groups", reason))
}

fn check_type(
    wish: &EniRequirements<'_>,
    node: &Node,
    pool: Option<&Arc<NodePool>>,
) -> Result<(), Refusal> {
    let kind = wish.kind;
    let has = match (kind, pool) {
        (EniType::Default, _) => return Ok(()),
        (EniType::Eni, Some(pool)) if pool.mode == NodeMode::Exclusive => return Ok(()),
        (_, None) => has_no_enis(node),
        (EniType::Eni, Some(pool)) => format!(
            "node {} is in pool {}, whose mode is {}",
            node.name,
            pool.name,
            pool.mode.as_str()
        ),
        (EniType::Trunk, Some(pool)) => format!(
            "node {} in pool {} cannot give pods trunk member ENIs",
            node.name, pool.name
        ),
    };
    let ((what, name), kind) = (&wish.by, kind.name());
    let reason = format!(
        "{what} {name} requires ENI type {kind}, but {has}; schedule the pod on a node that provides this type (see \
        `berthctl pool list`)"
    );
    Err(invalid("eni_type", reason))
}

// === impl EniRequirements ===

impl<'a> EniRequirements<'a> {
    /// A claim's security groups count, and else the rule's. None = nobody says anything.
    pub(super) fn of(
        rule: Option<&'a PodNetworking>,
        claim: Option<(&ClaimName, &'a [SecurityGroup])>,
    ) -> Option<Self> {
        let kind = rule.map_or(EniType::Default, |rule| rule.spec.eni_type);
        match claim.filter(|(_, groups)| !groups.is_empty()) {
            Some((name, groups)) => Some(Self {
                by: ("claim", name.to_string()),
                kind,
                groups,
            }),
            None => rule.map(|rule| Self {
                by: ("PodNetworking", rule.name.to_string()),
                kind,
                groups: &rule.spec.security_groups,
            }),
        }
    }
}

fn has_no_enis(node: &Node) -> String {
    format!("node {} is in no pool and has no ENIs", node.name)
}

/// Whether a pod that is scheduled to the node will take an address that is warm there: not if it has a static one already, if it gets an ENI
/// for itself, or if its rule leaves it without any.
pub(super) fn takes_a_warm_one(
    (cluster, namespace, name): &(ClusterName, Namespace, PodName),
    node: &Node,
    world: &World<'_>,
) -> bool {
    let claim = ClaimName {
        cluster: cluster.clone(),
        namespace: namespace.clone(),
        identity: ClaimIdentity::Pod(name.clone()),
    };
    if world.view.claim(&claim).is_some() {
        return false;
    }
    if world.view.pod_networkings().len() == 0 {
        return true;
    }
    let Lookup::Known(fact, _) = world.facts.pod(cluster, namespace, name) else {
        return true;
    };
    let Some(rule) = applying_rule(cluster, namespace, &fact, world.view, world.facts) else {
        return true;
    };
    let wish = EniRequirements::of(Some(&rule), None);
    let own = wish.map_or(Ok(None), |wish| check_enis(&wish, node, world));
    matches!(own, Ok(None))
        && (rule.spec.vswitches.is_empty() || !near(&rule, node, world).is_empty())
}

/// The rule's vSwitches whose addresses a node can have.
fn near(rule: &PodNetworking, node: &Node, world: &World<'_>) -> Vec<Arc<VSwitch>> {
    let ids = rule.spec.vswitches.iter();
    let rows = ids.filter_map(|id| world.view.vswitch_by_id(*id));
    // Who has no zone is everywhere.
    let is_near = |row: &&Arc<VSwitch>| {
        let has_none = |zone: &Zone| zone.as_str().is_empty();
        row.zone == node.zone || has_none(&row.zone) || has_none(&node.zone)
    };
    rows.filter(is_near).cloned().collect()
}

/// Where the rule lets addresses come from, on this node, the one to be tried first first; none = it leaves that open.
pub(super) fn candidates(
    rule: &PodNetworking,
    add: &Add,
    node: &Node,
    world: &World<'_>,
) -> Result<Option<Vec<Arc<VSwitch>>>, Refusal> {
    if rule.spec.vswitches.is_empty() {
        return Ok(None);
    }
    let mut found = near(rule, node, world);
    if found.is_empty() {
        let ids = rule.spec.vswitches.iter();
        let rows = ids.filter_map(|id| world.view.vswitch_by_id(*id));
        let zones: BTreeSet<&str> = rows.map(|row| row.zone.as_str()).collect();
        let zones: Vec<&str> = zones.into_iter().collect();
        let reason = format!(
            "PodNetworking {} has no vSwitch in zone {}, where node {} is; schedule the pod in zone {}",
            rule.name,
            node.zone,
            node.name,
            zones.join(" or ")
        );
        return Err(invalid("vswitch", reason));
    }
    match rule.spec.choice {
        VSwitchChoice::Ordered => {}
        VSwitchChoice::Random => found.sort_by_key(|row| scattered(row.id.0, &add.parameters)),
        VSwitchChoice::MostFree => {
            let free = |row: &Arc<VSwitch>| world.free.get(&row.id).copied().unwrap_or(0);
            found.sort_by_key(|row| Reverse(free(row)));
        }
    }
    Ok(Some(found))
}

/// The same for one pod however often it asks, and without any order among pods.
fn scattered(vswitch: u64, parameters: &[u8; 16]) -> u64 {
    let mut salted = blake3::Hasher::new();
    salted.update(parameters).update(&vswitch.to_le_bytes());
    let mut first = [0; 8];
    first.copy_from_slice(&salted.finalize().as_bytes()[..8]);
    u64::from_le_bytes(first)
}

fn invalid(field: &'static str, reason: String) -> Refusal {
    Refusal::Invalid { field, reason }
}
