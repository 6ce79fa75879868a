//! Registers an unknown node when its agent opens its first session, using the settings of its
//! Kubernetes Node object.

use super::joined::{DEFAULT_ZONE, Joined, Zones};
use super::{KnownNode, Opening, Registration};
use berth_domain::Ledger;
use berth_domain::command::{Command, Proposal, RegisterNode, RemoveNode};
use berth_domain::id::*;
use berth_domain::ledger::Counts;
use berth_domain::row::{Node, VSwitch};
use berthd_facts::{POOL_LABEL, ZONE_LABEL};
use berthd_replica::failure::Failure;
use berthd_replica::request::proposal;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The maximum number of warm (pre-allocated) addresses for an automatically registered node. This
/// many pods can start on the node while no leader is available.
const WARM_MAX: u128 = 8;
/// The nodes of a zone should together pre-allocate only about one in this many of a subnet's
/// addresses, so that enough remain for pods. A new node gets at most
/// `subnet size / WARM_PART / nodes in its zone`.
const WARM_DIVISOR: u128 = 16;

impl Registration {
    /// Builds a node's registration from its Kubernetes Node object, or returns an error that
    /// explains what is missing. `former` is the previous boot ID of the same machine.
    pub(super) async fn registration_from_facts(
        &self,
        opening: &Opening,
        former: Option<&BootId>,
    ) -> Result<RegisterNode, Failure> {
        let name = &opening.node;
        let Some(place) = self.reads.facts().node_registration_details(name) else {
            let why = format!(
                "it registers automatically once berth-operator reports its Node; without Kubernetes or the operator, run `berthctl node \
                 register {name} --zone ZONE`"
            );
            return Err(unregistered(name, why));
        };
        match &place.pool {
            Some(pool) => {
                // Also accept the machine's previous boot ID, because the kubelet may not have
                // reported the reboot yet.
                let boot = former.filter(|former| place.boot.as_ref() == Some(former));
                self.in_pool(name, &place, pool, boot.unwrap_or(&opening.boot))
                    .await
            }
            None => self.in_zone(opening, place.zone).await,
        }
    }

    async fn in_zone(
        &self,
        opening: &Opening,
        zone: Option<Zone>,
    ) -> Result<RegisterNode, Failure> {
        let name = &opening.node;
        let asked = (name.clone(), zone);
        let found = self.reads.read(move |ledger| {
            let (name, zone) = asked;
            let zone = Zones::of(ledger).zone_for_label(zone.as_ref()).cloned();
            let checked = check_zone(ledger, zone);
            let warm_target =
                { checked.as_ref() }.map_or(0, |zone| warm_target(ledger, zone, &name));
            (warm_target, checked)
        });
        let (warm_target, checked) = found.await?;
        let zone = match checked {
            // A node that serves only secondary networks needs no vSwitch in its zone, because
            // those networks define their own subnets.
            // The default zone's name is a short constant, so it is always valid.
            Err(_) if opening.secondary_only => Zone::new(DEFAULT_ZONE).expect("a name"),
            checked => checked.map_err(|why| unregistered(name, why(name)))?,
        };
        // Don't pre-allocate addresses for a node that serves only secondary networks. An agent
        // uses them to start pods while there is no leader, but only if it knows the pod's
        // annotations. Multus does not pass those on.
        let warm_target = if opening.secondary_only {
            0
        } else {
            warm_target
        };
        // The node's name is its identity until its first session records the machine ID. Cloned
        // machines can share that ID, so another node may have it by then.
        let identity = NodeIdentity::new(name.as_str());
        Ok(RegisterNode {
            name: name.clone(),
            identity: identity.map_err(|error| unregistered(name, error.to_string()))?,
            zone,
            // An empty instance type is always valid.
            instance_type: InstanceType::new("").expect("allowed"),
            eni_slots: 0,
            addresses_per_eni: 0,
            warm_target,
            pool: None,
            joined: true,
        })
    }

