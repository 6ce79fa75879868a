//! Reports BGP configurations in which routers are slow to follow a static address to its new node.
//!
//! Berth gives the route from the new node a lower MED (multi-exit discriminator), so that routers
//! prefer it. But routers only compare MEDs in some configurations.

use super::{OutsideView, listed};
use crate::finding::{Finding, Subject};
use berth_conventions::reason::Reason;
use berth_domain::row::BgpPeer;
use std::collections::{BTreeMap, BTreeSet};

/// The restart time that agents advertise for BGP graceful restart. Routers keep a stopped agent's
/// routes for this long.
const RESTART_TIME_S: u16 = 300;
/// The usual BGP hold time in a data centre. A delay of up to this long in moving an address is not
/// reported as an error.
const SHORT_HOLD_TIME_S: u16 = 9;

/// The BGP topology of one vSwitch. It has one entry for each node that can use the vSwitch's
/// addresses. The entry lists the BGP peers that get the node's routes.
struct Topology<'a>(Vec<Vec<&'a BgpPeer>>);

impl OutsideView<'_> {
    /// Reports BGP configurations that delay the move of a static address to another node. Returns
    /// at most one finding for each reason.
    pub(super) fn slow_handovers(&self) -> Vec<Finding> {
        let fabrics = Vec::from_iter(self.bgp_vswitches().map(|vswitch| {
            let nodes = self.nodes().filter(|node| self.may_use(node, vswitch));
            let peers = nodes.map(|node| Vec::from_iter(self.peers_for(node, vswitch)));
            Topology(peers.filter(|node_peers| !node_peers.is_empty()).collect())
        }));
        let all = [
            fabrics
                .iter()
                .find_map(Topology::several_ases)
                .map(|text| (Reason::BgpSeveralAses, text)),
            fabrics
                .iter()
                .find_map(Topology::local_prefs_differ)
                .map(|text| (Reason::BgpLocalPrefsDiffer, text)),
            fabrics
                .iter()
                .filter_map(Topology::routers_in_several_ases)
                .max_by_key(|(reason, _)| *reason == Reason::BgpSlowHandover),
        ];
        let found = all.into_iter().flatten();
        found
            .map(|(reason, message)| Finding::new(reason, Subject::cluster(self.ledger), message))
            .collect()
    }
}

impl Topology<'_> {
    fn peers(&self) -> impl Iterator<Item = &BgpPeer> {
        self.0.iter().flatten().copied()
    }

    /// Returns one set of AS numbers for each node, by calling `asn` on each of the node's peers.
    fn ases(&self, asn: fn(&BgpPeer) -> u32) -> impl Iterator<Item = BTreeSet<u32>> {
        self.0
            .iter()
            .map(move |own| own.iter().map(|peer| asn(peer)).collect())
    }

    /// Returns a warning if the nodes are in different autonomous systems (ASes). Routers only
    /// compare the MEDs of routes from the same AS, so they could not tell which node has a moved
    /// address.
    ///
    /// A node may use a different AS for each router, as long as each router sees all nodes in the
    /// same AS.
    fn several_ases(&self) -> Option<String> {
        let common = self
            .ases(|peer| peer.my_asn)
            .reduce(|common, own| &common & &own)?;
        let mut by_router = BTreeMap::new();
        let router_sees_two = self
            .peers()
            .any(|peer| *by_router.entry(peer.peer_address).or_insert(peer.my_asn) != peer.my_asn);
        (common.is_empty() || router_sees_two).then(|| {
            format!(
                "the nodes are in several ASes ({}), and routers compare MEDs only within one AS, so {}; give all BGP peers the same \
                 myASN, or make the routers always compare MEDs",
                self.listed_ases(|peer| peer.my_asn),
                Delay::of(self.peers()).effect()
            )
        })
    }

    /// Returns a warning if the nodes announce their routes with different local preferences.
    /// Routers compare those before the MED, so they could prefer an address's old node.
    ///
    /// Only each node's highest preference counts, so a node may still give its own routers
    /// different preferences.
    fn local_prefs_differ(&self) -> Option<String> {
        let best = BTreeSet::from_iter(self.0.iter().filter_map(|own| {
            let internal = own.iter().filter(|peer| peer.is_internal());
            internal.map(|peer| peer.local_pref.unwrap_or(100)).max()
        }));
        (best.len() > 1).then(|| {
            format!(
                "the nodes have different local preferences ({}), which outrank the MED, so {}; give all BGP peers the same localPref",
                listed(best.iter()),
                Delay::of(self.peers()).effect()
            )
        })
    }

    /// Returns a warning if the nodes peer with routers in different autonomous systems (ASes).
    ///
    /// A route's MED only reaches the neighbouring AS (RFC 4271, 5.1.4). So the routers of an AS
    /// only follow a moved address at once if the new node also peers with that AS.
    fn routers_in_several_ases(&self) -> Option<(Reason, String)> {
        let common = self
            .ases(|peer| peer.peer_asn)
            .reduce(|common, own| &common & &own)?;
        let partial = || self.peers().filter(|peer| !common.contains(&peer.peer_asn));
        let delay = Delay::of(partial());
        let names = listed(BTreeSet::from_iter(partial().map(|peer| &peer.name)));
        let (reason, remedy) = if delay.hold_time_s > SHORT_HOLD_TIME_S {
            let remedy = format!(
                "set holdTime (--hold-time) to {SHORT_HOLD_TIME_S}s for {names}, or let all nodes peer with the same ASes"
            );
            (Reason::BgpSlowHandover, remedy)
        } else if delay.graceful_restart {
            let remedy = format!(
                "drain a node before it shuts down, or set enableGracefulRestart to false for {names} if an agent's restart may \
                 interrupt its routes"
            );
            (Reason::BgpStaleRoutes, remedy)
        } else {
            return None;
        };
        let message = format!(
            "the nodes peer with routers in different ASes ({}), and a MED does not pass from one AS to the next, so {}; {remedy}",
            self.listed_ases(|peer| peer.peer_asn),
            delay.effect()
        );
        Some((reason, message))
    }

    fn listed_ases(&self, asn: fn(&BgpPeer) -> u32) -> String {
        let ases = BTreeMap::from_iter(self.peers().map(|peer| (asn(peer), &peer.name)));
        listed(
            ases.iter()
                .map(|(asn, peer)| format!("{asn} for peer {peer}")),
        )
    }
}

