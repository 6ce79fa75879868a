//! Determines the zone of an automatically registered node, and detects when its Kubernetes labels
//! no longer match its registration.

use berth_domain::Ledger;
use berth_domain::command::RegisterNode;
use berth_domain::id::{NodeId, NodePoolName, Zone};
use berth_domain::row::{Node, VSwitch};
use berthd_facts::{Facts, NodeRegistrationDetails};
use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The zone whose vSwitches serve every zone that has none of its own. The Helm chart creates
/// subnets in this zone by default.
pub(super) const DEFAULT_ZONE: &str = "default";

/// An automatically registered node, with the ledger data needed to compare it with its Kubernetes
/// labels.
#[derive(Clone, Debug)]
pub struct Joined {
    pub(super) node: Arc<Node>,
    /// True if an agent has ever opened a session for this node.
    pub(super) has_agent: bool,
    pool: Option<NodePoolName>,
    /// The zones that the node could belong to. `None` for a node in a pool. Such a node cannot use
    /// another zone's vSwitches, because an ENI can only be attached in its own zone.
    zones: Option<Zones>,
}

/// Describes how a Kubernetes Node object differs from the node's registration.
pub(super) struct Relabelled {
    /// The difference as a sentence, such as "node a was registered with pool b, but its Node now
    /// has pool c".
    pub change: String,
    /// True if the node can only move at its next reboot. This applies to nodes outside pools,
    /// where a bridge may keep the old subnet's gateway until the reboot.
    ///
    /// Always false for a node without an agent, because the leader only learns of reboots from
    /// agents' sessions.
    pub needs_reboot: bool,
    pub place: NodeRegistrationDetails,
}

/// The set of zones that have at least one vSwitch.
#[derive(Clone, Debug)]
pub(super) struct Zones {
    all: Arc<BTreeSet<Zone>>,
    /// The zone "default", if it has a vSwitch that is not a cloud vSwitch. It serves nodes whose
    /// own zone has no vSwitch.
    fallback: Option<Zone>,
}

// === impl Zones ===

impl Zones {
    pub fn of(ledger: &Ledger) -> Self {
        let is_fallback =
            |row: &&Arc<VSwitch>| row.zone.as_str() == DEFAULT_ZONE && row.cloud.is_none();
        Self {
            all: Arc::new(ledger.vswitches().map(|row| row.zone.clone()).collect()),
            fallback: ledger
                .vswitches()
                .find(is_fallback)
                .map(|row| row.zone.clone()),
        }
    }

    /// Returns the zone for a node that has this zone label and is not in a pool. This is normally
    /// the labelled zone. If that zone has no vSwitch but the zone "default" has one, returns
    /// "default".
    pub(crate) fn zone_for_label<'a>(&'a self, label: Option<&'a Zone>) -> Option<&'a Zone> {
        let own = label.filter(|zone| self.all.contains(*zone));
        own.or(self.fallback.as_ref()).or(label)
    }
}

// === impl Joined ===

impl Joined {
    /// Returns the details of an automatically registered node. Returns `None` if an administrator
    /// registered the node, because Kubernetes labels do not apply then.
    pub fn of(ledger: &Ledger, node: NodeId) -> Option<Self> {
        let node = ledger.node(node).filter(|node| node.joined)?;
        Some(Self::new(ledger, node, || Zones::of(ledger)))
    }

    /// Returns the automatically registered nodes that may be able to change their zone or pool
    /// without a reboot. If the cluster has pools, this includes all automatically registered
    /// nodes. Otherwise it only includes those without an agent.
    pub(super) fn movable(ledger: &Ledger) -> Vec<Self> {
        let has_pools = ledger.node_pools().next().is_some();
        let zones = LazyCell::new(|| Zones::of(ledger));
        ledger
            .nodes()
            .filter(|node| node.joined && (has_pools || ledger.last_session(node.id).is_none()))
            .map(|node| Self::new(ledger, node, || Zones::clone(&zones)))
            .collect()
    }

    fn new(ledger: &Ledger, node: &Arc<Node>, zones: impl FnOnce() -> Zones) -> Self {
        Self {
            node: Arc::clone(node),
            has_agent: ledger.last_session(node.id).is_some(),
            pool: ledger.pool_of(node).map(|pool| pool.name.clone()),
            zones: node.pool.is_none().then(zones),
        }
    }

    /// Returns true if the node's registered zone is the right one for a Node with this zone label.
    fn fits(&self, label: &Zone) -> bool {
        let serving = self
            .zones
            .as_ref()
            .and_then(|zones| zones.zone_for_label(Some(label)));
        // A node that serves only secondary networks is registered in the zone "default", even if
        // that zone has no vSwitch yet. The node stays there until its labelled zone gets a
        // vSwitch.
        let has_nothing_better = self.node.zone.as_str() == DEFAULT_ZONE && { self.zones.as_ref() }
            .is_some_and(|zones| !zones.all.contains(label));
        *label == self.node.zone || serving == Some(&self.node.zone) || has_nothing_better
    }

    /// Returns the command that moves the node into the zone "default", if its own zone has lost
    /// all its vSwitches. This needs no reboot, because no pod can still have an address from the
    /// old zone.
    pub(super) fn fallback(&self) -> Option<RegisterNode> {
        let node = &self.node;
        let zone = self.zones.as_ref()?.zone_for_label(Some(&node.zone))?;
        // Do not move a node without a zone, because it can use the vSwitches of all zones.
        let is_stranded = *zone != node.zone && !node.zone.as_str().is_empty();
        is_stranded.then(|| RegisterNode {
            zone: zone.clone(),
            ..RegisterNode::from(&**node)
        })
    }

    /// Returns the difference if the Kubernetes Node's zone, pool, instance or instance type has
    /// changed since the node was registered.
    pub(super) fn relabelled(&self, facts: &Facts) -> Option<Relabelled> {
        let node = &self.node;
        let name = &self.node.name;
        let place = facts.node_registration_details(name)?;
        let pool_of =
            |pool: Option<&str>| pool.map_or("no pool".into(), |pool| format!("pool {pool}"));
        let had = self.pool.as_ref().map(NodePoolName::as_str);
        let has = place.pool.as_deref();
        let instance = { place.instance.as_ref() }.filter(|_| node.pool.is_some());
        let (before, now) = match (&place.zone, instance) {
            _ if had != has => (pool_of(had), pool_of(has)),
            (Some(zone), _) if !self.fits(zone) => {
                (format!("zone {}", node.zone), format!("zone {zone}"))
            }
            (_, Some(id)) if *id != node.identity => (
                format!("instance {}", node.identity),
                format!("instance {id}"),
            ),
            _ => {
                let had = node.instance_type.as_str();
                let has = { place.instance_type.as_ref() }
                    .filter(|has| node.pool.is_some() && *has != had)?;
                (
                    format!("instance type {had}"),
                    format!("instance type {has}"),
                )
            }
        };
        Some(Relabelled {
            change: format!("node {name} was registered with {before}, but its Node now has {now}"),
            needs_reboot: self.has_agent && had.is_none() && has.is_none(),
            place,
        })
    }
}
