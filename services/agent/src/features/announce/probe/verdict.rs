//! Combines the ping outcomes of an address's routers into one result, with the likely cause of a
//! failure. This module does no I/O.

use std::net::IpAddr;

use berth_datapath::echo::Hop;
use berth_proto::v1::{AddressProbe, ProbeResult};
use ipnet::IpNet;

use super::schedule::Outcome;

/// Describes how an address is announced, and which routers are pinged to verify that.
#[derive(Clone)]
pub struct Setup {
    pub subnet: IpNet,
    pub announced: Announced,
    pub is_masqueraded: bool,
    pub targets: Vec<Target>,
}

#[derive(Clone)]
pub enum Announced {
    /// The address is announced by ARP or ND on the named interface. `None` if that interface is
    /// unusable.
    OnLink(Option<String>),
    ToPeers,
    InTable(u32),
    Nowhere,
}

#[derive(Clone)]
pub struct Target {
    pub hop: Hop,
    pub is_next_hop: bool,
    /// True if the router has a BGP session with this node, and receives the vSwitch's routes.
    pub is_peer: bool,
}

pub fn unverified(address: IpAddr, cause: &str) -> AddressProbe {
    AddressProbe {
        address: address.to_string(),
        result: ProbeResult::NotVerified.into(),
        router: String::new(),
        cause: cause.into(),
    }
}

/// Decides whether routers reach the address. `settled` has one outcome per router in
/// `setup.targets`, which is `None` if it is too early to tell.
pub fn verdict(address: IpAddr, setup: &Setup, settled: &[Option<Outcome>]) -> AddressProbe {
    let result = |result: ProbeResult, target: &Target, cause: String| AddressProbe {
        address: address.to_string(),
        result: result.into(),
        router: target.hop.router.to_string(),
        cause,
    };
    let all = || setup.targets.iter().zip(settled.iter().copied());
    let answered = all().find(|(_, outcome)| *outcome == Some(Outcome::Answered));
    let failed = all()
        .filter(|(target, outcome)| {
            outcome.is_some_and(Outcome::is_miss) && setup.must_answer(target)
        })
        .min_by_key(|(target, _)| !target.is_next_hop);
    let open = all().find(|(target, outcome)| {
        outcome.is_none() && target.is_next_hop && setup.must_answer(target)
    });
    match (failed, answered.filter(|_| open.is_none())) {
        // A BGP peer did not answer, but another router did. Mention the peer, but count the
        // address as reached. The peer is not the next hop, so it may be a route reflector or
        // collector that forwards no packets.
        (Some((peer, outcome)), Some((router, _))) if !peer.is_next_hop => {
            result(ProbeResult::Reached, router, setup.cause(peer, outcome))
        }
        (Some((target, outcome)), _) => result(
            ProbeResult::NotReached,
            target,
            setup.cause(target, outcome),
        ),
        (None, Some((router, _))) => result(ProbeResult::Reached, router, String::new()),
        (None, None) => match open.or(all().next()) {
            Some((target, outcome)) => result(
                ProbeResult::NotVerified,
                target,
                setup.cause(target, outcome),
            ),
            None => unverified(
                address,
                "the pod has neither a next hop nor a BGP peer in this family to ask; call it from an outside host",
            ),
        },
    }
}

impl Setup {
    /// Returns true if a missing answer from this router indicates a failure. That is the case if,
    /// in any correctly configured network, a router that answers the node would also answer the
    /// pod.
    fn must_answer(&self, target: &Target) -> bool {
        let is_on_link =
            matches!(&self.announced, Announced::OnLink(Some(link)) if *link == target.hop.link);
        // A reply from a link-local address cannot be forwarded back through another node or
        // router.
        let is_link_local =
            matches!(target.hop.router, IpAddr::V6(at) if at.is_unicast_link_local());
        // A masqueraded pod's connections use the node's address, so a router needs no route to the
        // pod. In that case only a BGP peer is expected to have one.
        is_on_link || !is_link_local && (target.is_peer || !self.is_masqueraded)
    }

    fn cause(&self, target: &Target, outcome: Option<Outcome>) -> String {
        let Hop { router, own, .. } = &target.hop;
        match outcome {
            None | Some(Outcome::Answered) => {
                format!("{router} has not answered the pod's address yet; ask again in 30 s")
            }
            Some(Outcome::Silent) => format!(
                "{router} answers no ping from the node's own address either; allow pings, or call the pod from an outside host"
            ),
            Some(Outcome::NotSent) => format!(
                "the node cannot send pings from the pod's address to {router}; allow them in its firewall's output chain, or call the pod \
                 from an outside host"
            ),
            Some(_) if !self.must_answer(target) => format!(
                "{router} answers only the node, which proves nothing for a masqueraded pod or a link-local router; call the pod from an \
                 outside host"
            ),
            Some(Outcome::DroppedHere) => format!(
                "the answers of {router} arrive at the node, which does not forward them. Probably they come by another link than the pod's \
                 packets leave by; set rp_filter to 2 on that link, and check that forwarding is on and no firewall filters by reverse path"
            ),
            Some(Outcome::Missed) => format!(
                "{router} answers pings from the node ({own}), but not from the pod. {}. If the router only filters pings, allow them from {}",
                self.likely_mistake(target),
                self.subnet
            ),
        }
    }

    fn likely_mistake(&self, target: &Target) -> String {
        let out = &target.hop.link;
        match &self.announced {
            Announced::OnLink(Some(link)) if link != out => format!(
                "The address is announced on {link}, but the pod's packets leave by the default route on {out}; name the router of {link} \
                 in the vSwitch's routers (--router), or masquerade the vSwitch if that network has none"
            ),
            Announced::OnLink(Some(link)) => format!(
                "Probably the range is not in the router's network on {link}, or a switch or hypervisor filters addresses; correct the \
                 vSwitch's CIDR, route the range to that link, or allow it on the node's port"
            ),
            Announced::OnLink(None) => "The vSwitch's interface cannot be used; see the node's other findings".into(),
            Announced::ToPeers if target.is_peer => "Probably it discards the announced routes; give it an import policy that accepts the \
                subnet and its host routes (FRR accepts nothing by eBGP without one), and let it install them".into(),
            Announced::ToPeers => "Probably the BGP peers discard the routes or do not pass them on to it, or it checks sources; see the \
                peers' policies, or name the right router in the vSwitch's routers (--router)".into(),
            Announced::InTable(table) => format!(
                "Probably it does not learn the routes of table {table}; check that the node's routing daemon exports them, and that the \
                 router accepts them"
            ),
            Announced::Nowhere => "The node has no BGP session that carries this vSwitch; see `berthctl bgp sessions`, and the peers' \
                vSwitches".into(),
        }
    }
}