/// The BGP settings that determine how long routers keep the routes of a dead node.
#[derive(Default)]
struct Delay {
    hold_time_s: u16,
    graceful_restart: bool,
}

impl Delay {
    fn of<'a>(peers: impl Iterator<Item = &'a BgpPeer>) -> Self {
        peers.fold(Self::default(), |longest, peer| Self {
            hold_time_s: longest.hold_time_s.max(peer.hold_time_s),
            graceful_restart: longest.graceful_restart || peer.graceful_restart,
        })
    }

    fn effect(&self) -> String {
        let mut text = format!(
            "a moved address may stay routed to a dead node for the hold time of up to {} s",
            self.hold_time_s
        );
        if self.graceful_restart {
            text += &format!(", or for {RESTART_TIME_S} s if its agent ended first");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tor(number: u8, peer_asn: u32) -> BgpPeer {
        let name = berth_domain::id::BgpPeerName::new(&format!("tor{number}")).unwrap();
        BgpPeer::new(name, 64_512, peer_asn, [192, 0, 2, number].into())
    }

    fn finding(first: &[&BgpPeer], second: &[&BgpPeer]) -> Option<(Reason, String)> {
        Topology(vec![first.to_vec(), second.to_vec()]).routers_in_several_ases()
    }

    /// Promise: an AS that only some nodes peer with is named with the time and the settings, until those are made. Racks in one AS,
    /// and nodes that all have the same two routers, are healthy (the controls).
    #[test]
    fn an_as_for_each_rack_is_named() {
        let a = tor(1, 65_001);
        let mut b = tor(2, 65_002);
        b.hold_time_s = 600;
        let (reason, text) = finding(&[&a], &[&b]).unwrap();
        assert_eq!(reason, Reason::BgpSlowHandover);
        for part in [
            "65002 for peer tor2",
            "600 s",
            "300 s",
            "to 9s for tor1, tor2",
        ] {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!(finding(&[&a], &[&tor(2, 65_001)]), None);
        assert_eq!(finding(&[&a, &b], &[&a, &b]), None);
        assert!(finding(&[&a, &b], &[&a]).is_some());
        b.hold_time_s = 9;
        assert_eq!(finding(&[&a, &b], &[&a]).unwrap().0, Reason::BgpStaleRoutes);
        b.graceful_restart = false;
        assert_eq!(finding(&[&a, &b], &[&a]), None);
    }
}