    pub(super) async fn join(
        &self,
        opening: &Opening,
        register: RegisterNode,
    ) -> Result<KnownNode, Failure> {
        let why =
            "registered automatically: the Node exists in Kubernetes, and its agent has connected";
        self.register(opening, register, why).await?;
        tracing::info!(node = %opening.node, "registered a Kubernetes node automatically");
        let joined = self.find_node(opening).await?;
        joined.ok_or_else(|| {
            unregistered(
                &opening.node,
                "the node was removed right after it registered".into(),
            )
        })
    }

    /// Registers a node that is not in the ledger, using its Kubernetes Node object.
    ///
    /// That can fail, for example if the operator is down or the node's zone has no vSwitch. After
    /// the ledger has lost data, the node must be able to report its pods anyway. In that case,
    /// falls back to the registration that the agent has saved.
    pub(super) async fn join_unknown(&self, opening: &Opening) -> Result<KnownNode, Failure> {
        let failure = match self.registration_from_facts(opening, None).await {
            Ok(register) => return self.join(opening, register).await,
            Err(failure) => failure,
        };
        let Some(register) = opening
            .saved_registration
            .clone()
            .filter(|_| opening.is_ahead)
        else {
            return Err(failure);
        };
        let identity = register.identity.clone();
        let is_lost = self.reads.read(move |ledger| {
            // Require that no other node has this identity, because the registration would rename
            // that node.
            ledger.recovery().is_some_and(|row| row.kind.is_in_place())
                && ledger.node_identified(&identity).is_none()
        });
        if is_lost.await? {
            let why =
                "registered again as its agent remembers it, because the ledger had lost the node";
            self.register(opening, register, why).await?;
        }
        self.find_node(opening).await?.ok_or(failure)
    }

    /// Moves the node into the zone "default" if its own zone has lost all its vSwitches (see
    /// [`Joined::fallback`]), and returns the updated node.
    pub(super) async fn with_fallback(
        &self,
        known: KnownNode,
        opening: &Opening,
    ) -> Result<KnownNode, Failure> {
        let Some(register) = known.joined.as_ref().and_then(Joined::fallback) else {
            return Ok(known);
        };
        let why =
            "the node's zone no longer has a vSwitch, so it uses the vSwitches of the default zone";
        self.register(opening, register, why).await?;
        Ok(self.find_node(opening).await?.unwrap_or(known))
    }

    /// Removes a node. Unless `confirmed_dead` is true, the ledger refuses the removal while the
    /// node has or may have pods.
    pub(super) async fn leave(
        &self,
        opening: &Opening,
        node: &Node,
        confirmed_dead: bool,
        why: &str,
    ) -> Result<(), Failure> {
        self.keep_certificate_valid(opening, node).await?;
        let remove = Command::RemoveNode(RemoveNode {
            node: node.id,
            confirmed_dead,
        });
        self.propose(opening, remove, why).await
    }

    pub(super) async fn register(
        &self,
        opening: &Opening,
        register: RegisterNode,
        why: &str,
    ) -> Result<(), Failure> {
        self.propose(opening, Command::RegisterNode(register), why)
            .await
    }

    pub(super) async fn propose(
        &self,
        opening: &Opening,
        command: Command,
        why: &str,
    ) -> Result<(), Failure> {
        let answer = self.admission.propose(Proposal {
            // Callers pass a short constant as the reason, so it is always valid.
            reason: Reason::new(why).expect("plain"),
            ..proposal(&opening.principal, opening.trace_id, None, command)
        });
        answer.await?.result?;
        Ok(())
    }
}

/// Returns the name of the node that is registered with this identity, unless that name is `name`.
pub(super) fn other_name(
    ledger: &Ledger,
    identity: &NodeIdentity,
    name: &NodeName,
) -> Option<NodeName> {
    let known = ledger
        .node_identified(identity)
        .map(|node| node.name.clone());
    known.filter(|other| other != name)
}

