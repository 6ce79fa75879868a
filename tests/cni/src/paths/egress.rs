//! An office whose pods with the label `app=billing` share one outgoing address.

mod short_calls;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use berth_proto::v1::{
    EgressSpec, EgressStatus, GetClaimRequest, PortBlock, SetEgressClaimRequest,
};

use super::kubernetes::Kubernetes;
use super::office::{LAN_RANGE, node_number};
use super::packets::PORT;
use super::router::{Daemon, Peering, Router};
use super::{World, addresses, ip};
use crate::admin::until;
use crate::berthctl;
pub use short_calls::ShortCalls;

pub const CLAIM: &str = "default/shop/egress=partner";
/// The value of the label `app` that the claim selects.
pub const SELECTED: &str = "billing";
const BGP_RANGE: [&str; 2] = ["10.90.0.0/24", "fd00:90::/64"];

/// The default spec for the pods of [`SELECTED`].
pub fn spec() -> EgressSpec {
    EgressSpec {
        pod_selector: format!("app={SELECTED}"),
        ..EgressSpec::default()
    }
}

/// Returns the ports in those of the `blocks` that belong to a node, which is counted from 0.
pub fn ports_of(blocks: &[PortBlock], at: usize) -> BTreeSet<u16> {
    let name = format!("node-{}", at + 1);
    let own = blocks.iter().filter(|block| block.node == name);
    own.flat_map(|block| block.first_port as u16..=block.last_port as u16)
        .collect()
}

impl World {
    /// Creates the vSwitch "public", whose addresses the nodes announce on the office's LAN.
    pub fn announce_on_link(&self) {
        self.create_public("link", LAN_RANGE);
    }

    /// Creates the vSwitch "public", whose addresses the nodes announce to BIRD on the office's router.
    pub fn announce_to_bird(&self) -> Router {
        self.create_public("bgp", BGP_RANGE);
        let router = Router::start(self, &self.outside, Daemon::Bird, Peering::EXTERNAL);
        Peering::EXTERNAL.set(self, "");
        until("all sessions are up", || {
            (0..self.nodes.len()).all(|at| router.is_synced(Peering::EXTERNAL, at))
        });
        router
    }

    /// Deletes [`CLAIM`], and waits until it is gone.
    ///
    /// The command waits only three seconds for the nodes to confirm, which a busy machine can
    /// exceed. It then fails, and the deletion must finish by itself.
    pub fn delete_egress_claim(&self) {
        let endpoints = self.cluster.endpoints();
        let words = ["claim", "delete", CLAIM, "--timeout", "100s"];
        let answer = self.outside.inside(|| berthctl::call(&endpoints, &words));
        let is_unconfirmed = answer.stderr.contains("until these nodes confirm");
        assert!(answer.exit == 0 || is_unconfirmed, "{answer:?}");
        until("the egress claim is gone", || {
            !self.berthctl("claim list").to_string().contains(CLAIM)
        });
    }

    fn create_public(&self, announce: &str, cidrs: [&str; 2]) {
        let [ipv4, ipv6] = cidrs;
        self.berthctl(&format!(
            "vswitch create public --zone public --cidr {ipv4} --ipv6-cidr {ipv6} --announce {announce} --cooling 1s"
        ));
    }

    /// Where the host behind the router listens, IPv4 first.
    pub fn partner(&self) -> Vec<SocketAddr> {
        let all = addresses(self.far()).into_iter();
        all.map(|address| SocketAddr::new(address, PORT)).collect()
    }

    /// Pulls the node's cable.
    pub fn unplug(&self, at: usize) {
        ip(
            self.switch(),
            &format!("link set port{} down", node_number(at)),
        );
    }
}

impl Kubernetes {
    /// Creates an egress claim in the vSwitch "public", or changes it. Returns its addresses, IPv4 first.
    pub fn set_egress(&self, name: &str, spec: EgressSpec) -> Vec<IpAddr> {
        let request = SetEgressClaimRequest {
            name: name.into(),
            vswitches: vec!["public".into()],
            spec: Some(spec),
            ..SetEgressClaimRequest::default()
        };
        let claim = self.call(async |client| client.set_egress_claim(request).await);
        let texts = claim.addresses.iter();
        texts
            .map(|text| text.parse().expect("an address"))
            .collect()
    }

    /// The state of [`CLAIM`].
    pub fn egress(&self) -> EgressStatus {
        let request = GetClaimRequest {
            name: CLAIM.into(),
            ..GetClaimRequest::default()
        };
        let claim = self.call(async |client| client.get_claim(request).await);
        *claim.egress.expect("an egress claim")
    }

    /// Waits until [`CLAIM`] is ready, and has exactly these pods.
    pub fn wait_for_egress(&self, pods: &[&str]) -> EgressStatus {
        let mut status = EgressStatus::default();
        until("the egress claim is ready", || {
            let latest = self.egress();
            if latest != status && !latest.unready.is_empty() {
                eprintln!("{}", latest.unready);
            }
            status = latest;
            let mut listed = status.pods.iter();
            status.unready.is_empty()
                && status.pods.len() == pods.len()
                && listed.all(|pod| pods.contains(&pod.name.as_str()))
        });
        status
    }

    /// Uses three quarters of a node's ports of [`CLAIM`], waits until the node has more ports, and
    /// goes on until a call comes from a new port. `call` must make one call to a destination that
    /// had none before, and return the source port that the destination saw.
    pub fn call_until_ports_grow(&self, at: usize, mut call: impl FnMut() -> u16) {
        let ports = || ports_of(&self.egress().blocks, at);
        let before = ports();
        for _ in 0..before.len() * 3 / 4 {
            call();
        }
        until("the node has more ports", || ports().len() > before.len());
        until("a call comes from a new port", || !before.contains(&call()));
    }

    /// Waits until all of these nodes may announce [`CLAIM`]. Returns the one that does, counted from 0.
    pub fn announcer(&self, world: &World) -> usize {
        let mut status = EgressStatus::default();
        until("the claim has its announcers", || {
            status = self.egress();
            status.announcers.len() == world.nodes.len().min(3)
                && status.announcing == status.announcers[..1]
                && status.unready.is_empty()
        });
        let number = status.announcing[0].trim_start_matches("node-");
        number.parse::<usize>().expect("a number") - 1
    }
}
