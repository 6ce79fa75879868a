//! Which zone a node that registers itself belongs into, and whether it still does.

use berth_domain::Ledger;
use berth_domain::command::RegisterNode;
use berth_domain::id::{NodeId, NodePoolName, Zone};
use berth_domain::row::{Node, VSwitch};
use berthd_facts::{Facts, NodePlace};
use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Its vSwitches serve every zone that has none of its own. The Helm chart puts subnets there unless it is told otherwise.
pub(super) const DEFAULT_ZONE: &str = "default";

/// A node that has joined, as the ledger has it.
#[derive(Clone, Debug)]
pub struct Joined {
    pub(super) node: Arc<Node>,
    /// An agent has opened a session for it at some time.
    pub(super) has_agent: bool,
    pool: Option<NodePoolName>,
    /// None for a node in a pool: an ENI cannot leave its zone.
    zones: Option<Zones>,
}

/// How a Node object differs from its node's registration.
pub(super) struct Relabelled {
    /// "node a was registered with pool b, but its Node now has pool c".
    pub change: String,
    /// Outside pools, a bridge on the node may keep the old subnet's gateway until then. Only an agent's session shows a reboot.
    pub needs_reboot: bool,
    pub place: NodePlace,
}

/// The zones that have vSwitches.
#[derive(Clone, Debug)]
pub(super) struct Zones {
    all: Arc<BTreeSet<Zone>>,
    /// The zone "default", if it has a vSwitch that is not a cloud's.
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

    /// The zone whose vSwitches serve a node outside a pool that has this label.
    pub(crate) fn serving<'a>(&'a self, label: Option<&'a Zone>) -> Option<&'a Zone> {
        let own = label.filter(|zone| self.all.contains(*zone));
        own.or(self.fallback.as_ref()).or(label)
    }
}

// === impl Joined ===

impl Joined {
    /// None = an administrator has registered it, which overrides Kubernetes.
    pub fn of(ledger: &Ledger, node: NodeId) -> Option<Self> {
        let node = ledger.node(node).filter(|node| node.joined)?;
        Some(Self::new(ledger, node, || Zones::of(ledger)))
    }

    /// Those that can move without a reboot: all if there are pools, and else those without an agent.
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

    /// Whether a Node with this label belongs into the zone that the node is in.
    fn fits(&self, label: &Zone) -> bool {
        let serving = self
            .zones
            .as_ref()
            .and_then(|zones| zones.serving(Some(label)));
        // A node for secondary networks joins the zone "default" even before that has a vSwitch.
        let has_nothing_better = self.node.zone.as_str() == DEFAULT_ZONE && { self.zones.as_ref() }
            .is_some_and(|zones| !zones.all.contains(label));
        *label == self.node.zone || serving == Some(&self.node.zone) || has_nothing_better
    }

    /// Moves the node into the zone "default", if its own zone has lost its vSwitches. That needs no reboot: none of its pods
    /// has an address of that zone.
    pub(super) fn fallback(&self) -> Option<RegisterNode> {
        let node = &self.node;
        let zone = self.zones.as_ref()?.serving(Some(&node.zone))?;
        // A node without a zone uses the vSwitches of all zones.
        let is_stranded = *zone != node.zone && !node.zone.as_str().is_empty();
        is_stranded.then(|| RegisterNode {
            zone: zone.clone(),
            ..super::registration_of(node)
        })
    }

    /// Some if the Node's zone, pool, instance or instance type has changed since it joined.
    pub(super) fn relabelled(&self, facts: &Facts) -> Option<Relabelled> {
        let (node, name) = (&self.node, &self.node.name);
        let place = facts.place(name)?;
        let pool_of =
            |pool: Option<&str>| pool.map_or("no pool".into(), |pool| format!("pool {pool}"));
        let (had, has) = (
            self.pool.as_ref().map(NodePoolName::as_str),
            place.pool.as_deref(),
        );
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