/// Returns how many warm (pre-allocated) addresses a new node in this zone should keep. The number
/// grows with the size of the zone's busiest vSwitch, and shrinks with the number of nodes in the
/// zone.
pub(super) fn warm_target(ledger: &Ledger, zone: &Zone, name: &NodeName) -> u32 {
    let is_here = |row: &&Arc<VSwitch>| row.cloud.is_none() && row.zone == *zone;
    let here = || ledger.vswitches().filter(is_here);
    let counts = here()
        .filter(|row| !row.is_opt_in(ledger.version(), here()))
        .filter_map(|row| ledger.counts(row.id));
    let pods = |counts: &Counts| counts.families().map(|(_, family)| family.bound).max();
    // Pick the vSwitch with the most pods. On a tie, pick the oldest, as is done when choosing a
    // vSwitch for a pod.
    let home = counts.reduce(|best, next| {
        if pods(&next) > pods(&best) {
            next
        } else {
            best
        }
    });
    let sizes = home.iter().flat_map(Counts::families);
    let size = sizes.map(|(_, family)| family.size).min().unwrap_or(0);
    let nodes = ledger
        .nodes()
        .filter(|node| node.zone == *zone && node.name != *name)
        .count() as u128
        + 1;
    // The cast is lossless, because the value is at most `WARM_MAX`.
    (size / WARM_DIVISOR / nodes).min(WARM_MAX) as u32
}

/// Builds the message that explains why a node cannot be registered, given the node's name.
pub(super) type ReasonForNode = Box<dyn FnOnce(&NodeName) -> String + Send>;

/// Returns the zone if it has a vSwitch that a node outside a pool can use. Otherwise returns an
/// explanation for the user.
pub(super) fn check_zone(ledger: &Ledger, zone: Option<Zone>) -> Result<Zone, ReasonForNode> {
    let is_open = |row: &&Arc<VSwitch>| row.cloud.is_none();
    let rows: Vec<&Arc<VSwitch>> = ledger
        .vswitches()
        .filter(|row| !row.zone.is_load_test())
        .collect();
    if !rows.is_empty() && !rows.iter().any(is_open) {
        return Err(Box::new(|node| {
            format!(
                "the cluster has only cloud vSwitches, which only nodes in a pool can use; run `kubectl label node {node} \
                 {POOL_LABEL}=POOL`, or set the servers' option default_pool"
            )
        }));
    }
    let zone_names: BTreeSet<&str> = rows.iter().map(|row| row.zone.as_str()).collect();
    let zone_list = zone_names.into_iter().collect::<Vec<_>>().join(", ");
    let zones = if zone_list.is_empty() {
        "there are no vSwitches yet".to_owned()
    } else {
        format!("zones with vSwitches: {zone_list}")
    };
    let Some(zone) = zone else {
        return Err(Box::new(move |node| {
            format!(
                "its zone is unknown because its Node has no label {ZONE_LABEL}; run `kubectl label node {node} {ZONE_LABEL}=ZONE` or \
                 `berthctl node register {node} --zone ZONE` ({zones})"
            )
        }));
    };
    let mut here = rows.iter().filter(|row| row.zone == zone).peekable();
    if here.peek().is_none() {
        return Err(Box::new(move |_| {
            format!(
                "its zone {zone} has no vSwitch ({zones}); run `berthctl vswitch create NAME --zone {zone} --cidr CIDR`, or use --zone \
                 {DEFAULT_ZONE} for a subnet that spans zones"
            )
        }));
    }
    if here.any(is_open) {
        Ok(zone)
    } else {
        Err(Box::new(move |node| {
            format!(
                "its zone {zone} has only cloud vSwitches, which only nodes in a pool can use; run `kubectl label node {node} {POOL_LABEL}=POOL`"
            )
        }))
    }
}

pub(super) fn unregistered(node: &NodeName, why: String) -> Failure {
    let node = node.clone();
    Failure::Unregistered { node, why }
}
