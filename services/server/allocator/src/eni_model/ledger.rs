//! Builds the model of a node's ENIs from the ledger.

use super::{Class, EniUsage, NodeEnis, NodeSpec, Primary, Settings, Status};
use crate::capacity::InstanceTypes;
use crate::term::{CloudLimits, LedgerView};
use berth_domain::Ledger;
use berth_domain::id::{SecurityGroup, VSwitchId};
use berth_domain::row::{AddressState, Eni, EniState, Node, VSwitch};
use std::net::IpAddr;
use std::sync::Arc;

impl NodeEnis {
    /// Builds the model of a node's ENIs, or returns `None` if the node is in no pool.
    ///
    /// The model's `free` map lists only the vSwitches that are currently unusable, with a count
    /// of 0. The other vSwitches are treated as unlimited, because all nodes share their free
    /// addresses.
    pub fn of(
        ledger: &Ledger,
        node: &Node,
        types: &InstanceTypes,
        limits: &CloudLimits,
    ) -> Option<Self> {
        let spec = NodeSpec::of(node, ledger.pool_of(node)?, types);
        let is_cut_off = limits.outage.is_some() || limits.nodes.contains_key(&node.id);
        let is_refused = |id: &VSwitchId| {
            is_cut_off || limits.vswitches.contains(id) || limits.broken.contains(id)
        };
        let refused = ledger.vswitches().map(|row| row.id).filter(is_refused);
        let enis = ledger
            .enis_of(node.id)
            .map(|row| usage(ledger, row, &spec, limits));
        Some(Self {
            enis: enis.collect(),
            free: refused.map(|id| (id, 0)).collect(),
            can_create: !is_cut_off && !limits.enis.contains_key(&node.id),
            can_park: !limits.is_parking_refused,
            refused_classes: limits.classes.keys().cloned().collect(),
            bad_groups: limits.groups.keys().cloned().collect(),
            spec,
        })
    }
}

/// Returns every non-empty list of security groups that a pool, node, PodNetworking rule or claim
/// uses. The first lists are from the pools that contain `vswitch`.
pub(crate) fn named_groups(
    ledger: &Ledger,
    vswitch: VSwitchId,
) -> impl Iterator<Item = &[SecurityGroup]> {
    let mut pools: Vec<_> = ledger.node_pools().collect();
    pools.sort_by_key(|pool| !pool.vswitches.contains(&vswitch));
    (pools.into_iter().map(|pool| &pool.security_groups[..]))
        .chain(
            ledger
                .nodes()
                .filter_map(|node| Some(ledger.pool_of(node)?.groups_of(node))),
        )
        .chain(
            ledger
                .pod_networkings()
                .map(|rule| &rule.spec.security_groups[..]),
        )
        .chain(ledger.claims().map(|claim| &claim.security_groups[..]))
        .filter(|groups| !groups.is_empty())
}

fn usage(ledger: &Ledger, row: &Eni, spec: &NodeSpec, limits: &CloudLimits) -> EniUsage {
    let mut eni = EniUsage::new(row.kind, Class::of(row));
    eni.number = Some(row.number);
    let withheld = row
        .id
        .as_ref()
        .and_then(|id| limits.withheld.get(id.as_str()));
    eni.limit = withheld.map(|sets| spec.addresses_per_eni.saturating_sub(*sets));
    if limits.left_alone.contains(&row.number) {
        eni.status = Status::Stuck;
    } else if row.state == EniState::Leaving
        || spec.closes(row)
        || limits.closed.contains(&row.number)
        || limits.broken.contains(&row.vswitch)
    {
        eni.status = Status::Closed;
    }
    for address in ledger.addresses_on(row).into_iter().filter(IpAddr::is_ipv4) {
        let (count, primary) = match ledger.address_state(address) {
            Some(AddressState::Bound { .. }) => (&mut eni.pods, Primary::Taken),
            Some(AddressState::Held { .. } | AddressState::Reserved { .. })
                if ledger.claim_with(address).is_some() =>
            {
                (&mut eni.parked, Primary::Taken)
            }
            Some(AddressState::Idle { .. } | AddressState::Reserved { .. }) => {
                (&mut eni.warm, Primary::Warm)
            }
            _ => (&mut eni.pending, Primary::Pending),
        };
        *count += 1;
        if address == row.primary {
            eni.primary = primary;
        }
    }
    eni
}

impl Settings for Ledger {
    fn vswitch_row(&self, id: VSwitchId) -> Option<&Arc<VSwitch>> {
        self.vswitch(id)
    }

    fn is_in_a_pool(&self, id: VSwitchId) -> bool {
        self.node_pools().any(|pool| pool.vswitches.contains(&id))
    }

    fn is_in_a_rule(&self, id: VSwitchId) -> bool {
        self.pod_networkings()
            .any(|rule| rule.spec.vswitches.contains(&id))
    }
}

impl Settings for LedgerView {
    fn vswitch_row(&self, id: VSwitchId) -> Option<&Arc<VSwitch>> {
        self.vswitch_by_id(id)
    }

    fn is_in_a_pool(&self, id: VSwitchId) -> bool {
        self.pools().any(|pool| pool.vswitches.contains(&id))
    }

    fn is_in_a_rule(&self, id: VSwitchId) -> bool {
        self.pod_networkings()
            .any(|rule| rule.spec.vswitches.contains(&id))
    }
}
