//! Translates the ledger's changes into the changes that nodes need for routing. It keeps no copy
//! of the addresses, because each change includes its row before and after. This module does no
//! I/O.

use super::{settings, strays};
use berth_domain::Ledger;
use berth_domain::address::NetworkKind;
use berth_domain::event::EventGroup;
use berth_domain::id::{BgpPeerName, ClaimId, MemberId, NetworkName, NodeId, Revision, VSwitchId};
use berth_domain::row::{
    AddressState, Allocation, Announce, BgpPeer, Change, Claim, ClaimState, Node, VSwitch,
};
use berth_proto::v1;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// Identifies the ledger state that an update comes from. It is sent with every update.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    pub origin: String,
    pub revision: Revision,
    /// True while a recovery is open, during which the ledger may lack addresses that are in use.
    pub is_partial: bool,
}

/// The node that an address should be routed to. The default value means that it is on no node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    pub node: u64,
    pub is_static: bool,
    /// A counter that increases when a static address moves, so that routers prefer its newest
    /// location. See [`Ledger::handover`].
    pub handover: u32,
}

/// The latest value of everything that changed between two revisions.
///
/// A value that changed and then changed back is still included. A node may have seen the
/// intermediate value on another replica, and resume its stream from there.
///
/// This type does not implement `Debug`, because it contains the BGP peers' passwords.
#[derive(Default)]
pub struct Changes {
    pub subnets: Option<v1::PodSubnets>,
    /// The nodes that have changed. `None` means that the node was removed.
    pub nodes: BTreeMap<NodeId, Option<Arc<Node>>>,
    pub locations: BTreeMap<IpAddr, Location>,
    /// The nodes that have not reported since a recovery. Only set in a snapshot. See
    /// [`Ledger::unreported_nodes`].
    pub silent_nodes: Vec<u64>,
}

/// The error for a ledger change that cannot be sent as an incremental update, so that all nodes
/// need a new snapshot.
#[derive(Debug, PartialEq, Eq)]
pub struct Reload;

/// Follows the ledger's event groups one by one, and collects the changes that matter for routing.
pub struct Tracker {
    head: Head,
    first_member: Option<MemberId>,
    routed: BTreeMap<VSwitchId, Routed>,
    /// The addresses of stray pods, which are running but could not be added to the ledger after a
    /// recovery.
    stray_addresses: BTreeSet<IpAddr>,
    stray_subnets: BTreeMap<IpNet, BTreeSet<NetworkName>>,
    bgp_peers: BTreeMap<BgpPeerName, Arc<BgpPeer>>,
    egress_claims: BTreeSet<ClaimId>,
    subnets_changed: bool,
    changes: Changes,
}

#[derive(Debug)]
struct Routed {
    row: Arc<VSwitch>,
    allocations: BTreeMap<NetworkName, usize>,
}

/// The static addresses (those with a claim) that pods have before and after one event group. Only
/// covers the allocations that the group changes.
#[derive(Default)]
struct Statics {
    before: BTreeSet<IpAddr>,
    after: BTreeSet<IpAddr>,
}

impl Location {
    /// Creates a location on `node`, with `handover` set to 0.
    pub fn new(node: NodeId, is_static: bool) -> Self {
        Self {
            node: node.0,
            is_static,
            handover: 0,
        }
    }
}

impl Changes {
    pub fn is_empty(&self) -> bool {
        self.subnets.is_none() && self.nodes.is_empty() && self.locations.is_empty()
    }
}

impl Tracker {
    /// Creates a tracker that starts at this ledger's revision. It reads all allocations, so call
    /// it with a snapshot rather than on the raft thread.
    pub fn new(ledger: &Ledger) -> Self {
        let mut tracker = Self {
            head: Head {
                origin: origin(ledger),
                revision: ledger.revision(),
                is_partial: ledger.is_recovering(),
            },
            first_member: ledger.members().next().map(|member| member.id),
            routed: BTreeMap::new(),
            stray_addresses: ledger
                .strays()
                .flat_map(|row| row.addresses.clone())
                .collect(),
            stray_subnets: strays::subnets(ledger),
            bgp_peers: ledger
                .bgp_peers()
                .map(|row| (row.name.clone(), Arc::clone(row)))
                .collect(),
            egress_claims: ledger.egress_claims().map(|(row, _)| row.id).collect(),
            subnets_changed: false,
            changes: Changes::default(),
        };
        for row in ledger.vswitches() {
            tracker.set_vswitch(row.id, Some(row));
        }
        for row in ledger
            .nodes()
            .flat_map(|node| ledger.node_allocations(node.id))
        {
            tracker.count(row, 1);
        }
        tracker.subnets_changed = false;
        tracker
    }

