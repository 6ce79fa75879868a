//! Shows which source the partner sees at times when a pod's packets may be lost.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};

use berth_cni_tests::paths::World;
use berth_cni_tests::paths::packets::receive;
use berth_testkit::namespace::Namespace;

use crate::egress::udp_socket;

const ANYWHERE: SocketAddr = SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0);

/// A UDP socket of the partner, for both IP families.
pub struct Receiver(UdpSocket);

impl Receiver {
    pub fn on_partner(world: &World) -> Self {
        let socket = udp_socket(world.far(), ANYWHERE);
        socket.set_nonblocking(true).expect("a socket");
        Self(socket)
    }

    /// Sends a datagram from a new socket of `pod` to the partner's `address`. Returns the sources
    /// of all datagrams that have arrived since the last call, without waiting.
    pub fn send_and_collect(&self, pod: &Namespace, address: IpAddr) -> Vec<IpAddr> {
        let port = self.0.local_addr().expect("bound").port();
        // A datagram that cannot be sent counts as lost.
        drop(udp_socket(pod, ANYWHERE).send_to(&[7], (address, port)));
        let arrived = std::iter::from_fn(|| receive(&self.0, &mut [0]).ok());
        Vec::from_iter(arrived.map(|(_, source)| source.ip().to_canonical()))
    }
}
