//! Extracts from the ledger what NetworkPolicies need: which pod has which address, and which nodes
//! are exempt from policies. This module does no I/O.

use berth_domain::Ledger;
use berth_domain::event::EventGroup;
use berth_domain::id::{ClusterName, NodeId, NodePoolId, Revision};
use berth_domain::row::{Allocation, Change, Node, NodePool, VSwitch};
use berth_policy::{Binding, Model};
use ipnet::IpNet;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// After a restore, nodes get no new snapshot of their policy rules for this long, so that all
/// nodes can first report their pods. The restored ledger lacks the pods that started after the
/// backup, and rules built from it would cut their connections.
///
/// The wait is limited so that one dead node cannot freeze all policies. After it, nodes get
/// snapshots that are marked as partial.
const RECOVERY_HOLD_MS: u64 = 60_000;

/// The error for a ledger change that cannot be applied incrementally, so that the whole ledger
/// must be read again.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Reload;

/// The NetworkPolicy models, one for each Kubernetes cluster.
#[derive(Default)]
pub(super) struct Models {
    pub by_cluster: HashMap<ClusterName, Model>,
    /// The clusters for which the operator has sent a complete list of objects. The models of the
    /// other clusters only contain addresses.
    pub with_facts: HashSet<ClusterName>,
}

/// Follows the ledger's event groups one by one, and keeps the models' pod addresses up to date.
#[derive(Default)]
pub(super) struct Addresses {
    revision: Revision,
    names: HashMap<NodeId, String>,
    registered: HashSet<String>,
    /// Maps each node's name to its pool.
    pools: HashMap<String, NodePoolId>,
    exempt_pools: HashSet<NodePoolId>,
    /// The nodes that have not reported their pods since a restore. Their allocations are ignored,
    /// because other pods may have those addresses by now.
    unreported: BTreeSet<NodeId>,
    held_until: Option<Instant>,
    /// The names of the nodes that did not report during a recovery. See
    /// [`Ledger::unreported_nodes`].
    silent: HashSet<String>,
    /// The CIDRs of all vSwitches. They never overlap.
    pub subnets: BTreeSet<IpNet>,
}

impl Models {
    pub fn of(&mut self, cluster: &ClusterName) -> &mut Model {
        self.by_cluster
            .entry(cluster.clone())
            .or_insert_with(Model::tracking_removals)
    }

    pub(crate) fn announce_revision(&mut self, node: &str) {
        self.by_cluster
            .values_mut()
            .for_each(|model| model.announce_revision(node));
    }
}

impl Addresses {
    /// Replaces the addresses in all models with those in this ledger, and returns the state for
    /// following its later changes.
    pub fn load(ledger: &Ledger, models: &mut Models, now: Instant) -> Self {
        let mut addresses = Self {
            revision: ledger.revision(),
            subnets: ledger.vswitches().flat_map(|row| cidrs(row)).collect(),
            silent: ledger
                .unreported_nodes()
                .map(|row| row.name.to_lowercase().to_string())
                .collect(),
            ..Self::default()
        };
        if let Some(recovery) = ledger.recovery().filter(|_| ledger.is_recovering()) {
            let open_ms = ledger.ledger_time_ms().saturating_sub(recovery.began_ms);
            addresses.held_until =
                Some(now + Duration::from_millis(RECOVERY_HOLD_MS.saturating_sub(open_ms)));
            addresses.unreported.clone_from(&recovery.waiting);
        }
        for row in ledger.nodes() {
            addresses.set_node(row.id, Some(row));
        }
        for row in ledger.node_pools() {
            addresses.set_pool(row.id, Some(row));
        }
        let mut bound: HashMap<_, HashMap<_, _>> = models
            .by_cluster
            .keys()
            .map(|name| (name.clone(), HashMap::new()))
            .collect();
        let mut bind = |row: &Allocation, address| {
            if let Some(binding) = addresses
                .binding(row)
                .filter(|_| !ledger.has_rival(address))
            {
                bound
                    .entry(row.key.cluster.clone())
                    .or_default()
                    .insert(address, binding);
            }
        };
        for row in ledger.allocations_unordered() {
            row.addresses.iter().for_each(|address| bind(row, *address));
        }
        for (address, stray) in ledger.stray_holders() {
            bind(&stray.allocation(), address);
        }
        for (cluster, bindings) in bound {
            models.of(&cluster).replace_bindings(bindings);
        }
        addresses
    }

    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns true if a node can be sent a snapshot of its rules that includes `revision`. The
    /// models must have reached that revision, and snapshots must not be on hold because of a
    /// recovery.
    pub(crate) fn is_complete(&self, revision: Revision, now: Instant) -> bool {
        self.revision >= revision && self.held_until.is_none_or(|until| now >= until)
    }