    pub fn head(&self) -> &Head {
        &self.head
    }

    /// Returns the complete network state for a snapshot. `ledger` must be the one that this
    /// tracker was created from.
    pub(crate) fn full_state(&self, ledger: &Ledger) -> Changes {
        // During a recovery, leave out the addresses of nodes that have not reported their pods
        // yet. The ledger only knows them from the backup, so the routes that other nodes already
        // have are more recent.
        let recovery = ledger.recovery().filter(|_| self.head.is_partial);
        let is_known = |node| recovery.is_none_or(|open| !open.waiting.contains(&NodeId(node)));
        let located = |(address, state)| {
            let is_static = ledger
                .holder(address)
                .is_some_and(|row| row.claim.is_some());
            let at = location(Some(&state), is_static);
            (at.node != 0 && is_known(at.node)).then_some((address, at))
        };
        let addresses = self.routed.keys().flat_map(|id| ledger.addresses(*id));
        let nodes = ledger
            .nodes()
            .filter(|row| !row.zone.is_load_test())
            .map(|row| (row.id, Some(Arc::clone(row))));
        let strays = strays::routed(ledger).map(|(address, row)| {
            // This pod is running but is missing from the restored ledger, and its agent may not
            // know that the address has a claim. Treat the address as static anyway if that claim
            // has a `handover` counter. Without the counter, routers could fall back to the
            // address's previous node.
            let is_announced = ledger
                .claim_with(address)
                .is_some_and(|claim| claim.handover != 0);
            (
                address,
                Location::new(row.node, row.claim().is_some() || is_announced),
            )
        });
        let mut locations: BTreeMap<_, _> = addresses.filter_map(located).collect();
        locations.extend(strays);
        for (address, at) in locations.iter_mut().filter(|(_, at)| at.is_static) {
            at.handover = ledger.handover(*address);
        }
        Changes {
            subnets: Some(self.subnets()),
            nodes: nodes.collect(),
            locations,
            silent_nodes: ledger.unreported_nodes().map(|row| row.id.0).collect(),
        }
    }

    /// Records the changes of the next event group. If this returns `Reload`, the tracker must be
    /// replaced by a new one.
    pub fn follow(&mut self, group: &EventGroup) -> Result<(), Reload> {
        if group.revision <= self.head.revision {
            return Ok(());
        }
        let needs_snapshot = group
            .changes
            .iter()
            .any(|change| self.needs_snapshot(change));
        if needs_snapshot || !group.follows(self.head.revision) {
            return Err(Reload);
        }
        self.head.revision = group.revision;
        if !self.head.is_partial {
            let statics = Statics::of(&group.changes);
            for change in &group.changes {
                self.record_change(change, &statics);
            }
            for change in &group.changes {
                if let Change::Claim {
                    before,
                    after: Some(after),
                    ..
                } = change
                {
                    self.note_handover(before.as_deref(), after);
                }
            }
        }
        Ok(())
    }

    /// Returns the changes that were recorded since the previous call, and clears them.
    pub fn take(&mut self) -> Changes {
        if std::mem::take(&mut self.subnets_changed) {
            self.changes.subnets = Some(self.subnets());
        }
        std::mem::take(&mut self.changes)
    }

