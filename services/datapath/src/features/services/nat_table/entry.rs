//! Decides what the Service table contains for one frontend. This module does no I/O.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::action::{Action, FIRST_LOCAL_SLOT, Mode, Pick};
use super::maps::{self, AddressSet, Class, Map};
use crate::features::services::frontend::{Frontend, Kind, Outside, Target};
use crate::features::services::packed::Packed;
use crate::kernel::nftables::Element;

/// The contents of the Service table for one frontend.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The verdict maps that contain this frontend. Each map is paired with the action of the chain
    /// to which that map sends the frontend's packets.
    pub actions: Box<[(Map, Action)]>,
    /// The addresses that this frontend needs in the table's shared address sets.
    pub addresses: Box<[(AddressSet, IpAddr)]>,
    backends: Packed,
    /// The backends for callers outside the cluster, which are all on this node. The list is empty
    /// unless the Service has `externalTrafficPolicy: Local`.
    local_backends: Packed,
}

impl Entry {
    pub fn new(frontend: Frontend, kind: Kind, target: &Target) -> Self {
        let choose = |backends: &[SocketAddr], mode| match backends.len() {
            0 if target.has_endpoints => Action::Drop,
            0 => Action::Refuse,
            count => Action::Pick(Pick {
                class: Class::of(frontend),
                count: count as u32,
                mode,
                has_affinity: target.affinity_seconds > 0,
            }),
        };
        let is_local = matches!(target.outside, Outside::LocalBackends(_));
        let mode = if kind == Kind::ClusterIp || is_local {
            Mode::PodsKeepSource
        } else {
            Mode::Masquerade
        };
        let mut actions = vec![(Map::All, choose(&target.backends, mode))];
        let mut local_backends = Packed::default();
        if let Outside::LocalBackends(backends) = &target.outside {
            actions.push((Map::Outside, choose(backends, Mode::Local)));
            local_backends = Packed::new(backends);
        }
        let ranges = &target.source_ranges;
        if !ranges.is_empty() && ranges.iter().all(|range| range.prefix_len() > 0) {
            actions.push((Map::Guarded, Action::Guard(ranges[..].into())));
        }
        if target.affinity_seconds > 0 {
            let remember = Action::Remember {
                is_ipv6: frontend.address.is_ipv6(),
                seconds: target.affinity_seconds,
            };
            actions.push((Map::Sticky, remember));
        }
        let cluster_ip =
            (kind == Kind::ClusterIp).then_some((AddressSet::ClusterIps, frontend.address));
        let hairpins = target
            .own_addresses
            .iter()
            .map(|address| (AddressSet::Hairpins, *address));
        Self {
            actions: actions[..].into(),
            addresses: hairpins.chain(cluster_ip).collect(),
            backends: Packed::new(&target.backends),
            local_backends,
        }
    }

    pub fn is_in(&self, map: Map) -> bool {
        self.actions.iter().any(|(listed, _)| *listed == map)
    }

    /// Returns true if this entry lists `backend`, for callers either inside or outside the
    /// cluster.
    pub fn has_backend(&self, backend: SocketAddr) -> bool {
        self.slots().any(|(_, listed)| listed == backend)
    }

    /// Returns the backends that `next` no longer offers to callers inside the cluster, or to those
    /// outside. The two lists are compared separately, because a node's last, terminating backend
    /// stays in the list for outside callers while other callers must move to a ready one.
    pub fn backends_lost_in(&self, next: &Self) -> Vec<SocketAddr> {
        let lost = |old: &Packed, new: &Packed| {
            let kept = BTreeSet::from_iter(new.backends());
            Vec::from_iter(old.backends().filter(|backend| !kept.contains(backend)))
        };
        let inside = lost(&self.backends, &next.backends);
        [inside, lost(&self.local_backends, &next.local_backends)].concat()
    }

    /// Returns the frontend's elements in `map`.
    pub fn elements(&self, frontend: Frontend, map: Map) -> Vec<Element> {
        if map == Map::Backends {
            let element = |(slot, backend)| {
                Element::with_data(maps::slot_key(frontend, slot), maps::backend_value(backend))
            };
            return self.slots().map(element).collect();
        }
        let listed = self.actions.iter().filter(|(listed, _)| *listed == map);
        // The chain that checks source ranges needs `jump`. An allowed packet must come back to the
        // calling chain, whose later rules translate it. Packets need not come back from the other
        // chains, so those use `goto`.
        let element = if map == Map::Guarded {
            Element::jump
        } else {
            Element::goto
        };
        listed
            .map(|(_, action)| element(maps::frontend_key(frontend), &action.chain_name()))
            .collect()
    }

    fn slots(&self) -> impl Iterator<Item = (u32, SocketAddr)> {
        let local = (FIRST_LOCAL_SLOT..).zip(self.local_backends.backends());
        (0..).zip(self.backends.backends()).chain(local)
    }
}