    pub fn is_recovering(&self) -> bool {
        self.held_until.is_some()
    }

    /// Returns true if the node did not report during a recovery, so that its pods' addresses are
    /// only known from their status in Kubernetes.
    pub(crate) fn is_silent(&self, node: &str) -> bool {
        self.silent.contains(node)
    }

    /// Returns true if the address is not in any of Berth's subnets.
    pub(crate) fn is_outside(&self, address: IpAddr) -> bool {
        let nearest = self.subnets.range(..=IpNet::from(address)).next_back();
        nearest.is_none_or(|subnet| !subnet.contains(&address))
    }

    pub(crate) fn has_node(&self, node: &str) -> bool {
        self.registered.contains(node)
    }

    pub(crate) fn is_exempt(&self, node: &str) -> bool {
        self.pools
            .get(node)
            .is_some_and(|pool| self.exempt_pools.contains(pool))
    }

    /// Applies one event group's changes to the models. Returns true if the set of nodes that are
    /// exempt from NetworkPolicies may have changed.
    pub fn follow(&mut self, group: &EventGroup, models: &mut Models) -> Result<bool, Reload> {
        if group.revision <= self.revision {
            return Ok(false);
        }
        let needs_reload = |change: &Change| match change {
            Change::Recovery { .. } | Change::OwedReport { .. } | Change::Stray { .. } => true,
            // Reload if the subnets have changed. Addresses inside Berth's subnets are taken from
            // the ledger, and all others from the pods' status in Kubernetes.
            Change::VSwitch { before, after, .. } => {
                before.as_deref().map(cidrs) != after.as_deref().map(cidrs)
            }
            _ => false,
        };
        if !group.follows(self.revision) || group.changes.iter().any(needs_reload) {
            return Err(Reload);
        }
        self.revision = group.revision;
        let mut changes_exemptions = false;
        for change in &group.changes {
            match change {
                Change::Allocation { before, after, .. } => {
                    self.rebind(before.as_deref(), after.as_deref(), models)
                }
                Change::Node { id, after, .. } => {
                    changes_exemptions |= self.set_node(*id, after.as_deref())
                }
                Change::NodePool { id, after, .. } => {
                    changes_exemptions |= self.set_pool(*id, after.as_deref())
                }
                _ => {}
            }
        }
        Ok(changes_exemptions)
    }

    fn rebind(&self, before: Option<&Allocation>, after: Option<&Allocation>, models: &mut Models) {
        if let Some(row) = before {
            let model = models.of(&row.key.cluster);
            row.addresses
                .iter()
                .for_each(|address| model.unbind(*address, row.generation.0));
        }
        let Some(row) = after else {
            return;
        };
        if let Some(binding) = self.binding(row) {
            let model = models.of(&row.key.cluster);
            row.addresses
                .iter()
                .for_each(|address| model.bind(*address, binding.clone()));
        }
        if let Some(node) = self.names.get(&row.node) {
            models.announce_revision(node);
        }
    }

    fn binding(&self, row: &Allocation) -> Option<Binding> {
        let node = self
            .names
            .get(&row.node)
            .filter(|_| !self.unreported.contains(&row.node) && !row.is_standby)?;
        Some(binding(row, node))
    }

    /// Updates or removes a node. Returns true if it was or now is in a pool that is exempt from
    /// NetworkPolicies.
    fn set_node(&mut self, id: NodeId, row: Option<&Node>) -> bool {
        let before = self.names.remove(&id).and_then(|name| {
            self.registered.remove(&name);
            self.pools.remove(&name)
        });
        if let Some(row) = row {
            let name = row.name.to_lowercase().to_string();
            self.pools.extend(row.pool.map(|pool| (name.clone(), pool)));
            self.registered.insert(name.clone());
            self.names.insert(id, name);
        }
        let mut pools = before.into_iter().chain(row.and_then(|row| row.pool));
        pools.any(|pool| self.exempt_pools.contains(&pool))
    }

    /// Records whether a pool is exempt from NetworkPolicies. Returns true if that has changed.
    fn set_pool(&mut self, id: NodePoolId, row: Option<&NodePool>) -> bool {
        if row.is_some_and(|row| row.network_policy_exempt) {
            self.exempt_pools.insert(id)
        } else {
            self.exempt_pools.remove(&id)
        }
    }
}

fn cidrs(row: &VSwitch) -> Vec<IpNet> {
    row.subnets().map(|subnet| subnet.cidr).collect()
}

pub(super) fn binding(row: &Allocation, node: &str) -> Binding {
    Binding {
        namespace: row.pod.namespace.to_string(),
        name: row.pod.name.to_string(),
        uid: row.pod.uid.to_string(),
        node: node.to_owned(),
        generation: row.generation.0,
    }
}