    /// Returns true if this change cannot be sent as an incremental update.
    ///
    /// During a recovery, nodes only get snapshots that are marked as partial. An incremental
    /// update could remove the route to an address that is still in use on a node which has not
    /// reported yet.
    fn needs_snapshot(&self, change: &Change) -> bool {
        match change {
            Change::Recovery { .. } | Change::OwedReport { .. } | Change::Stray { .. } => true,
            Change::Address { address, .. } => self.stray_addresses.contains(address),
            Change::VSwitch { .. } if !self.stray_addresses.is_empty() => true,
            // Static addresses only have a `handover` counter if their vSwitch is announced by BGP.
            // So switching BGP on or off changes all of them at once.
            Change::VSwitch {
                before: Some(before),
                after: Some(after),
                ..
            } if uses_bgp(before) != uses_bgp(after) => true,
            Change::Node { .. } | Change::VSwitch { .. } | Change::BgpPeer { .. } => {
                self.head.is_partial
            }
            // The stream's `origin`, which identifies the ledger, includes the UUID of the first
            // member's data directory. If that changes, nodes must start again from a snapshot.
            Change::Member { id, before, after } => {
                let is_first = self.first_member.is_none_or(|first| *id <= first);
                is_first
                    && before.as_ref().map(|row| row.store) != after.as_ref().map(|row| row.store)
            }
            _ => false,
        }
    }

    fn record_change(&mut self, change: &Change, statics: &Statics) {
        match change {
            Change::Address {
                vswitch,
                address,
                before,
                after,
            } if self.routed.contains_key(vswitch) => {
                let from = location(before.as_ref(), statics.before.contains(address));
                let to = location(after.as_ref(), statics.after.contains(address));
                if from != to {
                    self.changes.locations.insert(*address, to);
                }
            }
            Change::Allocation { before, after, .. } => {
                self.note_allocation(before.as_deref(), after.as_deref());
            }
            Change::Node { id, before, after } => {
                let [before, after] =
                    [before, after].map(|row| row.as_ref().filter(|row| !row.zone.is_load_test()));
                let [from, to] = [before, after].map(|row| {
                    row.map(|row| {
                        (
                            &row.name,
                            &row.endpoint,
                            Vec::from_iter(row.fences.by_overlay()),
                        )
                    })
                });
                if from != to {
                    self.changes.nodes.insert(*id, after.cloned());
                }
            }
            Change::VSwitch { id, after, .. } => self.set_vswitch(*id, after.as_ref()),
            Change::Claim { id, after, .. } => {
                self.subnets_changed |= if after.as_ref().is_some_and(|row| row.egress.is_some()) {
                    self.egress_claims.insert(*id)
                } else {
                    self.egress_claims.remove(id)
                };
            }
            Change::BgpPeer { name, after, .. } => {
                self.bgp_peers.remove(name);
                self.bgp_peers
                    .extend(after.clone().map(|row| (name.clone(), row)));
                self.subnets_changed = true;
            }
            _ => {}
        }
    }

    /// Records the new `handover` counter of a claim's addresses. The counter tells routers which
    /// location of a static address is the newest.
    ///
    /// Call this after recording the event group's other changes, because those set the addresses'
    /// locations without a counter.
    fn note_handover(&mut self, before: Option<&Claim>, after: &Claim) {
        if let ClaimState::Bound { node, .. } = after.state
            && before.map_or(0, |row| row.handover) != after.handover
            && self
                .routed
                .get(&after.vswitch)
                .is_some_and(|routed| uses_bgp(&routed.row))
        {
            let at = Location {
                handover: after.handover,
                ..Location::new(node, true)
            };
            self.changes
                .locations
                .extend(after.addresses.iter().map(|address| (*address, at)));
        }
    }

    fn note_allocation(&mut self, before: Option<&Allocation>, after: Option<&Allocation>) {
        after.inspect(|row| self.count(row, 1));
        before.inspect(|row| self.count(row, -1));
        // Handle a pod whose current addresses have gained or lost a claim. That changes whether
        // they are static, but produces no change of their address rows.
        if let (Some(before), Some(after)) = (before, after)
            && before.claim.is_some() != after.claim.is_some()
            && self.routed.contains_key(&after.vswitch)
        {
            let at = Location::new(after.node, after.claim.is_some());
            for address in &after.addresses {
                self.changes.locations.insert(*address, at);
            }
        }
    }

    fn count(&mut self, row: &Allocation, by: isize) {
        let Some(routed) = self.routed.get_mut(&row.vswitch) else {
            return;
        };
        let network = &row.key.network;
        let count = routed.allocations.entry(network.clone()).or_default();
        let was_unused = *count == 0;
        *count = count.saturating_add_signed(by);
        self.subnets_changed |= was_unused != (*count == 0);
        if *count == 0 {
            routed.allocations.remove(network);
        }
    }

    fn set_vswitch(&mut self, id: VSwitchId, row: Option<&Arc<VSwitch>>) {
        let before = self.routed.remove(&id);
        let row = row.filter(|row| row.kind == NetworkKind::Routed && !row.zone.is_load_test());
        let subnets = |row: &Arc<VSwitch>| (row.ipv4, row.ipv6, row.outside.clone());
        self.subnets_changed |=
            before.as_ref().map(|routed| subnets(&routed.row)) != row.map(subnets);
        if let Some(row) = row.cloned() {
            let allocations = before.map(|routed| routed.allocations).unwrap_or_default();
            self.routed.insert(id, Routed { row, allocations });
        }
    }

    fn subnets(&self) -> v1::PodSubnets {
        let mut all = self.stray_subnets.clone();
        let mut rows = BTreeMap::new();
        for routed in self.routed.values() {
            for subnet in routed.row.subnets() {
                rows.insert(subnet.cidr, &routed.row);
                all.entry(subnet.cidr)
                    .or_default()
                    .extend(routed.allocations.keys().cloned());
            }
        }
        let subnets = all.iter().map(|(cidr, networks)| v1::PodSubnet {
            cidr: cidr.to_string(),
            networks: networks.iter().map(ToString::to_string).collect(),
            outside: rows
                .get(cidr)
                .and_then(|row| settings::outside(&row.outside)),
            vswitch: rows
                .get(cidr)
                .map(|row| row.name.to_string())
                .unwrap_or_default(),
        });
        v1::PodSubnets {
            subnets: subnets.collect(),
            has_egress: !self.egress_claims.is_empty(),
            bgp_peers: self
                .bgp_peers
                .values()
                .map(|row| settings::bgp_peer_with_password(row))
                .collect(),
        }
    }
}

impl Statics {
    fn of(changes: &[Change]) -> Self {
        let mut statics = Self::default();
        for change in changes {
            let Change::Allocation { before, after, .. } = change else {
                continue;
            };
            if let Some(row) = before.as_ref().filter(|row| row.claim.is_some()) {
                statics.before.extend(&row.addresses);
            }
            if let Some(row) = after.as_ref().filter(|row| row.claim.is_some()) {
                statics.after.extend(&row.addresses);
            }
        }
        statics
    }
}

/// Returns the node to which an address in this state is routed.
///
/// Addresses that a node holds ready for future pods are routed to it in advance. A new pod's first
/// packet then gets a reply, even while no server is reachable.
fn location(state: Option<&AddressState>, is_static: bool) -> Location {
    match state {
        Some(AddressState::Bound { node, .. }) => Location::new(*node, is_static),
        Some(AddressState::Idle { node, .. } | AddressState::Lent { node, .. }) => {
            Location::new(*node, false)
        }
        _ => Location::default(),
    }
}

fn uses_bgp(row: &VSwitch) -> bool {
    row.outside.announce == Announce::Bgp
}

/// Returns the stream's origin, a string that changes whenever the ledger's history is replaced. It
/// combines three values, one for each way in which that can happen:
/// - The cluster ID changes with a restore from backup.
/// - The first member's data directory UUID changes if the cluster is wiped but keeps its ID.
/// - A recovery within the same cluster changes neither, so the revision at which it began is
///   included.
fn origin(ledger: &Ledger) -> String {
    let store = ledger.members().next().map(|member| member.store);
    let store = u128::from_be_bytes(store.unwrap_or_default());
    let in_place = ledger.recovery().filter(|row| row.kind.is_in_place());
    let recovered = in_place.map_or(0, |row| row.began.0);
    format!("{}/{:x}", ledger.cluster(), store as u64 ^ recovered)
}
